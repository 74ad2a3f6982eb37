//! Lists of tables, and facts about single tables.
//!
//! Names are cheap to read and wait for no table lock. For engines, sizes and collations, MariaDB and MySQL 5.7 open every
//! table. Each function therefore selects only the columns that it returns.
use std::collections::{BTreeMap, BTreeSet, HashSet};

use dm_dial::Query as _;
use dm_schema::{TableName, quote_string};
use mysql_async::{Conn, Result, prelude::FromRow};

use crate::connection::{BatchQuery, StatementRows, convert_rows, none_if_missing};

const IS_BASE_TABLE: &str = "TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED')";
pub(super) const SYSTEM_DATABASES: &str = "('mysql', 'information_schema', 'performance_schema', 'sys')";
const NAMES: &str = "TABLE_SCHEMA, TABLE_NAME";

/// Builds the condition that `column` names no system database. Their hundreds of tables and views are never migrated,
/// and the server skips them without opening them. The comparison is binary, because the column's collation would also
/// ignore accents.
pub(super) fn is_user_database(column: &str) -> String {
    format!("CAST({column} AS BINARY) NOT IN {SYSTEM_DATABASES}")
}

/// Builds a query of `information_schema.TABLES` outside the system databases.
pub(super) fn user_tables_sql(columns: &str, condition: &str) -> String {
    tables_sql(columns, &format!("{} AND {condition}", is_user_database("TABLE_SCHEMA")))
}

/// Builds a query of `information_schema.TABLES`.
fn tables_sql(columns: &str, condition: &str) -> String {
    format!("SELECT {columns} FROM information_schema.TABLES WHERE {condition}")
}

/// Builds a query for one table's row of `information_schema.TABLES`.
fn single_table_sql(columns: &str, table: &TableName) -> String {
    let schema = quote_string(&table.schema);
    let table = quote_string(&table.table);
    tables_sql(columns, &format!("TABLE_SCHEMA = {schema} AND TABLE_NAME = {table}"))
}

/// Runs the query that `build_sql` returns for each database's name as a string literal, and returns all rows. Without an
/// equality on that name, MySQL 5.7 and MariaDB read the directories of all databases.
pub(super) async fn query_each_database<T: FromRow>(
    server: &mut impl BatchQuery,
    schemas: &BTreeSet<&str>,
    build_sql: impl Fn(&str) -> String,
) -> Result<Vec<T>> {
    let queries: Vec<String> = schemas.iter().map(|schema| build_sql(&quote_string(schema))).collect();
    convert_rows(server.query_batch(&queries).await?.into_iter().flatten().flatten().collect())
}

/// Lists the columns in some databases whose row of `information_schema.COLUMNS` meets `condition`.
pub async fn list_columns(
    conn: &mut Conn,
    schemas: &BTreeSet<String>,
    condition: &str,
) -> Result<Vec<(TableName, String)>> {
    let query = |schema: &str| {
        format!(
            "SELECT {NAMES}, COLUMN_NAME FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = {schema} AND ({condition})"
        )
    };
    let schemas = schemas.iter().map(String::as_str).collect();
    let rows: Vec<(String, String, String)> = query_each_database(conn, &schemas, query).await?;
    Ok(rows.into_iter().map(|(schema, table, column)| (TableName::new(schema, table), column)).collect())
}

/// Counts the rows of a table, up to `limit`. A missing table has none.
pub async fn count_rows(conn: &mut impl BatchQuery, table: &TableName, limit: u64) -> Result<u64> {
    let sql = format!("SELECT COUNT(*) FROM (SELECT 1 FROM {} LIMIT {limit}) AS counted", table.quoted());
    let rows = conn.query_batch(&[sql]).await?.pop().flatten().unwrap_or_default();
    Ok(convert_rows(rows)?.pop().unwrap_or(0))
}

fn to_table_names(rows: Vec<(String, String)>) -> Vec<TableName> {
    rows.into_iter().map(|(schema, table)| TableName::new(schema, table)).collect()
}

/// Lists the base tables outside the system databases.
pub async fn list_user_tables(server: &mut impl BatchQuery) -> Result<Vec<TableName>> {
    query_table_names(server, user_tables_sql(NAMES, IS_BASE_TABLE)).await
}

/// Lists the tables, views and sequences of all databases.
pub async fn list_all_tables(server: &mut impl BatchQuery) -> Result<Vec<TableName>> {
    query_table_names(server, format!("SELECT {NAMES} FROM information_schema.TABLES")).await
}

