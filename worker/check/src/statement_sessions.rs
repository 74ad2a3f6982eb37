//! Pre-check for sessions that still log statements, because `SET GLOBAL binlog_format` affects only later sessions.
//!
//! Only MySQL's Performance Schema shows the variables of other sessions, and few accounts may read it. Otherwise the
//! evidence is the end of the binlog, in which each statement has the ID of its session.
use std::{collections::BTreeMap, time::Duration};

use dm_binlog::{BinlogPosition, Event, QueryEvent};
use dm_dial::{Query as _, error_number::ER_NO_SUCH_THREAD};
use dm_proto::error::Scope;
use dm_schema::{
    SqlMode,
    ddl::{DdlKind, parse},
};
use dm_worker_core::{guards::format_name_list, rules::Rules};
use dm_worker_db::{
    failure::{Failure, from_mysql},
    server::{Capability, ServerInfo, read_start_time},
    source::{BinlogScan, StartAt, list_binlog_files},
};
use mysql_async::{Conn, Error, prelude::FromRow};
use tokio::time::{Instant, timeout_at};

use crate::{context::CheckContext, items::CheckItems, source::logs_rows};

const ITEM: &str = "statement_sessions";
/// A stream can start only at the beginning of a file or at its end, so larger files are watched instead of read.
const MAX_SCANNED_BYTES: u64 = 64 << 20;
const SCAN_TIMEOUT: Duration = Duration::from_secs(3);
/// Only the sessions that have written last are kept, because each may need a query.
const MAX_WRITERS: usize = 32;
/// Selects the sessions of clients from the process list. A provider's own sessions write to no migrated table.
const IS_CLIENT: &str = "ID <> CONNECTION_ID() AND COMMAND NOT IN ('Daemon', 'Connect') \
    AND COMMAND NOT LIKE 'Binlog Dump%' AND USER NOT IN ('system user', 'event_scheduler', 'rdsadmin')";

/// A session's ID, user and host.
type SessionRow = (u64, String, String);

/// What is known about the sessions that log statements.
enum OldSessions {
    /// The Performance Schema shows these, and no others.
    All(Vec<String>),
    /// These have written lately, and are still open.
    Writers(Vec<String>),
    /// The format has changed, and other sessions may be open, but none is known to be older than the change.
    Unknown,
}

/// Names the sessions whose next write would stop the task.
pub(crate) async fn check_statement_sessions(context: &mut CheckContext<'_>, items: &mut CheckItems) {
    let source = context.servers.source;
    // Other items report a wrong setting and a missing privilege.
    if !source.has_binlog() || !logs_rows(source) || !source.can(Capability::ReadBinlog) {
        return;
    }

    let (sessions, limit) = match find_old_sessions(context).await {
        Ok(OldSessions::All(sessions)) => (sessions, ""),
        Ok(OldSessions::Writers(sessions)) => {
            (sessions, ". Sessions that have not written lately cannot be seen")
        }
        Ok(OldSessions::Unknown) => {
            let message = "binlog_format was set while the source was running, and the account cannot see the format of \
                           other sessions. None is known to log statements, but any that is older than the change must reconnect";
            return items.pass_with_message(ITEM, message.to_owned());
        }
        Err(failure) => return items.warn_about(ITEM, &failure),
    };
    if sessions.is_empty() {
        return items.pass(ITEM);
    }

    let message = format!(
        "these sessions on the source still log statements instead of rows, and each of their writes stops the task: \
         {}{limit}",
        format_name_list(&sessions)
    );
    let advice = "Before the copy, have all clients reconnect that were connected when binlog_format was changed, for \
                  example by restarting the application's connection pool.";
    items.warn(ITEM, message, advice);
}

