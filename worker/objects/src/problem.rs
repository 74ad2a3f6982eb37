//! Describes why an object is not migrated. A problem is a line of the cutover's checklist.
use dm_dial::{
    ServerErrorClass, classify_server_error,
    error_number::{
        ER_ACCESS_DENIED_ERROR, ER_BINLOG_CREATE_ROUTINE_NEED_SUPER, ER_BINLOG_UNSAFE_ROUTINE,
        ER_COLUMNACCESS_DENIED_ERROR, ER_DBACCESS_DENIED_ERROR, ER_LOCK_WAIT_TIMEOUT,
        ER_PROCACCESS_DENIED_ERROR, ER_SPECIFIC_ACCESS_DENIED_ERROR, ER_TABLEACCESS_DENIED_ERROR,
        ER_UNKNOWN_TIME_ZONE,
    },
};
use dm_proto::{
    advice::{Advice, Mark},
    error::{Code, Scope, shell_word},
};
use dm_worker_db::{
    failure::{Failure, server_role},
    problem::Problem,
};
use mysql_async::{Error, Result, ServerError};

use super::{definition::ObjectKey, kind::ObjectKind};

/// The name in `ignore-checking-items`.
pub const ITEM: &str = "other_objects";
/// The names of lines in the checklist.
pub(crate) const OBJECTS: &str = "objects";
pub(crate) const PRIVILEGES: &str = "privileges";

/// In a syntax error, an excerpt of the body follows this text. A body may hold secrets, so only the first word is
/// kept.
const SYNTAX_ERROR_EXCERPT: &str = " near '";
/// The errors for a missing privilege.
const DENIED: [u16; 6] = [
    ER_DBACCESS_DENIED_ERROR,
    ER_ACCESS_DENIED_ERROR,
    ER_TABLEACCESS_DENIED_ERROR,
    ER_COLUMNACCESS_DENIED_ERROR,
    ER_SPECIFIC_ACCESS_DENIED_ERROR,
    ER_PROCACCESS_DENIED_ERROR,
];
/// The errors that `log_bin_trust_function_creators` prevents.
pub(crate) const UNTRUSTED_CREATOR: [u16; 2] =
    [ER_BINLOG_UNSAFE_ROUTINE, ER_BINLOG_CREATE_ROUTINE_NEED_SUPER];
const MAX_MESSAGE_CHARS: usize = 500;
/// The number of problems that are described one by one.
const MAX_PROBLEMS: usize = 20;

/// The error with which the target has rejected a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rejection {
    /// `ER_NOT_SUPPORTED_YET` also records that an object has no translation, or has lost a clause.
    pub code: u16,
    pub message: String,
}

impl From<ServerError> for Rejection {
    fn from(error: ServerError) -> Self {
        let message = match error.message.split_once(SYNTAX_ERROR_EXCERPT) {
            Some((_, excerpt)) => {
                let word: String = excerpt.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
                format!(
                    "syntax error near '{word}' at line {}",
                    excerpt.rsplit(' ').next().unwrap_or_default()
                )
            }
            None => error.message.chars().take(MAX_MESSAGE_CHARS).collect(),
        };
        Self { code: error.code, message }
    }
}

impl Rejection {
    /// Separates the server's error for one statement from the failure of the connection.
    pub(crate) fn of(outcome: Result<()>) -> Result<Option<Self>> {
        match outcome {
            Err(Error::Server(error)) => Ok(Some(error.into())),
            outcome => outcome.map(|()| None),
        }
    }

    pub(crate) fn is_permanent(&self) -> bool {
        classify_server_error(self.code, &self.message) == ServerErrorClass::Permanent
    }

    /// Returns whether neither a privilege, nor a setting, nor a retry would make the target accept the definition.
    pub(crate) fn concerns_definition(&self) -> bool {
        self.is_permanent() && !DENIED.contains(&self.code) && !UNTRUSTED_CREATOR.contains(&self.code)
    }

