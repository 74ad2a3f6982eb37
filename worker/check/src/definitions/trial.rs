//! Creates and drops a scratch table in the meta schema, once for each definition.
use std::time::Duration;

use dm_dial::{
    ServerErrorClass, classify_server_error,
    error_number::{
        ER_BAD_DB_ERROR, ER_DBACCESS_DENIED_ERROR, ER_PARSE_ERROR, ER_TABLE_EXISTS_ERROR,
        ER_TABLEACCESS_DENIED_ERROR, GUARD_FAILED,
    },
    query_until_error,
};
use dm_proto::{
    config::{SubtaskConfig, TaskMode},
    error::Scope,
};
use dm_schema::{
    SqlMode, TableDefaults, TableModel, TableName,
    ddl::{self, SequenceUse},
    lex::tokenize,
    quote_identifier,
};
use dm_target::{DdlTracking, Profile, session_statements};
use dm_worker_core::{
    context::{SubtaskContext, target_address},
    target_server,
    translation::{DEFINITION_SESSION, unsupported_table_reason},
};
use dm_worker_db::{
    catalog,
    connection::QueryTimeout,
    failure::{Failure, from_mysql},
};
use futures::future::BoxFuture;
use mysql_async::{Conn, Error, Row, ServerError};
use tokio::sync::mpsc;
use tracing::{Instrument as _, warn};
use xxhash_rust::xxh3::xxh3_64;

/// The limits for one request.
const MAX_BATCH_DEFINITIONS: usize = 8;
const MAX_BATCH_BYTES: usize = 128 << 10;
/// The time that a trial may go without progress. It is short, so that a target whose DDL is blocked, for example by a
/// backup, causes a warning before the whole pre-check times out.
pub(super) const STALL_TIMEOUT: QueryTimeout = QueryTimeout::target(Duration::from_secs(15));
/// After this time a trial closes its connection to a target that hangs.
const TRIAL_TIMEOUT: QueryTimeout = QueryTimeout::target(Duration::from_secs(120));
/// Errors that say nothing about a definition: no access to the meta schema, or a concurrent check of the same subtask.
const UNRELATED_ERRORS: [u16; 4] =
    [ER_DBACCESS_DENIED_ERROR, ER_BAD_DB_ERROR, ER_TABLE_EXISTS_ERROR, ER_TABLEACCESS_DENIED_ERROR];

/// The target's response to a definition.
pub(super) enum TrialVerdict {
    /// The table is inspected only for a task that has a `transform`.
    Accepted(Option<CreatedTable>),
    Rejected(ServerError),
}

/// A scratch table. Outside strict mode, a server adjusts some definitions instead of rejecting them.
pub(super) struct CreatedTable {
    /// The output of SHOW CREATE TABLE.
    pub printed: String,
    /// The number and the message of each warning or note.
    pub warnings: Vec<(u16, String)>,
}

impl CreatedTable {
    fn from_replies(warnings: &[Row], definition: &[Row]) -> Option<Self> {
        let parse = |row: &Row| {
            let message: Vec<u8> = row.get_opt(2)?.ok()?;
            Some((row.get_opt(1)?.ok()?, String::from_utf8_lossy(&message).into_owned()))
        };
        let printed = catalog::definition_from_result(Some(definition.to_vec()))?;
        Some(Self { printed, warnings: warnings.iter().filter_map(parse).collect() })
    }
}

/// The result for the next candidate. A failure ends the trial.
pub(super) type TrialResult = Result<TrialVerdict, Failure>;

/// Returns whether the trial that reports as `item` applies to the task.
pub(super) fn is_tried(item: &str, subtask: &SubtaskConfig, profile: &Profile) -> bool {
    let is_ignored = [item, "all"].iter().any(|name| subtask.ignore_checks.contains(*name));
    // The other modes take their definitions from the binlog or from files. Another item reports a missing profile.
    !is_ignored && matches!(subtask.task_mode, TaskMode::All | TaskMode::Full) && !profile.version.is_empty()
}