async fn find_old_sessions(context: &mut CheckContext<'_>) -> Result<OldSessions, Failure> {
    let source = context.servers.source;
    let was_changed = was_format_changed(context.source, source).await?;
    if was_changed == Some(false) {
        return Ok(OldSessions::All(Vec::new()));
    }
    if let Some(sessions) = read_session_formats(context.source, source).await? {
        return Ok(OldSessions::All(sessions));
    }

    let sql = format!("SELECT ID, USER, HOST FROM information_schema.PROCESSLIST WHERE {IS_CLIENT}");
    let visible: Vec<SessionRow> = context.source.query(sql).await.map_err(query_failure)?;
    let sees_all = source.can(Capability::ListSessions);
    if sees_all && visible.is_empty() {
        return Ok(OldSessions::All(Vec::new()));
    }

    let mut writers = Vec::new();
    for id in find_statement_writers(context).await? {
        if let Some(session) = visible.iter().find(|(listed, ..)| *listed == id) {
            writers.push(describe(session));
        } else if !sees_all && is_open(context.source, source, id).await? {
            writers.push(id.to_string());
        }
    }

    // The task's own account has several sessions during a check, all of them new.
    let own_user = &context.source_config.from.user;
    let may_have_others = !sees_all || visible.iter().any(|(_, user, _)| user != own_user);
    if writers.is_empty() && was_changed == Some(true) && may_have_others {
        return Ok(OldSessions::Unknown);
    }
    Ok(OldSessions::Writers(writers))
}

/// Returns whether `binlog_format` was set since the server started, or `None` if the server does not tell.
async fn was_format_changed(conn: &mut Conn, source: &ServerInfo) -> Result<Option<bool>, Failure> {
    let sql = if source.is_mariadb() {
        "SELECT GLOBAL_VALUE_ORIGIN = 'SQL' FROM information_schema.SYSTEM_VARIABLES WHERE VARIABLE_NAME = 'BINLOG_FORMAT'"
    } else if source.variable("binlog_format").is_empty() {
        return Ok(Some(false));
    } else {
        "SELECT VARIABLE_SOURCE = 'DYNAMIC' FROM performance_schema.variables_info WHERE VARIABLE_NAME = 'binlog_format'"
    };
    Ok(query_if_allowed(conn, sql).await?.first().copied())
}

/// Returns all sessions whose format is not ROW, or `None` if the account cannot read their variables.
async fn read_session_formats(conn: &mut Conn, source: &ServerInfo) -> Result<Option<Vec<String>>, Failure> {
    if source.is_mariadb() || !source.is_on("performance_schema") {
        return Ok(None);
    }

    let sql = format!(
        "SELECT ID, USER, HOST, VARIABLE_VALUE <> 'ROW' AND {IS_CLIENT} FROM performance_schema.variables_by_thread JOIN \
         (SELECT THREAD_ID, PROCESSLIST_ID ID, PROCESSLIST_USER USER, IFNULL(PROCESSLIST_HOST, '') HOST, \
         IFNULL(PROCESSLIST_COMMAND, '') COMMAND FROM performance_schema.threads) sessions USING (THREAD_ID) \
         WHERE VARIABLE_NAME = 'binlog_format' AND ID IS NOT NULL AND USER IS NOT NULL ORDER BY ID"
    );
    let rows: Vec<(u64, String, String, Option<bool>)> = query_if_allowed(conn, &sql).await?;
    // A complete result has at least this session.
    if rows.is_empty() {
        return Ok(None);
    }

    let old = rows.into_iter().filter(|(.., is_old)| *is_old == Some(true));
    Ok(Some(old.map(|(id, user, host, _)| describe(&(id, user, host))).collect()))
}

