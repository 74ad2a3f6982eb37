//! The state that the binlog stream and the row comparison share during one run of the validation.
use std::time::Instant;

use dm_binlog::BinlogPosition;
use dm_proto::{
    config::{ValidationMode, ValidatorConfig},
    worker::{RowCounts, ValidationReport},
};
use dm_worker_core::context::SubtaskContext;
use dm_worker_db::failure::Failure;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use super::{
    connections::ConnectionPool, pending::PendingRows, store::ValidationStore, sync_link::SyncLink,
    tables::ValidatedTables, watermark::Watermark,
};

/// How far the validation has come.
pub(super) struct Progress {
    /// The watermark before which every change has been processed.
    mark: Watermark,
    waiting: RowCounts,
    processed: RowCounts,
}

/// Reads the binlog, and compares the rows that it names.
pub(super) struct Validator<'a> {
    pub context: &'a SubtaskContext,
    pub sync_link: &'a SyncLink,
    pub store: &'a ValidationStore,
    pub settings: ValidatorConfig,
    pub revision: u64,
    pub tables: tokio::sync::Mutex<ValidatedTables>,
    pub connections: ConnectionPool,
    /// The position that the validator's stream has reached.
    pub read_position: watch::Sender<BinlogPosition>,
    pub began: Instant,
    pending: Mutex<PendingRows>,
}

impl<'a> Validator<'a> {
    pub(super) fn new(
        context: &'a SubtaskContext,
        sync_link: &'a SyncLink,
        store: &'a ValidationStore,
        mode: ValidationMode,
        revision: u64,
        pending: PendingRows,
    ) -> Result<Self, Failure> {
        Ok(Self {
            context,
            sync_link,
            store,
            settings: context.subtask.validator.clone(),
            revision,
            tables: tokio::sync::Mutex::new(ValidatedTables::new(context, mode == ValidationMode::Full)?),
            connections: ConnectionPool::new(context.clone()),
            read_position: watch::Sender::default(),
            began: Instant::now(),
            pending: Mutex::new(pending),
        })
    }

    pub(super) fn pending(&self) -> MutexGuard<'_, PendingRows> {
        self.pending.lock()
    }

    /// Returns whether the pending rows have reached `max-pending-row-count` or `max-pending-row-size`.
    pub(super) fn is_full(&self) -> bool {
        let pending = self.pending();
        pending.len() as u64 >= self.settings.max_pending_rows
            || pending.bytes() as u64 >= self.settings.max_pending_bytes
    }

    /// Queues the progress for the next checkpoint, and returns it.
    pub(super) fn enqueue_progress(&self) -> Progress {
        let mut pending = self.pending();
        let mark = pending.processed_up_to().clone();
        let (waiting, processed) = pending.counts();
        drop(pending);

        if mark.is_known() {
            self.sync_link.enqueue_progress(self.store.progress_sql(self.revision, &mark, processed));
        }
        Progress { mark, waiting, processed }
    }

    /// Updates the report and the metrics, and queues the progress for the next checkpoint.
    pub(super) async fn update_report(&self, report: &mut ValidationReport) {
        let Progress { mark, waiting, processed } = self.enqueue_progress();
        let applied = self.context.status.sync.positions().1;
        let task = &self.context.task;
        let source = &self.context.source_id;
        self.context.process.metrics.validation.set(task, source, report, (&mark.position, &applied));

        report.binlog = mark.position.text();
        report.binlog_gtid = mark.gtids.as_ref().map(ToString::to_string).unwrap_or_default();
        report.processed = Some(processed);
        report.pending = Some(waiting);

        // Do not wait for the lock, whose holder may be reading a definition from a server.
        if let Ok(tables) = self.tables.try_lock() {
            report.tables = tables.to_report(&report.rows);
        }
    }
}
