//! Errors of the target protocol as failures of a subtask.
use dm_proto::error::{Code, Scope};
use dm_schema::{quote_identifier, quote_string};
use dm_target::{TargetError, Verdict};
use tracing::warn;

use crate::{
    context::Process,
    failure::{Failure, NO_CLEAR_TEXT, Next},
};

/// Classifies, and counts and logs every refusal of a packet by the target's fence.
pub fn target_failure(process: &Process, task: &str, source_id: &str, error: &TargetError) -> Failure {
    if error.is_refusal() {
        process.metrics.packet_refused(task, source_id);
        warn!(error = %error, "the target refused a packet of this worker: another owner has taken over");
    }
    classify(error)
}

/// Code, verdict and remedy.
pub fn classify(error: &TargetError) -> Failure {
    let next = match error {
        TargetError::Fenced { epoch_found, .. } => Next::Fenced(*epoch_found),
        TargetError::Lost { .. }
        | TargetError::Timeout { .. }
        | TargetError::DdlStillRunning { .. }
        | TargetError::DdlJob { .. } => Next::Unreachable,
        error if error.passes() => Next::Unreachable,
        other => match other.verdict() {
            Verdict::Retryable => Next::Retry,
            Verdict::NeedsPerson | Verdict::Superseded => Next::Person,
        },
    };
    let (code, message) = match error {
        TargetError::Fenced { .. } => (Code::Fenced, "another owner has taken over the target"),
        TargetError::Foreign { .. } => {
            (Code::ForeignCluster, "another cluster has taken this task over at the target")
        }
        TargetError::MetaMissing { .. } => {
            (Code::MetaMissingAtTarget, "the target's progress tables are not whole")
        }
        TargetError::Refused1242 { .. } => (Code::PacketRefused, "the target refused a packet"),
        TargetError::RowsMissed { .. } => (Code::RowMissed, "a change did not match exactly one row"),
        TargetError::Warned { .. } => (Code::ValueTruncated, "a change does not fit into its row or columns"),
        TargetError::CheckFailed { .. } => (Code::ValueNotRepresentable, "a row cannot be written unchanged"),
        TargetError::FenceNotHeld { .. }
        | TargetError::NotOneServer { .. }
        | TargetError::Unsupported { .. } => (Code::FenceUnsupported, "the target can't be fenced"),
        TargetError::Lost { .. } | TargetError::Timeout { .. } | TargetError::Closed => {
            (Code::DatabaseInvalidConnection, "the connections to the target were lost")
        }
        // The same statement may be as slow every time: unlike a lost connection it is not tried for ever.
        TargetError::Unanswered { .. } => {
            (Code::DatabaseExecute, "a statement takes too long at the target (does its table lack a key?)")
        }
        TargetError::DdlStillRunning { .. } | TargetError::DdlJob { .. } => {
            (Code::DatabaseInvalidConnection, "a DDL of the former owner still runs at the target")
        }
        TargetError::NoTls { .. } | TargetError::Sql { code: 1044 | 1045 | NO_CLEAR_TEXT, .. } => {
            (Code::DatabaseOpen, "fail to open a connection to the target")
        }
        TargetError::Sql { code: 1146, .. } => (Code::TargetTableMissing, "a table is missing at the target"),
        // Disk full, table full, a packet above `max_allowed_packet`.
        TargetError::Sql { code: 1021 | 1114 | 1153, .. } => {
            (Code::TargetFull, "the target has no room for a change")
        }
        TargetError::Sql { code: ROW_TOO_LARGE, .. } => {
            (Code::TargetFull, "a row is larger than the target takes")
        }
        error if error.is_too_large() => (Code::TargetFull, "a transaction is larger than the target takes"),
        error if error.passes() => (Code::DatabaseExecute, "the target takes no changes for now"),
        TargetError::Sql { .. } => (Code::DatabaseExecute, "execute statement failed"),
        TargetError::Later { .. } => {
            (Code::LaterFormat, "the task's checkpoint was written by a later version: run that one")
        }
        TargetError::Corrupt { .. } => (Code::CheckpointBroken, "the target's progress rows can't be read"),
        TargetError::Misuse { .. } => (Code::Internal, "the target protocol was misused"),
    };
    let cause = match error {
        TargetError::Sql { code, state, message, context } => {
            format!("Error {code} ({state}): {message}; {context}")
        }
        other => other.to_string(),
    };
    let mut failure = Failure::new(code, message).scope(Scope::Downstream).cause(cause).next(next);
    if let TargetError::Foreign { found, .. } = error {
        failure.owner = Some(found.clone());
    }
    match error {
        // MariaDB, where MySQL changes one side after the other.
        TargetError::Sql { code: 1832 | 1833, .. } => failure.workaround(
            "Please drop the foreign key that is named here at the target (ALTER TABLE .. DROP FOREIGN KEY ..) and resume the task; add it \
             again once both of its tables are changed.",
        ),
        TargetError::Sql { code: CHECK_VIOLATED, message, .. } => failure.workaround(unenforced(message)),
        TargetError::Unsupported { remedy, .. } | TargetError::CheckFailed { remedy, .. } => failure.workaround(remedy.clone()),
        TargetError::DdlJob { id, state } if state == "paused" => failure.workaround(format!(
            "Please execute `ADMIN RESUME DDL JOBS {id}` at the target: the task goes on when the job has ended."
        )),
        TargetError::DdlJob { .. } => failure.workaround("Nothing needs to be done: the task goes on when the job has ended."),
        TargetError::Sql { code: ROW_TOO_LARGE, .. } => failure.workaround(
            "Please raise `txn-entry-size-limit` of the TiDB servers and `raft-entry-max-size` of TiKV above the row's size, then execute `resume-task`.",
        ),
        error if error.is_too_large() => failure.workaround(
            "Please raise `tidb_mem_quota_query` or `txn-total-size-limit` at the target, then execute `resume-task`.",
        ),
        _ => failure,
    }
}

/// TiDB's error for a row above its limit.
const ROW_TOO_LARGE: u16 = 8025;
/// MySQL's error for a row that breaks a CHECK.
const CHECK_VIOLATED: u16 = 3819;

/// A MariaDB source lets its sessions pass over constraints; MySQL looks at each that is enforced.
fn unenforced(message: &str) -> String {
    let name = message.split('\'').nth(1).unwrap_or_default();
    format!(
        "The source has taken the row in a session that does not look at CHECK constraints. Please see which table has this one, by \
         `SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLE_CONSTRAINTS WHERE CONSTRAINT_NAME = {}` at the target, give that \
         table an `ALTER CHECK {} NOT ENFORCED` there, then execute `resume-task`.",
        quote_string(name),
        quote_identifier(name)
    )
}
