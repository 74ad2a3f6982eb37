//! The collations that a server supports, and those that its objects use.
use dm_dial::Query as _;
use mysql_async::{Conn, Error, Result};

use super::tables::{is_user_database, user_tables_sql};

/// Lists the id and the name of every collation that the server supports.
pub async fn list_collations(conn: &mut Conn) -> Result<Vec<(u16, String)>> {
    const UNKNOWN_COLUMN: u16 = 1054;
    // Since MariaDB 10.10 a collation can apply to several character sets, and only this table has the full names.
    let full_names =
        "SELECT ID, FULL_COLLATION_NAME FROM information_schema.COLLATION_CHARACTER_SET_APPLICABILITY";
    let names =
        "SELECT ID, COLLATION_NAME FROM information_schema.COLLATIONS WHERE COLLATION_NAME IS NOT NULL";
    match conn.query(full_names).await {
        Err(Error::Server(e)) if e.code == UNKNOWN_COLUMN => conn.query(names).await,
        result => result,
    }
}

/// Lists the default collations of databases and tables as (database, table, collation). The table is empty for the default of a
/// database.
pub async fn list_default_collations(conn: &mut Conn) -> Result<Vec<(String, String, String)>> {
    let databases = "SELECT SCHEMA_NAME, '', DEFAULT_COLLATION_NAME FROM information_schema.SCHEMATA";
    let tables = user_tables_sql("TABLE_SCHEMA, TABLE_NAME, TABLE_COLLATION", "TABLE_COLLATION IS NOT NULL");
    conn.query(format!("{databases} UNION {tables}")).await
}

/// Lists the collations that columns use as (database, table, collation). The query is slow on a server with many tables.
pub async fn list_column_collations(conn: &mut Conn) -> Result<Vec<(String, String, String)>> {
    let sql = "SELECT DISTINCT TABLE_SCHEMA, TABLE_NAME, COLLATION_NAME FROM information_schema.COLUMNS \
         WHERE COLLATION_NAME IS NOT NULL";
    conn.query(format!("{sql} AND {}", is_user_database("TABLE_SCHEMA"))).await
}
