//! The progress of a load, in memory and in the target's meta schema.
//!
//! The memory may be ahead of the target by the requests in flight. That is safe, because a failed request ends the
//! attempt, and the next attempt reads the target.
pub(crate) mod ranges;
pub(crate) mod table;

use std::{collections::BTreeMap, ops::Range};

use dm_schema::TableName;
use dm_table_state::Permit;
use dm_target::{Attachment, ChunkMark, ChunkState, LoadState};
use dm_worker_core::{
    context::SubtaskContext,
    verification::{self, TableEvent},
};
use dm_worker_db::failure::Failure;
use dm_worker_scan::{KeyBound, Progress};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tracing::warn;

use self::{ranges::Ranges, table::TableState};
use crate::{
    chunk_id::ChunkId,
    destroy::{emptying_permits, truncate_table},
    errors::{missing_chunks_error, protected_table_error, shared_table_error, target_error},
    manifest::{LoadManifest, ManifestTable},
};

/// The records of several tables share a request up to this size of their bounds.
const RECORD_REQUEST_BYTES: usize = 64 << 10;
/// Compacting fewer records of a table is not worth a request.
const MAX_FINISHED_RECORDS: usize = 8;

/// How often an attempt has discarded the copied rows of a table.
#[derive(Default)]
pub(crate) struct Restarts {
    pub count: u32,
    pub last_reason: String,
}

/// The tables of a load. Replication treats a table that is not listed as complete.
#[derive(Default)]
pub(crate) struct LedgerState {
    /// The manifest. Its list has only the tables that an earlier release has recorded as dropped.
    pub header: LoadManifest,
    pub tables: BTreeMap<TableName, TableState>,
    /// The number of batches that this attempt has submitted.
    pub batches: u64,
    /// The tables whose copied rows this attempt has discarded.
    pub restarts: BTreeMap<TableName, Restarts>,
    /// The records that the next [`Ledger::store`] inserts and deletes.
    added: Vec<ChunkState>,
    removed: Vec<Range<u64>>,
}

impl LedgerState {
    pub(crate) fn manifest(&self) -> LoadManifest {
        let mut manifest = self.header.clone();
        manifest.tables.extend(self.tables.values().map(|table| table.entry.clone()));
        manifest
    }

    pub(crate) fn incomplete(&self) -> impl Iterator<Item = (&TableName, &TableState)> {
        self.tables.iter().filter(|(_, table)| !table.ranges.is_complete())
    }

    pub(crate) fn is_detached(&self, name: &TableName) -> bool {
        self.tables.get(name).is_some_and(|table| table.entry.is_detached)
    }

    pub(crate) fn detached_tables(&self) -> Vec<ManifestTable> {
        self.tables.values().map(|table| &table.entry).filter(|entry| entry.is_detached).cloned().collect()
    }

    pub(crate) fn table_mut(&mut self, name: &TableName) -> Result<&mut TableState, Failure> {
        self.tables
            .get_mut(name)
            .ok_or_else(|| Failure::internal(format!("table {name} is not part of the load")))
    }
}

/// A submitted batch of one table.
pub(crate) struct CopiedBatch {
    pub table: TableName,
    pub mark: ChunkMark,
    pub last_key: Option<KeyBound>,
    /// The size of the values as the source sent them.
    pub bytes: u64,
}

pub(crate) struct Ledger<'a> {
    pub context: &'a SubtaskContext,
    pub attachment: &'a Attachment,
    pub progress: &'a Progress,
    /// Notified when a table with deferred indexes is complete.
    pub table_completed: Notify,
    state: Mutex<LedgerState>,
}

