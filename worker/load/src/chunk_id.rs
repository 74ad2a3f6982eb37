//! The IDs of a load's chunk records.
use std::ops::{Range, RangeInclusive};

/// The ID of a chunk. Its upper 32 bits identify one copy of one table, and its lower bits number the chunks of that copy.
/// A single range of IDs therefore selects all records of a copy.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ChunkId(pub u64);

impl ChunkId {
    pub(crate) fn first_of_copy(copy_id: u64) -> Self {
        Self(copy_id << u32::BITS)
    }

    /// Returns the IDs that the chunks of these copies can have.
    pub(crate) fn range_of_copies(copy_ids: RangeInclusive<u64>) -> Range<u64> {
        Self::first_of_copy(*copy_ids.start()).0..Self::first_of_copy(copy_ids.end() + 1).0
    }

    pub(crate) fn copy_id(self) -> u64 {
        self.0 >> u32::BITS
    }
}
