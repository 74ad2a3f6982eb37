//! A simulated operator who repeatedly pauses, resumes, stops and starts a separate task.
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use dm_net::Security;
use dm_proto::pb::{
    CommonWorkerResponse, OperateTaskRequest, StartTaskRequest, TaskOp, master_client::MasterClient,
};
use dm_tests::{wait_until, within};
use mysql_async::{Conn, Opts, prelude::Queryable};
use rand::{RngExt as _, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use tonic::transport::Channel;

use super::transfers::Transfers;
use crate::run::{masters, patience::CALM};

/// The name of that task, and of the schema that it migrates.
pub const ASIDE: &str = "aside";
/// Allows for the pre-check that `start-task` runs.
const PATIENCE: Duration = Duration::from_secs(20);
/// How long a request without a response may still take effect, because a master was frozen. Masters time out
/// long before this.
const SETTLED: Duration = Duration::from_secs(60);
/// The pause between operations, and the time for which an inactive task is checked for writes.
const REST: std::ops::Range<u64> = 100..2000;
const ROW: Duration = Duration::from_millis(25);
/// Short, so that the operator does not wait for a database that is down.
const ANSWER: Duration = Duration::from_secs(5);

/// Creates the side task's schema and table on the source.
pub async fn create_table(source: &mut Conn) -> Result<()> {
    source.query_drop(format!("CREATE DATABASE {ASIDE}")).await?;
    let sql = format!("CREATE TABLE {ASIDE}.notes (id BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY)");
    Ok(source.query_drop(sql).await?)
}

#[derive(Debug, Default)]
pub struct Told {
    /// How many times a paused or stopped task was checked for writes.
    pub silences: u64,
    /// How many times a source was transferred.
    pub transfers: u64,
    pub findings: Vec<String>,
}

/// The operators who control the side task and transfer sources, and the side task's writer. All stop when
/// this value is dropped.
pub struct Tasks {
    stop: CancellationToken,
    operator: AbortOnDropHandle<Result<Told>>,
    writer: AbortOnDropHandle<()>,
    transfers: Transfers,
}

impl Tasks {
    /// Starts the operators and the writer. `yaml` configures the side task, which must be running. `members`
    /// are the cluster's sources and workers.
    pub fn start(
        masters: &str,
        yaml: String,
        (source, target): (Opts, Opts),
        members: (Vec<String>, Vec<String>),
        mut random: StdRng,
    ) -> Result<Self> {
        let stop = CancellationToken::new();
        let transfers = Transfers::start(masters, members, StdRng::seed_from_u64(random.random()))?;
        let operator = Operator {
            masters: masters::clients(&Security::default(), masters, PATIENCE)?,
            yaml,
            target,
            random,
            there: Some(true),
            unsettled: None,
            told: Told::default(),
        };
        Ok(Self {
            operator: AbortOnDropHandle::new(tokio::spawn(operator.work(stop.clone()))),
            writer: AbortOnDropHandle::new(tokio::spawn(write(source, stop.clone()))),
            stop,
            transfers,
        })
    }

    /// Stops the operators and the writer, and leaves the side task running.
    pub async fn stop(self) -> Result<Told> {
        self.stop.cancel();
        within(CALM, "stop the side task's writer", self.writer).await?;
        let transfers = self.transfers.ended().await?;
        let results = within(2 * CALM, "stop the task operator", self.operator).await??;
        Ok(Told { transfers, ..results })
    }
}

struct Operator {
    masters: Vec<MasterClient<Channel>>,
    yaml: String,
    target: Opts,
    random: StdRng,
    /// Whether the task exists according to the responses, or `None` after a missing response.
    there: Option<bool>,
    /// When a request last got no response. That request may still take effect.
    unsettled: Option<Instant>,
    told: Told,
}

impl Operator {
    async fn work(mut self, stop: CancellationToken) -> Result<Told> {
        while stop.run_until_cancelled(self.rest()).await.is_some() {
            let choice = self.random.random_range(0..6);
            if choice < 4 {
                if self.ask(TaskOp::Pause).await {
                    self.listen("paused").await;
                }
                self.ask(TaskOp::Resume).await;
            } else if choice == 4 && self.ask(TaskOp::Stop).await {
                self.listen("stopped").await;
            }
            self.ask(TaskOp::Start).await;
        }
        let operator = tokio::sync::Mutex::new(self);
        wait_until(CALM, "the operator's task to run again", async || {
            let mut operator = operator.lock().await;
            operator.ask(TaskOp::Start).await;
            Ok(operator.ask(TaskOp::Resume).await)
        })
        .await?;
        Ok(operator.into_inner().told)
    }

    async fn rest(&mut self) {
        let pause = self.random.random_range(REST);
        tokio::time::sleep(Duration::from_millis(pause)).await;
    }

    /// Returns whether a request without a response may still change the task.
    fn is_unsettled(&self) -> bool {
        self.unsettled.is_some_and(|since| since.elapsed() < SETTLED)
    }

    /// Sends `op` to a random master, and records a finding if the response contradicts earlier ones. Returns
    /// true if every worker confirmed it without a warning.
    async fn ask(&mut self, op: TaskOp) -> bool {
        let Some(mut master) = self.masters.choose(&mut self.random).cloned() else { return false };
        let response = tokio::time::timeout(PATIENCE, async {
            if op == TaskOp::Start {
                let request = StartTaskRequest { task: self.yaml.clone(), ..StartTaskRequest::default() };
                let response = master.start_task(request).await?.into_inner();
                return Ok::<_, tonic::Status>((response.result, response.msg, response.sources));
            }
            let request = OperateTaskRequest { op: op.into(), name: ASIDE.to_owned(), sources: Vec::new() };
            let response = master.operate_task(request).await?.into_inner();
            Ok((response.result, response.msg, response.sources))
        });
        let changed = match op {
            TaskOp::Start => Some(true),
            TaskOp::Stop => Some(false),
            _ => None,
        };
        let (seen, done) = match response.await {
            Ok(Ok((true, _, sources))) => {
                self.there = changed.or(self.there);
                // A successful pause or resume shows that the task exists.
                (
                    changed.or(Some(true)),
                    sources.iter().all(|s: &CommonWorkerResponse| s.result && s.msg.is_empty()),
                )
            }
            Ok(Ok((false, message, _))) if message.contains("already exist") => (Some(true), false),
            Ok(Ok((false, message, _))) if message.contains("not exist") => (Some(false), false),
            // A request that is rejected for another reason changes nothing.
            Ok(Ok(_)) => (None, false),
            Ok(Err(_)) | Err(_) => {
                self.unsettled = Some(Instant::now());
                (None, false)
            }
        };
        if self.is_unsettled() {
            self.there = None;
        } else if let Some(seen) = seen {
            if self.there.is_some_and(|exists| exists != seen) {
                let was = if seen { "stopped, but existed" } else { "existing, but was missing" };
                self.told.findings.push(format!(
                    "task {ASIDE} was reported as {was} at the next {} request",
                    op.as_str_name()
                ));
            }
            self.there = Some(seen);
        }
        done
    }

    /// Watches the target briefly, and records a finding if the paused or stopped task writes a row.
    async fn listen(&mut self, stage: &str) {
        if self.is_unsettled() {
            return;
        }
        let before = newest(&self.target).await;
        self.rest().await;
        let after = newest(&self.target).await;
        // A fault may stop or restore the target between the two reads.
        if let (Ok(before), Ok(after)) = (before, after) {
            self.told.silences += 1;
            if after > before {
                self.told.findings.push(format!(
                    "task {ASIDE} was {stage}, but the target advanced from row {before} to {after}"
                ));
            }
        }
    }
}

/// Returns the highest id in the side task's table on the target.
async fn newest(target: &Opts) -> Result<u64> {
    within(ANSWER, "query the target", async {
        let mut conn = Conn::new(target.clone()).await?;
        let newest = conn.query_first(format!("SELECT COALESCE(MAX(id), 0) FROM {ASIDE}.notes")).await?;
        conn.disconnect().await?;
        newest.context("the query returned no row")
    })
    .await
}

/// Inserts rows on the source until `stop` is cancelled.
async fn write(source: Opts, stop: CancellationToken) {
    let mut conn: Option<Conn> = None;
    while stop.run_until_cancelled(tokio::time::sleep(ROW)).await.is_some() {
        let written = within(ANSWER, "write a note", async {
            let mut used = match conn.take() {
                Some(conn) => conn,
                None => Conn::new(source.clone()).await?,
            };
            used.query_drop(format!("INSERT INTO {ASIDE}.notes VALUES ()")).await?;
            conn = Some(used);
            anyhow::Ok(())
        });
        // Errors are expected during a fault. The next iteration reconnects.
        drop(written.await);
    }
    if let Some(conn) = conn {
        drop(within(ANSWER, "close a connection", conn.disconnect()).await);
    }
}