    pub(crate) fn problem(&self, key: &ObjectKey) -> Problem {
        let message = format!("the target rejects {key}: Error {}: {}", self.code, self.message);
        let advice = match self.code {
            code if DENIED.contains(&code) => {
                "Grant the privilege in the error to the task's account on the target.".to_owned()
            }
            ER_LOCK_WAIT_TIMEOUT => "End the transaction that uses the object on the target.".to_owned(),
            ER_UNKNOWN_TIME_ZONE => {
                "Load the time zone tables on the target with mysql_tzinfo_to_sql.".to_owned()
            }
            code if UNTRUSTED_CREATOR.contains(&code) => {
                "Enable `log_bin_trust_function_creators` on the target.".to_owned()
            }
            _ => return needs_manual_work(key, message),
        };

        Problem::blocker(OBJECTS, message, advice)
    }
}

/// Describes an object that cannot be created on the target as it is.
fn needs_manual_work(key: &ObjectKey, message: String) -> Problem {
    let problem = ignorable(key, message, |ignore| match key.kind {
        ObjectKind::Trigger => {
            Advice::from("Change or drop it on the source. To create it yourself after the switch, ")
                + ignore
                + "."
        }
        _ => {
            Advice::from(
                "Change or drop it on the source, or create an equivalent on the target yourself. To switch \
             without it, ",
            ) + ignore
                + "."
        }
    });
    Problem { concerns_view: key.kind == ObjectKind::View, object: key.plain_name(), ..problem }
}

/// Returns the instruction for proceeding without the objects that cannot be migrated. A cutover replaces it.
pub(crate) fn ignore_advice() -> Advice {
    Advice::from("add `other_objects` to the task's `ignore-checking-items`").marked(Mark::IgnoreObjects)
}

/// Creates a blocker. `advice` receives the instruction for ignoring it, once for task files and once for flags.
fn ignorable(key: &ObjectKey, message: String, advice: impl Fn(Advice) -> Advice) -> Problem {
    let exclude = format!("add `--exclude-objects {}` to `dmctl migrate`", shell_word(&key.plain_name()));
    let flag_advice = advice(exclude.into()).into();
    Problem { flag_advice, ..Problem::blocker(OBJECTS, message, advice(ignore_advice())) }
}

pub(crate) fn untranslatable_problem(key: &ObjectKey, reason: &str) -> Problem {
    needs_manual_work(key, format!("{key} cannot be migrated: {reason}"))
}

/// Describes an object that the task must not overwrite. `origin` completes "it".
pub(crate) fn occupied(key: &ObjectKey, origin: &str) -> Problem {
    let message = format!("{key} on the target differs from the source's, and it {origin}");
    ignorable(key, message, |ignore| {
        Advice::from("To keep it, ") + ignore + ". To get this source's, drop it on the target."
    })
    .with_statements([key.drop_sql()])
}

/// Describes missing privileges, with the statements that grant them.
pub(crate) fn missing_privileges_problem(
    scope: Scope,
    what: &str,
    grants: impl IntoIterator<Item = String>,
) -> Problem {
    let server = server_role(scope);
    let message = format!("the task's account on the {server} cannot {what}");
    Problem::blocker(PRIVILEGES, message, Advice::pointing_to_sql(format!("Run this SQL on the {server}.")))
        .with_grants(scope, grants)
}

/// Keeps the most severe problems, and counts the others.
pub(crate) fn abbreviate(mut problems: Vec<Problem>) -> Vec<Problem> {
    problems.sort_by_key(|problem| !problem.is_blocker());
    if problems.len() > MAX_PROBLEMS {
        let message = format!("further problems with objects: {}", problems.len() - MAX_PROBLEMS);
        problems.truncate(MAX_PROBLEMS);
        problems.push(Problem::warning(OBJECTS, message, "They are listed once the others are fixed."));
    }
    problems
}

/// Converts a problem into an error or a finding.
pub(crate) fn to_failure(problem: &Problem) -> Failure {
    problem.to_failure(Code::ObjectNotMigrated)
}

/// Converts a failed step into a problem.
pub(crate) fn from_failure(failure: &Failure) -> Problem {
    Problem::from_failure(OBJECTS, failure)
}
