//! A simulated operator who repeatedly pauses, resumes, stops and starts a separate task.
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use dm_net::Security;
use dm_proto::pb::{OperateTaskRequest, StartTaskRequest, TaskOp, master_client::MasterClient};
use dm_tests::{wait_until, within};
use mysql_async::{Conn, Opts, prelude::Queryable};
use rand::{RngExt as _, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use tonic::transport::Channel;

use super::{OperatorGate, transfers::Transfers};
use crate::run::{masters, timeouts::HEALTHY_TIMEOUT};

/// The name of that task, and of the schema that it migrates.
pub(crate) const SIDE_TASK: &str = "aside";
/// Allows for the pre-check that `start-task` runs.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a request without a response may still take effect, because a master was frozen. Masters time out
/// long before this.
const IN_DOUBT_PERIOD: Duration = Duration::from_secs(60);
/// The pause between operations, and the time for which an inactive task is checked for writes.
const PAUSE_MS: std::ops::Range<u64> = 100..2000;
const INSERT_INTERVAL: Duration = Duration::from_millis(25);
/// Short, so that the operator does not wait for a database that is down.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Creates the side task's schema and table on the source.
pub(crate) async fn create_table(source: &mut Conn) -> Result<()> {
    source.query_drop(format!("CREATE DATABASE {SIDE_TASK}")).await?;
    let sql = format!("CREATE TABLE {SIDE_TASK}.notes (id BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY)");
    Ok(source.query_drop(sql).await?)
}

#[derive(Debug, Default)]
pub(crate) struct OperatorResults {
    /// How many times a paused or stopped task was checked for writes.
    pub silences: u64,
    /// How many times a source was transferred.
    pub transfers: u64,
    pub findings: Vec<String>,
}

/// The operators who control the side task and transfer sources, and the side task's writer. All stop when
/// this value is dropped.
pub(crate) struct TaskOperators {
    stop: CancellationToken,
    operator: AbortOnDropHandle<Result<OperatorResults>>,
    writer: AbortOnDropHandle<()>,
    transfers: Transfers,
}

impl TaskOperators {
    /// Starts the operators and the writer. `yaml` configures the side task, which must be running. `members`
    /// are the cluster's sources and workers.
    pub(crate) fn start(
        masters: &str,
        yaml: String,
        (source, target): (Opts, Opts),
        members: (Vec<String>, Vec<String>),
        gate: OperatorGate,
        mut random: StdRng,
    ) -> Result<Self> {
        let stop = CancellationToken::new();
        let transfers =
            Transfers::start(masters, members, gate.clone(), StdRng::seed_from_u64(random.random()))?;
        let operator = Operator {
            masters: masters::clients(&Security::default(), masters, REQUEST_TIMEOUT)?,
            yaml,
            target,
            random,
            task_exists: Some(true),
            in_doubt_since: None,
            results: OperatorResults::default(),
        };

        Ok(Self {
            operator: AbortOnDropHandle::new(tokio::spawn(operator.work(gate, stop.clone()))),
            writer: AbortOnDropHandle::new(tokio::spawn(write(source, stop.clone()))),
            stop,
            transfers,
        })
    }

    /// Stops the operators and the writer, and leaves the side task running.
    pub(crate) async fn stop(self) -> Result<OperatorResults> {
        self.stop.cancel();
        within(HEALTHY_TIMEOUT, "stop the side task's writer", self.writer).await?;
        let transfers = self.transfers.stop().await?;
        let results = within(2 * HEALTHY_TIMEOUT, "stop the task operator", self.operator).await??;
        Ok(OperatorResults { transfers, ..results })
    }
}

struct Operator {
    masters: Vec<MasterClient<Channel>>,
    yaml: String,
    target: Opts,
    random: StdRng,
    /// Whether the task exists according to the responses, or `None` after a missing response.
    task_exists: Option<bool>,
    /// When a request last got no response. That request may still take effect.
    in_doubt_since: Option<Instant>,
    results: OperatorResults,
}

impl Operator {
    async fn work(mut self, gate: OperatorGate, stop: CancellationToken) -> Result<OperatorResults> {
        while stop.run_until_cancelled(self.sleep_randomly()).await.is_some() {
            let _pass = gate.read().await;
            let choice = self.random.random_range(0..6);
            if choice < 4 {
                if self.send_operation(TaskOp::Pause).await {
                    self.check_no_writes("paused").await;
                }
                self.send_operation(TaskOp::Resume).await;
            } else if choice == 4 && self.send_operation(TaskOp::Stop).await {
                self.check_no_writes("stopped").await;
            }
            self.send_operation(TaskOp::Start).await;
        }

        let operator = tokio::sync::Mutex::new(self);
        wait_until(HEALTHY_TIMEOUT, "the operator's task to run again", async || {
            let mut operator = operator.lock().await;
            operator.send_operation(TaskOp::Start).await;
            Ok(operator.send_operation(TaskOp::Resume).await)
        })
        .await?;
        Ok(operator.into_inner().results)
    }

    async fn sleep_randomly(&mut self) {
        let pause = self.random.random_range(PAUSE_MS);
        tokio::time::sleep(Duration::from_millis(pause)).await;
    }

    /// Returns whether a request without a response may still change the task.
    fn is_in_doubt(&self) -> bool {
        self.in_doubt_since.is_some_and(|since| since.elapsed() < IN_DOUBT_PERIOD)
    }

    /// Sends `op` to a random master, and records a finding if the response contradicts earlier ones. Returns
    /// true if every worker confirmed it without a warning.
    async fn send_operation(&mut self, op: TaskOp) -> bool {
        let Some(mut master) = self.masters.choose(&mut self.random).cloned() else { return false };

        let response = tokio::time::timeout(REQUEST_TIMEOUT, async {
            if op == TaskOp::Start {
                let request = StartTaskRequest { task: self.yaml.clone(), ..StartTaskRequest::default() };
                let response = master.start_task(request).await?.into_inner();
                return Ok::<_, tonic::Status>((response.result, response.msg, response.sources));
            }
            let request =
                OperateTaskRequest { op: op.into(), name: SIDE_TASK.to_owned(), sources: Vec::new() };
            let response = master.operate_task(request).await?.into_inner();
            Ok((response.result, response.msg, response.sources))
        });

        let exists_after_success = match op {
            TaskOp::Start => Some(true),
            TaskOp::Stop => Some(false),
            _ => None,
        };
        let mut is_confirmed = false;
        let seen_to_exist = match response.await {
            Ok(Ok((true, _, sources))) => {
                self.task_exists = exists_after_success.or(self.task_exists);
                is_confirmed = sources.iter().all(|source| source.result && source.msg.is_empty());
                // A successful pause or resume shows that the task exists.
                Some(exists_after_success.unwrap_or(true))
            }
            Ok(Ok((false, message, _))) if message.contains("already exist") => Some(true),
            Ok(Ok((false, message, _))) if message.contains("not exist") => Some(false),
            // A request that is rejected for another reason changes nothing.
            Ok(Ok(_)) => None,
            Ok(Err(_)) | Err(_) => {
                self.in_doubt_since = Some(Instant::now());
                None
            }
        };

        if self.is_in_doubt() {
            self.task_exists = None;
        } else if let Some(seen) = seen_to_exist {
            if self.task_exists.is_some_and(|exists| exists != seen) {
                let was = if seen { "stopped, but existed" } else { "existing, but was missing" };
                self.results.findings.push(format!(
                    "task {SIDE_TASK} was reported as {was} at the next {} request",
                    op.as_str_name()
                ));
            }
            self.task_exists = Some(seen);
        }
        is_confirmed
    }

    /// Watches the target briefly, and records a finding if the paused or stopped task writes a row.
    async fn check_no_writes(&mut self, stage: &str) {
        if self.is_in_doubt() {
            return;
        }

        let before = max_target_id(&self.target).await;
        self.sleep_randomly().await;
        let after = max_target_id(&self.target).await;

        // A fault may stop or restore the target between the two reads.
        if let (Ok(before), Ok(after)) = (before, after) {
            self.results.silences += 1;
            if after > before {
                self.results.findings.push(format!(
                    "task {SIDE_TASK} was {stage}, but the target advanced from row {before} to {after}"
                ));
            }
        }
    }
}

/// Returns the highest id in the side task's table on the target.
async fn max_target_id(target: &Opts) -> Result<u64> {
    within(QUERY_TIMEOUT, "query the target", async {
        let mut conn = Conn::new(target.clone()).await?;
        let newest = conn.query_first(format!("SELECT COALESCE(MAX(id), 0) FROM {SIDE_TASK}.notes")).await?;
        conn.disconnect().await?;
        newest.context("the query returned no row")
    })
    .await
}

/// Inserts rows on the source until `stop` is cancelled.
async fn write(source: Opts, stop: CancellationToken) {
    let mut conn: Option<Conn> = None;
    while stop.run_until_cancelled(tokio::time::sleep(INSERT_INTERVAL)).await.is_some() {
        let written = within(QUERY_TIMEOUT, "write a note", async {
            let mut used = match conn.take() {
                Some(conn) => conn,
                None => Conn::new(source.clone()).await?,
            };
            used.query_drop(format!("INSERT INTO {SIDE_TASK}.notes VALUES ()")).await?;
            conn = Some(used);
            anyhow::Ok(())
        });
        // Errors are expected during a fault. The next iteration reconnects.
        drop(written.await);
    }
    if let Some(conn) = conn {
        drop(within(QUERY_TIMEOUT, "close a connection", conn.disconnect()).await);
    }
}
