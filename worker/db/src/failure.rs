//! The worker's error type: an error in DM's form, together with a retry policy.
use std::fmt;

use dm_dial::{
    PasswordError, ServerErrorClass, classify_server_error,
    error_number::{
        ER_ACCESS_DENIED_ERROR, ER_BAD_DB_ERROR, ER_COLUMNACCESS_DENIED_ERROR, ER_DBACCESS_DENIED_ERROR,
        ER_HOST_NOT_PRIVILEGED, ER_NO_SUCH_TABLE, ER_PARSE_ERROR, ER_SECURE_TRANSPORT_REQUIRED,
        ER_SPECIFIC_ACCESS_DENIED_ERROR, ER_TABLEACCESS_DENIED_ERROR, ER_UNKNOWN_SYSTEM_VARIABLE,
        ER_WRONG_VALUE_FOR_VAR,
    },
    is_login_error, is_unclassified_error,
};
use dm_proto::{
    advice::{Advice, Mark},
    error::{Code, Error, Scope, Verdict},
    pb::MissingGrant,
    worker::StopPoint,
};
use dm_schema::{TableModel, TableName};

/// The workaround for a table whose definition on the target cannot be parsed.
pub const UNPARSEABLE_TARGET_TABLE_WORKAROUND: &str = "Remove the unsupported clause from the table on the \
    target and run `resume-task`, or exclude the table with `block-allow-list`. Report a bug with the output \
    of `SHOW CREATE TABLE`. Skipping a transaction does not fix this error, and loses its changes.";

/// The workaround for a GTID set that the source reported, and that the user therefore cannot correct.
pub const UNPARSEABLE_GTIDS_WORKAROUND: &str = "Check that the source is a supported version of MySQL or \
    MariaDB. If it is, report a bug, and include the server version and this error.";

/// How the worker reacts to a failure. The code that creates the failure chooses the policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetryPolicy {
    /// Retry after a delay, and give up after several consecutive identical failures.
    Retry,
    /// A server is unavailable. Retry without limit and with backoff. After a while the task is shown as
    /// paused.
    Unreachable,
    /// The operator must fix the cause and resume the task.
    Manual,
    /// The target has recorded this higher epoch. Only a new assignment of the source can resume the subtask.
    Fenced(u64),
    /// The source closed the binlog stream because another client connected with the same server id. Resume
    /// only after a leader has confirmed the assignment. Otherwise two workers would disconnect each other
    /// forever.
    Displaced,
}

/// An error together with its retry policy.
///
/// The message says what failed on which object, the cause is the server's own error, and the workaround says
/// what to do.
#[derive(Debug, Clone, PartialEq)]
pub struct Failure {
    pub error: Error,
    pub retry_policy: RetryPolicy,
    /// The server's error number, if the server has rejected a login or a statement.
    pub server_error: Option<u16>,
    /// Whether the server's error shows neither its cause nor its outcome. The subtask then retries for a limited time
    /// before `retry_policy` applies.
    pub is_unclassified: bool,
    /// The binlog position of the transaction that caused the failure, if there is one.
    pub stop_point: Option<Box<StopPoint>>,
    /// The id of the other cluster, if that cluster owns the task on the target.
    pub owner_cluster: Option<String>,
    /// Whether the workaround tells the operator to empty the target tables and copy them again.
    pub advises_reload: bool,
    /// The GRANT statements that the workaround advises.
    pub grants: Vec<MissingGrant>,
    /// Whether skipping the transaction would only lose its changes, because the next one would fail in the same way.
    pub forbids_skip: bool,
    /// The cause of the failure, if a statement can repair it. That statement replaces the passage of the workaround
    /// that is marked with `Mark::General`.
    pub repair: Option<Box<Repair>>,
    /// The source tables without which the task could continue, if they are known.
    pub tables: Option<Box<(TableFault, Vec<TableName>)>>,
}

/// How tables have caused a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TableFault {
    /// A DDL statement on them cannot be replicated.
    Statement,
    /// A row change cannot be applied.
    Rows,
    /// A comparison has found them different.
    Difference,
    /// They are intact, but their foreign keys refer to a table that is being copied.
    IncompleteParent,
}

impl TableFault {
    /// Returns whether the stream cannot continue unless the tables are rebuilt.
    pub fn blocks_stream(self) -> bool {
        matches!(self, Self::Statement | Self::Rows)
    }
}

/// A cause of a failure for which the worker's module `advice` can build the statement that removes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Repair {
    /// The account on the server in the error's scope lacks a privilege.
    Privileges,
    /// The target has rejected the definition of a foreign key.
    ForeignKey,
    /// The target table with this quoted name does not accept the source's rows.
    Table {
        target: String,
        defect: TableDefect,
        /// The source's definition at the failed position, if it is known.
        tracked: Option<Box<TableModel>>,
    },
}

