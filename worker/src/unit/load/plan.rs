//! Which tables are loaded, where to, and in which chunks; stored in the target before the first row is read.
use std::collections::{HashMap, VecDeque};

use dm_binlog::Flavor;
use dm_schema::{Extracted, TableModel, TableName};
use dm_target::LoadChunk;
use futures::future::try_join_all;
use mysql_async::Conn;
use parking_lot::Mutex;

use crate::{
    catalog::TableSize,
    failure::Failure,
    rules::Rules,
    scan::{CHUNK_BYTES, ChunkPlan, DatabaseList, Snapshot, TableDefinition, TableFingerprints, list_tables},
};

/// So many open tables slow no connection down.
const FEW: usize = 100;
const LONG_ROW: u64 = 1024;
/// Tables whose definitions at the target are read in one round trip.
pub const AHEAD: usize = 100;

/// Everything that will be read, in order.
#[derive(Default)]
pub struct LoadPlan {
    pub databases: DatabaseList,
    pub tables: Vec<LoadTable>,
    /// See [`Rules::feeders`].
    pub feeders: Vec<(TableName, TableName)>,
    /// Tables that are at the target whole since an earlier attempt, with their rows.
    pub before: Vec<(TableName, u64)>,
}

impl LoadPlan {
    /// Lists the tables as the snapshot sees them, and cuts them, several at once.
    pub async fn make(snapshot: &mut Snapshot, flavor: Flavor, rules: &Rules) -> Result<Self, Failure> {
        let mut plan = Self::default();
        let all = list_tables(&mut snapshot.conn).await?;
        snapshot.before.are_in(&all)?;
        plan.feeders = rules.feeders(all.iter().map(|listed| &listed.name))?;
        let mut copied = Vec::new();
        for listed in all {
            copied.extend(rules.copied_as(&listed.name)?.map(|target| (listed, target)));
        }
        for table in read_tables(snapshot, rules, &copied).await? {
            plan.add(&mut snapshot.conn, table).await?;
        }
        // Before they are cut, which may take minutes.
        plan.share(snapshot, |table| table.rows_estimate > ChunkPlan::rows(table.row_bytes)).await?;
        plan.cut(snapshot, flavor).await?;
        // Statistics may be far off.
        plan.share(snapshot, |table| table.chunks.len() > 1).await?;
        plan.databases.read_remaining(&mut snapshot.conn, |schema| rules.databases_to_make(schema)).await?;
        Ok(plan)
    }

    /// Lets all connections read the large tables, and all of a few. The others stay with the one that has opened them: for each
    /// statement a server looks through all tables that its connection holds.
    pub async fn share(
        &mut self,
        snapshot: &mut Snapshot,
        is_large: impl Fn(&LoadTable) -> bool,
    ) -> Result<(), Failure> {
        let few = self.tables.len() <= FEW;
        let mut shared = Vec::new();
        for table in &mut self.tables {
            if (few || is_large(table)) && table.reader.take().is_some() {
                shared.push(table.source.clone());
            }
        }
        snapshot.keep(&shared).await
    }

    async fn cut(&mut self, snapshot: &mut Snapshot, flavor: Flavor) -> Result<(), Failure> {
        let tables = &self.tables;
        let left = Mutex::new(TableQueue::new(tables));
        let cutting = snapshot.conns().enumerate().map(async |(reader, conn)| {
            let mut cut = Vec::new();
            loop {
                let next = left.lock().take(reader);
                let Some(index) = next else { return Ok::<_, Failure>(cut) };
                let LoadTable { source, definition, row_bytes, .. } = &tables[index];
                cut.push((
                    index,
                    ChunkPlan::make(conn, flavor, &source.quoted(), &definition.model, *row_bytes).await?,
                ));
            }
        });
        let mut cut: Vec<_> = try_join_all(cutting).await?.into_iter().flatten().collect();
        cut.sort_by_key(|(index, _)| *index);
        let mut next = 0;
        for (table, (_, cut)) in self.tables.iter_mut().zip(cut) {
            table.take_chunks(cut, &mut next);
        }
        Ok(())
    }

    /// The tables' names at the target.
    pub fn targets(&self) -> Vec<&TableName> {
        self.tables.iter().map(|t| &t.target).collect()
    }

    /// Rows that are at the target since earlier attempts.
    pub fn kept(&self) -> u64 {
        let whole = self.before.iter().map(|(_, rows)| rows);
        whole.chain(self.tables.iter().map(|t| &t.rows_before)).sum()
    }

    /// Adds a table, with its database where that is new.
    pub async fn add(&mut self, conn: &mut Conn, table: LoadTable) -> Result<(), Failure> {
        self.databases.read_if_missing(conn, &table.source.schema, &table.target.schema).await?;
        self.tables.push(table);
        Ok(())
    }
}

