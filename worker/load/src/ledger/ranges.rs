//! The key ranges of one table that remain to be copied.
use std::{borrow::Cow, sync::Arc};

use dm_schema::{TableModel, TableName};
use dm_target::{ChunkMark, ChunkState, LoadChunk};
use dm_worker_scan::{KeyBound, KeyRange, SplitKey};
use serde::{Deserialize, Serialize};

/// The key by which a table is divided. If this value changes, the table's ranges are invalid. An unchanged value does
/// not prove that they are valid, because DDL may have given a key column's name to another column.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeKey {
    pub key: SplitKey,
    /// The properties whose change can alter values or their order: the precision of the key's columns, and the
    /// AUTO_INCREMENT column, which each server fills from the rows that it has.
    precision: String,
}

impl RangeKey {
    pub fn of(model: &TableModel) -> Option<Self> {
        let key = SplitKey::choose(model)?;
        let types = key.column_names().filter_map(|name| model.column(name)).map(|column| match &column.ty {
            ty if ty.kind.is_integer() => String::new(),
            ty => format!("{:?}({},{})", ty.kind, ty.length.unwrap_or(0), ty.decimals.unwrap_or(0)),
        });
        let numbered =
            model.columns.iter().filter(|column| column.auto_increment).map(|column| column.name.clone());
        Some(Self { precision: Vec::from_iter(types.chain(numbered)).join(" "), key })
    }
}

/// The `bounds` of a chunk record. The field names are part of the checkpoint format.
#[derive(Serialize, Deserialize)]
struct StoredRange<'a> {
    key: Option<Cow<'a, RangeKey>>,
    lower: Option<KeyBound>,
    upper: Option<KeyBound>,
}

/// The rows whose key is greater than `lower` and at most `upper`. Each committed batch raises `lower`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UncopiedChunk {
    pub id: u64,
    pub lower: Option<KeyBound>,
    pub upper: Option<KeyBound>,
    pub batches: u32,
    pub rows: u64,
}

/// The progress of one table. Every key outside of `chunks` is copied.
#[derive(Debug, Clone, Default)]
pub struct Ranges {
    /// The key of the bounds. If it is missing or not ordered, nothing shows which rows of an interrupted chunk are
    /// copied.
    pub key: Option<Arc<RangeKey>>,
    /// The unfinished chunks, in key order.
    pub chunks: Vec<UncopiedChunk>,
    /// Whether any batch has been written.
    pub is_started: bool,
    pub rows: u64,
    /// The number of stored records of finished chunks.
    pub finished_records: usize,
}

/// The keys at which copied and uncopied ranges alternate.
#[derive(Debug, PartialEq, Eq)]
pub struct Coverage {
    pub edges: Vec<KeyBound>,
    starts_copied: bool,
}

impl Coverage {
    /// Returns whether a key is copied, given the number of edges that are lower than the key.
    pub fn is_copied(&self, rank: usize) -> bool {
        self.starts_copied == rank.is_multiple_of(2)
    }
}

impl Ranges {
    /// Returns the ranges of a table of which nothing is copied.
    pub fn new(first_id: u64) -> Self {
        Self { chunks: vec![UncopiedChunk { id: first_id, ..UncopiedChunk::default() }], ..Self::default() }
    }

    /// Reads a table's chunk records. Returns `None` if a record is missing or damaged.
    pub fn from_records(first_id: u64, records: &[ChunkState]) -> Option<Self> {
        let mut ranges = Self::default();
        let mut reaches_end = false;
        for (id, record) in (first_id..).zip(records) {
            if record.chunk.id != id {
                return None;
            }

            let StoredRange { key, lower, upper } = serde_json::from_slice(&record.chunk.bounds).ok()?;
            reaches_end = upper.is_none();
            // DDL that keeps the ranges updates the key only in the unfinished chunks, so their key takes precedence.
            if !record.done || ranges.chunks.is_empty() {
                ranges.key = key.map(|key| Arc::new(key.into_owned()));
            }

            ranges.is_started |= record.done || record.batches > 0;
            ranges.rows += record.rows;
            ranges.finished_records += usize::from(record.done);
            if !record.done {
                ranges.chunks.push(UncopiedChunk {
                    id,
                    lower,
                    upper,
                    batches: record.batches,
                    rows: record.rows,
                });
            }
        }

        reaches_end.then_some(ranges)
    }

    pub fn is_complete(&self) -> bool {
        self.chunks.is_empty()
    }

    /// Returns whether the table is partly copied or split into chunks. Its ranges then depend on their key.
    pub fn is_divided(&self) -> bool {
        self.is_started || self.chunks.len() > 1
    }

    /// Returns the stored bounds of the range between two keys.
    pub fn encode(&self, lower: Option<KeyBound>, upper: Option<KeyBound>) -> Vec<u8> {
        // Serialisation cannot fail, because all keys are strings.
        serde_json::to_vec(&StoredRange { key: self.key.as_deref().map(Cow::Borrowed), lower, upper })
            .unwrap_or_default()
    }

