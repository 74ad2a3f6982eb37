//! Runs `dmctl diff` during the faults and after them, and checks its results against the checker's.
use std::{collections::BTreeMap, fmt, time::Duration};

use anyhow::Result;
use dm_tests::{Diff, compare_databases, wait_until_value, within};
use serde::Serialize;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{
    background::wait_for_first_passes,
    history::SIDE_TASK,
    shards,
    system::{System, TASK},
    timeline::Timeline,
    timeouts::HEALTHY_TIMEOUT,
};
use crate::diff::{DiffCommand, DiffReport, Stage, TableState, find_disagreements, wait_idle};

/// The pause between diffs, which leaves most of a small machine to the writers and to replication.
const DIFF_INTERVAL: Duration = Duration::from_secs(2);
/// The pause after every other diff. The background verification gives way to a diff, and skips the tables that it has read.
const BACKGROUND_INTERVAL: Duration = Duration::from_secs(15);

/// The counts and findings of the diffs of a run.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct DiffSummary {
    /// Diffs that started under writes and finished.
    pub finished: usize,
    /// Diffs that started under writes and failed.
    pub failed: usize,
    /// The equal tables of all diffs that started under writes.
    pub tables_equal: usize,
    /// The tables that those diffs could not compare.
    pub tables_not_compared: usize,
    /// The tables of the final diffs.
    pub final_tables: usize,
    /// The passes of the background verification that have ended.
    pub background_passes: usize,
    /// Each disagreement with the checker is also a finding of the run.
    pub disagreements: Vec<String>,
}

impl fmt::Display for DiffSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "dmctl diff: {} finished and {} failed under writes ({} tables equal, {} not compared), {} tables at \
             the end, {} background passes, {} disagreements with the checker",
            self.finished,
            self.failed,
            self.tables_equal,
            self.tables_not_compared,
            self.final_tables,
            self.background_passes,
            self.disagreements.len()
        )
    }
}

/// Runs one diff after another in the background.
pub(super) struct DiffMonitor {
    stop: CancellationToken,
    task: AbortOnDropHandle<DiffHistory>,
}

impl DiffMonitor {
    /// Starts the diffs. Returns `None` for the programs of a release that has no `dmctl diff`.
    pub(super) async fn start(system: &System, timeline: Timeline) -> Result<Option<Self>> {
        let command = DiffCommand::new(&system.cluster, HEALTHY_TIMEOUT)?;
        if !command.is_supported().await? {
            timeline.record("NOT TESTED: dmctl diff, because these programs do not have it".to_owned());
            return Ok(None);
        }

        let mut history = DiffHistory {
            command,
            timeline,
            summary: DiffSummary::default(),
            last_ended: None,
            differences: BTreeMap::new(),
        };

        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let task = tokio::spawn(async move {
            while stopped.run_until_cancelled(history.run_next_diff()).await.is_some() {}
            history
        });
        Ok(Some(Self { stop, task: AbortOnDropHandle::new(task) }))
    }

    /// Starts no further diff. A running diff continues in the cluster.
    pub(super) async fn stop(self) -> Result<DiffHistory> {
        self.stop.cancel();
        within(HEALTHY_TIMEOUT, "stop the diff monitor", self.task).await
    }
}

/// The results of the diffs under writes, which can be judged only after the checker has run.
pub(crate) struct DiffHistory {
    command: DiffCommand,
    timeline: Timeline,
    summary: DiffSummary,
    /// The id of the last diff that `summary` counts.
    last_ended: Option<u64>,
    /// The first reported difference of each table.
    differences: BTreeMap<String, String>,
}

impl DiffHistory {
    async fn run_next_diff(&mut self) {
        let outcome = self.command.run(TASK).await;
        let interrupted = outcome.is_err();
        self.record_outcome(outcome);

        let is_turn_of_background = !interrupted && self.summary.finished.is_multiple_of(2);
        tokio::time::sleep(if is_turn_of_background { BACKGROUND_INTERVAL } else { DIFF_INTERVAL }).await;

        if interrupted {
            // The diff may have ended without its `dmctl`, and the next diff would replace the result.
            self.record_outcome(self.command.status(TASK).await);
        }
    }

    /// An error is not a finding, because a fault may have made the masters or a worker unreachable.
    fn record_outcome(&mut self, outcome: Result<DiffReport>) {
        match outcome {
            Ok(report) => self.record_report(&report),
            Err(error) => self.timeline.record(format!("no diff result: {error:#}")),
        }
    }

