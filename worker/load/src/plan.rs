//! The plan of a load: its tables, their target names and their chunks.
use std::collections::{HashMap, VecDeque};

use dm_proto::{config::OnDuplicate, error::Code};
use dm_schema::{TableModel, TableName, ValueRules, WriteError};
use dm_table_state::{Consent, Permit, TableFacts, action::Replace};
use dm_target::LoadChunk;
use dm_worker_core::rules::Rules;
use dm_worker_db::{
    catalog::TableSize,
    failure::{Failure, TableDefect},
};
use dm_worker_scan::{
    CHUNK_BYTES, ChunkPlan, DatabaseList, KeyBound, MIN_CHUNK_ROWS, Snapshot, SplitKey, TableDefinition,
    TableFingerprints, join_readers, list_tables, lock_and_probe_size,
};
use mysql_async::Conn;
use parking_lot::Mutex;

use crate::{
    copy::buffered_rows::BufferedRows,
    deferrable_indexes::has_deferrable_indexes,
    destroy::stored_facts,
    duplicates::keeps_target_rows,
    ledger::{Ledger, ranges::UncopiedChunk, table::TableState},
    window::ChunkWindow,
};

/// Up to this many open tables do not slow down a connection.
const SHARE_ALL_TABLES_LIMIT: usize = 100;
const TINY_TABLE_ROWS: u64 = 100;
/// The maximum number of tiny tables that one request writes.
pub(crate) const GROUP_TABLES: usize = 25;
const LONG_ROW_BYTES: u64 = 1024;
/// The number of target table definitions that are read in one round trip.
pub(crate) const PREFETCH_TABLES: usize = 100;

/// The databases and tables that are created or copied together, in order.
#[derive(Default)]
pub(crate) struct LoadPlan {
    pub databases: DatabaseList,
    pub tables: Vec<LoadTable>,
}

impl LoadPlan {
    /// Locks the tables of `copied`, each with its target name, and reads their definitions in the snapshot.
    ///
    /// All connections may read the large tables, or every table if the load's `total_tables` are few.
    pub(crate) async fn from_snapshot(
        snapshot: &mut Snapshot,
        rules: &Rules,
        copied: &[(TableSize, TableName)],
        total_tables: usize,
    ) -> Result<Self, Failure> {
        let mut plan = Self { tables: read_tables(snapshot, rules, copied).await?, ..Self::default() };
        let is_shared = |table: &LoadTable| {
            total_tables <= SHARE_ALL_TABLES_LIMIT
                || table.rows_estimate > ChunkPlan::rows_per_chunk(table.row_bytes)
        };
        plan.share_tables(snapshot, is_shared).await?;
        Ok(plan)
    }

    /// Makes each table that `is_shared` readable by all connections.
    ///
    /// Any other table stays with the connection that opened it, because for each statement the server
    /// searches all tables that the connection holds.
    pub(crate) async fn share_tables(
        &mut self,
        snapshot: &mut Snapshot,
        is_shared: impl Fn(&LoadTable) -> bool,
    ) -> Result<(), Failure> {
        let mut shared = Vec::new();
        for table in &mut self.tables {
            if is_shared(table) && table.reader.take().is_some() {
                shared.push(table.source.clone());
            }
        }
        snapshot.lock_definitions(&shared).await
    }