/// Returns the IDs of the last sessions that have logged a change of a migrated table as a statement.
async fn find_statement_writers(context: &mut CheckContext<'_>) -> Result<Vec<u64>, Failure> {
    let source = context.servers.source;
    // Invalid rules are reported by the check of the tables.
    let Ok(rules) = Rules::new(context.subtask) else { return Ok(Vec::new()) };
    let started_at = read_start_time(context.source).await.map_err(query_failure)?.unwrap_or(0);
    let files = list_binlog_files(context.source).await.map_err(query_failure)?;
    let Some((last_file, size)) = files.last() else { return Ok(Vec::new()) };
    let start = match first_scanned_file(&files) {
        Some(file) => BinlogPosition::first_event(file),
        None => BinlogPosition::new(last_file, *size),
    };
    // The protocol cannot request a position above 4 GiB.
    if u32::try_from(start.pos).is_err() {
        return Ok(Vec::new());
    }

    let is_watching = *size > MAX_SCANNED_BYTES;
    let mut scan = BinlogScan::open(context.source_config, source, StartAt::Position(start.clone())).await?;
    let mut is_in_last_file = start.file == *last_file;
    let mut last_writes = BTreeMap::new();
    let deadline = Instant::now() + SCAN_TIMEOUT;

    while Instant::now() < deadline
        && let Ok(next) = timeout_at(deadline, scan.next(|| "in the recent binlog")).await
    {
        let (header, event) = next?;
        // The IDs of another server, or from before a restart, may belong to other sessions by now.
        let has_valid_id = header.server_id == source.server_id && header.timestamp >= started_at;
        match event {
            Event::Query(query) | Event::LoadQuery(query)
                if has_valid_id && changes_migrated_table(&query, &rules) =>
            {
                last_writes.insert(u64::from(query.thread_id), header.timestamp);
                forget_oldest_writer(&mut last_writes);
            }
            Event::Rotate(rotate) => {
                is_in_last_file |= rotate.file == last_file.as_bytes();
                continue;
            }
            _ => {}
        }

        if !is_watching && is_in_last_file && u64::from(header.log_pos) >= *size {
            break;
        }
    }

    scan.close().await;
    Ok(last_writes.into_keys().collect())
}

/// Returns the oldest file from which the rest of the binlog is small enough to read, if there is one.
fn first_scanned_file(files: &[(String, u64)]) -> Option<&str> {
    let mut bytes = 0;
    let mut first = None;
    for (name, size) in files.iter().rev() {
        bytes += size;
        if bytes > MAX_SCANNED_BYTES {
            break;
        }
        first = Some(name.as_str());
    }
    first
}

fn changes_migrated_table(query: &QueryEvent<'_>, rules: &Rules) -> bool {
    let sql = String::from_utf8_lossy(&query.query);
    if ["BEGIN", "COMMIT"].contains(&sql.as_ref()) {
        return false;
    }

    // A statement that cannot be parsed is no evidence.
    let parts = parse(&sql, SqlMode::default(), &String::from_utf8_lossy(query.schema)).unwrap_or_default();
    parts.iter().any(|part| {
        part.kind == DdlKind::StatementDml && part.tables.iter().any(|table| rules.migrates(table))
    })
}

fn forget_oldest_writer(last_writes: &mut BTreeMap<u64, u32>) {
    if last_writes.len() > MAX_WRITERS
        && let Some((&id, _)) = last_writes.iter().min_by_key(|(_, written_at)| **written_at)
    {
        last_writes.remove(&id);
    }
}

/// Returns whether the session of another account is open. Without PROCESS, the server explains no such session, but
/// its error distinguishes one that has ended.
async fn is_open(conn: &mut Conn, source: &ServerInfo, id: u64) -> Result<bool, Failure> {
    let explain = if source.is_mariadb() { "SHOW EXPLAIN FOR" } else { "EXPLAIN FOR CONNECTION" };
    match conn.query_drop(format!("{explain} {id}")).await {
        Ok(()) => Ok(true),
        Err(Error::Server(error)) => Ok(error.code != ER_NO_SUCH_THREAD),
        Err(error) => Err(query_failure(error)),
    }
}

/// Returns no rows if the server lacks a table, or denies access to it.
async fn query_if_allowed<T: FromRow>(conn: &mut Conn, sql: &str) -> Result<Vec<T>, Failure> {
    match conn.query(sql).await {
        Err(Error::Server(_)) => Ok(Vec::new()),
        rows => rows.map_err(query_failure),
    }
}

fn describe((id, user, host): &SessionRow) -> String {
    format!("{id} ({user}@{host})")
}

fn query_failure(error: Error) -> Failure {
    from_mysql(&error, Scope::Upstream, "cannot check whether sessions on the source still log statements")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_files_that_fit_are_read() {
        let files =
            |sizes: [u64; 3]| Vec::from_iter(["a", "b", "c"].map(str::to_owned).into_iter().zip(sizes));
        assert_eq!(first_scanned_file(&files([1, 1, 1])), Some("a"));
        assert_eq!(first_scanned_file(&files([1, MAX_SCANNED_BYTES, 1])), Some("c"));
        assert_eq!(first_scanned_file(&files([1, 1, MAX_SCANNED_BYTES + 1])), None);
    }
}
