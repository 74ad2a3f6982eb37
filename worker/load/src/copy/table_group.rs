//! Collects tiny tables for one request, because the fence and the commit cost more than their rows.
use dm_target::Batch;
use dm_worker_core::guards::loops::{Origin, OriginMarker};

use crate::{ledger::CopiedBatch, plan::GROUP_TABLES};

/// A full group is below 256 KiB, like any other batch of INSERT statements.
const MAX_TABLE_BYTES: usize = 10 << 10;

/// Tables that one reader has read completely, and has not submitted yet.
#[derive(Default)]
pub(super) struct TableGroup {
    batch: Option<Batch>,
    marker: OriginMarker,
    /// The progress to record once the batch is submitted.
    pub copied: Vec<CopiedBatch>,
}

impl TableGroup {
    /// Returns whether `batch` can join a group of at most `max_group_bytes`.
    pub(super) fn accepts(batch: &Batch, max_group_bytes: usize) -> bool {
        batch.is_appendable_chunk() && batch.weight() <= MAX_TABLE_BYTES.min(max_group_bytes / GROUP_TABLES)
    }

    /// Adds a batch that [`Self::accepts`].
    pub(super) fn add(&mut self, batch: Batch, origin: Origin) {
        self.marker.origins.insert(origin);
        match &mut self.batch {
            Some(first) => first.append_chunk(batch),
            None => self.batch = Some(batch),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batch.is_none()
    }

    pub(super) fn is_full(&self) -> bool {
        self.batch.as_ref().is_some_and(|batch| batch.tables.len() >= GROUP_TABLES)
    }

    /// Empties the group, and returns its tables as one batch.
    pub(super) fn take(&mut self) -> Option<Batch> {
        let mut batch = self.batch.take()?;
        batch.origins = std::mem::take(&mut self.marker).encode();
        Some(batch)
    }
}