/// Returns whether the trial skips a table, because another item reports it or because it depends on a
/// sequence that the load has yet to create.
pub(super) fn is_exempt(create: &str, name: &TableName) -> bool {
    let model = TableModel::parse_create(create, SqlMode::default(), &name.schema, &TableDefaults::default());
    let parsed = ddl::parse(create, SqlMode::default(), &name.schema);
    model.is_ok_and(|model| unsupported_table_reason(&model).is_some())
        || parsed.is_ok_and(|all| all.iter().any(|statement| statement.sequences != SequenceUse::None))
}

/// Returns the name of the table in which definitions are tested. The name is the same in each check of a
/// subtask, so a check drops the table that an interrupted check has left.
pub(super) fn scratch_table(subtask: &SubtaskConfig) -> TableName {
    let id = xxh3_64(format!("{}\0{}", subtask.task, subtask.source_id).as_bytes());
    TableName::new(subtask.meta_schema.as_str(), format!("trial_{id:016x}"))
}

/// Starts to test the candidate definitions on the target, and returns a channel with their results in order.
/// The trial is a spawned task, so that it drops its scratch table even if the check is cancelled. It uses `conn`, if that is
/// already open.
pub(super) fn start_trial(
    subtask: &SubtaskConfig,
    profile: &Profile,
    conn: Option<Conn>,
    candidates: Vec<String>,
) -> mpsc::Receiver<TrialResult> {
    let (results, receiver) = mpsc::channel(candidates.len() + 1);
    // Each DDL job of TiDB takes about a second, so its definitions are sent one at a time.
    let batch = if profile.ddl == DdlTracking::Jobs { 1 } else { MAX_BATCH_DEFINITIONS };
    let trial = Trial {
        scratch: scratch_table(subtask),
        schema: ScratchSchema::new(subtask, profile),
        batch,
        inspects_tables: !subtask.transform.is_empty(),
        results,
    };

    let subtask = subtask.clone();
    let work = async move {
        let message = "cannot create scratch tables on the target";
        let outcome =
            TRIAL_TIMEOUT.run_while_progressing(message, trial.run(&subtask, conn, &candidates)).await;
        let Err(failure) = outcome else { return };

        warn!(%failure, table = %trial.scratch, "the test of table definitions on the target ended early");
        // The check may have ended already, in which case nobody needs the failure.
        let _ = trial.results.send(Err(failure)).await;
    };
    tokio::spawn(Box::pin(work).in_current_span());
    receiver
}

/// Creates a table under a scratch name, and returns how the target prints it, or why the target rejects it.
pub fn print_on_target<'a>(
    context: &'a SubtaskContext,
    sql: &'a str,
) -> BoxFuture<'a, Result<Result<String, ServerError>, Failure>> {
    Box::pin(async move {
        // A pre-check, or a worker that has lost the source, may be using its own scratch table, so this name also
        // depends on the epoch.
        let id = xxh3_64(format!("{}\0{}\0{}", context.task, context.source_id, context.epoch).as_bytes());
        let scratch = TableName::new(context.subtask.meta_schema.as_str(), format!("trial_{id:016x}"));
        let drop_table = format!("DROP TABLE IF EXISTS {}", scratch.quoted());

        let mut conn = target_server::connect(&context.subtask).await?;
        let printing = async {
            let mut statements = trial_session(&context.subtask, &context.profile);
            statements.extend([format!("USE {}", quote_identifier(&scratch.schema)), drop_table.clone()]);
            // A character set conversion would damage binary defaults, so it is turned off, as it is when the diff
            // reads definitions.
            statements.push("SET character_set_results = NULL".to_owned());
            let setup = statements.len();
            statements.extend([
                rewrite_for_scratch_table(sql, &scratch)?,
                catalog::show_create_table_sql(&scratch),
                drop_table,
            ]);

            let mut replies = query_until_error(&mut conn, &statements).await?;
            conn.disconnect().await?;
            match replies.pop() {
                Some(Err(error)) if replies.len() == setup && is_rejection(&error) => Ok(Err(error)),
                // TiDB parses the whole request first, so the error takes the place of the first result.
                Some(Err(error)) if error.code == ER_PARSE_ERROR => Ok(Err(error)),
                Some(Err(error)) => Err(Error::Server(error)),
                _ => catalog::definition_from_result(replies.pop().and_then(Result::ok))
                    .map(Ok)
                    .ok_or_else(|| Error::Other("the target has printed no definition".into())),
            }
        };
        TRIAL_TIMEOUT.query(&format!("cannot use the scratch table {scratch}"), printing).await
    })
}