/// Runs a query that returns (database, table) rows. Fails if `information_schema.TABLES` itself is missing,
/// because an empty list would suggest a server without tables.
async fn query_table_names(server: &mut impl BatchQuery, sql: String) -> Result<Vec<TableName>> {
    let unreadable = || mysql_async::Error::Other("information_schema.TABLES is not available".into());
    let rows = server.query_batch(&[sql]).await?.pop().flatten().ok_or_else(unreadable)?;
    convert_rows(rows).map(to_table_names)
}

/// Lists the sequences outside the system databases.
pub async fn list_sequences(conn: &mut Conn) -> Result<Vec<TableName>> {
    conn.query(user_tables_sql(NAMES, "TABLE_TYPE = 'SEQUENCE'")).await.map(to_table_names)
}

/// The size of a table as the server's statistics estimate it. Unknown values are 0.
pub struct TableSize {
    pub name: TableName,
    pub rows: u64,
    /// The average length of a row.
    pub row_bytes: u64,
}

/// The databases that a list covers.
#[derive(Clone, Copy)]
pub enum Databases<'a> {
    /// All databases except the system databases.
    All,
    Only(&'a BTreeSet<&'a str>),
}

/// Queries the name and further `columns` of the tables that meet `condition`, sorted by name.
async fn query_tables<T: FromRow + Send + 'static>(
    conn: &mut Conn,
    databases: Databases<'_>,
    columns: &str,
    condition: &str,
) -> Result<Vec<T>> {
    let columns = format!("{NAMES}, {columns}");
    let condition = format!("{condition} ORDER BY {NAMES}");
    match databases {
        Databases::All => conn.query(user_tables_sql(&columns, &condition)).await,
        Databases::Only(schemas) => {
            let query =
                |schema: &str| tables_sql(&columns, &format!("TABLE_SCHEMA = {schema} AND {condition}"));
            query_each_database(conn, schemas, query).await
        }
    }
}

/// Lists the base tables with their estimated sizes, sorted by name.
pub async fn list_table_sizes(conn: &mut Conn, databases: Databases<'_>) -> Result<Vec<TableSize>> {
    let rows: Vec<(String, String, Option<u64>, Option<u64>)> =
        query_tables(conn, databases, "TABLE_ROWS, AVG_ROW_LENGTH", IS_BASE_TABLE).await?;
    let sizes = rows.into_iter().map(|(schema, table, rows, row_bytes)| TableSize {
        name: TableName::new(schema, table),
        rows: rows.unwrap_or(0),
        row_bytes: row_bytes.unwrap_or(0),
    });
    Ok(sizes.collect())
}

/// Lists the base tables that do not use InnoDB, each with its engine, sorted by name.
pub async fn list_non_innodb_tables(
    conn: &mut Conn,
    databases: Databases<'_>,
) -> Result<Vec<(TableName, String)>> {
    let condition = "TABLE_TYPE = 'BASE TABLE' AND ENGINE <> 'InnoDB'";
    let rows: Vec<(String, String, String)> = query_tables(conn, databases, "ENGINE", condition).await?;
    Ok(rows.into_iter().map(|(schema, table, engine)| (TableName::new(schema, table), engine)).collect())
}

/// Returns the subset of `tables` that exists on the server. Set `ignore_case` if the server compares table names
/// case-insensitively.
pub async fn existing_tables(
    server: &mut impl BatchQuery,
    tables: &[&TableName],
    ignore_case: bool,
) -> Result<HashSet<TableName>> {
    if tables.is_empty() {
        return Ok(HashSet::new());
    }

    let schemas: BTreeSet<String> =
        tables.iter().map(|t| format!("LOWER({})", quote_string(&t.schema))).collect();
    let sql = tables_sql(NAMES, &format!("LOWER(TABLE_SCHEMA) IN ({})", Vec::from_iter(schemas).join(", ")));
    let listed = to_table_names(server.query_rows(sql).await?);

    let key = |name: &TableName| if ignore_case { name.folded() } else { name.clone() };
    let listed: HashSet<TableName> = listed.iter().map(key).collect();
    Ok(tables.iter().copied().filter(|table| listed.contains(&key(table))).cloned().collect())
}

