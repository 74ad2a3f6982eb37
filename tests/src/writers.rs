//! Runs the writers of an application at a fixed rate, and records the writes that a server has acknowledged.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use parking_lot::Mutex;
use tokio::{sync::watch, task::JoinSet, time::MissedTickBehavior};

use crate::{wait_until_value, within};

/// Limits each write. It exceeds the server's lock wait timeout of 50 s, and the pause of a cutover.
const WRITE_TIMEOUT: Duration = Duration::from_secs(240);

/// One session of an application.
pub trait Writer: Send + 'static {
    /// Decides whether a writer catches up after a slow write.
    const MISSED_WRITES: MissedTickBehavior = MissedTickBehavior::Delay;

    /// Sends one transaction, and returns whether the server has acknowledged it. An error stops this writer.
    fn write(&mut self, id: WriteId) -> impl Future<Output = Result<bool>> + Send;
}

/// Identifies a write. Both numbers count from 1.
#[derive(Debug, Clone, Copy)]
pub struct WriteId {
    /// The number of the writer.
    pub writer: u64,
    /// The number of the write, among those of its writer.
    pub serial: u64,
}

/// The acknowledged writes, in order of time.
type Acknowledged = Arc<Mutex<Vec<(Instant, WriteId)>>>;

/// Concurrent writers, which stop when this value is dropped.
#[derive(Debug)]
pub struct Writers {
    stop: watch::Sender<bool>,
    acknowledged: Acknowledged,
    tasks: JoinSet<Result<()>>,
}

impl Writers {
    /// Starts the writers. Each writes once per `interval`.
    pub fn start(interval: Duration, writers: impl IntoIterator<Item = impl Writer>) -> Self {
        let stop = watch::Sender::new(false);
        let acknowledged = Acknowledged::default();
        let mut tasks = JoinSet::new();
        for (number, writer) in (1..).zip(writers) {
            tasks.spawn(run_writer(writer, number, interval, Arc::clone(&acknowledged), stop.subscribe()));
        }
        Self { stop, acknowledged, tasks }
    }

    /// Returns the number of acknowledged writes.
    pub fn count(&self) -> usize {
        self.acknowledged.lock().len()
    }

    /// Waits for the write with this index, and returns when it was acknowledged.
    pub async fn wait_for_write(&self, index: usize) -> Result<Instant> {
        wait_until_value(WRITE_TIMEOUT, "the application's writes", || {
            std::future::ready(Ok(self.acknowledged.lock().get(index).map(|(at, _)| *at)))
        })
        .await
    }

    /// Returns the longest time between two writes, starting with the gap before the write with the index `first`.
    pub fn longest_gap(&self, first: usize) -> Duration {
        let writes = self.acknowledged.lock();
        let gaps = writes[first.saturating_sub(1)..].windows(2).map(|pair| pair[1].0 - pair[0].0);
        gaps.max().unwrap_or_default()
    }

    /// Returns the error of a writer that has failed.
    pub fn check(&mut self) -> Result<()> {
        self.tasks.try_join_next().map_or(Ok(()), |ended| ended?)
    }

    /// Stops the writers after their current transactions, and returns all acknowledged writes.
    pub async fn stop(&mut self) -> Result<Vec<WriteId>> {
        self.stop.send_replace(true);
        while let Some(ended) = self.tasks.join_next().await {
            ended.context("a writer panicked")??;
        }
        Ok(self.acknowledged.lock().iter().map(|(_, id)| *id).collect())
    }
}

async fn run_writer<W: Writer>(
    mut writer: W,
    number: u64,
    interval: Duration,
    acknowledged: Acknowledged,
    stopped: watch::Receiver<bool>,
) -> Result<()> {
    let mut schedule = tokio::time::interval(interval);
    schedule.set_missed_tick_behavior(W::MISSED_WRITES);
    let mut id = WriteId { writer: number, serial: 0 };
    while !*stopped.borrow() {
        schedule.tick().await;
        id.serial += 1;
        if within(WRITE_TIMEOUT, "a writer's transaction", writer.write(id)).await? {
            acknowledged.lock().push((Instant::now(), id));
        } else {
            // The writes that an outage has prevented must not follow as a burst.
            schedule.reset_immediately();
        }
    }
    Ok(())
}