/// Returns the settings with which the load creates tables.
fn trial_session(subtask: &SubtaskConfig, profile: &Profile) -> Vec<String> {
    [
        session_statements(&target_address(subtask), false),
        profile.settings.clone(),
        DEFINITION_SESSION.map(str::to_owned).to_vec(),
    ]
    .concat()
}

/// The meta schema as a place for scratch objects. A check that has created it removes it again.
pub(super) struct ScratchSchema {
    scratch: TableName,
    session: Vec<String>,
    /// Drops the meta schema, unless a task has begun to use it: then the first statement fails.
    drop_schema: [String; 2],
}

impl ScratchSchema {
    pub(super) fn new(subtask: &SubtaskConfig, profile: &Profile) -> Self {
        let is_not_scratch = "LEFT(TABLE_NAME, 6) <> 'trial_' OR CHAR_LENGTH(TABLE_NAME) <> 22";
        let other_tables = format!("({})", catalog::count_tables_sql(&subtask.meta_schema, is_not_scratch));
        let drop_schema = [
            profile.guard.text(&[(&other_tables, 0)]),
            format!("DROP DATABASE IF EXISTS {}", quote_identifier(&subtask.meta_schema)),
        ];
        Self { scratch: scratch_table(subtask), session: trial_session(subtask, profile), drop_schema }
    }

    /// Applies the load's session settings to `conn` and drops a leftover scratch table. If the meta schema
    /// is missing, creates it and returns true.
    pub(super) async fn prepare(&self, conn: &mut Conn) -> Result<bool, Error> {
        let schema = quote_identifier(&self.scratch.schema);
        let statements = [
            self.session.as_slice(),
            &[format!("USE {schema}"), format!("DROP TABLE IF EXISTS {}", self.scratch.quoted())],
        ]
        .concat();
        let mut replies = query_until_error(conn, &statements).await?;

        // Create the database only if it is missing: even with IF NOT EXISTS, MySQL waits for the open
        // transactions in it.
        let is_missing = matches!(replies.last(), Some(Err(error)) if error.code == ER_BAD_DB_ERROR);
        if is_missing {
            replies = query_until_error(conn, &[format!("CREATE DATABASE IF NOT EXISTS {schema}")]).await?;
        }

        match replies.pop() {
            Some(Err(error)) => Err(Error::Server(error)),
            _ => Ok(is_missing),
        }
    }

    pub(super) async fn drop_if_unused(&self, conn: &mut Conn) -> Result<(), Error> {
        match query_until_error(conn, &self.drop_schema).await?.pop() {
            Some(Err(error)) if error.code != GUARD_FAILED => Err(Error::Server(error)),
            _ => Ok(()),
        }
    }
}

struct Trial {
    scratch: TableName,
    schema: ScratchSchema,
    batch: usize,
    /// Whether the warnings and the definition of each scratch table are read.
    inspects_tables: bool,
    results: mpsc::Sender<TrialResult>,
}

impl Trial {
    /// Connects to the target, tests the candidate definitions and disconnects.
    async fn run(
        &self,
        subtask: &SubtaskConfig,
        conn: Option<Conn>,
        candidates: &[String],
    ) -> Result<(), Failure> {
        // The server may have closed the idle connection, so only an error on a new connection is reported.
        let mut prepared = None;
        if let Some(mut conn) = conn
            && let Ok(created) = self.schema.prepare(&mut conn).await
        {
            prepared = Some((conn, Ok(created)));
        }
        let (mut conn, created_schema) = match prepared {
            Some(prepared) => prepared,
            None => {
                let mut conn = target_server::connect(subtask).await?;
                let created = self.schema.prepare(&mut conn).await;
                (conn, created)
            }
        };

        let tried = match created_schema {
            Ok(created) => self.try_all(&mut conn, created, candidates).await,
            Err(error) => Err(error),
        };
        // Every request has ended with its DROP TABLE, so it does not matter how the connection closes.
        let _ = conn.disconnect().await;
        tried.map_err(|e| {
            from_mysql(&e, Scope::Downstream, format!("cannot use the scratch table {}", self.scratch))
        })
    }

