//! Assigns the chunks of a plan to the readers.
use std::{
    collections::HashSet,
    ops::Range,
    sync::{Arc, atomic::AtomicUsize},
};

use dm_proto::config::OnDuplicate;
use dm_schema::{LoadWriter, TableName};

use super::{batches::RowWriters, chunk_reader::TableCopy};
use crate::{
    context::SubtaskContext,
    failure::Failure,
    rules::Rules,
    tables::usable,
    target::TargetDefinitions,
    unit::load::{
        errors::unwritable,
        plan::{AHEAD, LoadPlan, TableQueue},
    },
};

/// What a reader does next.
pub enum Job {
    /// Start this table, and read its first chunk if it has any.
    Begun(Arc<TableCopy>),
    Chunk(Arc<TableCopy>, usize),
    /// Wait until the reader's next table has been created on the target.
    Later,
    None,
}

/// The chunks that no reader has taken yet.
pub struct ChunkQueue<'a> {
    context: &'a SubtaskContext,
    rules: &'a Rules,
    plan: &'a Arc<LoadPlan>,
    shown: Vec<usize>,
    /// The target tables to which several connections write concurrently.
    shared: HashSet<TableName>,
    /// Whether to use `LOAD DATA LOCAL`.
    lines: bool,
    turns: TableQueue,
    /// The started tables, each with its unassigned chunks.
    open: Vec<(Arc<TableCopy>, Range<usize>)>,
    definitions: TargetDefinitions,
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
        let (unstarted, definitions) = (TableQueue::new(&plan.tables), TargetDefinitions::new(context));
        Self {
            context,
            rules,
            plan,
            shown: progress_indexes,
            shared,
            lines: use_load_data,
            turns: unstarted,
            open: Vec::new(),
            definitions,
        }
    }

    /// Returns the next job for a reader. Only the first `created` tables of the plan exist on the target.
    ///
    /// A reader stays with its `current_table` (a progress index) or starts a new table if it can, because
    /// two writers to one table contend for index pages on the target.
    pub async fn next(
        &mut self,
        reader: usize,
        current_table: Option<usize>,
        created: usize,
    ) -> Result<Job, Failure> {
        self.open.retain(|(_, chunks)| !chunks.is_empty());
        let mut next = self.open.iter().position(|(table, _)| Some(table.index) == current_table);
        if next.is_none() {
            let (plan, queue) = (self.plan, self.turns.coming(reader));
            let available = queue.iter().take(AHEAD).take_while(|plan_index| **plan_index < created);
            self.definitions
                .read_ahead(available.map(|plan_index| &plan.tables[*plan_index].target).collect())
                .await?;
            if let Some(plan_index) = queue.front().copied() {
                if plan_index >= created {
                    return Ok(Job::Later);
                }
                queue.pop_front();
                let table = Arc::new(self.open_table(plan_index).await?);
                self.open.push((Arc::clone(&table), 1..table.table().chunks.len()));
                return Ok(Job::Begun(table));
            }
            // No table remains to be started, so help with the table that has the most chunks left.
            next = (0..self.open.len()).max_by_key(|at| self.open[*at].1.len());
        }
        let job = next.and_then(|at| {
            let (table, chunks) = &mut self.open[at];
            Some(Job::Chunk(Arc::clone(table), chunks.next()?))
        });
        Ok(job.unwrap_or(Job::None))
    }

    /// Checks that a table is compatible with its target table, and chooses how to write its rows.
    async fn open_table(&mut self, plan_index: usize) -> Result<TableCopy, Failure> {
        let table = &self.plan.tables[plan_index];
        let target = self.definitions.existing(&table.target).await?;
        usable(table.model(), &target)?;
        let mut writer = LoadWriter::with_extracted(table.model(), &target, &table.extracted)
            .map_err(|e| unwritable(table, &e))?;
        if writer.has_own_times() {
            let wanted = self.context.subtask.timezone.as_deref();
            writer = writer.at_time_zone(&self.definitions.time_zone(wanted).await?);
        }
        // Concurrent LOAD DATA statements would be serialised by the table's AUTO-INC lock.
        let contends = self.context.profile.load_data_locks
            && self.shared.contains(&table.target)
            && target.columns.iter().any(|column| column.auto_increment);
        let writers = RowWriters {
            replacing: writer.replacing(),
            replaces: table.replaces
                || self.context.subtask.loader.on_duplicate == OnDuplicate::Replace && !table.keys_later,
            lines: if self.lines && !contends && !table.has_long_rows() { writer.lines() } else { None },
            plain: writer,
        };
        Ok(TableCopy {
            plan: Arc::clone(self.plan),
            place: plan_index,
            index: self.shown[plan_index],
            writers,
            conditions: self.rules.copied_rows(table.model())?,
            left: AtomicUsize::new(table.chunks.len()),
        })
    }
}
