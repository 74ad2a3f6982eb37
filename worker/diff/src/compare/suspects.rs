//! Collects suspect rows in bounded memory.
//!
//! A row's *identity* is the hash of its key, or of all its values in a table without a key. If the suspects do not
//! fit, those with the highest identities are left to the next batch.
use std::collections::{BTreeMap, HashSet};

use dm_schema::diff::{RowHash, Side};

use crate::{plan::Chunk, session::Values};

/// The memory for the rows of one inspection.
const MAX_BYTES: usize = 16 << 20;
/// The memory that a row and each of its values need in addition to their bytes.
const ROW_OVERHEAD_BYTES: usize = 160;
const VALUE_OVERHEAD_BYTES: usize = 48;

/// Divides rows into buckets by their identity, and marks some buckets as suspect.
pub(super) struct Buckets(pub Vec<bool>);

impl Buckets {
    /// Creates enough buckets that each has only a few of the chunk's rows. None is suspect.
    pub(super) fn for_chunk(chunk: &Chunk) -> Self {
        Self(vec![false; if chunk.is_bounded() { 1 << 10 } else { 1 << 16 }])
    }

    /// Returns the bucket of a row.
    pub(super) fn index(&self, identity: u128) -> usize {
        identity as usize & (self.0.len() - 1)
    }
}

/// The rows to collect.
#[derive(Clone, Copy)]
pub(super) enum Selection<'a> {
    /// The rows in suspect buckets whose identity is at least `from`.
    Buckets {
        buckets: &'a Buckets,
        from: u128,
    },
    Identities(&'a HashSet<u128>),
}

impl Selection<'_> {
    /// Returns whether rows with this identity are selected.
    pub(super) fn contains(self, identity: u128) -> bool {
        match self {
            Self::Buckets { buckets, from } => identity >= from && buckets.0[buckets.index(identity)],
            Self::Identities(identities) => identities.contains(&identity),
        }
    }
}

/// One or more identical rows of one table.
pub(crate) struct SuspectRow {
    pub side: Side,
    pub hash: u128,
    pub values: Values,
    pub count: u64,
    /// The flags of [`crate::plan::filters`].
    pub flags: u8,
}

impl SuspectRow {
    fn bytes(&self) -> usize {
        let values =
            self.values.iter().map(|value| VALUE_OVERHEAD_BYTES + value.as_ref().map_or(0, Vec::len));
        ROW_OVERHEAD_BYTES + values.sum::<usize>()
    }
}

/// The selected rows of all sides, by their identity.
#[derive(Default)]
pub(super) struct Suspects {
    pub rows: BTreeMap<u128, Vec<SuspectRow>>,
    /// The lowest identity that did not fit, if any. All rows below it are complete.
    pub cutoff: Option<u128>,
    bytes: usize,
}

impl Suspects {
    /// Returns whether so little memory is used that another partition of the spool is likely to fit.
    pub(super) fn has_room(&self) -> bool {
        self.cutoff.is_none() && self.bytes < MAX_BYTES / 2
    }

    /// Adds a row whose last value is its filter flags.
    pub(super) fn add(&mut self, side: Side, hash: RowHash, mut values: Values) {
        if self.cutoff.is_some_and(|cutoff| hash.identity >= cutoff) {
            return;
        }

        let rows = self.rows.entry(hash.identity).or_default();
        if let Some(same) = rows.iter_mut().find(|row| row.side == side && row.hash == hash.row) {
            same.count += 1;
            return;
        }

        let flags =
            values.pop().flatten().and_then(|text| String::from_utf8(text).ok()?.parse().ok()).unwrap_or(0);
        let row = SuspectRow { side, hash: hash.row, values, count: 1, flags };
        self.bytes += row.bytes();
        rows.reserve_exact(1);
        rows.push(row);

        while self.bytes > MAX_BYTES
            && self.rows.len() > 1
            && let Some((identity, dropped)) = self.rows.pop_last()
        {
            self.bytes -= dropped.iter().map(SuspectRow::bytes).sum::<usize>();
            self.cutoff = Some(identity);
        }
    }
}
