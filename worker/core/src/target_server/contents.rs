//! Lists the objects in a database on the target.
use dm_dial::{
    Query as _,
    error_number::{ER_BAD_DB_ERROR, ER_SP_DOES_NOT_EXIST},
};
use dm_schema::{quote_identifier, quote_string};
use dm_worker_db::{connection, failure::Failure};
use mysql_async::Conn;

use super::TargetCatalog;

/// The definition and the objects of a database on the target.
#[derive(Debug, Default)]
pub struct DatabaseContents {
    /// The output of `SHOW CREATE DATABASE`.
    pub create: String,
    /// The default character set.
    pub charset: String,
    pub collation: String,
    /// The names of the tables, without views.
    pub tables: Vec<String>,
    /// Views, routines and events, each with its kind.
    pub other_objects: Vec<String>,
    /// Whether the account lacks the privileges to see routines or events, so that `other_objects` may be
    /// incomplete.
    pub hides_objects: bool,
    /// Whether the server compares table names case-insensitively.
    pub ignores_case: bool,
}

impl DatabaseContents {
    pub fn is_empty(&self) -> bool {
        self.tables.is_empty() && self.other_objects.is_empty()
    }

    /// Returns a table name in the form in which the target compares it: in lower case if the target ignores
    /// case.
    pub fn comparable_name(&self, table: &str) -> String {
        if self.ignores_case { table.to_lowercase() } else { table.to_owned() }
    }
}

impl TargetCatalog {
    /// Lists the objects in a database on the target. Returns `None` if the database does not exist.
    pub async fn database_contents(&self, schema: &str) -> Result<Option<DatabaseContents>, Failure> {
        let message =
            format!("cannot list the objects of database {} on the target", quote_identifier(schema));
        let work = async {
            // Use a separate connection, because `USE` changes the session.
            let mut conn = connection::open(self.connection.server()).await?;
            let contents = read_database_contents(&mut conn, schema).await?;
            // Nothing was written, so an error while disconnecting does not matter.
            let _ = conn.disconnect().await;
            Ok(contents)
        };
        super::target_catalog::QUERY_TIMEOUT.query(&message, work).await
    }
}

/// Selects a database with `USE` and lists its objects. Returns `None` if the database does not exist.
async fn read_database_contents(
    conn: &mut Conn,
    schema: &str,
) -> mysql_async::Result<Option<DatabaseContents>> {
    let show = format!("SHOW CREATE DATABASE {}", quote_identifier(schema));
    let create = match conn.query_first::<(String, String), _>(show).await {
        Err(mysql_async::Error::Server(e)) if e.code == ER_BAD_DB_ERROR => return Ok(None),
        result => result?.map(|(_, create)| create).unwrap_or_default(),
    };

    conn.query_drop(format!("USE {}", quote_identifier(schema))).await?;
    let session: Option<(String, String, bool)> = conn
        .query_first("SELECT @@character_set_database, @@collation_database, @@lower_case_table_names > 0")
        .await?;
    let (charset, collation, ignores_case) = session.unwrap_or_default();
    let mut contents =
        DatabaseContents { create, charset, collation, ignores_case, ..DatabaseContents::default() };

    let tables: Vec<(String, String)> = conn.query("SHOW FULL TABLES").await?;
    for (name, kind) in tables {
        if kind.ends_with("VIEW") {
            contents.other_objects.push(format!("view {}", quote_identifier(&name)));
        } else {
            contents.tables.push(name);
        }
    }

    contents.hides_objects = !sees_routines_and_events(conn).await?;
    let schema = quote_string(schema);
    let others = [
        format!(
            "SELECT LOWER(ROUTINE_TYPE), ROUTINE_NAME FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA = {schema}"
        ),
        format!("SELECT 'event', EVENT_NAME FROM information_schema.EVENTS WHERE EVENT_SCHEMA = {schema}"),
    ];
    for sql in others {
        let named: Vec<(String, String)> = conn.query(sql).await?;
        contents
            .other_objects
            .extend(named.iter().map(|(kind, name)| format!("{kind} {}", quote_identifier(name))));
    }
    Ok(Some(contents))
}

/// Returns whether the account can see all routines and events of the default database.
///
/// Grants can come from roles and wildcards, so the function probes with a routine that does not exist. The
/// server checks the privilege before it looks for the routine.
async fn sees_routines_and_events(conn: &mut Conn) -> mysql_async::Result<bool> {
    const ROUTINE: &str = "`raft-dm privilege probe 5f0c9a7e41d3`";
    if error_code(conn, "SHOW EVENTS".to_owned()).await?.is_some() {
        return Ok(false);
    }

    for probe in [format!("ALTER PROCEDURE {ROUTINE}"), format!("CALL {ROUTINE}()")] {
        if error_code(conn, probe).await? == Some(ER_SP_DOES_NOT_EXIST) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Runs a statement, and returns the server's error number, or `None` on success.
async fn error_code(conn: &mut Conn, sql: String) -> mysql_async::Result<Option<u16>> {
    match conn.query_drop(sql).await {
        Ok(()) => Ok(None),
        Err(mysql_async::Error::Server(e)) => Ok(Some(e.code)),
        Err(other) => Err(other),
    }
}
