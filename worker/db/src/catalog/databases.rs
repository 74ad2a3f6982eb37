//! Lists of databases.
use dm_dial::Query as _;
use mysql_async::{Conn, Result};

use super::tables::SYSTEM_DATABASES;
use crate::connection::BatchQuery;

const DATABASES_SQL: &str = "SELECT SCHEMA_NAME FROM information_schema.SCHEMATA";

/// Lists the databases, including the system databases, sorted by name.
pub async fn list_databases(conn: &mut Conn) -> Result<Vec<String>> {
    // Servers also list other subdirectories of the data directory, such as `lost+found`, with the prefix `#mysql50#`.
    // They are no databases, so they are filtered out.
    conn.query(format!("{DATABASES_SQL} WHERE SCHEMA_NAME NOT LIKE '#mysql50#%' ORDER BY SCHEMA_NAME")).await
}

/// Lists the databases other than the system databases, sorted by name.
pub async fn list_user_databases(conn: &mut Conn) -> Result<Vec<String>> {
    conn.query(format!("{DATABASES_SQL} WHERE SCHEMA_NAME NOT IN {SYSTEM_DATABASES} ORDER BY 1")).await
}

/// Lists the databases, each with its default collation.
pub async fn list_database_collations(conn: &mut Conn) -> Result<Vec<(String, String)>> {
    conn.query("SELECT SCHEMA_NAME, DEFAULT_COLLATION_NAME FROM information_schema.SCHEMATA").await
}

/// Lists the databases, each with its default character set.
pub async fn list_database_charsets(conn: &mut Conn) -> Result<Vec<(String, String)>> {
    conn.query("SELECT SCHEMA_NAME, DEFAULT_CHARACTER_SET_NAME FROM information_schema.SCHEMATA").await
}

/// Lists every name that the server reports as a database, unfiltered and unsorted.
pub async fn list_visible_databases(server: &mut impl BatchQuery) -> Result<Vec<String>> {
    server.query_rows(DATABASES_SQL.to_owned()).await
}
