//! The state that all tables and chunks of a running diff share.
use std::sync::Arc;

use dm_proto::worker::DesiredDiff;
use dm_target::DiffWriter;
use dm_worker_db::failure::Failure;
use dm_worker_scan::{ReaderCount, TRIAL_TIME};
use tokio::sync::{Mutex, MutexGuard, OnceCell, OwnedSemaphorePermit, Semaphore};

use super::{
    error::TableResult,
    method::MethodChooser,
    pacer::Pacer,
    progress::Progress,
    repair_record::RecordUpkeep,
    servers::Servers,
    snapshots::{Pair, PairHistory, Unsettled},
};

/// The number of concurrent inspections is limited, because each inspection keeps rows in memory.
const MAX_CONCURRENT_INSPECTIONS: usize = 2;

/// The state of the target at a script's first difference. The statements are safe only while it is unchanged.
pub(crate) struct ScriptGuard {
    pub row_requests: u64,
    /// The serial number of the verification records, which DDL that removes rows advances.
    pub serial: u64,
}

/// One attempt to run a diff. After a failure, a new attempt resumes from the stored progress.
pub(crate) struct DiffContext {
    pub desired: DesiredDiff,
    /// Whether the task has started the comparison itself, so that no user has agreed to its repairs.
    pub is_healing: bool,
    pub servers: Servers,
    pub pairs: PairHistory,
    pub progress: Progress,
    /// `None` for the background verification, which therefore cannot change a row.
    writer: Option<Mutex<DiffWriter>>,
    /// Set only for the background verification.
    pub pacer: Option<Arc<Pacer>>,
    pub script_guard: Mutex<Option<ScriptGuard>>,
    pub record_upkeep: RecordUpkeep,
    /// Set once this diff has read who else has written to the target tables.
    pub history_read: OnceCell<()>,
    pub method: MethodChooser,
    /// The seed of all hashes. It is random, so that differences whose hashes cancel out in one diff are found by the
    /// next diff.
    pub seed: u64,
    pub inspections: Arc<Semaphore>,
    /// Has one permit for each connection that may read rows on a server.
    pub readers: Arc<Semaphore>,
}

impl DiffContext {
    pub(crate) fn new(
        desired: DesiredDiff,
        servers: Servers,
        progress: Progress,
        writer: DiffWriter,
    ) -> Self {
        let subtask = &servers.context.subtask;
        let connections = subtask.diff.connections;
        let max_readers = if subtask.adapts_readers { subtask.max_readers() } else { connections };
        let readers = ReaderCount::new(connections, max_readers);
        Self { writer: Some(Mutex::new(writer)), ..Self::read_only(desired, servers, progress, readers) }
    }

    /// Creates the context of a comparison that the task has started to heal a table.
    pub(crate) fn for_healing(desired: DesiredDiff, servers: Servers, writer: DiffWriter) -> Self {
        Self { is_healing: true, ..Self::new(desired, servers, Progress::unreported(), writer) }
    }

    /// Creates the context of the background verification, which reads over one connection to each server.
    pub(crate) fn for_background(servers: Servers, pacer: Arc<Pacer>) -> Self {
        let sources = servers.sources.iter().map(|source| source.config.source_id.clone()).collect();
        let desired = DesiredDiff { sources, ..DesiredDiff::default() };
        let readers = ReaderCount::new(1, 1);
        Self { pacer: Some(pacer), ..Self::read_only(desired, servers, Progress::unreported(), readers) }
    }

    fn read_only(desired: DesiredDiff, servers: Servers, progress: Progress, readers: ReaderCount) -> Self {
        let connections = readers.get();
        *servers.throttle.readers.lock() = readers;
        Self {
            pairs: PairHistory::new(&servers),
            writer: None,
            pacer: None,
            script_guard: Mutex::default(),
            record_upkeep: RecordUpkeep::default(),
            history_read: OnceCell::new(),
            method: MethodChooser::new(servers.context.subtask.diff.method),
            seed: rand::random(),
            inspections: Arc::new(Semaphore::new(MAX_CONCURRENT_INSPECTIONS)),
            readers: Arc::new(Semaphore::new(connections)),
            desired,
            is_healing: false,
            servers,
            progress,
        }
    }

    /// Waits for the connection that writes to the target.
    pub(crate) async fn writer(&self) -> Result<MutexGuard<'_, DiffWriter>, Failure> {
        match &self.writer {
            Some(writer) => Ok(writer.lock().await),
            None => Err(Failure::internal("the background verification must not write to the target")),
        }
    }

    /// Waits until the limits allow the next read. The caller must hold no snapshot.
    pub(crate) async fn wait_for_turn(&self) {
        let limits = self.servers.throttle.wait();
        match &self.pacer {
            Some(pacer) => pacer.pause(limits).await,
            None => limits.await,
        }
    }

    /// Waits until the task has caught up, and returns the changes of these sources that are still in transit.
    pub(crate) async fn unsettled_changes(&self, sources: &[usize]) -> TableResult<Unsettled> {
        let _permit = acquire(&self.readers).await?;
        let mut sessions = self.servers.sessions(sources).await?;
        let mut pair = Box::pin(Pair::open(&self.servers, &self.pairs, &mut sessions)).await?;
        pair.release();
        sessions.close().await?;
        Box::pin(pair.unsettled(None, false)).await
    }

    /// Returns the number of connections that may read rows on each server.
    pub(crate) fn connections(&self) -> usize {
        self.servers.throttle.readers.lock().get()
    }

    /// Adds and removes the permits of `readers`, according to the throughput.
    pub(crate) async fn adapt_connections(&self) -> Result<!, Failure> {
        let Servers { context, throttle, .. } = &self.servers;
        loop {
            let before = self.connections();
            let earlier_bytes = throttle.counted_bytes();
            tokio::time::sleep(TRIAL_TIME).await;
            let bytes = throttle.counted_bytes() - earlier_bytes;
            if bytes == 0 {
                continue;
            }

            throttle.adapt_readers(bytes as f64, &[&context.source.from, &context.subtask.target]).await;
            self.readers.add_permits(self.connections().saturating_sub(before));
            for _ in self.connections()..before {
                acquire(&self.readers).await?.forget();
            }
        }
    }
}

/// Waits for a permit of one of the context's semaphores.
pub(crate) async fn acquire(semaphore: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, Failure> {
    Arc::clone(semaphore)
        .acquire_owned()
        .await
        .map_err(|_| Failure::internal("a semaphore of the diff was closed"))
}

/// Runs `work` as a separate async task, so that it can use another core. Dropping the future aborts the task.
pub(crate) fn spawn<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> impl Future<Output = Result<T, Failure>> + Send + 'static {
    use tracing::Instrument;
    let task = tokio_util::task::AbortOnDropHandle::new(tokio::spawn(Box::pin(work).in_current_span()));
    async {
        task.await
            .map_err(|error| Failure::internal(format!("a part of the diff ended unexpectedly: {error}")))
    }
}
