//! Streams the chunks from the snapshot's connections into batches for the target.
use std::{collections::HashSet, sync::Arc};

use dm_schema::TableName;
use dm_target::{Attachment, Resume};
use futures::future::try_join_all;
use mysql_async::Conn;
use tokio::sync::{
    Mutex,
    mpsc::{self, UnboundedSender},
    watch,
};
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument as _;

use super::{
    chunk_reader::{ChunkReader, Piece, TableCopy},
    jobs::{Job, Jobs},
    late_keys::Whole,
    other_writers::OtherWriters,
    plan::Plan,
    progress::Progress,
    read_lock::ReadLock,
    table::LoadTable,
    throttle::Throttle,
};
use crate::{
    context::SubtaskContext,
    failure::Failure,
    guards::loops::{LoopGuard, Marker},
    rules::Rules,
    unit::target_failure,
};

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
    /// So many of the plan's first tables are there at the target.
    pub created: watch::Receiver<usize>,
}

impl Copy<'_> {
    /// Reads every chunk, each on one of the connections, and gives these back; `submit` holds the readers back when too many bytes
    /// are in flight.
    pub async fn run(&self, conns: Vec<Conn>, plan: &Arc<Plan>) -> Result<(Vec<Conn>, Copied), Failure> {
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
        let shown = plan.tables.iter().map(show).collect();
        let shared = self.shared_tables(plan, conns.len())?;
        let jobs = Mutex::new(Jobs::new(self.context, self.rules, (plan, shown), shared, self.lines));
        let reading = conns.into_iter().enumerate().map(|(reader, conn)| self.read(reader, conn, &jobs));
        let (conns, parts): (Vec<Conn>, Vec<Copied>) = try_join_all(reading).await?.into_iter().unzip();
        let sum =
            |sum: Copied, part: Copied| Copied { rows: sum.rows + part.rows, bytes: sum.bytes + part.bytes };
        Ok((conns, parts.into_iter().fold(Copied::default(), sum)))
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
    async fn read(
        &self,
        reader: usize,
        mut conn: Conn,
        jobs: &Mutex<Jobs<'_>>,
    ) -> Result<(Conn, Copied), Failure> {
        let (mut copied, mut opened, mut created) = (Copied::default(), None, self.created.clone());
        loop {
            let there = *created.borrow_and_update();
            let job = jobs.lock().await.next(reader, opened, there).await?;
            let (table, chunk) = match job {
                Job::None => return Ok((conn, copied)),
                Job::Later => {
                    // Bounded by the deadlines of the statements that create tables.
                    created
                        .changed()
                        .await
                        .map_err(|_| Failure::internal("nobody creates the load's tables"))?;
                    continue;
                }
                Job::Begun(table) => {
                    self.progress.add_before(table.index, table.table().rows_before);
                    self.progress.begin(table.index);
                    if table.table().chunks.is_empty() {
                        self.is_whole(&table);
                        continue;
                    }
                    (table, 0)
                }
                Job::Chunk(table, chunk) => (table, chunk),
            };
            if opened.replace(table.index) != Some(table.index) && table.table().reader.is_none() {
                table.open(&mut conn).await?;
            }
            conn = self.chunk(conn, &table, chunk, &mut copied).await?;
            if table.was_last() {
                self.is_whole(&table);
            }
        }
    }

    fn is_whole(&self, copy: &TableCopy) {
        let (table, index) = (copy.table(), copy.index);
        self.progress.read_whole(index);
        self.lock.is_read(&table.source);
        // Who listens ends before us only with an error, which is told there.
        let _ = self.whole.send(Whole { source: table.source.clone(), index, rows: table.rows_estimate });
    }

    async fn chunk(
        &self,
        conn: Conn,
        table: &Arc<TableCopy>,
        chunk: usize,
        copied: &mut Copied,
    ) -> Result<Conn, Failure> {
        let LoadTable { source, target, .. } = table.table();
        let origin = LoopGuard::new(self.context).check(source, target, &Marker::default())?;
        let origins = Marker { origins: [origin].into(), ..Marker::default() }.encode();
        let (pieces, mut read) = mpsc::channel(1);
        let reader = ChunkReader {
            table: Arc::clone(table),
            chunk,
            flavor: self.context.identity.flavor,
            sizes: (self.resume.max_allowed_packet, self.attachment.distance().growth()),
            begins_small: self.attachment.stats().packets == 0,
            pieces,
        };
        // A task for each, so that they turn rows into text on as many cores.
        let reading = AbortOnDropHandle::new(tokio::spawn(reader.run(conn).in_current_span()));
        while let Some(piece) = read.recv().await {
            self.submit(table.index, piece, &origins, copied).await?;
        }
        let (conn, last) =
            reading.await.map_err(|e| Failure::internal(format!("the reader of {source}: {e}")))??;
        if self.lock.has(source) {
            self.lock.is_held().await?;
        }
        self.submit(table.index, last, &origins, copied).await?;
        Ok(conn)
    }

    async fn submit(
        &self,
        table: usize,
        (mut batch, rows, bytes): Piece,
        origins: &[u8],
        copied: &mut Copied,
    ) -> Result<(), Failure> {
        let context = self.context;
        batch.origins = origins.to_vec();
        self.throttle.pass(rows, bytes).await;
        if let Some(piece) = &batch.chunk {
            self.attachment.room_for_piece(piece.chunk).await;
        }
        let submitted = self.attachment.submit(batch).await;
        submitted.map_err(|e| target_failure(&context.process, &context.task, &context.source_id, &e))?;
        self.progress.add_read(table, rows, bytes);
        (copied.rows, copied.bytes) = (copied.rows + rows, copied.bytes + bytes);
        Ok(())
    }
}