/// Why a target table does not accept rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TableDefect {
    /// The table or one of its columns does not exist.
    Missing,
    /// A column cannot hold a value. Its name is optional, because the server's errors have no field for it.
    Narrow(Option<String>),
    /// A column that only the target has requires a value.
    RequiredColumn,
}

// The generated `StopPoint` lacks `Eq`, although it has no floating-point field.
impl Eq for Failure {}

/// The codes whose default workaround is to copy the tables again.
const RELOAD_CODES: [Code; 6] = [
    Code::CheckpointBroken,
    Code::MetaMissingAtTarget,
    Code::LoadNotRestartable,
    Code::SourceIdentityChanged,
    Code::SourceLacksTransactions,
    Code::WorkerTooOld,
];

impl Failure {
    /// Creates a failure with the default scope, workaround and retry policy of `code`.
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Error::new(code, message).into()
    }

    /// Sets the underlying error, which is usually the server's own text.
    #[must_use]
    pub fn cause(mut self, cause: impl fmt::Display) -> Self {
        self.error = self.error.with_cause(cause);
        self
    }

    /// Sets where the failure occurred: on the source, on the target or internally.
    #[must_use]
    pub fn scope(mut self, scope: Scope) -> Self {
        self.error = self.error.with_scope(scope);
        self
    }

    /// Replaces the workaround with one that does not involve copying all tables again.
    #[must_use]
    pub fn workaround(mut self, text: impl Into<Advice>) -> Self {
        self.advises_reload = false;
        self.repair = None;
        self.edit_workaround(|_| text.into())
    }

    /// Replaces the workaround with one that tells the operator to copy the tables again.
    #[must_use]
    pub fn reload_workaround(mut self, text: impl Into<Advice>) -> Self {
        self.advises_reload = true;
        self.edit_workaround(|_| text.into())
    }

    /// Builds a new workaround from the current advice, and keeps [`Self::advises_reload`] unchanged.
    #[must_use]
    pub fn edit_workaround(mut self, edit: impl FnOnce(Advice) -> Advice) -> Self {
        let advice = std::mem::take(&mut self.error.workaround);
        self.error.workaround = edit(advice);
        self
    }

    /// Marks the failure as one that `binlog skip` does not resolve.
    #[must_use]
    pub fn without_skip(self) -> Self {
        Self { forbids_skip: true, ..self }
    }

    /// Marks the failure as caused by a missing privilege.
    #[must_use]
    pub fn missing_privilege(self) -> Self {
        self.workaround("Grant the missing privilege to the account, then run `resume-task`.")
            .without_skip()
            .with_repair(Repair::Privileges)
    }

    pub fn lacks_privilege(&self) -> bool {
        matches!(self.repair.as_deref(), Some(Repair::Privileges))
    }

    /// Returns whether the server has refused the password or the account.
    pub fn is_refused_login(&self) -> bool {
        self.server_error.is_some_and(is_login_error)
    }

    /// Marks the failure as caused by the definition of the target table with the quoted name `target`.
    #[must_use]
    pub fn table_defect(mut self, target: String, defect: TableDefect) -> Self {
        // Skipping is forbidden only for a missing table or column. The other defects affect only some rows, which the
        // user may prefer to lose.
        self.forbids_skip |= defect == TableDefect::Missing;
        self.with_repair(Repair::Table { target, defect, tracked: None })
    }

    /// Adds the source's definition at the failed position to a [`Self::table_defect`]. It cannot be read later,
    /// because the source may have altered the table since.
    #[must_use]
    pub fn with_source_definition(mut self, model: &TableModel) -> Self {
        if let Some(Repair::Table { tracked, .. }) = self.repair.as_deref_mut() {
            *tracked = Some(Box::new(model.clone()));
        }
        self
    }

    /// Lets the exact statement for `repair` replace the current workaround, if the servers confirm that cause.
    #[must_use]
    pub fn with_repair(self, repair: Repair) -> Self {
        Self { repair: Some(Box::new(repair)), ..self }.edit_workaround(|advice| advice.marked(Mark::General))
    }

    /// Records the source tables that have caused the failure.
    #[must_use]
    pub fn concerning(self, fault: TableFault, tables: Vec<TableName>) -> Self {
        Self { tables: Some(Box::new((fault, tables))), ..self }
    }

    /// Sets the binlog position of the transaction that caused the failure, and adds it to the advised commands.
    #[must_use]
    pub fn at(mut self, at: StopPoint) -> Self {
        self.error.workaround = self.error.workaround.at_position(&format!("{}:{}", at.file, at.pos));
        self.stop_point = Some(Box::new(at));
        self
    }

    /// Records the GRANT statements that fix the failure on `server`, and advises them.
    #[must_use]
    pub fn advise_grants(mut self, server: Scope, statements: Vec<String>) -> Self {
        let advice = format!("Run \"{};\" on the {}.", statements.join("; "), server_role(server));
        let on_target = server == Scope::Downstream;
        self.grants = statements.into_iter().map(|statement| MissingGrant { on_target, statement }).collect();
        self.scope(server).workaround(advice)
    }

    /// Creates a failure for a violated invariant, which is a bug in this program.
    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(Code::Internal, message)
    }

    /// Overrides the default retry policy of the error code.
    #[must_use]
    pub fn retry_policy(mut self, policy: RetryPolicy) -> Self {
        self.retry_policy = policy;
        self.error = self.error.with_verdict(match policy {
            RetryPolicy::Manual => Verdict::NeedsPerson,
            RetryPolicy::Retry
            | RetryPolicy::Unreachable
            | RetryPolicy::Fenced(_)
            | RetryPolicy::Displaced => Verdict::Retryable,
        });
        self
    }

    /// Appends to the workaround that the task retries automatically and need not be resumed.
    #[must_use]
    pub fn with_auto_retry_note(self) -> Self {
        let note =
            "The task retries every few seconds, and resumes automatically when the problem is resolved.";
        self.edit_workaround(
            |advice| if advice.ends_with(' ') { advice + note } else { advice.followed_by(note) },
        )
    }

    /// Prefixes the message with `context` and a colon.
    #[must_use]
    pub fn context(mut self, context: impl fmt::Display) -> Self {
        self.error = self.error.annotate(context);
        self
    }

    /// Returns the message followed by the cause, without the error code and the workaround.
    pub fn message_with_cause(&self) -> String {
        match self.error.raw_cause.as_str() {
            "" => self.error.message.clone(),
            cause => format!("{}: {cause}", self.error.message),
        }
    }

    /// Returns whether two failures have the same code, message and cause. Retries stop after several such
    /// failures in a row.
    pub fn is_same_error(&self, other: &Self) -> bool {
        self.error.code == other.error.code
            && self.error.message == other.error.message
            && self.error.raw_cause == other.error.raw_cause
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let connection = [Code::DatabaseOpen, Code::DatabaseBadConnection, Code::DatabaseInvalidConnection];
        let retry_policy = match error.verdict {
            Verdict::Retryable if connection.iter().any(|c| error.is(*c)) => RetryPolicy::Unreachable,
            Verdict::Retryable => RetryPolicy::Retry,
            Verdict::NeedsPerson | Verdict::Fatal => RetryPolicy::Manual,
        };
        let advises_reload = RELOAD_CODES.iter().any(|code| error.is(*code));
        let forbids_skip = error.is(Code::ReplayNotPossible);

        Self {
            error,
            retry_policy,
            server_error: None,
            is_unclassified: false,
            stop_point: None,
            owner_cluster: None,
            advises_reload,
            grants: Vec::new(),
            forbids_skip,
            repair: None,
            tables: None,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.error.fmt(f)
    }
}

