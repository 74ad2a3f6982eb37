//! Converts errors of the target protocol into failures of a subtask.
use dm_dial::error_number::{
    CASCADE_TABLE_LIMIT, ER_ACCESS_DENIED_ERROR, ER_BAD_DB_ERROR, ER_BAD_FIELD_ERROR, ER_BAD_NULL_ERROR,
    ER_CANNOT_ADD_FOREIGN, ER_CANT_CREATE_TABLE, ER_CHECK_CONSTRAINT_VIOLATED, ER_COLUMNACCESS_DENIED_ERROR,
    ER_DATA_TOO_LONG, ER_DBACCESS_DENIED_ERROR, ER_DISK_FULL, ER_FK_COLUMN_CANNOT_CHANGE,
    ER_FK_COLUMN_CANNOT_CHANGE_CHILD, ER_FK_INCOMPATIBLE_COLUMNS, ER_FK_INCORRECT_OPTION,
    ER_HOST_NOT_PRIVILEGED, ER_LOCK_WAIT_TIMEOUT, ER_NET_PACKET_TOO_LARGE, ER_NO_DEFAULT_FOR_FIELD,
    ER_NO_SUCH_TABLE, ER_OPTION_PREVENTS_STATEMENT, ER_RECORD_FILE_FULL, ER_SECURE_TRANSPORT_REQUIRED,
    ER_TABLEACCESS_DENIED_ERROR, ER_TRUNCATED_WRONG_VALUE_FOR_FIELD, ER_WARN_DATA_OUT_OF_RANGE,
    TIDB_ENTRY_TOO_LARGE, WARN_DATA_TRUNCATED,
};
use dm_proto::error::{Code, Scope};
use dm_schema::{quote_identifier, quote_string};
use dm_target::{DdlJobState, Recovery, TargetError};
use dm_worker_db::failure::{
    Failure, Repair, RetryPolicy, TableDefect, credential_workaround, login_workaround,
};
use tracing::warn;

use crate::context::Process;

/// MySQL's errors for NULL, a number out of range, a truncated value, an incorrect value and a long value.
const VALUE_ERRORS: [u16; 5] = [
    ER_BAD_NULL_ERROR,
    ER_WARN_DATA_OUT_OF_RANGE,
    WARN_DATA_TRUNCATED,
    ER_TRUNCATED_WRONG_VALUE_FOR_FIELD,
    ER_DATA_TOO_LONG,
];

/// The errors for a foreign key between columns of different types. The number depends on the server and the statement.
const FOREIGN_KEY_ERRORS: [u16; 4] =
    [ER_CANT_CREATE_TABLE, ER_CANNOT_ADD_FOREIGN, ER_FK_INCORRECT_OPTION, ER_FK_INCOMPATIBLE_COLUMNS];

/// The workaround for a change that exceeds the target's `max_allowed_packet`.
pub const RAISE_PACKET_LIMIT_WORKAROUND: &str = "Run \"SET GLOBAL max_allowed_packet = 1073741824;\" on the target, or set that parameter of a managed \
     service. Then run `resume-task`.";

/// Converts an error of the target protocol into a failure. If the fence rejected a write, also counts and
/// logs the rejection.
pub fn target_failure(process: &Process, task: &str, source_id: &str, error: &TargetError) -> Failure {
    if error.is_fence_rejection() {
        process.metrics.count_fence_rejection(task, source_id);
        warn!(error = %error, "the target rejected a write of this worker: another worker has taken over");
    }
    classify_target_error(error)
}

/// Converts an error of the target protocol into a failure with a code, a retry policy and a workaround.
pub fn classify_target_error(error: &TargetError) -> Failure {
    let mut failure = Failure::new(error_code(error), error_message(error))
        .scope(Scope::Downstream)
        .cause(error.user_cause())
        .retry_policy(retry_policy(error));
    failure.is_unclassified = error.is_unclassified();
    // An unclassified error of a row change rarely has to do with the row, so the change must not be skipped. DDL may
    // be skipped, because TiDB also rejects some DDL statements with such an error.
    failure.forbids_skip |= failure.is_unclassified && !error.is_ddl_error();
    if let TargetError::Sql { code, .. } = error {
        failure.server_error = Some(*code);
    }
    if let TargetError::Foreign { found, .. } = error {
        failure.owner_cluster = Some(found.clone());
    }

    match specific_workaround(error) {
        Some(text) => failure.workaround(text),
        None if failure.is_unclassified && !error.is_ddl_error() => failure.workaround(
            "The error names no cause in the data. Check the target's health and its log, then run `resume-task`.",
        ),
        None => mark_repair(failure, error),
    }
}