impl<'a> Ledger<'a> {
    pub(crate) fn new(
        context: &'a SubtaskContext,
        attachment: &'a Attachment,
        progress: &'a Progress,
    ) -> Self {
        Self { context, attachment, progress, table_completed: Notify::new(), state: Mutex::default() }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, LedgerState> {
        self.state.lock()
    }

    /// Continues the stored load.
    pub(crate) fn restore(&self, mut manifest: LoadManifest, chunks: &[ChunkState]) -> Result<(), Failure> {
        let mut state = self.lock();
        for entry in manifest.tables.extract_if(.., |entry| !entry.dropped) {
            let ranges = Ranges::from_records(entry.chunk_ids().start, entry.own_chunks(chunks));
            let ranges = ranges.ok_or_else(|| missing_chunks_error(&entry.source()))?;
            state.tables.insert(entry.source(), TableState::new(entry, ranges, self.progress));
        }

        // A crash can leave the chunk records of a manifest that was never stored. Delete those records with the next
        // `store`, and do not reuse their IDs.
        let highest = highest_copy_id(chunks);
        if highest > manifest.last_copy_id {
            state.removed.push(ChunkId::range_of_copies(manifest.last_copy_id + 1..=highest));
            manifest.last_copy_id = highest;
        }
        state.header = manifest;
        Ok(())
    }

    /// Starts an empty load, which replaces the stored `chunks` and the `previous` manifest.
    pub(crate) fn replace(&self, previous: Option<LoadManifest>, chunks: &[ChunkState]) {
        let previous = previous.unwrap_or_default();
        let shared_targets = previous.all_shared_targets();
        let ended_runs = previous.ended_runs;
        let last_copy_id = highest_copy_id(chunks);

        let mut state = self.lock();
        state.header = LoadManifest {
            has_ranges: true,
            last_copy_id,
            shared_targets,
            ended_runs,
            ..LoadManifest::default()
        };
        state.removed.push(ChunkId::range_of_copies(0..=last_copy_id));
    }

    /// Adds a table of which nothing is copied, in place of any table with the same name.
    pub(crate) fn insert(&self, entry: ManifestTable) {
        let name = entry.source();
        self.insert_with(entry, |ranges| vec![ranges.record(&name, &ranges.chunks[0])]);
    }

    /// Adds a table. `initialise` sets its progress, and returns its chunk records.
    pub(crate) fn insert_with(
        &self,
        mut entry: ManifestTable,
        initialise: impl FnOnce(&mut Ranges) -> Vec<ChunkState>,
    ) {
        self.remove(&entry.source());
        let mut state = self.lock();

        state.header.last_copy_id += 1;
        entry.copy_id = state.header.last_copy_id;
        let mut ranges = Ranges::new(entry.chunk_ids().start);
        state.added.extend(initialise(&mut ranges));
        state.tables.insert(entry.source(), TableState::new(entry, ranges, self.progress));
    }

    pub(crate) fn remove(&self, name: &TableName) {
        let mut state = self.lock();
        if let Some(table) = state.tables.remove(name) {
            self.progress.remove_table(table.progress_index);
            state.removed.push(table.entry.chunk_ids());
        }
    }

    /// Forgets the progress of a table. Its rows stay on the target until [`Self::empty_tables`] runs. Fails if the
    /// table has copied rows that the load may neither delete nor write again.
    pub(crate) fn reset(&self, name: &TableName, reason: &str) -> Result<(), Failure> {
        let (mut entry, is_started) =
            self.lock().table_mut(name).map(|table| (table.entry.clone(), table.ranges.is_started))?;

        if is_started {
            if !entry.may_overwrite() {
                return Err(shared_table_error(self.context, &entry, reason));
            }
            warn!(table = %name, reason, "copying a table again from scratch");
            let mut state = self.lock();
            let restarts = state.restarts.entry(name.clone()).or_default();
            restarts.count += 1;
            restarts.last_reason = reason.to_owned();
            entry.must_empty = entry.may_empty;
            entry.has_stray_rows = !entry.may_empty;
        }

        self.insert(ManifestTable { changes_during_read: false, ..entry });
        Ok(())
    }

    /// Atomically stores the manifest, with the tables that were inserted and removed since the last call.
    pub(crate) async fn store(&self) -> Result<(), Failure> {
        let manifest;
        let added;
        let removed;
        {
            let mut state = self.lock();
            manifest = state.manifest();
            added = std::mem::take(&mut state.added);
            removed = std::mem::take(&mut state.removed);
        }

        let manifest = manifest.encode(self.attachment.max_packet())?;
        self.attachment
            .change_load(&added, &removed, &manifest)
            .await
            .map_err(|e| target_error(self.context, &e))
    }

    /// Replaces all chunk records of `tables`, which must have no batch in flight. Each table changes atomically.
    pub(crate) async fn store_ranges(&self, tables: &[TableName]) -> Result<(), Failure> {
        let mut records = Vec::new();
        let mut removed = Vec::new();
        for name in tables {
            {
                let mut state = self.lock();
                let table = state.table_mut(name)?;
                records.extend(table.ranges.compact(name, table.entry.chunk_ids().start));
                removed.push(table.entry.chunk_ids());
            }

            let bytes: usize = records.iter().map(|record| record.chunk.bounds.len()).sum();
            if bytes >= RECORD_REQUEST_BYTES || tables.last() == Some(name) {
                self.attachment
                    .replace_chunks(&removed, &records)
                    .await
                    .map_err(|e| target_error(self.context, &e))?;
                records.clear();
                removed.clear();
            }
        }
        Ok(())
    }

    /// Merges the records of finished chunks, because every takeover reads them. No batch may be in flight.
    pub(crate) async fn compact(&self) -> Result<(), Failure> {
        let is_due = |table: &&TableState| {
            table.ranges.finished_records > MAX_FINISHED_RECORDS.max(table.ranges.chunks.len())
        };
        let tables =
            Vec::from_iter(self.lock().tables.values().filter(is_due).map(|table| table.entry.source()));
        self.store_ranges(&tables).await
    }

    /// Stores the pending changes, and truncates the tables that were reset. After a crash in between, the next attempt
    /// repeats the step.
    pub(crate) async fn empty_tables(&self) -> Result<(), Failure> {
        let entries = Vec::from_iter(
            self.lock().tables.values().map(|table| &table.entry).filter(|entry| entry.must_empty).cloned(),
        );
        let mut permits = Vec::new();
        if !entries.is_empty() {
            let decisions = Box::pin(emptying_permits(self.context, &entries)).await?;
            for (entry, permit) in entries.iter().zip(decisions) {
                permits.push(permit.map_err(|obstacle| protected_table_error(entry, "TRUNCATE", &obstacle))?);
            }
        }

        if !self.lock().removed.is_empty() {
            self.store().await?;
        }
        if permits.is_empty() {
            return Ok(());
        }

        // Truncating a table clears the risks that were recorded for its rows. The table also becomes unverified,
        // because no diff has compared the rows that the load writes next.
        let events = permits.iter().map(Permit::table).flat_map(|to| {
            [TableEvent::Truncated(to.clone()), TableEvent::RowsReceived { from: None, to: to.clone() }]
        });
        let events = verification::begin_events(self.context, &Vec::from_iter(events)).await?;

        for permit in &permits {
            truncate_table(self.context, self.attachment, permit).await?;
        }
        verification::finish_events(&self.context.status, events);

        for table in self.lock().tables.values_mut() {
            table.entry.must_empty = false;
        }
        self.store().await
    }

    /// Records a submitted batch, and returns whether it completes its table.
    pub(crate) fn advance(&self, batch: CopiedBatch) -> Result<bool, Failure> {
        let mut state = self.lock();
        state.batches += 1;
        let table = state.table_mut(&batch.table)?;
        self.progress.add_read_rows(table.progress_index, batch.mark.rows, batch.bytes);
        table.ranges.advance(&batch.mark, batch.last_key);

        if table.ranges.is_complete() {
            self.progress.mark_fully_read(table.progress_index);
            if table.lacks_indexes {
                self.table_completed.notify_one();
            }
        }
        Ok(table.ranges.is_complete())
    }
}

fn highest_copy_id(chunks: &[ChunkState]) -> u64 {
    chunks.last().map_or(0, |state| ChunkId(state.chunk.id).copy_id())
}

/// Merges the records that an earlier release has left after its load. Only their sums of rows are still used.
pub async fn compact_finished_load(
    context: &SubtaskContext,
    attachment: &Attachment,
    load: &LoadState,
) -> Result<(), Failure> {
    if !load.finished {
        return Ok(());
    }

    let is_same_table = |a: &ChunkState, b: &ChunkState| {
        ChunkId(a.chunk.id).copy_id() == ChunkId(b.chunk.id).copy_id()
            && a.chunk.schema == b.chunk.schema
            && a.chunk.table == b.chunk.table
    };
    for records in load.chunks.chunk_by(is_same_table) {
        if let [first, .., last] = records
            && records.len() > MAX_FINISHED_RECORDS
        {
            let merged = ChunkState { rows: records.iter().map(|record| record.rows).sum(), ..first.clone() };
            let ids = first.chunk.id..last.chunk.id + 1;
            attachment.replace_chunks(&[ids], &[merged]).await.map_err(|e| target_error(context, &e))?;
        }
    }
    Ok(())
}
