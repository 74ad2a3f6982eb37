//! Queries for a server's current binlog position, binlog filters and binlog files.
use dm_binlog::{BinlogLocation, BinlogPosition};
use dm_dial::{Query as _, error_number::ER_PARSE_ERROR};
use dm_proto::error::{Code, Scope};
use dm_schema::quote_string;
use mysql_async::{Conn, Row};

use crate::{
    failure::{Failure, from_mysql},
    server::ServerInfo,
};

/// The result of `SHOW MASTER STATUS`.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct BinlogStatus {
    /// The current end of the binlog. The GTID set is empty on MariaDB.
    pub location: BinlogLocation,
    /// The databases of `binlog-do-db`, separated by commas.
    pub do_db: String,
    /// The databases of `binlog-ignore-db`, separated by commas.
    pub ignore_db: String,
}

/// Returns the server's current binlog position and binlog filters, or `None` if binary logging is disabled.
pub async fn read_binlog_status(conn: &mut Conn) -> Result<Option<BinlogStatus>, Failure> {
    // MySQL 8.2 renamed the statement, and 8.4 removed the old name. A proxy may greet with another version than its
    // server's, so the greeting only decides which name is tried first.
    #[expect(clippy::disallowed_methods)]
    let renamed = ((8, 2, 0)..(10, 0, 0)).contains(&conn.server_version());
    let mut names = ["SHOW MASTER STATUS", "SHOW BINARY LOG STATUS"];
    if renamed {
        names.reverse();
    }
    let [likely_name, other_name] = names;

    let row: Option<Row> = match conn.query_first(likely_name).await {
        Err(mysql_async::Error::Server(e)) if e.code == ER_PARSE_ERROR => conn.query_first(other_name).await,
        other => other,
    }
    .map_err(|e| from_mysql(&e, Scope::Upstream, "cannot read the current binlog position of the source"))?;
    let Some(row) = row else { return Ok(None) };

    let position = (row.get_opt::<String, _>(0), row.get_opt::<u64, _>(1));
    let (Some(Ok(file)), Some(Ok(pos))) = position else {
        let message = "the source's response to SHOW MASTER STATUS contains no binlog position";
        return Err(Failure::new(Code::MasterStatusEmpty, message));
    };

    // Some proxies omit these columns.
    let text = |n: usize| row.get_opt::<String, _>(n).and_then(Result::ok).unwrap_or_default();
    let location = BinlogLocation { position: BinlogPosition { file, pos }, gtids: text(4) };
    Ok(Some(BinlogStatus { location, do_db: text(2), ignore_db: text(3) }))
}

/// Returns the statement that shows the end of the binlog.
pub fn binlog_status_sql(identity: &ServerInfo) -> &'static str {
    if identity.flavor == dm_binlog::Flavor::MySql && identity.version_at_least([8, 2]) {
        "SHOW BINARY LOG STATUS"
    } else {
        "SHOW MASTER STATUS"
    }
}

/// Lists the server's binlog files with their sizes in bytes, oldest first.
pub async fn list_binlog_files(conn: &mut Conn) -> mysql_async::Result<Vec<(String, u64)>> {
    let rows: Vec<Row> = conn.query("SHOW BINARY LOGS").await?;
    Ok(rows.iter().filter_map(|row| Some((row.get_opt(0)?.ok()?, row.get_opt(1)?.ok()?))).collect())
}

/// The last event of a closed binlog file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileEnd {
    Rotate,
    Stop,
    /// Any other event, which only a crash leaves there.
    Abrupt,
    /// The file has too many further events to read them.
    Unknown,
}

/// Returns how each file ends, from the position `from` up to the file `next_file`. The result is empty if the server has
/// purged that position.
pub(super) async fn read_file_ends(
    conn: &mut Conn,
    from: &BinlogPosition,
    next_file: &str,
) -> mysql_async::Result<Vec<(String, FileEnd)>> {
    const MAX_EVENTS: usize = 1000;
    let mut names = Vec::from_iter(list_binlog_files(conn).await?.into_iter().map(|(name, _)| name));
    // The last file is still open, so it has no end yet.
    names.pop();

    let mut ends = Vec::new();
    for name in names.into_iter().take_while(|name| name != next_file).skip_while(|name| *name != from.file) {
        let start = if name == from.file { from.pos } else { 4 };
        let query = format!("SHOW BINLOG EVENTS IN {} FROM {start} LIMIT {MAX_EVENTS}", quote_string(&name));
        let events: Vec<Row> = conn.query(query).await?;
        let last_type: Option<String> = events.last().and_then(|event| event.get_opt("Event_type")?.ok());
        let end = match last_type.as_deref() {
            Some("Rotate") => FileEnd::Rotate,
            Some("Stop") => FileEnd::Stop,
            _ if events.len() == MAX_EVENTS => FileEnd::Unknown,
            _ => FileEnd::Abrupt,
        };
        ends.push((name, end));
    }
    Ok(ends)
}
