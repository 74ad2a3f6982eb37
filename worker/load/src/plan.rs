//! The plan of a load: its tables, their target names and their chunks.
use std::collections::{HashMap, VecDeque};

use dm_binlog::Flavor;
use dm_schema::{ExtractedColumn, TableModel, TableName};
use dm_target::LoadChunk;
use dm_worker_core::{
    rules::Rules,
    scan::{
        CHUNK_BYTES, ChunkPlan, DatabaseList, MIN_CHUNK_ROWS, Snapshot, TableDefinition, TableFingerprints,
        join_readers, list_tables, lock_and_probe_size, table_changed_error,
    },
};
use dm_worker_db::{catalog::TableSize, failure::Failure};
use mysql_async::Conn;
use parking_lot::Mutex;

/// Up to this many open tables do not slow down a connection.
const SHARE_ALL_TABLES_LIMIT: usize = 100;
const TINY_TABLE_ROWS: u64 = 100;
/// The maximum number of tiny tables that one request writes.
pub const GROUP_TABLES: usize = 25;
const LONG_ROW_BYTES: u64 = 1024;
/// The number of target table definitions that are read in one round trip.
pub const PREFETCH_TABLES: usize = 100;

/// The databases and tables that this attempt copies, in order.
#[derive(Default)]
pub struct LoadPlan {
    pub databases: DatabaseList,
    pub tables: Vec<LoadTable>,
    /// Every migrated table of the source, with its target name.
    pub routed_tables: Vec<(TableName, TableName)>,
    /// The tables that earlier attempts have copied completely, with their row counts.
    pub completed_tables: Vec<(TableName, u64)>,
}

impl LoadPlan {
    /// Lists the tables in the snapshot, and concurrently reads their definitions and splits them into
    /// chunks.
    pub async fn from_snapshot(
        snapshot: &mut Snapshot,
        flavor: Flavor,
        rules: &Rules,
    ) -> Result<Self, Failure> {
        let mut plan = Self::default();
        let all = list_tables(&mut snapshot.conn).await?;
        snapshot.fingerprints.verify_none_dropped(&all)?;
        if let Some(name) =
            rules.set_loaded_lookalikes(rules.find_lookalikes(all.iter().map(|listed| &listed.name)))
        {
            return Err(table_changed_error(&name));
        }
        plan.routed_tables = rules.routed_tables(all.iter().map(|listed| &listed.name))?;
        let mut copied = Vec::new();
        for listed in all {
            copied.extend(rules.load_target_of(&listed.name)?.map(|target| (listed, target)));
        }
        for table in read_tables(snapshot, rules, &copied).await? {
            plan.add_table(&mut snapshot.conn, table).await?;
        }
        // Lock the definitions on all connections before splitting, which may take minutes.
        plan.share_tables(snapshot, |table| table.rows_estimate > ChunkPlan::rows_per_chunk(table.row_bytes))
            .await?;
        plan.split_tables(snapshot, flavor).await?;
        // The statistics may have underestimated a table.
        plan.share_tables(snapshot, |table| table.chunks.len() > 1).await?;
        plan.databases.read_remaining(&mut snapshot.conn, |schema| rules.databases_to_create(schema)).await?;
        Ok(plan)
    }

    /// Makes the large tables readable by all connections, or all tables if there are few.
    ///
    /// Any other table stays with the connection that opened it, because for each statement the server
    /// searches all tables that the connection holds.
    pub async fn share_tables(
        &mut self,
        snapshot: &mut Snapshot,
        is_large: impl Fn(&LoadTable) -> bool,
    ) -> Result<(), Failure> {
        let few = self.tables.len() <= SHARE_ALL_TABLES_LIMIT;
        let mut shared = Vec::new();
        for table in &mut self.tables {
            if (few || is_large(table)) && table.reader.take().is_some() {
                shared.push(table.source.clone());
            }
        }
        snapshot.lock_definitions(&shared).await
    }

    /// Splits all tables into chunks concurrently, and numbers the chunks in plan order.
    async fn split_tables(&mut self, snapshot: &mut Snapshot, flavor: Flavor) -> Result<(), Failure> {
        let (tables, threads) = (&self.tables, snapshot.threads);
        let queue = Mutex::new(TableQueue::new(tables));
        let splitting = snapshot.conns().enumerate().map(async |(reader, conn)| {
            let mut ranges = Vec::new();
            loop {
                let next = queue.lock().pop(reader);
                let Some(index) = next else { return Ok::<_, Failure>(ranges) };
                let chunks = match tables[index].is_small {
                    true => ChunkPlan::single_chunk(),
                    false => tables[index].plan_chunks(conn, flavor).await?,
                };
                ranges.push((index, chunks));
            }
        });
        let mut ranges: Vec<_> = join_readers(splitting, threads).await?.into_iter().flatten().collect();
        ranges.sort_by_key(|(index, _)| *index);
        let mut next = 0;
        for (table, (_, ranges)) in self.tables.iter_mut().zip(ranges) {
            table.set_chunks(ranges, &mut next);
        }
        Ok(())
    }