/// Their definitions, in the same order; the connections take turns.
async fn read_tables(
    snapshot: &mut Snapshot,
    rules: &Rules,
    copied: &[(TableSize, TableName)],
) -> Result<Vec<LoadTable>, Failure> {
    let (before, readers) = (&std::mem::take(&mut snapshot.before), 1 + snapshot.more.len());
    let reading = snapshot.conns().enumerate().map(async |(reader, conn)| {
        let mut read = Vec::new();
        for (listed, target) in copied.iter().skip(reader).step_by(readers) {
            let table = LoadTable::read(conn, before, rules, listed, target.clone()).await?;
            read.push(LoadTable { reader: Some(reader), ..table });
        }
        Ok::<_, Failure>(read.into_iter())
    });
    let mut read = try_join_all(reading).await?;
    Ok((0..copied.len()).filter_map(|index| read[index % readers].next()).collect())
}

/// A range of a table that is still to be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chunk {
    /// Unique within the source.
    pub id: u64,
    pub condition: String,
    /// So many pieces of it were written before; their rows come again.
    pub pieces: u32,
    /// Its rows may be at the target already, or others in their place.
    pub replace: bool,
}

/// One source table of the load.
pub struct LoadTable {
    pub source: TableName,
    pub target: TableName,
    pub definition: TableDefinition,
    /// Columns that only the target has.
    pub extracted: Vec<Extracted>,
    pub rows_estimate: u64,
    /// Of an average row, by the statistics too.
    pub row_bytes: u64,
    pub chunks: Vec<Chunk>,
    /// Rows that are at the target since an earlier attempt.
    pub rows_before: u64,
    /// Its plain keys are made once its rows are in.
    pub keys_later: bool,
    /// Its rows change while they are read.
    pub moves: bool,
    /// Its rows take the place of those that the target has.
    pub replaces: bool,
    /// The only connection of the snapshot that has opened it; `None`: all have.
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
            chunks: Vec::new(),
            rows_before: 0,
            keys_later: false,
            moves: false,
            replaces: false,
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
        let definition = TableDefinition::read(conn, fingerprints, &size.name).await?;
        Ok(Self {
            extracted: rules.extracted(&size.name)?,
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

    /// Servers read the lines of `LOAD DATA` byte by byte: from this length on they parse a statement faster.
    pub fn has_long_rows(&self) -> bool {
        // The statistics of a small table count its empty pages, too.
        self.row_bytes >= LONG_ROW && self.rows_estimate.saturating_mul(self.row_bytes) >= CHUNK_BYTES
    }

    /// Cuts it anew; its chunks get the numbers from `next` on.
    pub async fn cut(&mut self, conn: &mut Conn, flavor: Flavor, next: &mut u64) -> Result<(), Failure> {
        let cut = ChunkPlan::make(conn, flavor, &self.source.quoted(), self.model(), self.row_bytes).await?;
        self.take_chunks(cut, next);
        Ok(())
    }

    pub fn take_chunks(&mut self, cut: ChunkPlan, next: &mut u64) {
        self.chunks = (*next..)
            .zip(cut.conditions)
            .map(|(id, condition)| Chunk { id, condition, pieces: 0, replace: false })
            .collect();
        *next += self.chunks.len() as u64;
    }

    /// The chunks' records for the target.
    pub fn records(&self) -> impl Iterator<Item = LoadChunk> {
        self.chunks.iter().map(|chunk| LoadChunk {
            id: chunk.id,
            schema: self.source.schema.clone(),
            table: self.source.table.clone(),
            bounds: chunk.condition.clone().into_bytes(),
        })
    }
}

/// Places in the plan of the tables that nobody has taken, by [`LoadTable::reader`].
pub struct TableQueue(HashMap<Option<usize>, VecDeque<usize>>);

impl TableQueue {
    pub fn new(tables: &[LoadTable]) -> Self {
        let mut left: HashMap<_, VecDeque<_>> = HashMap::new();
        for (place, table) in tables.iter().enumerate() {
            left.entry(table.reader).or_default().push_back(place);
        }
        Self(left)
    }

    /// The first table that this connection may read, and those that wait behind it.
    pub fn coming(&mut self, reader: usize) -> &mut VecDeque<usize> {
        let first =
            |of: &Option<usize>| self.0.get(of).and_then(VecDeque::front).copied().unwrap_or(usize::MAX);
        let of = std::cmp::min_by_key(None, Some(reader), first);
        self.0.entry(of).or_default()
    }

    pub fn take(&mut self, reader: usize) -> Option<usize> {
        self.coming(reader).pop_front()
    }
}
