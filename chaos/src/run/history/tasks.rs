//! An operator who pauses, resumes, stops and starts a task all the time, which nothing else depends on; beside one who
//! hands sources over.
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

/// The task, and the schema that it migrates.
pub const ASIDE: &str = "aside";
/// How long the operator waits for an answer; a start checks the databases first.
const PATIENCE: Duration = Duration::from_secs(20);
/// A request without an answer may be carried out by a master that was frozen meanwhile; each gives up long before this.
const SETTLED: Duration = Duration::from_secs(60);
/// Between two operations, and how long a silence is listened to, in milliseconds.
const REST: std::ops::Range<u64> = 100..2000;
/// Between two rows of the source.
const ROW: Duration = Duration::from_millis(25);
/// How long a database may take for a statement; one that is away is not waited for.
const ANSWER: Duration = Duration::from_secs(5);

/// Makes the table at the source.
pub async fn create_table(source: &mut Conn) -> Result<()> {
    source.query_drop(format!("CREATE DATABASE {ASIDE}")).await?;
    let sql = format!("CREATE TABLE {ASIDE}.notes (id BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY)");
    Ok(source.query_drop(sql).await?)
}

/// What came of it.
#[derive(Debug, Default)]
pub struct Told {
    /// How often a paused or stopped task was listened to.
    pub silences: u64,
    /// How many sources were handed over.
    pub transfers: u64,
    pub findings: Vec<String>,
}

/// The operators and a writer; they end when this is dropped.
pub struct Tasks {
    stop: CancellationToken,
    operator: AbortOnDropHandle<Result<Told>>,
    writer: AbortOnDropHandle<()>,
    transfers: Transfers,
}

impl Tasks {
    /// Begins with the running task; `yaml` is its file, `members` the sources and workers of the cluster.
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

    /// Ends all of them; the task runs then.
    pub async fn stop(self) -> Result<Told> {
        self.stop.cancel();
        within(CALM, "end the writer of notes", self.writer).await?;
        let transfers = self.transfers.ended().await?;
        let told = within(2 * CALM, "end the operator of tasks", self.operator).await??;
        Ok(Told { transfers, ..told })
    }
}

struct Operator {
    masters: Vec<MasterClient<Channel>>,
    yaml: String,
    target: Opts,
    random: StdRng,
    /// Whether the task exists, as the answers so far say it; none when one did not come.
    there: Option<bool>,
    /// When a request was last without an answer: it may still have its effect.
    unsettled: Option<Instant>,
    told: Told,
}

impl Operator {
    async fn work(mut self, stop: CancellationToken) -> Result<Told> {
        while stop.run_until_cancelled(self.rest()).await.is_some() {
            let drawn = self.random.random_range(0..6);
            if drawn < 4 {
                if self.ask(TaskOp::Pause).await {
                    self.listen("paused").await;
                }
                self.ask(TaskOp::Resume).await;
            } else if drawn == 4 && self.ask(TaskOp::Stop).await {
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

    /// Something that was asked without an answer may still change the task.
    fn is_unsettled(&self) -> bool {
        self.unsettled.is_some_and(|since| since.elapsed() < SETTLED)
    }

    /// Asks any master; true when it is said to be done without reserve, and observed at every worker.
    async fn ask(&mut self, op: TaskOp) -> bool {
        let Some(mut master) = self.masters.choose(&mut self.random).cloned() else { return false };
        let answer = tokio::time::timeout(PATIENCE, async {
            if op == TaskOp::Start {
                let request = StartTaskRequest { task: self.yaml.clone(), ..StartTaskRequest::default() };
                let answer = master.start_task(request).await?.into_inner();
                return Ok::<_, tonic::Status>((answer.result, answer.msg, answer.sources));
            }
            let request = OperateTaskRequest { op: op.into(), name: ASIDE.to_owned(), sources: Vec::new() };
            let answer = master.operate_task(request).await?.into_inner();
            Ok((answer.result, answer.msg, answer.sources))
        });
        let changed = match op {
            TaskOp::Start => Some(true),
            TaskOp::Stop => Some(false),
            _ => None,
        };
        let (seen, done) = match answer.await {
            Ok(Ok((true, _, sources))) => {
                self.there = changed.or(self.there);
                // Who pauses or resumes something has found it.
                (
                    changed.or(Some(true)),
                    sources.iter().all(|s: &CommonWorkerResponse| s.result && s.msg.is_empty()),
                )
            }
            Ok(Ok((false, message, _))) if message.contains("already exist") => (Some(true), false),
            Ok(Ok((false, message, _))) if message.contains("not exist") => (Some(false), false),
            // Refused for another reason: nothing has changed.
            Ok(Ok(_)) => (None, false),
            Ok(Err(_)) | Err(_) => {
                self.unsettled = Some(Instant::now());
                (None, false)
            }
        };
        if self.is_unsettled() {
            self.there = None;
        } else if let Some(seen) = seen {
            if self.there.is_some_and(|there| there != seen) {
                let was = if seen { "stopped, and was there" } else { "there, and was gone" };
                self.told
                    .findings
                    .push(format!("task {ASIDE} was said to be {was} for {}", op.as_str_name()));
            }
            self.there = Some(seen);
        }
        done
    }

    /// Nothing may reach the target from now until the task is told to go on.
    async fn listen(&mut self, stage: &str) {
        if self.is_unsettled() {
            return;
        }
        let before = newest(&self.target).await;
        self.rest().await;
        let after = newest(&self.target).await;
        // The target may be away, or be put back meanwhile.
        if let (Ok(before), Ok(after)) = (before, after) {
            self.told.silences += 1;
            if after > before {
                self.told
                    .findings
                    .push(format!("task {ASIDE} was {stage}, and went on from row {before} to {after}"));
            }
        }
    }
}

/// The newest row at the target.
async fn newest(target: &Opts) -> Result<u64> {
    within(ANSWER, "look at the target", async {
        let mut conn = Conn::new(target.clone()).await?;
        let newest = conn.query_first(format!("SELECT COALESCE(MAX(id), 0) FROM {ASIDE}.notes")).await?;
        conn.disconnect().await?;
        newest.context("no answer")
    })
    .await
}

/// Writes rows at the source, whenever it is there.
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
        // It is away on purpose: the next one tries again.
        drop(written.await);
    }
    if let Some(conn) = conn {
        drop(within(ANSWER, "close a connection", conn.disconnect()).await);
    }
}