    /// Returns the tables' target names, in plan order.
    pub fn targets(&self) -> Vec<&TableName> {
        self.tables.iter().map(|t| &t.target).collect()
    }

    /// Returns the number of rows that earlier attempts have copied and that are not copied again.
    pub fn previous_rows(&self) -> u64 {
        let completed = self.completed_tables.iter().map(|(_, rows)| rows);
        completed.chain(self.tables.iter().map(|t| &t.previous_rows)).sum()
    }

    /// Appends a table, and reads the definition of its database if the plan does not have it yet.
    pub async fn add_table(&mut self, conn: &mut Conn, table: LoadTable) -> Result<(), Failure> {
        self.databases.read_if_missing(conn, &table.source.schema, &table.target.schema).await?;
        self.tables.push(table);
        Ok(())
    }
}

/// Reads the definitions of the tables in `copied` (each with its target name), distributed round-robin over
/// the snapshot's connections. The results keep the order of `copied`. Consumes the snapshot's table
/// fingerprints.
async fn read_tables(
    snapshot: &mut Snapshot,
    rules: &Rules,
    copied: &[(TableSize, TableName)],
) -> Result<Vec<LoadTable>, Failure> {
    let (fingerprints, readers) =
        (&std::mem::take(&mut snapshot.fingerprints), 1 + snapshot.extra_conns.len());
    let threads = snapshot.threads;
    // Tables are created in plan order. Among many connections, only consecutive tables can fill a group.
    let run = if readers > threads { GROUP_TABLES } else { 1 };
    let reading = snapshot.conns().enumerate().map(async |(reader, conn)| {
        let mut read = Vec::new();
        for (listed, target) in copied.chunks(run).skip(reader).step_by(readers).flatten().collect::<Vec<_>>()
        {
            let table = LoadTable::read(conn, fingerprints, rules, listed, target.clone()).await?;
            read.push(LoadTable { reader: Some(reader), ..table });
        }
        Ok::<_, Failure>(read.into_iter())
    });
    let mut read = join_readers(reading, threads).await?;
    Ok((0..copied.len()).filter_map(|index| read[index / run % readers].next()).collect())
}

/// A key range or dump file that remains to be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chunk {
    /// An ID that is unique within the source.
    pub id: u64,
    /// The ` WHERE ...` clause of the key range, or the name of the dump file.
    pub condition: String,
    /// The number of batches that earlier attempts have committed. A key range is nevertheless read from its
    /// start.
    pub committed_batches: u32,
    /// Whether the target may already contain these rows, or other rows with the same keys.
    pub replace: bool,
}

/// One source table of the load.
pub struct LoadTable {
    pub source: TableName,
    pub target: TableName,
    pub definition: TableDefinition,
    /// The columns that a route adds, which only the target has.
    pub extracted: Vec<ExtractedColumn>,
    pub rows_estimate: u64,
    /// The average row length, according to the source's statistics.
    pub row_bytes: u64,
    /// Whether the table is known to have too few rows in the snapshot to be split.
    pub is_small: bool,
    pub chunks: Vec<Chunk>,
    /// The rows that earlier attempts have copied.
    pub previous_rows: u64,
    /// Whether the secondary indexes are added after the rows.
    pub defers_indexes: bool,
    /// Whether the table is non-transactional and read without a lock.
    pub changes_during_read: bool,
    /// Whether the rows replace target rows that have the same key.
    pub replaces: bool,
    /// Whether a row is skipped if the target has a row with the same key.
    pub keeps_rows: bool,
    /// The only snapshot connection that has opened the table, or `None` if all connections have.
    pub reader: Option<usize>,
}

impl LoadTable {
    /// Creates a table without chunks and without size estimates.
    pub fn new(source: TableName, target: TableName, definition: TableDefinition) -> Self {
        Self {
            source,
            target,
            definition,
            extracted: Vec::new(),
            rows_estimate: 0,
            row_bytes: 0,
            is_small: false,
            chunks: Vec::new(),
            previous_rows: 0,
            defers_indexes: false,
            changes_during_read: false,
            replaces: false,
            keeps_rows: false,
            reader: None,
        }
    }

