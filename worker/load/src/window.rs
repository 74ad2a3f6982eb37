//! The rows that have changed while a round opened its snapshots.
//!
//! Without a lock, a snapshot may or may not contain these changes. The round therefore skips these rows when it reads
//! them, and writes their last images from the binlog. All other rows are equal in every snapshot of the window.
use std::collections::{HashMap, HashSet};

use dm_target::Batch;
use dm_worker_core::online_load::WindowRow;
use dm_worker_db::failure::Failure;
use dm_worker_scan::{KeyBound, KeyComparer, SplitKey};
use parking_lot::Mutex;

/// The memory that a key needs in addition to its literals.
const KEY_OVERHEAD_BYTES: usize = 128;

/// The changed rows in the uncopied ranges of one table.
#[derive(Default)]
pub struct TableWindow {
    rows: HashMap<KeyBound, Option<Batch>>,
    /// An upper bound of the size of the statements.
    pub sql_bytes: usize,
    /// Whether rows have changed whose keys or images are unknown. The table must then leave the round.
    pub is_spoiled: bool,
}

impl TableWindow {
    pub fn has_rows(&self) -> bool {
        !self.rows.is_empty()
    }

    /// Records the latest state of a row, and returns the memory that this takes.
    pub fn record(&mut self, (key, insert): WindowRow) -> usize {
        let weight = insert.as_ref().map_or(0, Batch::weight);
        let key_bytes = KEY_OVERHEAD_BYTES + key.0.iter().map(String::len).sum::<usize>();
        let previous_insert = self.rows.insert(key, insert).flatten();
        self.sql_bytes += weight;
        self.sql_bytes -= previous_insert.as_ref().map_or(0, Batch::weight);
        weight + key_bytes
    }

    pub fn spoil(&mut self) {
        *self = Self { is_spoiled: true, ..Self::default() };
    }

    /// Divides the rows among chunks. `uppers` has the upper bounds of all chunks that have one.
    pub async fn divide(
        self,
        comparer: &KeyComparer,
        key: &SplitKey,
        uppers: &[KeyBound],
    ) -> Result<Vec<ChunkWindow>, Failure> {
        let rows = Vec::from_iter(self.rows);
        let ranks = comparer.ranks(key, &Vec::from_iter(rows.iter().map(|(key, _)| key)), uppers).await?;

        let mut chunks: Vec<ChunkWindow> = (0..=uppers.len()).map(|_| ChunkWindow::default()).collect();
        for ((key, insert), rank) in rows.into_iter().zip(ranks) {
            if let Some(insert) = insert {
                chunks[rank].inserts.get_mut().push((key.clone(), insert));
            }
            chunks[rank].keys.insert(key);
        }
        Ok(chunks)
    }
}

/// The changed rows of one chunk.
#[derive(Default)]
pub struct ChunkWindow {
    pub keys: HashSet<KeyBound>,
    inserts: Mutex<Vec<(KeyBound, Batch)>>,
}

impl ChunkWindow {
    /// Removes the rows up to the key `last`, or all rows if `last` is `None`, and returns their inserts. Each insert
    /// must commit with the batch that marks its key as copied.
    pub async fn take_up_to(
        &self,
        comparer: &KeyComparer,
        key: &SplitKey,
        last: Option<&KeyBound>,
    ) -> Result<Vec<Batch>, Failure> {
        let inserts = std::mem::take(&mut *self.inserts.lock());
        let keys = Vec::from_iter(inserts.iter().map(|(key, _)| key));
        let ranks = comparer.ranks(key, &keys, last.cloned().as_slice()).await?;

        let mut taken = Vec::new();
        let mut later = Vec::new();
        for ((key, insert), rank) in inserts.into_iter().zip(ranks) {
            // The rank counts the bounds below the key, and `last` is the only bound.
            if rank == 0 {
                taken.push(insert);
            } else {
                later.push((key, insert));
            }
        }
        *self.inserts.lock() = later;
        Ok(taken)
    }
}
