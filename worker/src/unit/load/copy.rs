//! Streams the chunks from the snapshot's connections into batches for the target.
use std::{
    collections::HashSet,
    slice,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use dm_proto::{
    config::OnDuplicate,
    error::{Code, Scope},
};
use dm_schema::{LoadWriter, TableName};
use dm_target::{Attachment, Batch, Resume, without_counter};
use futures::future::try_join_all;
use mysql_async::{Conn, Row, prelude::Queryable};
use tokio::sync::{Mutex, mpsc::UnboundedSender};

use super::{
    chunks::unhindered,
    late_keys::Whole,
    other_writers::OtherWriters,
    pieces::{Pieces, Writers, unwritable},
    plan::Plan,
    progress::Progress,
    read_lock::ReadLock,
    source_tables::show_create,
    table::{Chunk, LoadTable},
    throttle::Throttle,
};
use crate::{
    context::SubtaskContext,
    downstream::TargetDefinitions,
    failure::{Failure, Next, from_mysql},
    unit::{rules::Rules, sync::usable, target_failure},
};

/// A source that gives no row for so long hangs, or the connection is half open.
pub const ROW_DEADLINE: Duration = Duration::from_secs(300);

/// Rows of one chunk that are held before any is written, in bytes; usually a chunk is smaller.
const MOST_HELD: usize = 32 << 20;
/// What a value takes beside its bytes.
const ROW_VALUE: usize = 32;

/// The source does not understand it, or the table lacks a column.
pub const WRONG_CONDITION: &str = "Please look at `where` in the task's `mydumpers`, which holds for every table, and at the table's \
     `insert-value-expr`, where names of columns may need back quotes; then start the task again.";

/// What was read.
#[derive(Default)]
pub struct Copied {
    pub rows: u64,
    pub bytes: u64,
}

/// What the readers share.
pub struct Copy<'a> {
    pub context: &'a SubtaskContext,
    pub attachment: &'a Attachment,
    pub progress: &'a Progress,
    pub resume: &'a Resume,
    pub throttle: &'a Throttle<'a>,
    pub rules: &'a Rules,
    /// The target takes `LOAD DATA LOCAL`.
    pub lines: bool,
    /// Keeps tables as they are until they are read.
    pub lock: &'a ReadLock,
    /// Hears of every table that is read whole; closed at the end.
    pub whole: UnboundedSender<Whole>,
}

