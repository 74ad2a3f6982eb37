//! The source's tables that tasks replicate now: are they in the binlog, and do they have keys?
use std::collections::{BTreeMap, BTreeSet};

use dm_dial::Query as _;
use dm_proto::{config::SubtaskConfig, error::Scope, pb::Finding};
use dm_schema::TableName;
use mysql_async::Conn;

use super::findings::Findings;
use crate::{
    check::{Items, binlog_db},
    failure::{Failure, from_mysql},
    guards::SOURCE_TABLES,
    rules::Rules,
};

/// The parts of unique keys, and whether each leaves rows that the key does not tell apart.
const KEY_PARTS: &str = "SELECT TABLE_SCHEMA, TABLE_NAME, INDEX_NAME, NULLABLE = 'YES' OR COLUMN_NAME IS NULL FROM \
     information_schema.STATISTICS WHERE NON_UNIQUE = 0 AND TABLE_SCHEMA NOT IN ('mysql', 'information_schema', \
     'performance_schema', 'sys')";
/// Tables that one finding names.
const NAMED: usize = 10;

pub async fn examine(
    conn: &mut Conn,
    subtasks: &[&SubtaskConfig],
    found: &mut Findings,
) -> Result<(), Failure> {
    if subtasks.is_empty() {
        return Ok(());
    }
    let failed = |e| from_mysql(&e, Scope::Upstream, "fail to list the source's tables");
    let names: Vec<(String, String)> = conn.query(SOURCE_TABLES).await.map_err(failed)?;
    let names: BTreeSet<TableName> =
        names.iter().map(|(schema, table)| TableName::new(schema, table)).collect();
    let keyed = keyed(conn.query(KEY_PARTS).await.map_err(failed)?);
    for subtask in subtasks {
        let rules = Rules::new(subtask)?;
        let mut replicated = Vec::new();
        for name in &names {
            replicated.extend(rules.target_of(name)?.map(|_| name));
        }
        let mut items = Items::default();
        binlog_db::check(conn, replicated.iter().map(|name| name.schema.as_str()).collect(), &mut items)
            .await;
        let keyless: Vec<String> =
            replicated.iter().filter(|name| !keyed.contains(name)).map(ToString::to_string).collect();
        if !keyless.is_empty() {
            let more = if keyless.len() > NAMED {
                format!(" and {} more", keyless.len() - NAMED)
            } else {
                String::new()
            };
            items.warn(
                "table_keys",
                format!("tables without a key: {}{more}", keyless[..keyless.len().min(NAMED)].join(", ")),
                "Their changes are applied one after another, and each UPDATE or DELETE may read the whole table at the target. \
                 Please give large ones a primary key.",
            );
        }
        let mut of_task = Findings::about(format!("task {} on {}", subtask.task, found.object));
        of_task.add_items(items, Some(subtask));
        found.list.extend(of_task.list.into_iter().map(|one| Finding { task: subtask.task.clone(), ..one }));
    }
    Ok(())
}

/// The tables with a unique key of NOT NULL columns.
fn keyed(parts: Vec<(String, String, String, bool)>) -> BTreeSet<TableName> {
    let mut keys: BTreeMap<(TableName, String), bool> = BTreeMap::new();
    for (schema, table, key, loose) in parts {
        *keys.entry((TableName::new(&schema, &table), key)).or_default() |= loose;
    }
    keys.into_iter().filter(|(_, loose)| !loose).map(|((table, _), _)| table).collect()
}