impl std::error::Error for Failure {}

/// Formats a database error as DM does: `Error 1049 (42000): Unknown database 'x'`.
pub fn format_mysql_error(error: &mysql_async::Error) -> String {
    match error {
        mysql_async::Error::Server(e) => format!("Error {} ({}): {}", e.code, e.state, e.message),
        other => PasswordError::find(other).map_or_else(|| other.to_string(), ToString::to_string),
    }
}

/// Returns the workaround if the MySQL error number means a rejected login. The server reports a missing
/// client certificate with the same error as a wrong password.
pub fn login_workaround(code: u16) -> Option<&'static str> {
    match code {
        ER_ACCESS_DENIED_ERROR => Some(
            "Check the user name and the password. If the password of an existing source or task has changed, \
             store the new one with `dmctl change-password --source SOURCE`, or for its target with \
             `dmctl change-password --task TASK`. If the server requires TLS or the account has REQUIRE \
             SSL, add a `security` block. If the account has REQUIRE X509, ISSUER or SUBJECT, also set \
             `ssl-cert` and `ssl-key` in that block.",
        ),
        ER_HOST_NOT_PRIVILEGED => {
            Some("Create the account for the host that the error names, with the same privileges.")
        }
        ER_SECURE_TRANSPORT_REQUIRED => {
            Some("The server requires TLS. Add a `security` block with `ssl-ca`.")
        }
        _ => None,
    }
}

