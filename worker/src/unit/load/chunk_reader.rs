//! Reads the rows of one chunk, and makes pieces of them.
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use dm_binlog::Flavor;
use dm_dial::Query as _;
use dm_proto::error::{Code, Scope};
use dm_schema::TableName;
use dm_target::{Batch, without_counter};
use mysql_async::{Conn, Row};
use tokio::sync::mpsc::Sender;

use super::{
    chunks::unhindered,
    pieces::{Pieces, Writers},
    plan::Plan,
    source_tables::show_create,
    table::{Chunk, LoadTable},
};
use crate::failure::{Failure, Next, from_mysql};

/// A source that gives no row for so long hangs, or the connection is half open.
pub const ROW_DEADLINE: Duration = Duration::from_secs(300);

/// Rows of one chunk that are held before any is written, in bytes; usually a chunk is smaller.
const MOST_HELD: usize = 32 << 20;
/// What a value takes beside its bytes.
const ROW_VALUE: usize = 32;

/// The source does not understand it, or the table lacks a column.
pub const WRONG_CONDITION: &str = "Please look at `where` in the task's `mydumpers`, which holds for every table, and at the table's \
     `insert-value-expr`, where names of columns may need back quotes; then start the task again.";

/// With its rows and their bytes.
pub type Piece = (Batch, u64, u64);

/// One table while it is copied.
pub struct TableCopy {
    pub plan: Arc<Plan>,
    /// In the plan.
    pub place: usize,
    /// In the progress.
    pub index: usize,
    pub writers: Writers,
    /// What holds for the rows that no expression filter skips.
    pub conditions: Vec<String>,
    /// Chunks that are not read yet.
    pub left: AtomicUsize,
}

impl TableCopy {
    pub fn table(&self) -> &LoadTable {
        &self.plan.tables[self.place]
    }

    /// Counts a chunk as read.
    pub fn was_last(&self) -> bool {
        self.left.fetch_sub(1, Ordering::AcqRel) == 1
    }

    /// Behind the chunk's own condition.
    fn filter(&self, chunk: &Chunk) -> String {
        let conditions = self.conditions.join(" AND ");
        match (conditions.as_str(), chunk.condition.as_str()) {
            ("", _) => String::new(),
            (_, "") => format!(" WHERE {conditions}"),
            _ => format!(" AND {conditions}"),
        }
    }

    /// From its first read on this connection keeps the table's definition as it is. It has to be the plan's: the connection that
    /// has kept it since may have died.
    pub async fn open(&self, conn: &mut Conn) -> Result<(), Failure> {
        let source = &self.table().source;
        LoadTable::open(conn, source, 0).await?;
        let now = show_create(conn, "TABLE", &source.quoted()).await?;
        let planned = self.table().printed.as_ref().unwrap_or(&self.table().create);
        if without_counter(&now) == without_counter(planned) {
            return Ok(());
        }
        Err(Failure::new(Code::LoadFailed, format!("{source} was altered while it was being copied"))
            .scope(Scope::Upstream)
            .next(Next::Retry))
    }
}

/// What it takes to read one chunk.
pub struct ChunkReader {
    pub table: Arc<TableCopy>,
    /// Among the table's.
    pub chunk: usize,
    pub flavor: Flavor,
    /// See [`Pieces::new`].
    pub sizes: (usize, usize),
    pub begins_small: bool,
    /// Gets all but the last.
    pub pieces: Sender<Piece>,
}

impl ChunkReader {
    /// Gives the connection back, with the piece that completes the chunk.
    pub async fn run(self, mut conn: Conn) -> Result<(Conn, Piece), Failure> {
        let (copy, table) = (&self.table, self.table.table());
        let (source, chunk) = (&table.source, &table.chunks[self.chunk]);
        let sql = format!(
            "SELECT {}{}{} FROM {}{}{}",
            unhindered(self.flavor),
            copy.writers.plain.select_list(),
            copy.writers.plain.generated_items(),
            source.quoted(),
            chunk.condition,
            copy.filter(chunk),
        );
        let mut pieces = Pieces::new(chunk, (table, copy.index), &copy.writers, self.sizes);
        if self.begins_small {
            pieces.begin_small();
        }
        let upstream = |e: &mysql_async::Error| {
            let failure = from_mysql(e, Scope::Upstream, format!("read {source}"));
            match e {
                mysql_async::Error::Server(e)
                    if matches!(e.code, 1054 | 1064) && !copy.conditions.is_empty() =>
                {
                    failure.workaround(WRONG_CONDITION)
                }
                _ => failure,
            }
        };
        let Ok(result) = tokio::time::timeout(ROW_DEADLINE, conn.query_iter(sql)).await else {
            return Err(silent(source));
        };
        let mut result = result.map_err(|e| upstream(&e))?;
        // Whoever writes to a table without transactions waits until all rows have left it: not for the target, too.
        let (mut held, mut held_bytes) = (Vec::new(), 0);
        loop {
            let Ok(row) = tokio::time::timeout(ROW_DEADLINE, result.next()).await else {
                return Err(silent(source));
            };
            let row = row.map_err(|e| upstream(&e))?;
            let ended = row.is_none();
            held_bytes += row.as_ref().map_or(0, row_bytes);
            held.extend(row);
            if table.moves && !ended && held_bytes < MOST_HELD {
                continue;
            }
            held_bytes = 0;
            for row in held.drain(..) {
                if let Some(piece) = pieces.push(&row)? {
                    self.pieces.send(piece).await.map_err(|_| Failure::internal("the load has ended"))?;
                }
            }
            if ended {
                break;
            }
        }
        drop(result);
        Ok((conn, pieces.last()))
    }
}

fn row_bytes(row: &Row) -> usize {
    let bytes = |i| match row.as_ref(i) {
        Some(mysql_async::Value::Bytes(bytes)) => bytes.len(),
        _ => 0,
    };
    (0..row.len()).map(|i| bytes(i) + ROW_VALUE).sum()
}

fn silent(table: &TableName) -> Failure {
    Failure::new(Code::LoadFailed, format!("read {table}"))
        .scope(Scope::Upstream)
        .cause(format!("no row within {ROW_DEADLINE:?}"))
        .next(Next::Unreachable)
}