/// Runs the query that `build_sql` returns for each table. The results are in the order of `tables`, with `None` for a table
/// that does not exist.
///
/// Each missing table would cost a round trip, so the function first lists the existing tables.
pub async fn query_each_table(
    server: &mut impl BatchQuery,
    tables: &[&TableName],
    build_sql: fn(&TableName) -> String,
) -> Result<Vec<StatementRows>> {
    if tables.is_empty() {
        return Ok(Vec::new());
    }

    let schemas: BTreeSet<String> =
        tables.iter().map(|t| quote_string(&t.schema.to_ascii_lowercase())).collect();
    let condition = format!("LOWER(TABLE_SCHEMA) IN ({})", Vec::from_iter(schemas).join(", "));
    let sql = tables_sql("LOWER(TABLE_SCHEMA), LOWER(TABLE_NAME)", &condition);
    let listed: HashSet<(String, String)> = server.query_rows(sql).await?.into_iter().collect();

    // Only the server knows whether names are case-sensitive, and which non-ASCII letters are equal. A table is
    // therefore queried if its name is listed in any letter case, or is not ASCII.
    let may_exist = |t: &TableName| {
        !(t.schema.is_ascii() && t.table.is_ascii())
            || listed.contains(&(t.schema.to_ascii_lowercase(), t.table.to_ascii_lowercase()))
    };
    let queries: Vec<String> = tables.iter().filter(|t| may_exist(t)).map(|t| build_sql(t)).collect();
    let mut results = server.query_batch(&queries).await?.into_iter();
    Ok(tables.iter().map(|t| if may_exist(t) { results.next().flatten() } else { None }).collect())
}

/// Returns the Unix time at which a table was created or last rebuilt, if the server knows it.
pub async fn table_create_time(conn: &mut Conn, table: &TableName) -> Result<Option<u64>> {
    let sql = single_table_sql("CAST(UNIX_TIMESTAMP(CREATE_TIME) AS UNSIGNED)", table);
    Ok(conn.query_first::<Option<u64>, _>(sql).await?.flatten())
}

/// Builds the query for a table's comment.
pub fn table_comment_sql(table: &TableName) -> String {
    single_table_sql("TABLE_COMMENT", table)
}

/// Builds the query for the unqualified names of the tables in a database.
pub fn table_names_sql(database: &str) -> String {
    tables_sql("TABLE_NAME", &format!("TABLE_SCHEMA = {}", quote_string(database)))
}

/// Whether a table exists, and whether it contains rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Occupancy {
    Missing,
    Empty,
    HasRows,
}

fn any_row_sql(quoted_table: &str) -> String {
    format!("SELECT 1 FROM {quoted_table} LIMIT 1")
}

/// Checks whether a table exists and contains rows.
pub async fn table_occupancy(conn: &mut Conn, quoted_table: &str) -> Result<Occupancy> {
    Ok(match none_if_missing(conn.query_first::<u8, _>(any_row_sql(quoted_table)).await)? {
        None => Occupancy::Missing,
        Some(None) => Occupancy::Empty,
        Some(Some(_)) => Occupancy::HasRows,
    })
}

/// Checks for each table whether it exists and contains rows. The results are in the order of `tables`.
pub async fn table_occupancies(
    server: &mut impl BatchQuery,
    tables: &[&TableName],
) -> Result<Vec<Occupancy>> {
    let results = query_each_table(server, tables, |table| any_row_sql(&table.quoted())).await?;
    let occupancies = results.into_iter().map(|rows| match rows {
        None => Occupancy::Missing,
        Some(rows) if rows.is_empty() => Occupancy::Empty,
        Some(_) => Occupancy::HasRows,
    });
    Ok(occupancies.collect())
}

/// Builds a query that counts the tables of a database whose row of `information_schema.TABLES` satisfies `condition`.
pub fn count_tables_sql(database: &str, condition: &str) -> String {
    tables_sql("COUNT(*)", &format!("TABLE_SCHEMA = {} AND ({condition})", quote_string(database)))
}

/// Lists the tables that have a column whose default value comes from a sequence.
pub async fn list_tables_using_sequences(conn: &mut Conn) -> Result<Vec<TableName>> {
    let sql = "SELECT DISTINCT TABLE_SCHEMA, TABLE_NAME FROM information_schema.COLUMNS \
         WHERE COLUMN_DEFAULT LIKE 'nextval(%' OR COLUMN_DEFAULT LIKE 'lastval(%'";
    conn.query(sql).await.map(to_table_names)
}

/// Lists the tables outside the system databases that have a primary key or a unique index on NOT NULL columns.
pub async fn list_tables_with_key(conn: &mut Conn) -> Result<BTreeSet<TableName>> {
    let sql = format!(
        "SELECT {NAMES}, INDEX_NAME, NULLABLE = 'YES' OR COLUMN_NAME IS NULL FROM information_schema.STATISTICS \
         WHERE NON_UNIQUE = 0 AND TABLE_SCHEMA NOT IN {SYSTEM_DATABASES}"
    );
    let parts: Vec<(String, String, String, bool)> = conn.query(sql).await?;

    let mut indexes: BTreeMap<(TableName, String), bool> = BTreeMap::new();
    for (schema, table, index, may_be_null) in parts {
        *indexes.entry((TableName::new(schema, table), index)).or_default() |= may_be_null;
    }
    Ok(indexes.into_iter().filter(|(_, may_be_null)| !may_be_null).map(|((table, _), _)| table).collect())
}
