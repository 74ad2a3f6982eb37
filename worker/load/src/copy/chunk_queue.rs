//! Assigns the chunks of a plan to the readers.
use std::{
    collections::{BTreeMap, HashSet},
    ops::Range,
    sync::{Arc, atomic::AtomicUsize},
};

use dm_proto::config::OnDuplicate;
use dm_schema::{LoadWriter, TableName};
use dm_worker_core::{
    context::SubtaskContext, rules::Rules, tables::check_replicable, target_server::TargetCatalog,
};
use dm_worker_db::failure::Failure;

use super::{batches::RowWriters, chunk_reader::TableCopy};
use crate::{
    errors::table_write_error,
    plan::{LoadPlan, PREFETCH_TABLES, TableQueue},
};

/// What a reader does next.
pub enum ReaderJob {
    /// Start this table, and read its first chunk if it has any.
    StartTable(Arc<TableCopy>),
    ReadChunk(Arc<TableCopy>, usize),
    /// Wait until the reader's next table has been created on the target.
    WaitForTable,
    Done,
}

/// The chunks that no reader has taken yet.
pub struct ChunkQueue<'a> {
    context: &'a SubtaskContext,
    rules: &'a Rules,
    plan: &'a Arc<LoadPlan>,
    progress_indexes: Vec<usize>,
    /// The target tables to which several connections write concurrently.
    shared: HashSet<TableName>,
    /// Whether to use `LOAD DATA LOCAL`.
    use_load_data: bool,
    unstarted: TableQueue,
    /// The consecutive chunks that each reader reads next, unless another reader takes them over.
    assigned: BTreeMap<usize, (Arc<TableCopy>, Range<usize>)>,
    definitions: TargetCatalog,
}

impl<'a> ChunkQueue<'a> {
    /// Creates a queue with all chunks of `plan`. `shared` names the target tables that have concurrent
    /// writers.
    pub fn new(
        context: &'a SubtaskContext,
        rules: &'a Rules,
        plan: &'a Arc<LoadPlan>,
        progress_indexes: Vec<usize>,
        shared: HashSet<TableName>,
        use_load_data: bool,
    ) -> Self {
        let (unstarted, definitions) = (TableQueue::new(&plan.tables), TargetCatalog::new(context));
        Self {
            context,
            rules,
            plan,
            progress_indexes,
            shared,
            use_load_data,
            unstarted,
            assigned: BTreeMap::new(),
            definitions,
        }
    }

    /// Returns the next job for a reader. Only the first `created` tables of the plan exist on the target.
    ///
    /// A reader stays with its table or starts a new table if it can, because two writers to one table contend for
    /// index pages on the target.
    pub async fn next_job(&mut self, reader: usize, created: usize) -> Result<ReaderJob, Failure> {
        if let Some(job) = self.next_assigned_chunk(reader) {
            return Ok(job);
        }
        let (plan, queue) = (self.plan, self.unstarted.queue_for(reader));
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
        let table = Arc::new(self.prepare_table(plan_index).await?);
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

    /// Checks that a table is compatible with its target table, and chooses how to write its rows.
    async fn prepare_table(&mut self, plan_index: usize) -> Result<TableCopy, Failure> {
        let table = &self.plan.tables[plan_index];
        let target = self.definitions.read_existing_model(&table.target).await?;
        check_replicable(table.model(), &target)?;
        let mut writer = LoadWriter::with_extracted(table.model(), &target, &table.extracted)
            .map_err(|e| table_write_error(table, &e))?;
        if writer.has_auto_datetimes() {
            let wanted = self.context.subtask.timezone.as_deref();
            writer = writer.with_time_zone(&self.definitions.resolve_time_zone(wanted).await?);
        }
        if table.keeps_rows {
            writer = writer.keeping_existing_rows();
        }
        // Concurrent LOAD DATA statements would be serialised by the table's AUTO-INC lock.
        let contends = self.context.profile.load_data_locks
            && self.shared.contains(&table.target)
            && target.columns.iter().any(|column| column.auto_increment);
        let writers = RowWriters {
            replacing: writer.replacing(),
            replaces: table.replaces
                || self.context.subtask.loader.on_duplicate == OnDuplicate::Replace && !table.defers_indexes,
            load_data: if self.use_load_data && !contends && !table.has_long_rows() && !table.is_tiny() {
                writer.load_data_writer()
            } else {
                None
            },
            inserting: writer,
        };
        Ok(TableCopy {
            plan: Arc::clone(self.plan),
            plan_index,
            progress_index: self.progress_indexes[plan_index],
            writers,
            conditions: self.rules.load_conditions(table.model())?,
            unread_chunks: AtomicUsize::new(table.chunks.len()),
        })
    }
}
