//! Assigns the chunks of a plan to the readers.
use std::{
    collections::{BTreeMap, HashSet},
    ops::Range,
    sync::Arc,
};

use dm_schema::TableName;
use dm_worker_core::{context::SubtaskContext, rules::Rules, target_server::TargetCatalog};
use dm_worker_db::failure::Failure;

use super::{chunk_reader::TableCopy, row_format::RowFormat};
use crate::plan::{LoadPlan, PREFETCH_TABLES, TableQueue};

/// What a reader does next.
pub(super) enum ReaderJob {
    /// Start this table, and read its first chunk if it has any.
    StartTable(Arc<TableCopy>),
    ReadChunk(Arc<TableCopy>, usize),
    /// Wait until the reader's next table has been created on the target.
    WaitForTable,
    Done,
}

/// The chunks that no reader has taken yet.
pub(super) struct ChunkQueue<'a> {
    context: &'a SubtaskContext,
    rules: &'a Rules,
    plan: &'a Arc<LoadPlan>,
    /// The target tables to which several connections write concurrently.
    shared: HashSet<TableName>,
    unstarted: TableQueue,
    /// The consecutive chunks that each reader reads next, unless another reader takes them over.
    assigned: BTreeMap<usize, (Arc<TableCopy>, Range<usize>)>,
    definitions: TargetCatalog,
}

impl<'a> ChunkQueue<'a> {
    /// Creates a queue with all chunks of `plan`. `shared` names the target tables that have concurrent
    /// writers.
    pub(super) fn new(
        context: &'a SubtaskContext,
        rules: &'a Rules,
        plan: &'a Arc<LoadPlan>,
        shared: HashSet<TableName>,
    ) -> Self {
        let unstarted = TableQueue::new(&plan.tables);
        let definitions = TargetCatalog::new(context);
        Self { context, rules, plan, shared, unstarted, assigned: BTreeMap::new(), definitions }
    }

    /// Returns the next job for a reader. Only the first `created` tables of the plan exist on the target.
    ///
    /// A reader stays with its table or starts a new table if it can, because two writers to one table contend for
    /// index pages on the target.
    pub(super) async fn next_job(
        &mut self,
        reader: usize,
        created: usize,
        is_ending: bool,
    ) -> Result<ReaderJob, Failure> {
        if is_ending {
            // The round is ending, so keep only the work that cannot wait for the next round. That includes a started
            // table without ordered ranges, which would lose its progress.
            self.assigned.retain(|_, (copy, _)| copy.table().must_finish || copy.table().order().is_none());
            self.unstarted.retain(|plan_index| self.plan.tables[*plan_index].must_finish);
        }
        if let Some(job) = self.next_assigned_chunk(reader) {
            return Ok(job);
        }

        let plan = self.plan;
        let queue = self.unstarted.queue_for(reader);
        let available = queue.iter().take(PREFETCH_TABLES).take_while(|plan_index| **plan_index < created);
        self.definitions
            .prefetch_definitions(available.map(|plan_index| &plan.tables[*plan_index].target).collect())
            .await?;

        let Some(plan_index) = queue.front().copied() else {
            self.take_over_chunks(reader);
            return Ok(self.next_assigned_chunk(reader).unwrap_or(ReaderJob::Done));
        };
        if plan_index >= created {
            return Ok(ReaderJob::WaitForTable);
        }

        queue.pop_front();
        let table = &plan.tables[plan_index];
        let is_shared = self.shared.contains(&table.target);
        let format =
            RowFormat::new(self.context, self.rules, table, is_shared, &mut self.definitions).await?;

        let table = Arc::new(TableCopy { plan: Arc::clone(plan), plan_index, format });
        self.assigned.insert(reader, (Arc::clone(&table), 1..table.table().chunks.len()));
        Ok(ReaderJob::StartTable(table))
    }

    fn next_assigned_chunk(&mut self, reader: usize) -> Option<ReaderJob> {
        let (table, chunks) = self.assigned.get_mut(&reader)?;
        Some(ReaderJob::ReadChunk(Arc::clone(table), chunks.next()?))
    }

    /// Moves the second half of the longest assignment to `reader`. Writers of adjacent chunks would cost the target
    /// more CPU time and disk space than writers that are far apart.
    fn take_over_chunks(&mut self, reader: usize) {
        let Some((table, chunks)) = self.assigned.values_mut().max_by_key(|(_, chunks)| chunks.len()) else {
            return;
        };

        let middle = chunks.start + chunks.len() / 2;
        let second_half = (Arc::clone(table), middle..chunks.end);
        chunks.end = middle;
        self.assigned.insert(reader, second_half);
    }
}
