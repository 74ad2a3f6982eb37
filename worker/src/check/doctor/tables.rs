//! The source's tables that tasks replicate now: are they in the binlog, and do they have keys?
use std::collections::BTreeSet;

use dm_proto::{config::SubtaskConfig, error::Scope, pb::Finding};
use mysql_async::Conn;

use super::findings::Findings;
use crate::{
    catalog,
    check::{Items, binlog_db},
    failure::{Failure, from_mysql},
    rules::Rules,
};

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
    let names = BTreeSet::from_iter(catalog::list_user_tables(conn).await.map_err(failed)?);
    let keyed = catalog::list_tables_with_key(conn).await.map_err(failed)?;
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
