//! Splits the uncopied rest of each table into chunks for the readers.
use std::collections::BTreeSet;

use dm_schema::TableName;
use dm_worker_db::failure::Failure;
use dm_worker_scan::{ChunkPlan, ChunkSize, Snapshot};
use futures::future::try_join_all;
use mysql_async::Conn;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{
    ledger::{Ledger, ranges::Ranges},
    plan::{LoadPlan, LoadTable, TableQueue},
};

/// A table with this many unfinished chunks, or this size of their bounds, is not split further, because one request
/// must store all its chunk records.
const MAX_CHUNKS: usize = 200;
const MAX_STORED_BYTES: usize = 128 << 10;

impl LoadPlan {
    /// Concurrently splits the large tables, and stores their chunks. With a `deadline`, a later round splits the rest.
    pub(crate) async fn split_tables(
        &mut self,
        snapshot: &mut Snapshot,
        ledger: &Ledger<'_>,
        deadline: Option<Instant>,
    ) -> Result<(), Failure> {
        let queue = Mutex::new(TableQueue::new(&self.tables));
        let splitter = Splitter { ledger, readers: snapshot.threads, deadline, changed: Mutex::default() };

        let splitting = snapshot.conns.iter_mut().enumerate().map(async |(reader, conn)| {
            let mut outcomes = Vec::new();
            loop {
                let next = queue.lock().pop(reader);
                let Some(index) = next else { return Ok::<_, Failure>(outcomes) };
                let table = &self.tables[index];
                let is_complete = splitter.split(conn, table).await?;
                let closes_end = splitter.split_off_end(conn, table).await?;
                outcomes.push(SplitOutcome { index, is_complete, closes_end });
            }
        });
        let outcomes = try_join_all(splitting).await;

        // The ledger already has the new chunks, so they are stored even if the snapshot is lost.
        splitter.store().await?;
        for SplitOutcome { index, is_complete, closes_end } in outcomes?.into_iter().flatten() {
            self.tables[index].has_unsplit_rest = !is_complete && deadline.is_some();
            self.tables[index].closes_end = closes_end;
        }

        self.assign_chunks(ledger)?;
        // The statistics may have underestimated a table, so share every table that has turned out to have several
        // chunks.
        self.share_tables(snapshot, |table| table.chunks.len() > 1).await
    }

    /// Splits off only the empty range above each table's highest key.
    pub(crate) async fn split_off_ends(
        &mut self,
        snapshot: &mut Snapshot,
        ledger: &Ledger<'_>,
    ) -> Result<(), Failure> {
        for table in &mut self.tables {
            let splitter = Splitter { ledger, readers: 1, deadline: None, changed: Mutex::default() };
            table.closes_end =
                splitter.split_off_end(&mut snapshot.conns[table.reader.unwrap_or(0)], table).await?;
            splitter.store().await?;
        }
        Ok(())
    }
}

/// The result of splitting the plan's table at `index`.
struct SplitOutcome {
    index: usize,
    /// Whether the last chunk needs no further split.
    is_complete: bool,
    closes_end: bool,
}

struct Splitter<'a> {
    ledger: &'a Ledger<'a>,
    readers: usize,
    deadline: Option<Instant>,
    changed: Mutex<BTreeSet<TableName>>,
}

impl Splitter<'_> {
    fn ranges(&self, table: &LoadTable) -> Result<Ranges, Failure> {
        Ok(self.ledger.lock().table_mut(&table.source)?.ranges.clone())
    }

    fn set_ranges(&self, table: &LoadTable, ranges: Ranges) -> Result<(), Failure> {
        self.ledger.lock().table_mut(&table.source)?.ranges = ranges;
        self.changed.lock().insert(table.source.clone());
        Ok(())
    }

    async fn store(self) -> Result<(), Failure> {
        self.ledger.store_ranges(&Vec::from_iter(self.changed.into_inner())).await
    }

    /// Splits the table's last chunk. Returns whether that chunk needs no further split.
    async fn split(&self, conn: &mut Conn, table: &LoadTable) -> Result<bool, Failure> {
        let mut ranges = self.ranges(table)?;
        ranges.rejoin_open_end();
        if table.is_small {
            return Ok(true);
        }
        let Some(rest) = ranges.chunks.last().and_then(|chunk| ranges.key_range(chunk)) else {
            return Ok(true);
        };
        if ranges.chunks.len() >= MAX_CHUNKS || ranges.stored_bytes() >= MAX_STORED_BYTES {
            return Ok(false);
        }

        let remaining = table.rows_estimate.saturating_sub(ranges.rows);
        let size = ChunkSize::choose(remaining, table.row_bytes, self.readers, self.deadline.is_some());
        let rows = remaining.saturating_sub((ranges.chunks.len() as u64 - 1) * size.rows);
        let flavor = self.ledger.context.identity.flavor;
        let plan =
            ChunkPlan::split(conn, flavor, &table.source.quoted(), rest, rows, size, self.deadline).await?;

        if !plan.bounds.is_empty() {
            ranges.split_tail(plan.bounds);
            self.set_ranges(table, ranges)?;
        }
        Ok(plan.is_complete)
    }

    /// Makes the range above the highest key a chunk of its own, if the table needs several rounds. Once that chunk is
    /// copied, the stream applies all appended rows. A table could otherwise grow faster than its load. Returns whether
    /// the last chunk is that empty range.
    async fn split_off_end(&self, conn: &mut Conn, table: &LoadTable) -> Result<bool, Failure> {
        let mut ranges = self.ranges(table)?;
        // An earlier release may have stored more chunks than one request can replace. Such a table is left as it is.
        if !ranges.has_open_end() || ranges.stored_bytes() > 3 * MAX_STORED_BYTES {
            return Ok(false);
        }
        let Some(end) = ranges.chunks.last().and_then(|chunk| ranges.key_range(chunk)) else {
            return Ok(false);
        };

        let flavor = self.ledger.context.identity.flavor;
        if let Some(highest) = ChunkPlan::last_key(conn, flavor, &table.source.quoted(), &end).await? {
            ranges.split_tail(vec![highest]);
            self.set_ranges(table, ranges)?;
        }
        Ok(true)
    }
}
