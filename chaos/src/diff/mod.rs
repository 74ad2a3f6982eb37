//! Runs `dmctl diff`, and checks its result against the independent checker, [`dm_tests::compare`].
mod agreement;

use std::{
    fmt,
    path::PathBuf,
    process::{Output, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use dm_tests::{Cluster, bin_dir, within};
use serde::Deserialize;

pub use agreement::{IdleTask, find_disagreements, wait_idle};

/// The stage of a diff.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Stage {
    None,
    Running,
    Finished,
    Stopped,
    Failed,
}

/// The progress or the result of one table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TableState {
    Pending,
    Running,
    Equal,
    Different,
    NotCompared,
}

/// The JSON output of `dmctl diff`. No field has a default, so that a renamed count cannot pass for zero.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DiffReport {
    pub result: bool,
    pub id: u64,
    pub stage: Stage,
    pub msg: String,
    pub rows: u64,
    pub checksum_rows: u64,
    pub tables: Vec<TableReport>,
}

/// The part of a [`DiffReport`] about one target table.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TableReport {
    pub table: String,
    pub state: TableState,
    pub reason: String,
    pub rows: u64,
    pub missing: u64,
    pub extra: u64,
    pub different: u64,
    pub not_compared: u64,
    pub definition_differences: Vec<String>,
}

impl DiffReport {
    /// Returns the exit code that the manual specifies for a finished diff with these tables.
    fn expected_exit_code(&self) -> i32 {
        if !self.tables.iter().all(TableReport::is_fully_compared) {
            2
        } else if self.tables.iter().any(TableReport::differs) {
            1
        } else {
            0
        }
    }
}

impl TableReport {
    /// Returns the numbers of missing, extra and different rows.
    pub fn counts(&self) -> [u64; 3] {
        [self.missing, self.extra, self.different]
    }

    /// Returns whether the diff reports any difference, even if it has not finished the table.
    pub fn differs(&self) -> bool {
        self.state == TableState::Different || self.counts() != [0; 3]
    }

    /// Returns whether the diff has a result for every row.
    pub fn is_fully_compared(&self) -> bool {
        matches!(self.state, TableState::Equal | TableState::Different)
            && self.not_compared == 0
            && self.reason.is_empty()
    }
}

impl fmt::Display for TableReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} as {:?} ({} rows, {} missing, {} extra, {} different, {} not compared",
            self.table, self.state, self.rows, self.missing, self.extra, self.different, self.not_compared
        )?;
        for text in self.definition_differences.iter().chain([&self.reason]).filter(|text| !text.is_empty()) {
            write!(f, "; {text}")?;
        }
        f.write_str(")")
    }
}

/// Runs `dmctl diff` against a cluster without TLS. Unlike [`Cluster::dmctl`], it does not borrow the cluster,
/// so it can run while members are killed and restarted.
#[derive(Debug, Clone)]
pub struct DiffCommand {
    program: PathBuf,
    masters: String,
    timeout: Duration,
}

impl DiffCommand {
    /// Creates a command that waits at most `timeout` for each `dmctl` process.
    pub fn new(cluster: &Cluster, timeout: Duration) -> Result<Self> {
        Ok(Self { program: bin_dir()?.join("dmctl"), masters: cluster.master_addrs(), timeout })
    }

    /// Returns false for the programs of a release that has no `dmctl diff`.
    pub async fn is_supported(&self) -> Result<bool> {
        Ok(self.execute(&["--help"]).await?.status.success())
    }

    /// Starts a diff or attaches to the running diff. Fails unless it finishes with an exit code that matches
    /// its tables.
    pub async fn run(&self, task: &str) -> Result<DiffReport> {
        let output = self.execute(&[task, "--output=json"]).await?;
        let report = parse_report(&output)?;
        ensure!(
            report.stage == Stage::Finished,
            "the diff of {task} ended as {:?}: {}",
            report.stage,
            report.msg
        );

        let expected = report.expected_exit_code();
        ensure!(
            output.status.code() == Some(expected),
            "expected exit code {expected}, but {}",
            describe(&output)
        );
        Ok(report)
    }

    /// Returns the running or the last diff.
    pub async fn status(&self, task: &str) -> Result<DiffReport> {
        let report = parse_report(&self.execute(&[task, "--status", "--output=json"]).await?)?;
        // A request that fails also prints a document, whose stage says nothing about the diff.
        ensure!(
            report.result || report.stage != Stage::None,
            "cannot get the diff of {task}: {}",
            report.msg
        );
        Ok(report)
    }

    async fn execute(&self, args: &[&str]) -> Result<Output> {
        let mut command = dm_tests::isolated_command(&self.program);
        command.arg(format!("--master-addr={}", self.masters)).arg("diff").args(args);
        command.stdin(Stdio::null()).kill_on_drop(true);
        within(self.timeout, format!("dmctl diff {}", args.join(" ")), command.output()).await
    }
}

fn parse_report(output: &Output) -> Result<DiffReport> {
    serde_json::from_slice(&output.stdout).with_context(|| describe(output))
}

fn describe(output: &Output) -> String {
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    format!("dmctl diff ended with {}: {stdout}{stderr}", output.status)
}
