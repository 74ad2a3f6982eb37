//! One source table of the load, and the chunks in which it is read.
use dm_binlog::Flavor;
use dm_dial::Query as _;
use dm_proto::error::{Code, Scope};
use dm_schema::{Extracted, TableModel, TableName};
use dm_target::LoadChunk;
use mysql_async::Conn;

use super::{
    before::Before,
    chunks::{CHUNK_BYTES, ChunkPlan},
    deadline::{ANSWER, SCAN, within},
    source_tables::{Listed, changed, failed, parse, show_create, unfit},
};
use crate::{
    failure::Failure,
    rules::Rules,
    source::{ExactDefinition, exact_definition},
};

const LONG_ROW: u64 = 1024;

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
    /// `SHOW CREATE TABLE` as the snapshot's connection gave it, with the true members and defaults in place of `?`.
    pub create: String,
    /// The text as it was printed, if that is another one.
    pub printed: Option<String>,
    /// The columns in which a `?` may still stand for another character.
    pub unreadable: Vec<String>,
    pub model: TableModel,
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
    /// Reads the definition as the snapshot has it. From now on, until the snapshot is closed, the source lets nobody change it:
    /// MariaDB would read a table that was altered instantly without an error, and give other rows than its definition says.
    pub async fn read(
        conn: &mut Conn,
        before: &Before,
        rules: &Rules,
        listed: &Listed,
        target: TableName,
    ) -> Result<Self, Failure> {
        let source = listed.source.clone();
        let quoted = source.quoted();
        // One that is new is read from, which tells whether the snapshot has it.
        Self::open(conn, &source, u8::from(!before.knows(&source))).await?;
        let printed = show_create(conn, "TABLE", &quoted).await?;
        before.has(&source, &printed)?;
        let doing = format!("read the members and defaults of {source}");
        let reading =
            async { exact_definition(conn, &source, &printed).await.map_err(|e| failed(&e, &doing)) };
        let ExactDefinition { create, unreadable } = within(&doing, SCAN, reading).await?;
        let model = parse(&create, &source)?;
        if let Some(why) = unfit(&model) {
            return Err(Failure::new(Code::LoadFailed, format!("{quoted} can't be copied: {why}"))
                .scope(Scope::Upstream)
                .workaround("Please exclude the table with block-allow-list, or change it at the source."));
        }
        Ok(Self {
            extracted: rules.extracted(&source)?,
            source,
            target,
            printed: (printed != create).then_some(printed),
            unreadable,
            create,
            model,
            rows_estimate: listed.rows,
            row_bytes: listed.row_bytes,
            chunks: Vec::new(),
            rows_before: 0,
            keys_later: false,
            moves: false,
            replaces: false,
            reader: Some(0),
        })
    }

    /// From now on, until the connection's snapshot is closed, the source lets nobody change its definition. One that was made after
    /// the snapshot is noticed where so many `rows` are read.
    pub async fn open(conn: &mut Conn, source: &TableName, rows: u8) -> Result<(), Failure> {
        let doing = format!("open {source}");
        let opening = async {
            let sql = format!("SELECT HIGH_PRIORITY 1 FROM {} LIMIT {rows}", source.quoted());
            match conn.query_drop(sql).await {
                Ok(()) => Ok(()),
                Err(mysql_async::Error::Server(e)) if matches!(e.code, 1049 | 1146 | 1412) => {
                    Err(changed(source))
                }
                Err(e) => Err(failed(&e, &doing)),
            }
        };
        within(&doing, ANSWER, opening).await
    }

    /// Fails if a table that is created from [`Self::create`] might have other members or defaults than the source's.
    pub fn check_creatable(&self) -> Result<(), Failure> {
        if self.unreadable.is_empty() {
            return Ok(());
        }
        let (source, target, columns) = (&self.source, &self.target, self.unreadable.join(", "));
        let message = format!(
            "the definition of {source} cannot be read exactly: in {columns}, the source prints `?` for a member or default that may \
             have another character, and no row reveals it"
        );
        Err(Failure::new(Code::ValueNotRepresentable, message).scope(Scope::Upstream).workaround(format!(
            "Please create {target} on the target with the true members, in the order of the source, or store each member in one row \
             on the source. Then resume the task."
        )))
    }

    /// Servers read the lines of `LOAD DATA` byte by byte: from this length on they parse a statement faster.
    pub fn has_long_rows(&self) -> bool {
        // The statistics of a small table count its empty pages, too.
        self.row_bytes >= LONG_ROW && self.rows_estimate.saturating_mul(self.row_bytes) >= CHUNK_BYTES
    }

    /// Cuts it anew; its chunks get the numbers from `next` on.
    pub async fn cut(&mut self, conn: &mut Conn, flavor: Flavor, next: &mut u64) -> Result<(), Failure> {
        let cut = ChunkPlan::make(conn, flavor, &self.source.quoted(), &self.model, self.row_bytes).await?;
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