    pub fn record(&self, table: &TableName, chunk: &UncopiedChunk) -> ChunkState {
        let bounds = self.encode(chunk.lower.clone(), chunk.upper.clone());
        let stored =
            LoadChunk { id: chunk.id, schema: table.schema.clone(), table: table.table.clone(), bounds };
        ChunkState { chunk: stored, batches: chunk.batches, rows: chunk.rows, done: false }
    }

    /// Returns the range of a chunk, or `None` if the table has no usable key.
    pub fn key_range(&self, chunk: &UncopiedChunk) -> Option<KeyRange> {
        let key = Arc::new(self.key.as_ref()?.key.clone());
        Some(KeyRange::new(key, chunk.lower.clone(), chunk.upper.clone()))
    }

    /// Splits the last chunk at `bounds`, which must lie within it in ascending order.
    pub fn split_tail(&mut self, bounds: Vec<KeyBound>) {
        for bound in bounds {
            let Some(tail) = self.chunks.last_mut() else { break };
            let upper = tail.upper.replace(bound.clone());
            let rest =
                UncopiedChunk { id: tail.id + 1, lower: Some(bound), upper, ..UncopiedChunk::default() };
            self.chunks.push(rest);
        }
    }

    /// Returns whether rows above the highest key of an earlier round still have to be copied.
    pub fn has_open_end(&self) -> bool {
        self.is_started
            && self.key.as_ref().is_some_and(|key| key.key.is_ordered)
            && self.chunks.last().is_some_and(|chunk| chunk.upper.is_none())
    }

    /// Undoes the split of an open end that no round has copied, so that the last chunk is the unsplit rest again.
    pub fn rejoin_open_end(&mut self) {
        if self.has_open_end()
            && let [.., rest, end] = self.chunks.as_mut_slice()
            && end.batches == 0
            && rest.upper == end.lower
        {
            rest.upper = None;
            self.chunks.pop();
        }
    }

    /// Returns the size of the bounds of the unfinished chunks.
    pub fn stored_bytes(&self) -> usize {
        self.chunks.iter().map(|chunk| self.encode(chunk.lower.clone(), chunk.upper.clone()).len()).sum()
    }

    /// Renumbers the chunks, and returns the records that replace all stored records of the table. One record covers
    /// all finished chunks. The IDs are consecutive and the last record has no upper bound, which is how every release
    /// detects a missing record.
    pub fn compact(&mut self, table: &TableName, first_id: u64) -> Vec<ChunkState> {
        let ends_unfinished = self.chunks.last().is_some_and(|chunk| chunk.upper.is_none());
        let has_finished = self.finished_records > 0 || !ends_unfinished;
        self.finished_records = usize::from(has_finished);

        // The record of the finished chunks comes first if an unfinished chunk must be the last record.
        let first_unfinished_id = if has_finished && ends_unfinished { first_id + 1 } else { first_id };
        for (id, chunk) in (first_unfinished_id..).zip(&mut self.chunks) {
            chunk.id = id;
        }

        let mut records = Vec::from_iter(self.chunks.iter().map(|chunk| self.record(table, chunk)));
        if has_finished {
            let index = if ends_unfinished { 0 } else { records.len() };
            let finished = UncopiedChunk {
                id: first_id + index as u64,
                // Without this bound, the loss of all later records would look like a complete table.
                upper: if ends_unfinished { Some(KeyBound(Vec::new())) } else { None },
                rows: self.rows - self.chunks.iter().map(|chunk| chunk.rows).sum::<u64>(),
                ..UncopiedChunk::default()
            };
            records.insert(index, ChunkState { done: true, ..self.record(table, &finished) });
        }
        records
    }

    /// Records a batch that ends with the key `last_key`, or that completes its chunk.
    pub fn advance(&mut self, mark: &ChunkMark, last_key: Option<KeyBound>) {
        self.is_started = true;
        self.rows += mark.rows;
        let Ok(index) = self.chunks.binary_search_by_key(&mark.chunk, |chunk| chunk.id) else { return };
        if mark.last {
            self.chunks.remove(index);
            self.finished_records += 1;
            return;
        }

        let chunk = &mut self.chunks[index];
        chunk.batches += 1;
        chunk.rows += mark.rows;
        if last_key.is_some() {
            chunk.lower = last_key;
        }
    }

    pub fn coverage(&self) -> Coverage {
        let mut edges: Vec<&KeyBound> = Vec::new();
        for edge in self.chunks.iter().flat_map(|chunk| [&chunk.lower, &chunk.upper]).flatten() {
            // Adjacent chunks share a bound with no copied key in between, so two equal edges cancel each other.
            if edges.pop_if(|last| *last == edge).is_none() {
                edges.push(edge);
            }
        }

        let starts_copied = self.chunks.first().is_none_or(|chunk| chunk.lower.is_some());
        Coverage { edges: edges.into_iter().cloned().collect(), starts_copied }
    }
}
