//! What a database of the target holds.
use dm_dial::Query as _;
use dm_schema::{quote_identifier, quote_string};
use mysql_async::Conn;

use super::TargetDefinitions;
use crate::{connection, failure::Failure};

/// A database of the target.
#[derive(Debug, Default)]
pub struct Contents {
    /// `SHOW CREATE DATABASE`.
    pub create: String,
    /// Of tables that are made without one.
    pub charset: String,
    pub collation: String,
    /// Names of its tables.
    pub tables: Vec<String>,
    /// Views, routines and events, each with its kind.
    pub others: Vec<String>,
    /// The account lacks the privileges to see routines or events, so `others` may be incomplete.
    pub hides_objects: bool,
    /// The server takes names without regard to letter case.
    pub folds: bool,
}

impl Contents {
    pub fn is_empty(&self) -> bool {
        self.tables.is_empty() && self.others.is_empty()
    }

    /// A table's name as it is compared here.
    pub fn folded(&self, table: &str) -> String {
        if self.folds { table.to_lowercase() } else { table.to_owned() }
    }
}

impl TargetDefinitions {
    /// `None` without such a database.
    pub async fn contents(&self, schema: &str) -> Result<Option<Contents>, Failure> {
        let doing = format!("fail to look what {} holds at the target", quote_identifier(schema));
        let work = async {
            // A connection of its own, for `USE`.
            let mut conn = connection::open(self.reading.server()).await?;
            let found = read(&mut conn, schema).await?;
            // Read-only: how it is closed changes nothing.
            let _ = conn.disconnect().await;
            Ok(found)
        };
        super::definitions::QUERY_TIMEOUT.query(&doing, work).await
    }
}

async fn read(conn: &mut Conn, schema: &str) -> mysql_async::Result<Option<Contents>> {
    let show = format!("SHOW CREATE DATABASE {}", quote_identifier(schema));
    let create = match conn.query_first::<(String, String), _>(show).await {
        Err(mysql_async::Error::Server(e)) if e.code == connection::UNKNOWN_DATABASE => return Ok(None),
        shown => shown?.map(|(_, create)| create).unwrap_or_default(),
    };
    conn.query_drop(format!("USE {}", quote_identifier(schema))).await?;
    let session: Option<(String, String, bool)> = conn
        .query_first("SELECT @@character_set_database, @@collation_database, @@lower_case_table_names > 0")
        .await?;
    let (charset, collation, folds) = session.unwrap_or_default();
    let mut found = Contents { create, charset, collation, folds, ..Contents::default() };
    let tables: Vec<(String, String)> = conn.query("SHOW FULL TABLES").await?;
    for (name, kind) in tables {
        if kind.ends_with("VIEW") {
            found.others.push(format!("view {}", quote_identifier(&name)));
        } else {
            found.tables.push(name);
        }
    }
    found.hides_objects = !sees_routines_and_events(conn).await?;
    let schema = quote_string(schema);
    let others = [
        format!(
            "SELECT LOWER(ROUTINE_TYPE), ROUTINE_NAME FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA = {schema}"
        ),
        format!("SELECT 'event', EVENT_NAME FROM information_schema.EVENTS WHERE EVENT_SCHEMA = {schema}"),
    ];
    for sql in others {
        let named: Vec<(String, String)> = conn.query(sql).await?;
        found.others.extend(named.iter().map(|(kind, name)| format!("{kind} {}", quote_identifier(name))));
    }
    Ok(Some(found))
}

/// Whether the account sees all routines and events of the default database. The server is asked, because grants can
/// come from roles and wildcards: it checks the privilege before it looks for the routine, and no routine has this name.
async fn sees_routines_and_events(conn: &mut Conn) -> mysql_async::Result<bool> {
    const NO_SUCH_ROUTINE: u16 = 1305;
    const ROUTINE: &str = "`raft-dm privilege probe 5f0c9a7e41d3`";
    Ok(error_code(conn, "SHOW EVENTS".to_owned()).await?.is_none()
        && (error_code(conn, format!("ALTER PROCEDURE {ROUTINE}")).await? == Some(NO_SUCH_ROUTINE)
            || error_code(conn, format!("CALL {ROUTINE}()")).await? == Some(NO_SUCH_ROUTINE)))
}

/// Runs a statement and returns the code with which the server refuses it.
async fn error_code(conn: &mut Conn, sql: String) -> mysql_async::Result<Option<u16>> {
    match conn.query_drop(sql).await {
        Ok(()) => Ok(None),
        Err(mysql_async::Error::Server(e)) => Ok(Some(e.code)),
        Err(other) => Err(other),
    }
}