/// Records what has to be repaired on the target, if the server's error number shows it.
fn mark_repair(failure: Failure, error: &TargetError) -> Failure {
    let (context, defect) = match error {
        TargetError::Sql { code, context, .. } => match *code {
            ER_DBACCESS_DENIED_ERROR | ER_TABLEACCESS_DENIED_ERROR | ER_COLUMNACCESS_DENIED_ERROR => {
                return failure.missing_privilege();
            }
            code if FOREIGN_KEY_ERRORS.contains(&code) => return failure.with_repair(Repair::ForeignKey),
            ER_NO_SUCH_TABLE | ER_BAD_DB_ERROR | ER_BAD_FIELD_ERROR => (context, TableDefect::Missing),
            ER_NO_DEFAULT_FOR_FIELD => (context, TableDefect::RequiredColumn),
            code if VALUE_ERRORS.contains(&code) => (context, TableDefect::Narrow(None)),
            _ => return failure,
        },
        TargetError::Warned { context, .. } => (context, TableDefect::Narrow(None)),
        _ => return failure,
    };

    match context.written_table() {
        Some(table) => failure.table_defect(table.to_owned(), defect),
        None => failure,
    }
}

fn retry_policy(error: &TargetError) -> RetryPolicy {
    match error {
        TargetError::Fenced { epoch_found, .. } => RetryPolicy::Fenced(*epoch_found),
        // `Unanswered` is not in this list: the statement may be equally slow every time, so its retries are limited.
        TargetError::Lost { .. }
        | TargetError::NoPassword { .. }
        | TargetError::Timeout { .. }
        | TargetError::DdlStillRunning { .. }
        | TargetError::DdlJob { .. } => RetryPolicy::Unreachable,
        error if error.is_transient() => RetryPolicy::Unreachable,
        other => match other.recovery() {
            Recovery::Retryable => RetryPolicy::Retry,
            Recovery::Manual | Recovery::Superseded => RetryPolicy::Manual,
        },
    }
}

fn error_code(error: &TargetError) -> Code {
    match error {
        TargetError::Fenced { .. } => Code::Fenced,
        TargetError::Foreign { .. } => Code::ForeignCluster,
        TargetError::MetaMissing { .. } => Code::MetaMissingAtTarget,
        TargetError::Refused1242 { .. } => Code::PacketRefused,
        TargetError::RowsMissed { .. } => Code::RowMissed,
        TargetError::Warned { .. } => Code::ValueTruncated,
        TargetError::CheckFailed { .. } => Code::ValueNotRepresentable,
        TargetError::FenceNotHeld { .. }
        | TargetError::NotOneServer { .. }
        | TargetError::Unsupported { .. } => Code::FenceUnsupported,
        TargetError::Lost { .. }
        | TargetError::Timeout { .. }
        | TargetError::Closed
        | TargetError::DdlStillRunning { .. }
        | TargetError::DdlJob { .. } => Code::DatabaseInvalidConnection,
        TargetError::NoTls { .. }
        | TargetError::NoPassword { .. }
        | TargetError::PluginDeclined { .. }
        | TargetError::Sql {
            code:
                ER_DBACCESS_DENIED_ERROR
                | ER_ACCESS_DENIED_ERROR
                | ER_HOST_NOT_PRIVILEGED
                | ER_SECURE_TRANSPORT_REQUIRED,
            ..
        } => Code::DatabaseOpen,
        TargetError::Sql { code: ER_NO_SUCH_TABLE, .. } => Code::TargetTableMissing,
        TargetError::Sql {
            code: ER_DISK_FULL | ER_RECORD_FILE_FULL | ER_NET_PACKET_TOO_LARGE | TIDB_ENTRY_TOO_LARGE,
            ..
        } => Code::TargetFull,
        error if error.is_too_large() => Code::TargetFull,
        TargetError::Sql { .. } | TargetError::Unanswered { .. } => Code::DatabaseExecute,
        TargetError::Later { .. } => Code::LaterFormat,
        TargetError::Corrupt { .. } => Code::CheckpointBroken,
        TargetError::Misuse { .. } => Code::Internal,
    }
}

/// Describes what failed on which object, followed by a diagnosis if the server's error number allows one.
fn error_message(error: &TargetError) -> String {
    let message = error.user_message();
    let TargetError::Sql { code, .. } = error else { return message };
    let diagnosis = match *code {
        ER_DBACCESS_DENIED_ERROR
        | ER_ACCESS_DENIED_ERROR
        | ER_HOST_NOT_PRIVILEGED
        | ER_SECURE_TRANSPORT_REQUIRED => "access is denied",
        ER_NO_SUCH_TABLE => "a table does not exist",
        ER_DISK_FULL | ER_RECORD_FILE_FULL => "the disk or the table is full",
        ER_NET_PACKET_TOO_LARGE => "the request exceeds max_allowed_packet",
        TIDB_ENTRY_TOO_LARGE => "a row exceeds the target's size limit",
        _ if error.is_too_large() => "the transaction exceeds the target's size limit",
        _ if error.is_transient() => "the target is temporarily rejecting writes",
        // Scripts that were written for DM search for this prefix.
        _ => return format!("execute statement failed: {message}"),
    };
    format!("{message}: {diagnosis}")
}