    /// Gives each table its unfinished chunks, and the way in which its rows are written.
    pub(crate) fn assign_chunks(&mut self, ledger: &Ledger<'_>) -> Result<(), Failure> {
        let mut state = ledger.lock();
        for table in &mut self.tables {
            let TableState { entry, ranges, progress_index, .. } = &*state.table_mut(&table.source)?;
            table.progress_index = *progress_index;
            table.defers_indexes = entry.defers_indexes;
            table.changes_during_read = entry.changes_during_read;

            // If unique values change during the read, a row may be read twice or conflict with an earlier row.
            let meets_own_rows = entry.changes_during_read && table.model().unique_keys().count() > 1;
            table.replace_permit = if entry.replaces {
                TableFacts::new(&table.target).permit(Consent::EarlierCopy).ok()
            } else if meets_own_rows {
                stored_facts(entry).permit(Consent::Load).ok()
            } else {
                None
            };

            // The tables that cannot have rows of another origin keep the faster `LOAD DATA`.
            table.keeps_rows = keeps_target_rows(ledger.context) && !entry.may_empty;
            table.is_shared = !entry.may_overwrite();
            table.key = ranges.key.as_ref().map(|key| key.key.clone());

            let chunk = |chunk: &UncopiedChunk| Chunk {
                id: chunk.id,
                condition: ranges.key_range(chunk).map(|range| range.where_clause()).unwrap_or_default(),
                intervals: ranges.key_range(chunk).map(|range| range.intervals()).unwrap_or_default(),
                upper: chunk.upper.clone(),
                committed_batches: chunk.batches,
                ..Chunk::default()
            };
            table.chunks = ranges.chunks.iter().map(chunk).collect();
        }
        Ok(())
    }

    /// Returns the tables' target names, in plan order.
    pub(crate) fn targets(&self) -> Vec<&TableName> {
        self.tables.iter().map(|t| &t.target).collect()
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
    let fingerprints = &std::mem::take(&mut snapshot.fingerprints);
    let readers = snapshot.conns.len();
    let threads = snapshot.threads;
    // Tables are created in plan order. Among many connections, only consecutive tables can fill a `TableGroup`, so
    // each connection then gets runs of consecutive tables.
    let run = if readers > threads { GROUP_TABLES } else { 1 };

    let reading = snapshot.conns.iter_mut().enumerate().map(async |(reader, conn)| {
        let own_tables = Vec::from_iter(copied.chunks(run).skip(reader).step_by(readers).flatten());
        let mut read = Vec::new();
        for (listed, target) in own_tables {
            let table = LoadTable::read(conn, fingerprints, rules, listed, target.clone()).await?;
            read.push(LoadTable { reader: Some(reader), ..table });
        }
        Ok::<_, Failure>(read.into_iter())
    });

    let mut read = join_readers(reading, threads).await?;
    Ok((0..copied.len()).filter_map(|index| read[index / run % readers].next()).collect())
}

/// A key range or dump file that remains to be read.
#[derive(Default)]
pub(crate) struct Chunk {
    /// An ID that is unique within the source.
    pub id: u64,
    /// The ` WHERE ...` clause of the key range, or the name of the dump file.
    pub condition: String,
    /// The conditions of the key range's index intervals, if it has several.
    pub intervals: Vec<String>,
    pub upper: Option<KeyBound>,
    /// The number of batches that earlier rounds or attempts have committed.
    pub committed_batches: u32,
    pub window: ChunkWindow,
    /// The rows of a non-transactional table, if they have been read in advance.
    pub buffered: Mutex<Option<BufferedRows>>,
}

/// One source table of the load.
pub(crate) struct LoadTable {
    pub source: TableName,
    pub target: TableName,
    pub definition: TableDefinition,
    /// The rules by which the target's values differ from the source's.
    pub values: ValueRules,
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
    /// Set if the rows must replace the target rows that have the same key.
    pub replace_permit: Option<Permit<Replace>>,
    /// Whether a row is skipped if the target has a row with the same key.
    pub keeps_rows: bool,
    /// The only snapshot connection that has opened the table, or `None` if all connections have.
    pub reader: Option<usize>,
    /// Whether other tables may write to the target table concurrently.
    pub is_shared: bool,
    /// The key by which the table is split into chunks.
    pub key: Option<SplitKey>,
    /// Whether the table is copied completely even if its round should end.
    pub must_finish: bool,
    /// Whether the last chunk may be much larger than the others.
    pub has_unsplit_rest: bool,
    /// Whether the last chunk is the empty range above the highest key, which is copied first.
    pub closes_end: bool,
    pub progress_index: usize,
}

impl LoadTable {
    /// Creates a table without chunks and without size estimates.
    pub(crate) fn new(source: TableName, target: TableName, definition: TableDefinition) -> Self {
        Self {
            source,
            target,
            definition,
            values: ValueRules::default(),
            rows_estimate: 0,
            row_bytes: 0,
            is_small: false,
            chunks: Vec::new(),
            previous_rows: 0,
            defers_indexes: false,
            changes_during_read: false,
            replace_permit: None,
            keeps_rows: false,
            reader: None,
            is_shared: false,
            key: None,
            must_finish: false,
            has_unsplit_rest: false,
            closes_end: false,
            progress_index: 0,
        }
    }

