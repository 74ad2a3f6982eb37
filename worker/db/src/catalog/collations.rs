//! The collations that a server supports, and those that its objects use.
use std::collections::BTreeSet;

use dm_dial::{Query as _, error_number::ER_BAD_FIELD_ERROR};
use mysql_async::{Conn, Error, Result};

use super::tables::query_each_database;

/// Lists the id and the name of every collation that the server supports.
pub async fn list_collations(conn: &mut Conn) -> Result<Vec<(u16, String)>> {
    // Since MariaDB 10.10 a collation can apply to several character sets, and only this table has the full names.
    let full_names =
        "SELECT ID, FULL_COLLATION_NAME FROM information_schema.COLLATION_CHARACTER_SET_APPLICABILITY";
    let names =
        "SELECT ID, COLLATION_NAME FROM information_schema.COLLATIONS WHERE COLLATION_NAME IS NOT NULL";
    match conn.query(full_names).await {
        Err(Error::Server(e)) if e.code == ER_BAD_FIELD_ERROR => conn.query(names).await,
        result => result,
    }
}

/// Lists the default collations of some databases and of their tables as (database, table, collation). The table is empty
/// for the default of a database.
pub async fn list_default_collations(
    conn: &mut Conn,
    schemas: &BTreeSet<&str>,
) -> Result<Vec<(String, String, String)>> {
    let query = |schema: &str| {
        format!(
            "SELECT SCHEMA_NAME, '', DEFAULT_COLLATION_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME = {schema} \
             UNION SELECT TABLE_SCHEMA, TABLE_NAME, TABLE_COLLATION FROM information_schema.TABLES \
             WHERE TABLE_SCHEMA = {schema} AND TABLE_COLLATION IS NOT NULL"
        )
    };
    query_each_database(conn, schemas, query).await
}

/// Lists the collations that the columns in some databases use as (database, table, collation). The query is slow for a
/// database with many tables.
pub async fn list_column_collations(
    conn: &mut Conn,
    schemas: &BTreeSet<&str>,
) -> Result<Vec<(String, String, String)>> {
    let select = "SELECT DISTINCT TABLE_SCHEMA, TABLE_NAME, COLLATION_NAME FROM information_schema.COLUMNS";
    let query =
        |schema: &str| format!("{select} WHERE TABLE_SCHEMA = {schema} AND COLLATION_NAME IS NOT NULL");
    query_each_database(conn, schemas, query).await
}
