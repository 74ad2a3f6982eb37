//! Decides whether `dmctl diff` and the independent checker agree.
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dm_tests::{Cluster, Diff, wait_until_value};

use super::{DiffReport, TableReport, TableState};

/// Why a task no longer changes its target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IdleTask {
    /// Everything is applied, so the diff must find exactly what the checker finds.
    Synced,
    /// A subtask is paused. The checker also counts the changes that are not yet applied, so the diff may leave
    /// tables and rows uncompared, but must not contradict the checker.
    Paused,
}

/// Waits until the task is synced or paused on each source, because the checker needs a target that does not
/// change. The writers must be stopped.
pub async fn wait_idle(
    cluster: &Cluster,
    task: &str,
    sources: &[&str],
    timeout: Duration,
) -> Result<IdleTask> {
    wait_until_value(timeout, format!("task {task} to be synced or paused"), || async {
        let mut idle = IdleTask::Synced;
        for source in sources {
            let status = cluster.subtask(task, source).await?.context("no worker runs the task")?;
            if status["stage"] == "Paused" {
                idle = IdleTask::Paused;
            } else {
                ensure!(status["sync"]["synced"] == true, "its status on {source} is {status}");
            }
        }
        Ok(Some(idle))
    })
    .await
}

/// Returns one message for each disagreement. Tables that only the target has are ignored, because they are not
/// part of the task.
pub fn find_disagreements(checker: &Diff, report: &DiffReport, idle: IdleTask) -> Vec<String> {
    let tables: Vec<_> =
        report.tables.iter().filter(|table| !checker.only_in_target.contains(&table.table)).collect();
    let mut found: Vec<_> = tables.iter().filter_map(|table| check_table(checker, table, idle)).collect();
    if idle == IdleTask::Paused {
        return found;
    }

    let listed: Vec<_> = tables.iter().map(|table| &table.table).collect();
    let expected = checker.tables_compared + checker.only_in_source.len();
    let mut damaged = checker.tables.iter().map(|table| &table.name).chain(&checker.only_in_source);
    if listed.len() != expected || damaged.any(|name| !listed.contains(&name)) {
        found.push(format!("dmctl diff lists the tables {listed:?}, but the checker finds: {checker}"));
    }

    if checker.is_equal() && report.rows != checker.rows_compared {
        found.push(format!(
            "dmctl diff counts {} rows, but the checker counts {}",
            report.rows, checker.rows_compared
        ));
    }
    found
}

fn check_table(checker: &Diff, table: &TableReport, idle: IdleTask) -> Option<String> {
    let paused = idle == IdleTask::Paused;
    let noticed = table.state == TableState::Different || (paused && table.state == TableState::NotCompared);

    let (agree, finding) = match checker.tables.iter().find(|damage| damage.name == table.table) {
        Some(damage) if paused || damage.columns.is_some() => (noticed, damage.to_string()),
        Some(damage) => {
            // The checker ignores keys, so it counts a changed row once on each server.
            let counts = (table.missing + table.different, table.extra + table.different);
            let exact = table.is_fully_compared() && counts == (damage.only_in_source, damage.only_in_target);
            (noticed && exact, damage.to_string())
        }
        None if checker.only_in_source.contains(&table.table) => {
            (noticed, "no such table on the target".to_owned())
        }
        None => (!table.differs() && (paused || table.is_fully_compared()), "no difference".to_owned()),
    };

    (!agree).then(|| format!("dmctl diff reports {table}, but the checker finds {finding}"))
}