    /// Returns the key in whose order the rows are read, so that the copy can stop after any batch.
    pub(crate) fn order(&self) -> Option<&SplitKey> {
        self.key.as_ref().filter(|key| key.is_ordered)
    }

    /// Reads a table's definition from the snapshot, and assigns the table to the first reader. `conn` holds the
    /// table's metadata lock until the snapshot closes.
    pub(crate) async fn read(
        conn: &mut Conn,
        fingerprints: &TableFingerprints,
        rules: &Rules,
        size: &TableSize,
        target: TableName,
    ) -> Result<Self, Failure> {
        // Probe the size of a seemingly small table here. Among thousands of tables, a later query for a split point
        // would have to open the table again.
        let is_small =
            size.rows <= MIN_CHUNK_ROWS && !lock_and_probe_size(conn, &size.name, MIN_CHUNK_ROWS).await?;
        let definition = if is_small {
            TableDefinition::read_locked(conn, fingerprints, &size.name).await?
        } else {
            TableDefinition::read(conn, fingerprints, &size.name).await?
        };
        Ok(Self { is_small, ..Self::with_size(rules, size, target, definition)? })
    }

    /// Reads a table's definition outside a snapshot, in order to create the table.
    pub(crate) async fn describe(
        conn: &mut Conn,
        rules: &Rules,
        size: &TableSize,
        target: TableName,
    ) -> Result<Self, Failure> {
        let definition =
            TableDefinition::read_locked(conn, &TableFingerprints::default(), &size.name).await?;
        // Without statistics, only a probe shows whether deferring the indexes is worthwhile.
        let rule = rules.transform.rule_for(&size.name);
        let needs_probe = size.rows == 0 && has_deferrable_indexes(&rule.apply(&definition.model));
        let is_small = needs_probe && !lock_and_probe_size(conn, &size.name, MIN_CHUNK_ROWS).await?;
        Ok(Self { is_small, ..Self::with_size(rules, size, target, definition)? })
    }

    fn with_size(
        rules: &Rules,
        size: &TableSize,
        target: TableName,
        definition: TableDefinition,
    ) -> Result<Self, Failure> {
        Ok(Self {
            values: rules.value_rules(&size.name)?,
            rows_estimate: size.rows,
            row_bytes: size.row_bytes,
            reader: Some(0),
            ..Self::new(size.name.clone(), target, definition)
        })
    }

    /// Returns the parsed definition of the source table.
    pub(crate) fn model(&self) -> &TableModel {
        &self.definition.model
    }

    /// Returns whether the table is one of many, and has so few rows that it may share a request with other tables.
    /// A table with deferred indexes never qualifies, because its index build could overtake the shared request.
    pub(crate) fn is_tiny(&self) -> bool {
        self.reader.is_some()
            && self.is_small
            && self.rows_estimate <= TINY_TABLE_ROWS
            && !self.defers_indexes
    }

    /// Returns whether the rows are so long that `INSERT` is faster than `LOAD DATA`, which servers parse
    /// byte by byte.
    pub(crate) fn has_long_rows(&self) -> bool {
        // The statistics of a small table count its empty pages too, so the row length is trusted only from the size of
        // one chunk.
        self.row_bytes >= LONG_ROW_BYTES && self.rows_estimate.saturating_mul(self.row_bytes) >= CHUNK_BYTES
    }

