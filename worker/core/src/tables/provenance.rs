//! Collects the facts from which [`dm_table_state`] decides whether a target table is only a copy of its source table.
use dm_schema::TableName;
use dm_table_state::{Obstacle, TableFacts, TableRecord};
use dm_worker_db::failure::Failure;

use super::schema_tracker::SchemaTracker;
use crate::{
    context::SubtaskContext,
    guards::{Hazard, is_ignored},
    rules::Rules,
    status::SubtaskStatus,
    verification,
};

/// Reads the ledger and the history of the target tables. The caller has taken over the target.
pub async fn read_provenance(context: &SubtaskContext) -> Result<(), Failure> {
    verification::load(context).await?;
    read_history(context).await
}

/// Reads who else has written to the target tables. Another task may start at any time, so the result can become stale.
pub async fn read_history(context: &SubtaskContext) -> Result<(), Failure> {
    let mut history = (context.read_target_history)(context).await?;
    history.is_idle_side = context.writes_to_idle_side();
    history.allows_triggers = is_ignored(&context.subtask, Hazard::Triggers.item());
    *context.status.verification.history.lock() = history;
    Ok(())
}

/// Returns the known owners of rows in a target table, apart from the task's source tables, as of the last
/// [`read_history`].
pub async fn find_other_owners(
    context: &SubtaskContext,
    table: &TableName,
) -> Result<Vec<Obstacle>, Failure> {
    let records = read_records(context, table).await?;
    let history = context.status.verification.history.lock();
    let name = table.folded();

    let mut owners = Vec::new();
    if let Some(task) = history.other_tasks.get(&name) {
        owners.push(Obstacle::OtherTask(task.clone()));
    }
    if history.has_rows_of_removed_source(table) {
        owners.push(Obstacle::RemovedSource);
    }
    if history.shared_targets.contains(&name.quoted())
        && !records.iter().any(|record| record.was_merged_from_empty)
    {
        owners.push(Obstacle::RowsBeforeLoad);
    }
    owners.extend(records.iter().find_map(TableRecord::row_obstacle));
    Ok(owners)
}

/// Returns the facts of `targets` that a replicated DDL statement needs, read from the target now.
pub async fn read_facts_for_ddl(
    context: &SubtaskContext,
    targets: &[TableName],
) -> Result<Vec<TableFacts>, Failure> {
    let origins = (context.read_other_origins)(context, Some(&Vec::from_iter(targets))).await?;
    let mut all = Vec::new();
    for table in targets {
        let mut facts = TableFacts::new(table);
        facts.extend(origins.get(&table.folded()).cloned());

        let records = read_records(context, table).await?;
        facts.extend(records.iter().filter_map(TableRecord::row_obstacle));
        if records.iter().any(TableRecord::has_ignored_deletes) {
            facts.extend([Obstacle::KeptRows("a filter has ignored a DELETE of its rows".to_owned())]);
        }
        all.push(facts);
    }
    Ok(all)
}

/// Returns what the task's sources have recorded about a target table.
async fn read_records(context: &SubtaskContext, table: &TableName) -> Result<Vec<TableRecord>, Failure> {
    // Only the sources of a merged table need each other's records, so a task with one source uses its own ledger.
    if !context.other_subtasks.is_empty() {
        return verification::stored_records(context, table).await;
    }
    verification::load(context).await?;
    Ok(Vec::from_iter(context.status.verification.read(|ledger| ledger.record(table).cloned())))
}

/// The settings of a task that decide which rows its target tables get.
#[derive(Clone, Copy)]
pub struct Provenance<'a> {
    pub status: &'a SubtaskStatus,
    pub rules: &'a Rules,
    pub merges_shards: bool,
}

impl Provenance<'_> {
    /// Returns the facts of the table `target`, as of the last [`read_provenance`].
    pub fn facts(&self, source: &TableName, target: &TableName, has_other_writers: bool) -> TableFacts {
        let rules = self.rules;
        let filters_rows = !rules.keeps_all_rows(source)
            || !rules.selects_for_load(source)
            || rules.filters_row_removal(source);

        let mut facts = self.status.verification.read(|ledger| ledger.facts(target));
        facts.add_if(has_other_writers, Obstacle::SeveralWriters);
        facts.add_if(rules.events.can_filter_table(&source.schema, &source.table), Obstacle::EventFilter);
        self.status.verification.history.lock().add_to(&mut facts);
        facts.add_if(self.merges_shards && rules.routes_to(target), Obstacle::DroppedShards);
        facts.add_if(filters_rows, Obstacle::RowFilter);
        facts
    }
}

impl SchemaTracker {
    /// Returns the facts of the table `target`, whose writers are those at the stream's position.
    pub fn table_facts(
        &self,
        status: &SubtaskStatus,
        source: &TableName,
        target: &TableName,
    ) -> Result<TableFacts, Failure> {
        let rules = &self.rules;
        let folded = target.folded();

        let is_routed_here =
            |name: &TableName| matches!(rules.target_of(name), Ok(Some(to)) if to.folded() == folded);
        let has_other_shard =
            rules.routes_to(target) && self.known_names().filter(|name| *name != source).any(is_routed_here);
        let has_other_writers =
            has_other_shard || self.others_write_to(target) || !rules.extracted_columns(source)?.is_empty();

        let provenance = Provenance { status, rules, merges_shards: self.merges_shards };
        Ok(provenance.facts(source, target, has_other_writers))
    }
}
