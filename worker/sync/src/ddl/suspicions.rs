//! Finds what a task with `auto-repair` must verify after a DDL statement.
use dm_schema::{
    Generated, TableName,
    alter_table::PartitionOperation,
    ddl::{DdlKind, DdlStatement},
};
use dm_table_state::Obstacle;
use dm_worker_core::{
    added::{changed_tables, moves_partition},
    status::SubtaskStatus,
    tables::SchemaTracker,
    verification::{RowEffect, Suspicion, TableEvent},
};
use dm_worker_db::failure::Failure;

use super::{
    facts::{Facts, RuleError},
    plan::{Plan, step_table},
    table_events::table_events,
};

/// Returns whether the task may heal every table of a statement.
pub(super) fn can_heal(
    status: &SubtaskStatus,
    catalog: &SchemaTracker,
    parts: &[DdlStatement],
) -> Result<bool, Failure> {
    let tables = changed_tables(&catalog.rules, parts);
    for source in &tables {
        let Some(target) = catalog.rules.target_of(source)? else { continue };
        if !catalog.table_facts(status, source, &target)?.may_heal() {
            return Ok(false);
        }
    }
    Ok(!tables.is_empty())
}

/// Returns the events that copy the obstacles of renamed tables into the ledger, whose records follow a rename. The
/// task's history knows only the old names, so the tables would otherwise lose their protection.
pub(super) fn inherited_exclusions(
    status: &SubtaskStatus,
    catalog: &SchemaTracker,
    parts: &[DdlStatement],
) -> Result<Vec<TableEvent>, Failure> {
    let mut events = Vec::new();
    for source in parts.iter().filter(|part| part.new_name.is_some()).filter_map(DdlStatement::subject) {
        let Some(target) = catalog.rules.target_of(source)? else { continue };
        for obstacle in catalog.table_facts(status, source, &target)?.obstacles() {
            if obstacle.concerns_rows() {
                events.push(TableEvent::HasForeignRows(target.clone(), obstacle.to_string()));
            } else if *obstacle == Obstacle::EventFilter {
                events.push(TableEvent::HasForeignDefinition(target.clone(), obstacle.to_string()));
            }
        }
    }
    Ok(events)
}

/// Returns a suspicion for each table that exists after a statement. The target must still have its previous tables.
pub(super) fn suspect_tables(
    facts: &Facts<'_>,
    plan: &Plan,
    parts: &[DdlStatement],
) -> Result<Vec<TableEvent>, RuleError> {
    let rules = &facts.catalog.rules;
    let risks = table_events(facts, plan)?;

    let mut events = Vec::new();
    for part in parts.iter().filter(|part| !matches!(part.kind, DdlKind::DropTable | DdlKind::TruncateTable))
    {
        for source in changed_tables(rules, std::slice::from_ref(part)) {
            let Some(target) = rules.target_of(&source)? else { continue };
            // MySQL logs CREATE TABLE IF NOT EXISTS even for an existing table, and applications run it whenever they
            // start. So a table that the target already has is not suspected.
            let may_be_void =
                part.if_not_exists && matches!(part.kind, DdlKind::CreateTable | DdlKind::CreateTableLike);
            if may_be_void && facts.target_create_table(&target, None)?.is_some() {
                continue;
            }

            let name_before = match part.subject() {
                Some(old) if part.new_name.is_some() && plan.swapped.is_none() => old,
                _ => &source,
            };
            let risk = risks.iter().find_map(|event| match event {
                TableEvent::Risk(table, reason) if *table == target => Some(reason),
                _ => None,
            });
            let suspicion = match plan.doubt.as_ref().or(risk) {
                Some(reason) if removes_rows(part) => Suspicion::of_rows(reason, RowEffect::Removal),
                Some(reason) => Suspicion::of_rows(reason, RowEffect::Keys),
                None => suspicion_without_risk(facts, part, name_before)?,
            };

            let suspicion = Suspicion {
                concerns_definition: true,
                concerns_references: part.new_name.is_some(),
                ..suspicion
            };
            events.push(TableEvent::Suspect(target, suspicion));
        }
    }
    Ok(events)
}

/// Returns the events for the MEMORY tables that a plan truncates because a restart has emptied them on the source.
/// The source logs that TRUNCATE at the commit of a transaction, but new rows of a MEMORY table at once. The TRUNCATE
/// may therefore follow new rows in the binlog, and remove them on the target.
pub(super) fn late_truncate_risks(plan: &Plan, heals: bool) -> Vec<TableEvent> {
    let reason = "the source may have logged new rows of the MEMORY table before its emptying by a restart";
    let event = |table| {
        if heals {
            TableEvent::Suspect(table, Suspicion::of_rows(reason, RowEffect::Keys))
        } else {
            TableEvent::Risk(table, reason.to_owned())
        }
    };
    plan.steps.iter().filter_map(step_table).map(event).collect()
}

fn suspicion_without_risk(
    facts: &Facts<'_>,
    part: &DdlStatement,
    before: &TableName,
) -> Result<Suspicion, RuleError> {
    Ok(match part.kind {
        DdlKind::CreateTable | DdlKind::CreateTableLike => {
            Suspicion::of_rows("the table was created", RowEffect::Keys)
        }
        DdlKind::AlterTable if moves_partition(part) && facts.table_before(before)?.is_none() => {
            Suspicion::of_rows("the table was created from a partition", RowEffect::Keys)
        }
        DdlKind::AlterTable | DdlKind::CreateIndex | DdlKind::DropIndex
            if !removes_rows(part) && has_stored_columns(facts, before)? =>
        {
            Suspicion::of_rows("DDL may have computed its generated columns again", RowEffect::Keys)
        }
        _ => Suspicion::of_definition("DDL has changed its definition"),
    })
}

fn has_stored_columns(facts: &Facts<'_>, table: &TableName) -> Result<bool, RuleError> {
    let model = facts.table_before(table)?;
    Ok(model.is_some_and(|model| model.columns.iter().any(|column| column.generated == Generated::Stored)))
}

/// Returns whether an ALTER TABLE can remove rows without logging them.
pub fn removes_rows(part: &DdlStatement) -> bool {
    part.ignores_duplicates()
        || moves_partition(part)
        || matches!(part.partition_operation(), Some(PartitionOperation::Drop | PartitionOperation::Truncate))
}
