//! The `doctor` checks of the replicated source tables.
use std::collections::BTreeSet;

use dm_proto::{config::SubtaskConfig, error::Scope, pb::Finding};
use dm_worker_core::rules::Rules;
use dm_worker_db::{
    catalog,
    failure::{Failure, from_mysql},
};
use mysql_async::Conn;

use super::findings::Findings;
use crate::{binlog_db, items::CheckItems};

const MAX_TABLES_PER_FINDING: usize = 10;

/// Adds findings for each task's tables that the source's binlog filters exclude, or that have no key.
pub(super) async fn diagnose_tables(
    conn: &mut Conn,
    subtasks: &[&SubtaskConfig],
    findings: &mut Findings,
) -> Result<(), Failure> {
    if subtasks.is_empty() {
        return Ok(());
    }

    let failed = |e| from_mysql(&e, Scope::Upstream, "cannot list the source's tables");
    let names = BTreeSet::from_iter(catalog::list_user_tables(conn).await.map_err(failed)?);
    let keyed = catalog::list_tables_with_key(conn).await.map_err(failed)?;

    for subtask in subtasks {
        let rules = Rules::new(subtask)?;
        rules.lookalikes.set(rules.find_lookalikes(&names));
        let mut replicated = Vec::new();
        for name in &names {
            if rules.target_of(name)?.is_some() {
                replicated.push(name);
            }
        }

        let mut items = CheckItems::default();
        let schemas = replicated.iter().map(|name| name.schema.as_str()).collect();
        binlog_db::check_binlog_filters(conn, schemas, &mut items).await;

        let keyless: Vec<String> =
            replicated.iter().filter(|name| !keyed.contains(name)).map(ToString::to_string).collect();
        if !keyless.is_empty() {
            let more = if keyless.len() > MAX_TABLES_PER_FINDING {
                format!(" and {} more", keyless.len() - MAX_TABLES_PER_FINDING)
            } else {
                String::new()
            };
            items.warn(
                "table_keys",
                format!(
                    "tables without a key: {}{more}",
                    keyless[..keyless.len().min(MAX_TABLES_PER_FINDING)].join(", ")
                ),
                "Changes to these tables are applied serially, and each UPDATE or DELETE may need a full \
                 table scan on the target. Add a primary key to large tables.",
            );
        }

        let mut task_findings = Findings::new(format!("task {} on {}", subtask.task, findings.object));
        task_findings.add_items(items, Some(subtask));
        findings.list.extend(
            task_findings.list.into_iter().map(|finding| Finding { task: subtask.task.clone(), ..finding }),
        );
    }
    Ok(())
}
