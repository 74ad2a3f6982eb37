//! The checks that run after all faults are healed.
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dm_tests::{check_workload, compare, wait_until, within};
use mysql_async::Opts;
use serde::Serialize;

use super::{
    audit,
    diffs::{DiffHistory, DiffSummary},
    history::{Operators, SIDE_TASK, TaskOperators},
    leaks,
    samples::Pause,
    shards,
    system::{System, TASK, WriteLoad},
    timeline::Timeline,
    timeouts::HEALTHY_TIMEOUT,
};

/// How often each check of the cluster's health has passed, during or after a fault.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub(crate) struct HealthChecks {
    pub members_returned: u64,
    pub states_equal: u64,
    pub no_false_alarm: u64,
    pub doctor_named_fault: u64,
    pub doctor_quiet: u64,
    pub spare_masters_tested: u64,
    pub standby_workers_tested: u64,
    pub incidents_survived: u64,
    pub maintenance_survived: u64,
}

/// The result of the final comparison of the sources with the target.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub(crate) struct Comparison {
    /// The sources whose comparison was completed.
    pub sources: usize,
    pub rows_only_on_source: u64,
    pub rows_only_on_target: u64,
    /// Whether anything is wrong with the data, which includes missing tables and wrong sums.
    pub is_damaged: bool,
}

/// What the checks counted and found.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Summary {
    /// Transactions that the sources acknowledged.
    pub transactions: u64,
    /// DDL statements that the sources acknowledged.
    pub ddls: u64,
    /// Rows compared between the sources and the target.
    pub rows: u64,
    pub comparison: Comparison,
    pub longest_pause: Option<Pause>,
    /// Requests to the masters with a response, and without one.
    pub operations: (usize, usize),
    /// How many times a paused or stopped task was checked for writes.
    pub silences: u64,
    /// How many times a source was transferred to another worker.
    pub transfers: u64,
    /// Writes of lane rows in the target's binlog.
    pub lane_writes: u64,
    /// Seconds from the last write until every table was equal.
    pub converged: f64,
    /// The results of `dmctl diff`, if the run used it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub diffs: Option<DiffSummary>,
    pub health_checks: HealthChecks,
    /// How many times the tasks were stopped and checked for leaks.
    pub leak_checks: u64,
    pub findings: Vec<String>,
}

pub(crate) struct Checks<'a> {
    /// The timeout for the cluster to recover, and again for the tables to match.
    pub timeout: Duration,
    pub system: &'a mut System,
    pub timeline: &'a Timeline,
    pub diffs: Option<DiffHistory>,
}