/// MySQL's errors for a missing privilege on a database, a table, a column or the server.
pub const PRIVILEGE_ERRORS: [u16; 4] = [
    ER_DBACCESS_DENIED_ERROR,
    ER_TABLEACCESS_DENIED_ERROR,
    ER_COLUMNACCESS_DENIED_ERROR,
    ER_SPECIFIC_ACCESS_DENIED_ERROR,
];

/// Converts a driver error into a failure, and chooses the error code and the retry policy. `message` says
/// what failed, and `scope` on which server.
pub fn from_mysql(error: &mysql_async::Error, scope: Scope, message: impl Into<String>) -> Failure {
    if let Some(cause) = PasswordError::find(error) {
        return credential_failure(cause, scope, message.into());
    }

    let (code, policy) = match error {
        mysql_async::Error::Server(e) => match e.code {
            ER_DBACCESS_DENIED_ERROR
            | ER_ACCESS_DENIED_ERROR
            | ER_HOST_NOT_PRIVILEGED
            | ER_SECURE_TRANSPORT_REQUIRED => (Code::DatabaseOpen, RetryPolicy::Manual),
            // A retry cannot fix a missing database or table, a syntax error, a missing privilege or an
            // invalid variable.
            ER_BAD_DB_ERROR
            | ER_PARSE_ERROR
            | ER_TABLEACCESS_DENIED_ERROR
            | ER_NO_SUCH_TABLE
            | ER_UNKNOWN_SYSTEM_VARIABLE
            | ER_SPECIFIC_ACCESS_DENIED_ERROR
            | ER_WRONG_VALUE_FOR_VAR => (Code::DatabaseQuery, RetryPolicy::Manual),
            code if classify_server_error(code, &error.to_string()) != ServerErrorClass::Permanent => {
                (Code::DatabaseQuery, RetryPolicy::Unreachable)
            }
            _ => (Code::DatabaseQuery, RetryPolicy::Retry),
        },
        mysql_async::Error::Io(_) | mysql_async::Error::Driver(_) => {
            (Code::DatabaseOpen, RetryPolicy::Unreachable)
        }
        _ => (Code::DatabaseOpen, RetryPolicy::Manual),
    };
    let mut failure =
        Failure::new(code, message).scope(scope).cause(format_mysql_error(error)).retry_policy(policy);
    let mysql_async::Error::Server(rejection) = error else { return failure };

    failure.server_error = Some(rejection.code);
    failure.is_unclassified = is_unclassified_error(rejection.code, &rejection.message);
    // The worker's own query has failed, and not a replicated transaction, so skipping a transaction would not help.
    failure.forbids_skip |= failure.is_unclassified;

    match login_workaround(rejection.code) {
        Some(text) => failure.workaround(text),
        // Checks and diffs report these errors too, so the workaround does not mention the task.
        None if PRIVILEGE_ERRORS.contains(&rejection.code) => {
            failure.without_skip().with_repair(Repair::Privileges)
        }
        None => failure,
    }
}

/// Returns the failure of a login for which a credential has no password.
fn credential_failure(cause: &PasswordError, scope: Scope, message: String) -> Failure {
    let failure = Failure::new(Code::DatabaseOpen, message)
        .scope(scope)
        .cause(cause)
        .workaround(credential_workaround(cause));
    match cause {
        PasswordError::Unavailable(_) => failure.retry_policy(RetryPolicy::Unreachable),
        PasswordError::Refused(_) => Failure { server_error: Some(ER_ACCESS_DENIED_ERROR), ..failure }
            .retry_policy(RetryPolicy::Unreachable),
        PasswordError::Forbidden(_) => failure.retry_policy(RetryPolicy::Manual),
    }
}

/// Returns the workaround for a login for which a credential has no password.
pub fn credential_workaround(cause: &PasswordError) -> &'static str {
    match cause {
        PasswordError::Unavailable(_) => {
            "Check the file, or run the program as the worker's user. A running task continues by itself."
        }
        PasswordError::Refused(_) => {
            "Check that the file or the program has the account's current password, and that the TLS settings \
             meet the account's REQUIRE clause. A running task continues by itself."
        }
        PasswordError::Forbidden(_) => {
            "Define the credential with this host, port and user in the worker's configuration, and restart the \
             worker. List the replicas of a target in the credential's `replicas`."
        }
    }
}

/// Returns "source" for [`Scope::Upstream`] and "target" otherwise, for use in messages.
pub fn server_role(scope: Scope) -> &'static str {
    if scope == Scope::Upstream { "source" } else { "target" }
}
