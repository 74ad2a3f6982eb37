//! What the comparison of one chunk finds.
mod collisions;

use dm_proto::pb::DiffTable;
use prost::Message;

pub(crate) use self::collisions::Collisions;

/// The number of differing rows that are shown for a table.
pub(crate) const MAX_SAMPLES: usize = 10;

/// The results of one chunk.
#[derive(Default)]
pub(crate) struct Findings {
    /// The counts, the samples and the reason. The other fields are unused.
    pub report: DiffTable,
    pub digests: RowDigests,
    /// The rows that are not compared because a filter explains their difference.
    pub filtered_rows: u64,
    /// The extra rows that are not compared because they may have another origin.
    pub other_origin_rows: u64,
    pub checksum_rows: u64,
    pub collisions: Collisions,
}

/// The sum of the hashes for each kind of difference. It is stored, so its tags must never change.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct RowDigests {
    #[prost(fixed64, tag = "1")]
    pub missing: u64,
    #[prost(fixed64, tag = "2")]
    pub extra: u64,
    #[prost(fixed64, tag = "3")]
    pub changed: u64,
}

impl RowDigests {
    pub(crate) fn merge(&mut self, other: Self) {
        self.missing = self.missing.wrapping_add(other.missing);
        self.extra = self.extra.wrapping_add(other.extra);
        self.changed = self.changed.wrapping_add(other.changed);
    }
}
