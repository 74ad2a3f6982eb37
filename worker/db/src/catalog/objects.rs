//! Views, triggers, stored routines and events.
use std::collections::BTreeSet;

use dm_schema::{TableName, quote_string};
use mysql_async::Result;

use super::tables::{query_each_database, user_tables_sql};
use crate::connection::BatchQuery;

/// The prefix of the objects that raft-dm creates in the user's databases. Objects with this prefix are never migrated.
pub const OWN_OBJECT_PREFIX: &str = "raft_dm_";

/// A trigger with which a cutover closes a table.
pub struct BarrierTrigger {
    pub table: TableName,
    pub name: String,
    /// `INSERT`, `UPDATE` or `DELETE`.
    pub event: String,
}

/// Lists the triggers of all write barriers in some databases.
pub async fn list_barrier_triggers(
    server: &mut impl BatchQuery,
    schemas: BTreeSet<&str>,
) -> Result<Vec<BarrierTrigger>> {
    let select = "SELECT EVENT_OBJECT_SCHEMA, EVENT_OBJECT_TABLE, TRIGGER_NAME, EVENT_MANIPULATION FROM information_schema.TRIGGERS";
    let query = |schema: &str| format!("{select} WHERE EVENT_OBJECT_SCHEMA = {schema}");
    let mut rows: Vec<(String, String, String, String)> =
        query_each_database(server, &schemas, query).await?;

    rows.retain(|(_, _, name, _)| name.starts_with(OWN_OBJECT_PREFIX));
    Ok(rows
        .into_iter()
        .map(|(schema, table, name, event)| BarrierTrigger {
            table: TableName::new(schema, table),
            name,
            event,
        })
        .collect())
}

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
        StoredObjectKind::View => {
            user_tables_sql("TABLE_SCHEMA, TABLE_NAME, TABLE_NAME", "TABLE_TYPE = 'VIEW'")
        }
        StoredObjectKind::Trigger => select("TRIGGER_SCHEMA, TRIGGER_NAME, EVENT_OBJECT_TABLE", "TRIGGERS"),
        StoredObjectKind::Routine => select("ROUTINE_SCHEMA, ROUTINE_NAME, ''", "ROUTINES"),
        StoredObjectKind::Event => select("EVENT_SCHEMA, EVENT_NAME, ''", "EVENTS"),
    };

    let mut rows: Vec<(String, String, String)> = server.query_rows(sql).await?;
    rows.retain(|(_, name, _)| !name.starts_with(OWN_OBJECT_PREFIX));
    Ok(rows)
}

/// Builds a query that returns `trigger db.name` if the table has a trigger, or `view db.name` if it is a view.
pub(crate) fn trigger_or_view_sql(name: &TableName) -> String {
    let schema = quote_string(&name.schema);
    let table = quote_string(&name.table);
    format!(
        "SELECT CONCAT('trigger ', TRIGGER_SCHEMA, '.', TRIGGER_NAME) FROM information_schema.TRIGGERS \
         WHERE EVENT_OBJECT_SCHEMA = {schema} AND EVENT_OBJECT_TABLE = {table} AND LOCATE('{OWN_OBJECT_PREFIX}', TRIGGER_NAME) <> 1 \
         UNION ALL SELECT CONCAT('view ', TABLE_SCHEMA, '.', TABLE_NAME) FROM information_schema.VIEWS \
         WHERE TABLE_SCHEMA = {schema} AND TABLE_NAME = {table} LIMIT 1"
    )
}

/// Builds a query that returns `function db.name` if any database but `sys` has a stored function with this name.
pub(crate) fn stored_function_sql(name: &str) -> String {
    format!(
        "SELECT CONCAT('function ', ROUTINE_SCHEMA, '.', ROUTINE_NAME) FROM information_schema.ROUTINES \
         WHERE ROUTINE_TYPE = 'FUNCTION' AND ROUTINE_NAME = {} AND ROUTINE_SCHEMA <> 'sys' LIMIT 1",
        quote_string(name)
    )
}