    /// Returns the permit to write the table's rows with REPLACE, or `None` if they are written without REPLACE.
    pub(crate) fn replacing(&self, setting: OnDuplicate) -> Option<Permit<Replace>> {
        if self.replace_permit.is_some() {
            return self.replace_permit.clone();
        }
        // A table with deferred indexes is new and has no rows to replace, so it keeps the faster statements.
        if setting == OnDuplicate::Replace && !self.defers_indexes {
            return TableFacts::new(&self.target).permit(Consent::OnDuplicateReplace).ok();
        }
        None
    }

    /// Returns the chunk records to store on the target.
    pub(crate) fn chunk_records(&self) -> impl Iterator<Item = LoadChunk> {
        self.chunks.iter().map(|chunk| LoadChunk {
            id: chunk.id,
            schema: self.source.schema.clone(),
            table: self.source.table.clone(),
            bounds: chunk.condition.clone().into_bytes(),
        })
    }
}

/// The plan indexes of the tables that no connection has taken, grouped by [`LoadTable::reader`].
pub(crate) struct TableQueue(HashMap<Option<usize>, VecDeque<usize>>);

impl TableQueue {
    pub(crate) fn new(tables: &[LoadTable]) -> Self {
        let mut queues: HashMap<_, VecDeque<_>> = HashMap::new();
        for (plan_index, table) in tables.iter().enumerate() {
            queues.entry(table.reader).or_default().push_back(plan_index);
        }
        Self(queues)
    }

    /// Returns the reader's own queue or the shared queue, whichever starts with the earlier table.
    pub(crate) fn queue_for(&mut self, reader: usize) -> &mut VecDeque<usize> {
        let first = |owner: &Option<usize>| {
            self.0.get(owner).and_then(VecDeque::front).copied().unwrap_or(usize::MAX)
        };
        let owner = std::cmp::min_by_key(None, Some(reader), first);
        self.0.entry(owner).or_default()
    }

    pub(crate) fn retain(&mut self, keeps: impl Fn(&usize) -> bool) {
        for queue in self.0.values_mut() {
            queue.retain(&keeps);
        }
    }

    /// Removes and returns the plan index of the first table that this reader may read.
    pub(crate) fn pop(&mut self, reader: usize) -> Option<usize> {
        self.queue_for(reader).pop_front()
    }
}

/// Returns the failure for a table or value that cannot be written to the target table.
pub(crate) fn table_write_error(table: &LoadTable, error: &WriteError) -> Failure {
    if matches!(error, WriteError::DoesNotFit(_) | WriteError::Extracted { .. }) {
        return dm_worker_core::tables::unwritable_table_error(&table.source, &table.target, error.clone());
    }

    let failure = Failure::new(Code::LoadFailed, format!("cannot copy table {} to the target", table.source))
        .cause(error);
    match error {
        WriteError::NoTargetColumn { .. } => failure
            .table_defect(table.target.quoted(), TableDefect::Missing)
            .with_source_definition(table.model()),
        _ => failure,
    }
}

/// Reads the current definitions of those source tables in `names` that exist.
pub(crate) async fn plan_current_tables(
    conn: &mut Conn,
    rules: &Rules,
    names: &[TableName],
) -> Result<LoadPlan, Failure> {
    let mut plan = LoadPlan::default();
    for size in list_tables(conn).await?.iter().filter(|size| names.contains(&size.name)) {
        let Some(target) = rules.load_target_of(&size.name)?.or(rules.target_of(&size.name)?) else {
            continue;
        };
        let table = LoadTable::describe(conn, rules, size, target).await?;
        table.definition.check_creatable(&table.source, &table.target)?;
        plan.databases.read_if_missing(conn, &table.source.schema, &table.target.schema).await?;
        plan.tables.push(table);
    }
    Ok(plan)
}
