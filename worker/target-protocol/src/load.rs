//! Records of the full load.

/// A planned range of rows of one source table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoadChunk {
    /// Id, unique within the source.
    pub id: u64,
    /// Source database.
    pub schema: String,
    /// Source table.
    pub table: String,
    /// The range, as the caller encodes it.
    pub bounds: Vec<u8>,
}

/// The stored progress of a chunk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChunkState {
    /// The planned chunk.
    pub chunk: LoadChunk,
    /// The number of committed batches.
    pub batches: u32,
    /// The number of committed rows.
    pub rows: u64,
    /// Whether all rows of the chunk are committed.
    pub done: bool,
}

/// The stored progress of a load.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LoadState {
    /// The load manifest, in the caller's format: the snapshot and the tables that the load may truncate.
    pub manifest: Vec<u8>,
    /// Whether the plan was stored completely. No row is loaded before that.
    pub planned: bool,
    /// Whether all tables are completely loaded.
    pub finished: bool,
    /// All chunks, by id.
    pub chunks: Vec<ChunkState>,
}