impl Checks<'_> {
    /// Stops the writers and runs all checks. Findings go into `summary`; an error means that a check could
    /// not run.
    pub(crate) async fn run(
        mut self,
        load: WriteLoad,
        operators: Operators,
        tasks: TaskOperators,
        summary: &mut Summary,
    ) -> Result<()> {
        self.timeline.record("stopping the writers".to_owned());
        for probe in load.probes {
            probe.stop().await?;
        }
        for shards in load.shards {
            shards.stop().await?;
        }
        for ddl_writer in load.ddl_writers {
            summary.ddls += ddl_writer.stop().await?;
        }
        for writers in load.writers {
            summary.transactions += writers.stop().await?.transactions;
        }

        let results = tasks.stop().await?;
        summary.silences = results.silences;
        summary.transfers = results.transfers;
        summary.findings.extend(results.findings);

        let stopped = Instant::now();
        if let Err(error) = self.system.wait_healthy(self.timeout).await {
            summary.findings.push(format!("stuck: {error:#}"));
            self.check_diffs(summary).await;
            return Ok(());
        }

        self.compare_data(summary).await?;
        summary.converged = stopped.elapsed().as_secs_f64();
        self.timeline.record(format!("compared: {} rows", summary.rows));

        let history = operators.stop().await?;
        summary.operations = history.counts();
        summary.findings.extend(history.findings());

        let audit = audit::audit_binlog(&self.system.target).await?;
        summary.lane_writes = audit.writes;
        if audit.writes == 0 {
            summary
                .findings
                .push("the target's binlog has no write of a lane row: nothing was audited".into());
        }
        summary.findings.extend(audit.findings);
        self.timeline.record(format!("audited: {} writes of lane rows", summary.lane_writes));

        self.check_diffs(summary).await;
        self.check_leaks(summary).await
    }

    /// Checks that all tables match, that the writers' serials and sums are intact, and that the merged table
    /// has every shard's rows.
    async fn compare_data(&self, summary: &mut Summary) -> Result<()> {
        let sources = || self.system.sources.iter().map(|origin| origin.database.opts()).collect();
        let differences = || shards::differences(sources(), self.system.target.opts());
        let merged = wait_until(self.timeout, "the merged table to be equal", || async {
            Ok(differences().await?.is_empty())
        })
        .await;
        if merged.is_err() {
            let differences = differences().await?;
            summary.comparison.is_damaged |= !differences.is_empty();
            summary.findings.extend(differences);
        }

        for origin in &self.system.sources {
            let mut tasks = vec![TASK];
            let mut schemas = vec![origin.schema.as_str(), origin.altered_schema.as_str()];
            // Only the first source has the side task, whose schema has the task's name.
            if origin.id == self.system.sources[0].id {
                tasks.push(SIDE_TASK);
                schemas.push(SIDE_TASK);
            }

            // A difference that remains when a task reports `synced` is a finding, so one comparison is enough.
            for task in tasks {
                if let Err(error) = self.wait_synced(task, &origin.id).await {
                    summary.findings.push(format!("stuck: {error:#}"));
                }
            }

            let servers = (origin.database.opts(), self.system.target.opts());
            check_ledger(&origin.id, servers, &schemas, summary).await?;
        }
        Ok(())
    }

    /// Checks that `dmctl diff` agrees with the checker.
    async fn check_diffs(&mut self, summary: &mut Summary) {
        let Some(history) = self.diffs.take() else { return };
        let diffs = Box::pin(history.check(self.system, summary.findings.is_empty(), self.timeout)).await;
        summary.findings.extend(diffs.disagreements.iter().cloned());
        summary.diffs = Some(diffs);
    }

    async fn wait_synced(&self, task: &str, source: &str) -> Result<()> {
        wait_until(self.timeout, &format!("task {task} to be synced with {source}"), || async {
            let status =
                self.system.cluster.subtask(task, source).await?.context("no worker runs the task")?;
            ensure!(status["sync"]["synced"] == true, "its status is {status}");
            Ok(true)
        })
        .await
    }

    /// Stops the tasks and checks that they have released their resources.
    async fn check_leaks(&mut self, summary: &mut Summary) -> Result<()> {
        for task in [TASK, SIDE_TASK] {
            self.system.cluster.dmctl(&["stop-task", task]).await?.success().context("stop-task")?;
        }
        summary.findings.extend(leaks::find_after_stop_task(self.system).await?);
        summary.leak_checks += 1;
        Ok(())
    }
}

/// Compares these schemas of a source with the target, and checks that the ledger in the first schema is complete.
pub(crate) async fn check_ledger(
    source: &str,
    (source_opts, target_opts): (Opts, Opts),
    schemas: &[&str],
    summary: &mut Summary,
) -> Result<()> {
    let diff = within(
        HEALTHY_TIMEOUT,
        "the last comparison",
        compare(source_opts.clone(), target_opts.clone(), schemas),
    )
    .await?;

    summary.rows += diff.rows_compared;
    for table in &diff.tables {
        summary.comparison.rows_only_on_source += table.only_in_source;
        summary.comparison.rows_only_on_target += table.only_in_target;
    }
    if !diff.is_equal() {
        summary.comparison.is_damaged = true;
        summary.findings.push(format!("{source}: {diff}"));
    }

    let schema = schemas.first().context("no schema")?;
    for (side, opts) in [("source", &source_opts), ("target", &target_opts)] {
        let violations = check_workload(opts.clone(), schema).await?;
        summary.comparison.is_damaged |= !violations.is_empty();
        for violation in violations {
            summary.findings.push(format!("{source} on the {side}: {violation}"));
        }
    }

    summary.comparison.sources += 1;
    Ok(())
}
