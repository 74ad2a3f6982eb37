//! Views, triggers, stored routines and events.
use dm_schema::{TableName, quote_string};
use mysql_async::Result;

use super::tables::tables_sql;
use crate::connection::BatchQuery;

/// A kind of stored object.
#[derive(Debug, Clone, Copy)]
pub enum StoredObjectKind {
    View,
    Trigger,
    Routine,
    Event,
}

/// Lists the stored objects of one kind as (database, name, table). The table is the view itself or the table of the
/// trigger, and is empty for routines and events.
pub async fn list_stored_objects(
    server: &mut impl BatchQuery,
    kind: StoredObjectKind,
) -> Result<Vec<(String, String, String)>> {
    let select = |columns: &str, table: &str| format!("SELECT {columns} FROM information_schema.{table}");
    let sql = match kind {
        StoredObjectKind::View => tables_sql("TABLE_SCHEMA, TABLE_NAME, TABLE_NAME", "TABLE_TYPE = 'VIEW'"),
        StoredObjectKind::Trigger => select("TRIGGER_SCHEMA, TRIGGER_NAME, EVENT_OBJECT_TABLE", "TRIGGERS"),
        StoredObjectKind::Routine => select("ROUTINE_SCHEMA, ROUTINE_NAME, ''", "ROUTINES"),
        StoredObjectKind::Event => select("EVENT_SCHEMA, EVENT_NAME, ''", "EVENTS"),
    };
    server.query_rows(sql).await
}

/// Builds a query that returns `trigger db.name` if the table has a trigger, or `view db.name` if it is a view.
pub fn trigger_or_view_sql(name: &TableName) -> String {
    let (schema, table) = (quote_string(&name.schema), quote_string(&name.table));
    format!(
        "SELECT CONCAT('trigger ', TRIGGER_SCHEMA, '.', TRIGGER_NAME) FROM information_schema.TRIGGERS \
         WHERE EVENT_OBJECT_SCHEMA = {schema} AND EVENT_OBJECT_TABLE = {table} \
         UNION ALL SELECT CONCAT('view ', TABLE_SCHEMA, '.', TABLE_NAME) FROM information_schema.VIEWS \
         WHERE TABLE_SCHEMA = {schema} AND TABLE_NAME = {table} LIMIT 1"
    )
}

/// Builds a query that returns `function db.name` if any database but `sys` has a stored function with this name.
pub fn stored_function_sql(name: &str) -> String {
    format!(
        "SELECT CONCAT('function ', ROUTINE_SCHEMA, '.', ROUTINE_NAME) FROM information_schema.ROUTINES \
         WHERE ROUTINE_TYPE = 'FUNCTION' AND ROUTINE_NAME = {} AND ROUTINE_SCHEMA <> 'sys' LIMIT 1",
        quote_string(name)
    )
}
