//! Hands the chunks of a plan out to its readers.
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
    /// The first chunk of this table, if it has any.
    Begun(Arc<TableCopy>),
    Chunk(Arc<TableCopy>, usize),
    /// Its next table is not yet there at the target.
    Later,
    None,
}

/// The chunks that are left.
pub struct ChunkQueue<'a> {
    context: &'a SubtaskContext,
    rules: &'a Rules,
    plan: &'a Arc<LoadPlan>,
    /// Each table's index in the progress.
    shown: Vec<usize>,
    /// Tables of the target into which several connections write at once.
    shared: HashSet<TableName>,
    /// The target takes `LOAD DATA LOCAL`.
    lines: bool,
    /// Tables of which nothing is read yet.
    turns: TableQueue,
    open: Vec<(Arc<TableCopy>, Range<usize>)>,
    definitions: TargetDefinitions,
}

impl<'a> ChunkQueue<'a> {
    pub fn new(
        context: &'a SubtaskContext,
        rules: &'a Rules,
        plan: &'a Arc<LoadPlan>,
        shown: Vec<usize>,
        shared: HashSet<TableName>,
        lines: bool,
    ) -> Self {
        let (turns, definitions) = (TableQueue::new(&plan.tables), TargetDefinitions::new(context));
        Self { context, rules, plan, shown, shared, lines, turns, open: Vec::new(), definitions }
    }

    /// For a reader that has read from the table with the index `of`. It stays at it, or gets one of its own: two that write into one
    /// table wait for each other at the target, in the pages of its keys. The plan's first tables are `created`.
    pub async fn next(&mut self, reader: usize, of: Option<usize>, created: usize) -> Result<Job, Failure> {
        self.open.retain(|(_, chunks)| !chunks.is_empty());
        let mut next = self.open.iter().position(|(table, _)| Some(table.index) == of);
        if next.is_none() {
            let (plan, coming) = (self.plan, self.turns.coming(reader));
            let there = coming.iter().take(AHEAD).take_while(|place| **place < created);
            self.definitions.read_ahead(there.map(|place| &plan.tables[*place].target).collect()).await?;
            if let Some(place) = coming.front().copied() {
                if place >= created {
                    return Ok(Job::Later);
                }
                coming.pop_front();
                let table = Arc::new(self.open_table(place).await?);
                self.open.push((Arc::clone(&table), 1..table.table().chunks.len()));
                return Ok(Job::Begun(table));
            }
            // To help where most is left.
            next = (0..self.open.len()).max_by_key(|at| self.open[*at].1.len());
        }
        let job = next.and_then(|at| {
            let (table, chunks) = &mut self.open[at];
            Some(Job::Chunk(Arc::clone(table), chunks.next()?))
        });
        Ok(job.unwrap_or(Job::None))
    }

    async fn open_table(&mut self, place: usize) -> Result<TableCopy, Failure> {
        let table = &self.plan.tables[place];
        let target = self.definitions.existing(&table.target).await?;
        usable(table.model(), &target)?;
        let mut writer = LoadWriter::with_extracted(table.model(), &target, &table.extracted)
            .map_err(|e| unwritable(table, &e))?;
        if writer.has_own_times() {
            let wanted = self.context.subtask.timezone.as_deref();
            writer = writer.at_time_zone(&self.definitions.time_zone(wanted).await?);
        }
        // Lines would take turns at the table's AUTO-INC lock, with one core at work.
        let takes_turns = self.context.profile.load_data_locks
            && self.shared.contains(&table.target)
            && target.columns.iter().any(|column| column.auto_increment);
        let writers = RowWriters {
            replacing: writer.replacing(),
            replaces: table.replaces
                || self.context.subtask.loader.on_duplicate == OnDuplicate::Replace && !table.keys_later,
            lines: if self.lines && !takes_turns && !table.has_long_rows() { writer.lines() } else { None },
            plain: writer,
        };
        Ok(TableCopy {
            plan: Arc::clone(self.plan),
            place,
            index: self.shown[place],
            writers,
            conditions: self.rules.copied_rows(table.model())?,
            left: AtomicUsize::new(table.chunks.len()),
        })
    }
}
