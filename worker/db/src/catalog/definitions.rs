//! Definitions as `SHOW CREATE` prints them.
use dm_dial::Query as _;
use dm_schema::TableName;
use mysql_async::{Conn, Result, Row};

use crate::connection::{StatementRows, none_if_missing};

/// Returns the definition of an object. `kind` is a keyword such as `TABLE` or `DATABASE`.
///
/// A missing object is an error. `None` means that the server's response contains no definition.
pub async fn show_create(conn: &mut Conn, kind: &str, quoted_name: &str) -> Result<Option<String>> {
    let row: Option<Row> = conn.query_first(format!("SHOW CREATE {kind} {quoted_name}")).await?;
    Ok(row.as_ref().and_then(definition_from_row))
}

/// Returns the `CREATE TABLE` statement of a table, or `None` if the table does not exist.
pub async fn table_definition(conn: &mut Conn, table: &TableName) -> Result<Option<String>> {
    Ok(none_if_missing(show_create(conn, "TABLE", &table.quoted()).await)?.flatten())
}

/// Builds the `SHOW CREATE TABLE` statement for a table. [`definition_from_result`] reads its result.
pub fn show_create_table_sql(table: &TableName) -> String {
    format!("SHOW CREATE TABLE {}", table.quoted())
}

/// Extracts the definition from the result of `SHOW CREATE`. Returns `None` if the object does not exist.
pub fn definition_from_result(result: StatementRows) -> Option<String> {
    definition_from_row(result?.first()?)
}

fn definition_from_row(row: &Row) -> Option<String> {
    let definition: Vec<u8> = row.get_opt(1)?.ok()?;
    Some(dm_schema::repair_show_create(&definition).into_owned())
}