    fn record_report(&mut self, report: &DiffReport) {
        let id = report.id;
        for table in &report.tables {
            if table.differs() || table.state == TableState::NotCompared {
                self.timeline.record(format!("diff {id} reports {table}"));
            }
            if table.differs() {
                self.differences
                    .entry(table.table.clone())
                    .or_insert_with(|| format!("diff {id} reported {table}"));
            }
        }

        // Both `dmctl diff` and a later query of its status may report the same diff, which counts once.
        let has_ended = matches!(report.stage, Stage::Finished | Stage::Failed);
        if has_ended && self.last_ended != Some(id) {
            self.last_ended = Some(id);
            let count = |state| report.tables.iter().filter(|table| table.state == state).count();
            self.summary.finished += usize::from(report.stage == Stage::Finished);
            self.summary.failed += usize::from(report.stage == Stage::Failed);
            self.summary.tables_equal += count(TableState::Equal);
            self.summary.tables_not_compared += count(TableState::NotCompared);
            self.timeline.record(format!("diff {id} ended as {:?} after {} rows", report.stage, report.rows));
        }
    }

    /// Runs the final diffs and judges all results. `clean` means that the run has no finding so far, and
    /// `timeout` limits the wait for each task to become idle. The writers must be stopped.
    pub(crate) async fn check(mut self, system: &System, clean: bool, timeout: Duration) -> DiffSummary {
        if clean && let Err(error) = wait_for_first_passes(system, &self.timeline).await {
            self.summary.disagreements.push(format!("{error:#}"));
        }

        let sources: Vec<&str> = system.sources.iter().map(|source| source.id.as_str()).collect();
        for (task, sources) in [(TASK, &sources[..]), (SIDE_TASK, &sources[..1])] {
            let Err(error) = self.check_task(system, task, sources, timeout).await else { continue };
            let message = format!("dmctl diff cannot compare task {task} at the end: {error:#}");
            // A run that has already failed may have a task that cannot be compared at all.
            if clean {
                self.summary.disagreements.push(message);
            } else {
                self.timeline.record(message);
            }
        }

        match system.cluster.background_log() {
            Ok(log) => {
                self.summary.background_passes = log.passes;
                self.differences.extend(log.alarms.into_iter().map(|line| (line.clone(), line)));
            }
            Err(error) => {
                self.summary.disagreements.push(format!("cannot read the workers' logs: {error:#}"))
            }
        }

        // In a run with real damage, a later write may have removed a difference that a diff rightly reported.
        if clean {
            let describe = |text| format!("{text} under writes, but the checker finds no difference");
            self.summary.disagreements.extend(self.differences.into_values().map(describe));
        }
        self.summary
    }

    async fn check_task(
        &mut self,
        system: &System,
        task: &str,
        sources: &[&str],
        timeout: Duration,
    ) -> Result<()> {
        let idle = wait_idle(&system.cluster, task, sources, timeout).await?;
        if task == TASK {
            // Otherwise the final diff would attach to a diff that has read older rows.
            let ended = wait_until_value(timeout, "the last diff under writes to end", || async {
                let report = self.command.status(task).await?;
                Ok(if report.stage == Stage::Running { None } else { Some(report) })
            })
            .await?;
            self.record_report(&ended);
        }

        let checking = within(HEALTHY_TIMEOUT, "run the checker", Box::pin(run_checker(system, task)));
        let (checker, report) = tokio::try_join!(checking, self.command.run(task))?;
        self.summary.final_tables += report.tables.len();
        self.summary.disagreements.extend(find_disagreements(&checker, &report, idle));
        self.timeline.record(format!("final diff of {task}: {} rows", report.rows));
        Ok(())
    }
}

/// Returns the checker's result for all tables of one task.
async fn run_checker(system: &System, task: &str) -> Result<Diff> {
    if task == SIDE_TASK {
        return compare_databases(&system.sources[0].database, &system.target, &[SIDE_TASK]).await;
    }

    let sources = system.sources.iter().map(|source| source.database.opts()).collect();
    let mut all = shards::compare(sources, system.target.opts()).await?;
    for source in &system.sources {
        let diff =
            compare_databases(&source.database, &system.target, &[&source.schema, &source.altered_schema])
                .await?;
        all.only_in_source.extend(diff.only_in_source);
        all.only_in_target.extend(diff.only_in_target);
        all.tables.extend(diff.tables);
        all.schemas_without_tables.extend(diff.schemas_without_tables);
        all.tables_compared += diff.tables_compared;
        all.rows_compared += diff.rows_compared;
    }
    Ok(all)
}