    /// Reads a table's definition from the snapshot, and assigns the table to the first reader. `conn` holds the
    /// table's metadata lock until the snapshot closes.
    pub async fn read(
        conn: &mut Conn,
        fingerprints: &TableFingerprints,
        rules: &Rules,
        size: &TableSize,
        target: TableName,
    ) -> Result<Self, Failure> {
        // Among thousands of tables, a later query for a split point would have to open the table again.
        let is_small =
            size.rows <= MIN_CHUNK_ROWS && !lock_and_probe_size(conn, &size.name, MIN_CHUNK_ROWS).await?;
        let definition = match is_small {
            true => TableDefinition::read_locked(conn, fingerprints, &size.name).await?,
            false => TableDefinition::read(conn, fingerprints, &size.name).await?,
        };
        Ok(Self {
            is_small,
            extracted: rules.extracted_columns(&size.name)?,
            rows_estimate: size.rows,
            row_bytes: size.row_bytes,
            reader: Some(0),
            ..Self::new(size.name.clone(), target, definition)
        })
    }

    /// Returns the parsed definition of the source table.
    pub fn model(&self) -> &TableModel {
        &self.definition.model
    }

    /// Returns whether the table is one of many, and has so few rows that it may share a request with other tables.
    /// An index build could overtake such a request.
    pub fn is_tiny(&self) -> bool {
        self.reader.is_some()
            && self.is_small
            && self.rows_estimate <= TINY_TABLE_ROWS
            && !self.defers_indexes
    }

    /// Returns whether the rows are so long that `INSERT` is faster than `LOAD DATA`, which servers parse
    /// byte by byte.
    pub fn has_long_rows(&self) -> bool {
        // The statistics of a small table count its empty pages, too.
        self.row_bytes >= LONG_ROW_BYTES && self.rows_estimate.saturating_mul(self.row_bytes) >= CHUNK_BYTES
    }

    /// Splits the table into new chunks, numbers them from `next_id`, and advances `next_id`.
    pub async fn split(&mut self, conn: &mut Conn, flavor: Flavor, next_id: &mut u64) -> Result<(), Failure> {
        let ranges = self.plan_chunks(conn, flavor).await?;
        self.set_chunks(ranges, next_id);
        Ok(())
    }

    async fn plan_chunks(&self, conn: &mut Conn, flavor: Flavor) -> Result<ChunkPlan, Failure> {
        let chunk_rows = ChunkPlan::rows_per_chunk(self.row_bytes);
        ChunkPlan::split(conn, flavor, &self.source.quoted(), self.model(), self.rows_estimate, chunk_rows)
            .await
    }

    /// Replaces the table's chunks with `ranges`, numbers them from `next_id`, and advances `next_id`.
    pub fn set_chunks(&mut self, ranges: ChunkPlan, next_id: &mut u64) {
        self.chunks = (*next_id..)
            .zip(ranges.conditions)
            .map(|(id, condition)| Chunk { id, condition, committed_batches: 0, replace: false })
            .collect();
        *next_id += self.chunks.len() as u64;
    }

    /// Returns the chunk records to store on the target.
    pub fn chunk_records(&self) -> impl Iterator<Item = LoadChunk> {
        self.chunks.iter().map(|chunk| LoadChunk {
            id: chunk.id,
            schema: self.source.schema.clone(),
            table: self.source.table.clone(),
            bounds: chunk.condition.clone().into_bytes(),
        })
    }
}

/// The plan indexes of the tables that no connection has taken, grouped by [`LoadTable::reader`].
pub struct TableQueue(HashMap<Option<usize>, VecDeque<usize>>);

impl TableQueue {
    pub fn new(tables: &[LoadTable]) -> Self {
        let mut queues: HashMap<_, VecDeque<_>> = HashMap::new();
        for (plan_index, table) in tables.iter().enumerate() {
            queues.entry(table.reader).or_default().push_back(plan_index);
        }
        Self(queues)
    }

    /// Returns the reader's own queue or the shared queue, whichever starts with the earlier table.
    pub fn queue_for(&mut self, reader: usize) -> &mut VecDeque<usize> {
        let first = |owner: &Option<usize>| {
            self.0.get(owner).and_then(VecDeque::front).copied().unwrap_or(usize::MAX)
        };
        let owner = std::cmp::min_by_key(None, Some(reader), first);
        self.0.entry(owner).or_default()
    }

    /// Removes and returns the plan index of the first table that this reader may read.
    pub fn pop(&mut self, reader: usize) -> Option<usize> {
        self.queue_for(reader).pop_front()
    }
}
