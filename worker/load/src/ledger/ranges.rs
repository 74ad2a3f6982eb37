//! The key ranges of one table that remain to be copied.
use std::{borrow::Cow, sync::Arc};

use dm_schema::{TableModel, TableName};
use dm_target::{ChunkMark, ChunkState, LoadChunk};
use dm_worker_core::scan::{KeyBound, KeyRange, SplitKey};
use serde::{Deserialize, Serialize};

/// The key by which a table is divided. Another value invalidates the ranges, but an equal one does not prove them valid.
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
    /// The key of the bounds. Unless it is ordered, the rows of an interrupted chunk are unknown.
    pub key: Option<Arc<RangeKey>>,
    /// The unfinished chunks, in key order.
    pub chunks: Vec<UncopiedChunk>,
    /// Whether any batch has been written.
    pub is_started: bool,
    pub rows: u64,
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
            // DDL that keeps the ranges updates the key only in the unfinished chunks.
            if !record.done || ranges.chunks.is_empty() {
                ranges.key = key.map(|key| Arc::new(key.into_owned()));
            }
            ranges.is_started |= record.done || record.batches > 0;
            ranges.rows += record.rows;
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

    /// Returns whether the ranges depend on their key.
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
        Some(KeyRange::new(
            Arc::new(self.key.as_ref()?.key.clone()),
            chunk.lower.clone(),
            chunk.upper.clone(),
        ))
    }

    /// Splits the last chunk, which must have no upper bound. Returns the records that have changed.
    pub fn split_tail(&mut self, table: &TableName, bounds: Vec<KeyBound>) -> Vec<ChunkState> {
        let unchanged = self.chunks.len().saturating_sub(1);
        for bound in bounds {
            let Some(tail) = self.chunks.last_mut() else { break };
            tail.upper = Some(bound.clone());
            let rest = UncopiedChunk { id: tail.id + 1, lower: Some(bound), ..UncopiedChunk::default() };
            self.chunks.push(rest);
        }
        self.chunks[unchanged..].iter().map(|chunk| self.record(table, chunk)).collect()
    }

    /// Records a batch that ends with the key `last_key`, or that completes its chunk.
    pub fn advance(&mut self, mark: &ChunkMark, last_key: Option<KeyBound>) {
        self.is_started = true;
        self.rows += mark.rows;
        let Ok(index) = self.chunks.binary_search_by_key(&mark.chunk, |chunk| chunk.id) else { return };
        if mark.last {
            self.chunks.remove(index);
            return;
        }
        let chunk = &mut self.chunks[index];
        chunk.batches += 1;
        chunk.rows += mark.rows;
        chunk.lower = last_key.or(chunk.lower.take());
    }

    pub fn coverage(&self) -> Coverage {
        let mut edges: Vec<&KeyBound> = Vec::new();
        for edge in self.chunks.iter().flat_map(|chunk| [&chunk.lower, &chunk.upper]).flatten() {
            // Two equal edges enclose nothing.
            if edges.pop_if(|last| *last == edge).is_none() {
                edges.push(edge);
            }
        }
        let starts_copied = self.chunks.first().is_none_or(|chunk| chunk.lower.is_some());
        Coverage { edges: edges.into_iter().cloned().collect(), starts_copied }
    }
}
