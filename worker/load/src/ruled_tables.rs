//! Refuses the tables to which the task's `transform` does not apply exactly. The pre-check reports the same, but a
//! table can change after it, and a task can gain tables later.
use dm_proto::{
    config::TableTransform,
    error::{Code, Scope},
};
use dm_schema::{TableName, reshape::ForeignKeyMismatch};
use dm_worker_core::{
    context::SubtaskContext,
    rules::{Rules, TEXT_CASCADES_ADVICE},
    target_server::TargetCatalog,
    translation::definition_dialect,
};
use dm_worker_db::{catalog::Occupancy, failure::Failure, source::connect_for_scan};

use crate::{
    overwrite::TargetWriters,
    plan::{LoadPlan, LoadTable, PREFETCH_TABLES, plan_current_tables},
};

/// Fails for the first table of the plan whose copy would not be the result of its rules. `occupancies` has an entry for
/// each table.
pub(crate) async fn check_ruled_tables(
    context: &SubtaskContext,
    rules: &Rules,
    plan: &LoadPlan,
    writers: &TargetWriters,
    occupancies: &[Occupancy],
) -> Result<(), Failure> {
    let mut existing = Vec::new();
    for (table, occupancy) in plan.tables.iter().zip(occupancies) {
        if !rules.transform.applies_to(&table.source) {
            continue;
        }

        rules.transform.check_table(&table.source, &table.definition.create)?;
        if !table.values.extracted.is_empty() || !writers.is_sole_writer(&table.source, &table.target) {
            return Err(merged_table_error(table));
        }
        let has_condition = rules.transform.bind_condition(table.model())?.is_some();
        if has_condition && *occupancy == Occupancy::HasRows {
            return Err(existing_rows_error(table));
        }
        if *occupancy != Occupancy::Missing {
            existing.push(table);
        }
    }

    let dialect = definition_dialect(context.identity.flavor, &context.profile);
    let mut catalog = TargetCatalog::new(context);
    for batch in existing.chunks(PREFETCH_TABLES) {
        catalog.prefetch_definitions(batch.iter().map(|table| &table.target).collect()).await?;
        for table in batch {
            let Some(actual) = catalog.read_model(&table.target).await? else { continue };
            let missing =
                rules.transform.rule_for(&table.source).missing_results(table.model(), &actual, &dialect);
            if !missing.is_empty() {
                return Err(missing_results_error(table, &missing));
            }
        }
    }
    Ok(())
}

/// Fails if the rules give the two ends of a foreign key of the plan different types. MariaDB creates such a key without
/// an error if the child precedes its parent, and then finds no parent row through it.
pub(crate) async fn check_foreign_key_ends(
    context: &SubtaskContext,
    rules: &Rules,
    plan: &LoadPlan,
) -> Result<(), Failure> {
    let has_own_rules = |name: &TableName| rules.transform.rule_for(name).has_table_rules();
    let mut parents = Vec::new();
    for table in &plan.tables {
        for key in &table.model().foreign_keys {
            let schema = key.parent_schema.as_ref().unwrap_or(&table.source.schema);
            let parent = TableName::new(schema, &key.parent_table);
            let may_miss_rows = key.cascades && rules.transform.rule_for(&table.source).charset().is_some();
            if may_miss_rows || has_own_rules(&table.source) || has_own_rules(&parent) {
                parents.push(parent);
            }
        }
    }
    if parents.is_empty() {
        return Ok(());
    }

    // A table that is added or rebuilt can reference a parent that an earlier load has copied.
    parents.retain(|parent| plan.tables.iter().all(|table| table.source != *parent));
    let mut earlier = LoadPlan::default();
    if !parents.is_empty() {
        earlier = plan_current_tables(&mut connect_for_scan(&context.source).await?, rules, &parents).await?;
    }

    let tables = plan.tables.iter().chain(&earlier.tables);
    match rules.transform.find_foreign_key_mismatch(tables.map(LoadTable::model)) {
        Some(mismatch) => Err(foreign_key_error(context, mismatch)),
        None => Ok(()),
    }
}

fn foreign_key_error(context: &SubtaskContext, mismatch: ForeignKeyMismatch) -> Failure {
    let message = format!("a foreign key would not work on the target: {}", mismatch.description);
    let failure = Failure::new(Code::TransformRefused, message);
    if mismatch.misses_rows {
        return failure.workaround(TEXT_CASCADES_ADVICE);
    }
    let Some((table, clause)) = mismatch.remedy else { return failure };

    let rule = TableTransform {
        schema: table.schema,
        table: table.table,
        alter: vec![clause],
        ..TableTransform::default()
    };
    failure
        .workaround(format!("Stop the task, and start it again with {}.", rule.spelled_for(&context.subtask)))
}

fn merged_table_error(table: &LoadTable) -> Failure {
    let LoadTable { source, target, .. } = table;
    let message =
        format!("cannot apply the task's rules to {source}: routes merge other tables into {target}");
    Failure::new(Code::TransformRefused, message)
        .workaround("Migrate the merged tables with a separate task that has no such rules.")
}

fn existing_rows_error(table: &LoadTable) -> Failure {
    let LoadTable { source, target, .. } = table;
    let message =
        format!("cannot apply the row condition of {source}: table {target} on the target already has rows");
    Failure::new(Code::TransformRefused, message)
        .scope(Scope::Downstream)
        .workaround(format!("Empty or drop {target} on the target, then run `resume-task`."))
}

fn missing_results_error(table: &LoadTable, missing: &[String]) -> Failure {
    let target = &table.target;
    let message =
        format!("table {target} on the target does not follow the task's rules: {}", missing.join("; "));
    Failure::new(Code::TransformRefused, message).scope(Scope::Downstream).workaround(format!(
        "Alter {target} on the target, or drop it so that the task creates it, then run `resume-task`."
    ))
}