/// Returns a workaround that fits `error` better than the default of its error code, if there is one.
fn specific_workaround(error: &TargetError) -> Option<String> {
    let text = match error {
        // MySQL can alter the columns of a foreign key one table at a time, but MariaDB cannot.
        TargetError::Sql { code: ER_FK_COLUMN_CANNOT_CHANGE | ER_FK_COLUMN_CANNOT_CHANGE_CHILD, .. } => {
            "On the target, drop the foreign key that the error names (ALTER TABLE .. DROP FOREIGN KEY ..), \
             then run `resume-task`. Add the key again after both of its tables have been altered."
        }
        TargetError::Sql { code: ER_CHECK_CONSTRAINT_VIOLATED, message, .. } => {
            return Some(check_constraint_workaround(message));
        }
        TargetError::Unsupported { remedy, .. } | TargetError::CheckFailed { remedy, .. } => remedy.as_str(),
        TargetError::DdlJob { id, state: DdlJobState::Paused } => {
            return Some(format!(
                "Run `ADMIN RESUME DDL JOBS {id}` on the target. The task resumes when the job has finished."
            ));
        }
        TargetError::DdlJob { .. } => "No action is needed. The task resumes when the job has finished.",
        TargetError::DdlStillRunning { .. } => {
            "Wait for the statement to finish. `SHOW PROCESSLIST` on the target shows its state."
        }
        TargetError::NotOneServer { .. } => {
            "Set `target-database` to an address that always leads to the same server."
        }
        TargetError::NoPassword { cause, .. } => credential_workaround(cause),
        TargetError::NoTls { .. } => {
            "Check the `security` block of `target-database`, and that TLS is enabled on the target."
        }
        // Group Replication and failover tools set `super_read_only` on the servers that must not be written, so the
        // advice does not suggest clearing it.
        TargetError::Sql { code: ER_OPTION_PREVENTS_STATEMENT, message, .. }
            if message.contains("super-read-only") =>
        {
            "If the target is a replica or a cluster's secondary, set `target-database` to its primary."
        }
        TargetError::Sql { code: ER_OPTION_PREVENTS_STATEMENT, .. } => {
            "If the target is a replica or a cluster's secondary, set `target-database` to its primary. Only if it is \
             the primary, run \"SET GLOBAL read_only = OFF;\" on the target, or clear that parameter of a managed service."
        }
        TargetError::Sql { code: CASCADE_TABLE_LIMIT, .. } => {
            "Restart the target with innodb_native_foreign_keys = ON, then run `resume-task`."
        }
        TargetError::Sql { code: ER_LOCK_WAIT_TIMEOUT, .. } => Code::TargetLocked.entry().workaround,
        TargetError::Sql { code: ER_NET_PACKET_TOO_LARGE, .. } => RAISE_PACKET_LIMIT_WORKAROUND,
        TargetError::Sql {
            code: code @ (ER_ACCESS_DENIED_ERROR | ER_HOST_NOT_PRIVILEGED | ER_SECURE_TRANSPORT_REQUIRED),
            ..
        } => login_workaround(*code)?,
        TargetError::Unanswered { .. } => {
            "Check that the table on the target has a primary key or another index that identifies its rows. \
             If the task has paused, run `resume-task`."
        }
        TargetError::Sql { code: TIDB_ENTRY_TOO_LARGE, .. } => {
            "Raise `txn-entry-size-limit` on the TiDB servers and `raft-entry-max-size` on TiKV above the \
             size of the row, then run `resume-task`."
        }
        error if error.is_too_large() => {
            "Raise `tidb_mem_quota_query` or `txn-total-size-limit` on the target, then run `resume-task`."
        }
        error if error.may_be_too_large() => {
            "Check that the target's group has a majority, and raise `group_replication_transaction_size_limit` above the size \
             of the largest row."
        }
        _ => return None,
    };
    Some(text.to_owned())
}

/// Explains how to disable the CHECK constraint that `server_message` names. A session on a MariaDB source can skip
/// CHECK constraints, whereas MySQL evaluates every enforced constraint.
fn check_constraint_workaround(server_message: &str) -> String {
    let name = server_message.split('\'').nth(1).unwrap_or_default();
    format!(
        "The source accepted the row in a session that skips CHECK constraints. On the target, find the table with \
         `SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLE_CONSTRAINTS WHERE CONSTRAINT_NAME = {}`, \
         and alter that table with `ALTER CHECK {} NOT ENFORCED`. Then run `resume-task`.",
        quote_string(name),
        quote_identifier(name)
    )
}