    /// Creates and drops the scratch table for each candidate, and sends each
    /// result. Drops the meta schema afterwards if the trial created it.
    async fn try_all(
        &self,
        conn: &mut Conn,
        mut created_schema: bool,
        mut remaining: &[String],
    ) -> Result<(), Error> {
        let mut follow_up = Vec::new();
        if self.inspects_tables {
            follow_up.extend(["SHOW WARNINGS".to_owned(), catalog::show_create_table_sql(&self.scratch)]);
        }
        follow_up.push(format!("DROP TABLE IF EXISTS {}", self.scratch.quoted()));

        while !remaining.is_empty() && !self.results.is_closed() {
            let mut statements = Vec::new();
            let mut bytes = 0;
            for candidate in remaining.iter().take(self.batch) {
                bytes += candidate.len();
                if bytes > MAX_BATCH_BYTES && !statements.is_empty() {
                    break;
                }
                statements.push(rewrite_for_scratch_table(candidate, &self.scratch)?);
                statements.extend_from_slice(&follow_up);
            }

            // Each candidate has a reply to its CREATE TABLE, and one to each statement that follows it.
            for replies in query_until_error(conn, &statements).await?.chunks(1 + follow_up.len()) {
                let verdict = match replies {
                    [Err(error)] if is_rejection(error) => TrialVerdict::Rejected(error.clone()),
                    // The check of another source has ended, and has dropped the meta schema that it had created. The
                    // schema is created again, and this candidate is retried.
                    [.., Err(error)] if error.code == ER_BAD_DB_ERROR => {
                        created_schema |= self.schema.prepare(conn).await?;
                        break;
                    }
                    [.., Err(error)] => return Err(Error::Server(error.clone())),
                    [_, Ok(warnings), Ok(definition), _] => {
                        TrialVerdict::Accepted(CreatedTable::from_replies(warnings, definition))
                    }
                    _ => TrialVerdict::Accepted(None),
                };
                remaining = &remaining[1..];
                // If the check has ended, the loop ends too.
                let _ = self.results.send(Ok(verdict)).await;
            }
        }

        // Once the check has ended, the task may be creating its tables in the schema, so the schema is then kept.
        if created_schema && !self.results.is_closed() {
            self.schema.drop_if_unused(conn).await?;
        }
        Ok(())
    }
}

/// Returns whether the definition itself caused the error, as opposed to a missing privilege or a transient
/// condition.
fn is_rejection(error: &ServerError) -> bool {
    !UNRELATED_ERRORS.contains(&error.code)
        && classify_server_error(error.code, &error.message) == ServerErrorClass::Permanent
}

/// Rewrites a CREATE TABLE so that it touches no other table: its foreign keys refer to a table that does not exist, and
/// its constraints, whose names must be unique in the database, are named after the scratch table.
pub(super) fn rewrite_for_scratch_table(sql: &str, scratch: &TableName) -> Result<String, Error> {
    let parsed = ddl::parse(sql, SqlMode::default(), "").map_err(|e| Error::Other(Box::new(e)))?;
    let [create] = parsed.as_slice() else {
        return Err(Error::Other("the table definition is not a single statement".into()));
    };

    let parent = TableName::new(&scratch.schema, format!("{}_parent", scratch.table));
    let renamed =
        create.rewrite(|name| if Some(name) == create.subject() { scratch.clone() } else { parent.clone() });

    let tokens = tokenize(&renamed, SqlMode::default()).map_err(|e| Error::Other(Box::new(e)))?;
    // Replacing from the end keeps the offsets of the earlier tokens valid.
    let mut text = renamed.clone();
    for (number, pair) in tokens.windows(2).enumerate().rev() {
        if pair[0].is_word("CONSTRAINT") && pair[1].text.starts_with('`') {
            text.replace_range(pair[1].start..pair[1].end, &format!("`{}_{number}`", scratch.table));
        }
    }
    Ok(text)
}