impl Copy<'_> {
    /// Reads every chunk, each on one of the connections; `submit` holds the readers back when too many bytes are in flight.
    pub async fn run<'c>(
        &self,
        conns: impl Iterator<Item = &'c mut Conn>,
        plan: &Plan,
    ) -> Result<Copied, Failure> {
        let conns: Vec<&mut Conn> = conns.collect();
        for (table, rows) in &plan.before {
            let index = self.progress.add_table(&table.schema, &table.table, *rows);
            self.progress.add_before(index, *rows);
            self.progress.read_whole(index);
        }
        let show = |t: &LoadTable| {
            let index = self.progress.add_table(&t.source.schema, &t.source.table, t.rows_estimate);
            if t.keys_later {
                self.progress.lacks_keys(index);
            }
            index
        };
        let shown: Vec<(&LoadTable, usize)> = plan.tables.iter().map(|t| (t, show(t))).collect();
        let jobs = Mutex::new(Jobs {
            copy: self,
            plan,
            shared: self.shared_tables(plan, conns.len())?,
            tables: shown.into_iter(),
            open: Vec::new(),
            definitions: TargetDefinitions::new(self.context),
        });
        let parts = try_join_all(conns.into_iter().map(|conn| self.read(conn, &jobs))).await?;
        let sum =
            |sum: Copied, part: Copied| Copied { rows: sum.rows + part.rows, bytes: sum.bytes + part.bytes };
        Ok(parts.into_iter().fold(Copied::default(), sum))
    }

    /// Tables of the target into which several connections write at once: they are more than one reader's share, or others feed them.
    fn shared_tables(&self, plan: &Plan, readers: usize) -> Result<HashSet<TableName>, Failure> {
        let writers = OtherWriters::new(self.context, plan.feeders.clone())?;
        let chunks: usize = plan.tables.iter().map(|t| t.chunks.len()).sum();
        let is_large = |t: &LoadTable| t.chunks.len() > 1 && t.chunks.len() * readers > chunks;
        let shared = plan.tables.iter().filter(|t| is_large(t) || !writers.only(&t.source, &t.target));
        Ok(shared.map(|t| t.target.clone()).collect())
    }

    /// One reader.
    async fn read(&self, conn: &mut Conn, jobs: &Mutex<Jobs<'_>>) -> Result<Copied, Failure> {
        let mut copied = Copied::default();
        let mut opened = None;
        loop {
            let job = jobs.lock().await.next(opened).await?;
            let Some((table, chunk)) = job else { return Ok(copied) };
            if opened != Some(table.index) {
                table.open(conn).await?;
                opened = Some(table.index);
            }
            let (rows, bytes) = self.chunk(conn, &table, chunk).await?;
            (copied.rows, copied.bytes) = (copied.rows + rows, copied.bytes + bytes);
            if table.left.fetch_sub(1, Ordering::AcqRel) == 1 {
                self.is_whole(table.table, table.index);
            }
        }
    }

    fn is_whole(&self, table: &LoadTable, index: usize) {
        self.progress.read_whole(index);
        self.lock.is_read(&table.source);
        // Who listens ends before us only with an error, which is told there.
        let _ = self.whole.send(Whole { source: table.source.clone(), index });
    }

    async fn chunk(
        &self,
        conn: &mut Conn,
        table: &TableCopy<'_>,
        chunk: &Chunk,
    ) -> Result<(u64, u64), Failure> {
        let source = &table.table.source;
        let sql = format!(
            "SELECT {}{} FROM {}{}{}",
            unhindered(self.context.identity.flavor),
            table.writers.plain.select_list(),
            source.quoted(),
            chunk.condition,
            table.filter(chunk),
        );
        let sizes = (self.resume.max_allowed_packet, self.attachment.distance().growth());
        let mut pieces = Pieces::new(chunk, (table.table, table.index), &table.writers, sizes);
        if self.attachment.stats().packets == 0 {
            pieces.begin_small();
        }
        let upstream = |e: &mysql_async::Error| {
            let failure = from_mysql(e, Scope::Upstream, format!("read {source}"));
            match e {
                mysql_async::Error::Server(e)
                    if matches!(e.code, 1054 | 1064) && !table.conditions.is_empty() =>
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
            if table.table.moves && !ended && held_bytes < MOST_HELD {
                continue;
            }
            held_bytes = 0;
            for row in held.drain(..) {
                if let Some(piece) = pieces.push(&row)? {
                    self.submit(table.index, piece).await?;
                }
            }
            if ended {
                break;
            }
        }
        drop(result);
        if self.lock.has(source) {
            self.lock.is_held().await?;
        }
        let last = pieces.last();
        self.submit(table.index, last).await?;
        Ok((pieces.total_rows, pieces.total_bytes))
    }

    async fn submit(&self, table: usize, (batch, rows, bytes): (Batch, u64, u64)) -> Result<(), Failure> {
        let context = self.context;
        self.throttle.pass(rows, bytes).await;
        if let Some(piece) = &batch.chunk {
            self.attachment.room_for_piece(piece.chunk).await;
        }
        let submitted = self.attachment.submit(batch).await;
        submitted.map_err(|e| target_failure(&context.process, &context.task, &context.source_id, &e))?;
        self.progress.add_read(table, rows, bytes);
        Ok(())
    }
}

/// One table while it is copied.
struct TableCopy<'a> {
    table: &'a LoadTable,
    /// In the progress.
    index: usize,
    writers: Writers,
    /// What holds for the rows that no expression filter skips.
    conditions: Vec<String>,
    /// Chunks that are not read yet.
    left: AtomicUsize,
}

impl TableCopy<'_> {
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
    async fn open(&self, conn: &mut Conn) -> Result<(), Failure> {
        let source = &self.table.source;
        LoadTable::open(conn, source, 0).await?;
        let now = show_create(conn, "TABLE", &source.quoted()).await?;
        if without_counter(&now) == without_counter(&self.table.create) {
            return Ok(());
        }
        Err(Failure::new(Code::LoadFailed, format!("{source} was altered while it was being copied"))
            .scope(Scope::Upstream)
            .next(Next::Retry))
    }
}

/// The chunks that are left.
struct Jobs<'a> {
    copy: &'a Copy<'a>,
    plan: &'a Plan,
    /// See [`Copy::shared_tables`].
    shared: HashSet<TableName>,
    /// Tables of which nothing is read yet, in the plan's order.
    tables: std::vec::IntoIter<(&'a LoadTable, usize)>,
    open: Vec<(Arc<TableCopy<'a>>, slice::Iter<'a, Chunk>)>,
    definitions: TargetDefinitions,
}

impl<'a> Jobs<'a> {
    /// The next chunk for a reader that has read from the table with this index. It stays at it, or gets one of its own: two that
    /// write into one table wait for each other at the target, in the pages of its keys.
    async fn next(&mut self, of: Option<usize>) -> Result<Option<(Arc<TableCopy<'a>>, &'a Chunk)>, Failure> {
        loop {
            self.open.retain(|(_, chunks)| chunks.len() > 0);
            let mut next = self.open.iter().position(|(table, _)| Some(table.index) == of);
            if next.is_none() {
                if let Some((table, index)) = self.tables.next() {
                    let opened = self.open_table(table, index).await?;
                    self.open.push((Arc::new(opened), table.chunks.iter()));
                    next = self.open.len().checked_sub(1);
                } else {
                    // To help where most is left.
                    let left = self.open.iter().enumerate().max_by_key(|(_, (_, chunks))| chunks.len());
                    next = left.map(|(at, _)| at);
                }
            }
            let Some((table, chunks)) = next.and_then(|at| self.open.get_mut(at)) else { return Ok(None) };
            if let Some(chunk) = chunks.next() {
                return Ok(Some((Arc::clone(table), chunk)));
            }
        }
    }

    async fn open_table(&mut self, table: &'a LoadTable, index: usize) -> Result<TableCopy<'a>, Failure> {
        let progress = self.copy.progress;
        progress.add_before(index, table.rows_before);
        progress.begin(index);
        if table.chunks.is_empty() {
            self.copy.is_whole(table, index);
        }
        let place = self.plan.tables.len() - self.tables.len() - 1;
        self.definitions.read_ahead(self.plan.targets_from(place)).await?;
        let target = self.definitions.existing(&table.target).await?;
        usable(&table.model, &target)?;
        let mut writer = LoadWriter::with_extracted(&table.model, &target, &table.extracted)
            .map_err(|e| unwritable(table, &e))?;
        if writer.has_own_times() {
            let wanted = self.copy.context.subtask.timezone.as_deref();
            writer = writer.at_time_zone(&self.definitions.time_zone(wanted).await?);
        }
        // Lines would take turns at the table's AUTO-INC lock, with one core at work.
        let takes_turns = self.copy.context.profile.load_data_locks
            && self.shared.contains(&table.target)
            && target.columns.iter().any(|column| column.auto_increment);
        let writers = Writers {
            replacing: writer.replacing(),
            replaces: table.replaces
                || self.copy.context.subtask.loader.on_duplicate == OnDuplicate::Replace && !table.keys_later,
            lines: if self.copy.lines && !takes_turns { writer.lines() } else { None },
            plain: writer,
        };
        Ok(TableCopy {
            table,
            index,
            writers,
            conditions: self.copy.rules.copied_rows(&table.model)?,
            left: AtomicUsize::new(table.chunks.len()),
        })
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
