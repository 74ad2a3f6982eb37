//! Replicates `CREATE TABLE ... LIKE` a table that is not migrated, and that the target therefore lacks. A
//! template with other rules than the new table is treated in the same way, because its copy has the wrong definition.
//!
//! The task tracks no definitions of excluded tables. The source's current definition of the new table, or of the
//! template, serves instead if the binlog shows that no statement has changed it since.
use dm_proto::error::Code;
use dm_schema::{
    SqlMode, TableName,
    ddl::{DdlKind, DdlStatement, parse},
};
use dm_target::strip_auto_increment;
use dm_worker_core::{
    checkpoint::StoredTable,
    rules::Rules,
    translation::{DEFINITION_SESSION, definition_dialect, target_definition},
};
use dm_worker_db::failure::Failure;

use crate::ddl::{
    facts::{Facts, RuleError},
    plan::{Plan, PlanNote, step_table},
    table_events::has_words,
    transform::failures::unproven_result,
};

/// Replaces the step of a `CREATE TABLE ... LIKE` an excluded table with the CREATE TABLE that a load would execute.
/// Fails if the definition is unknown and the target has no table with the template's name.
pub(super) fn expand_excluded_template(
    facts: &Facts<'_>,
    plan: &mut Plan,
    parts: &[DdlStatement],
) -> Result<(), RuleError> {
    let ([part], [step]) = (parts, plan.steps.as_mut_slice()) else { return Ok(()) };
    let (DdlKind::CreateTableLike, [table, template]) = (part.kind, part.tables.as_slice()) else {
        return Ok(());
    };
    let rules = &facts.catalog.rules;
    let rule = rules.transform.rule_for(table);
    let is_migrated = rules.target_of(template)?.is_some();
    let has_same_rule = rule == rules.transform.rule_for(template)
        && rules.reversed_rule_of(table)? == rules.reversed_rule_of(template)?;
    if omits_data(rules, template) && !omits_data(rules, table) {
        let text = format!(
            "the rules of {template} do not apply to the new table, whose rows are copied completely"
        );
        plan.notes.push(PlanNote::warning(part.canonical(), text));
    }
    if is_migrated && has_same_rule {
        return Ok(());
    }
    let Some(target) = step_table(step) else { return Ok(()) };

    if facts.target_create_table(&target, None)?.is_some() {
        if facts.catalog.is_merged(&target) {
            // The shard coordinator compares a new shard with the merged table.
            return Ok(());
        }
        if part.if_not_exists {
            // The target has nothing to create, but would fail for the missing template, so the step is removed.
            plan.steps.clear();
            return Ok(());
        }
    }

    let Some(create) = definition_at_creation(facts, table, template)? else {
        if !rule.is_identity() || !rules.transform.rule_for(template).is_identity() {
            let reason = format!("the source's current tables do not show which definition {template} had");
            return Err(unproven_result(rules, table, &reason)?.into());
        }
        if is_migrated || facts.target_create_table(template, None)?.is_some() {
            return Ok(());
        }
        return Err(unknown_definition_error(table, template).into());
    };

    let head = if part.is_create_or_replace() {
        "CREATE OR REPLACE TABLE "
    } else if part.if_not_exists {
        "CREATE TABLE IF NOT EXISTS "
    } else {
        "CREATE TABLE "
    };
    let dialect = definition_dialect(facts.source.flavor, facts.target);
    let sql = target_definition(&create, table, &target, rules, &dialect)?;
    step.sql = sql.replacen("CREATE TABLE ", head, 1).into_bytes();
    step.session = DEFINITION_SESSION.map(str::to_owned).to_vec();
    plan.pending.after.retain(|stored| stored.name() != *table);
    plan.pending.after.push(StoredTable::from_create(table, create));
    Ok(())
}

/// Returns whether the target lacks rows or columns of a table.
fn omits_data(rules: &Rules, table: &TableName) -> bool {
    let transform = &rules.transform;
    transform.condition_for(table).is_some() || !transform.rule_for(table).excluded_columns().is_empty()
}

/// Returns the definition that `table` had when it was created, or `None` if the source no longer shows it.
///
/// Each definition is read before the binlog, so that no statement in between goes unnoticed.
fn definition_at_creation(
    facts: &Facts<'_>,
    table: &TableName,
    template: &TableName,
) -> Result<Option<String>, RuleError> {
    let keeps_definition =
        |parts: &[DdlStatement]| parts.iter().all(|part| part.kind == DdlKind::TruncateTable);
    if let Some(create) = facts.source_create_table(table)?
        && facts.later_ddl(table)?.is_some_and(keeps_definition)
    {
        return Ok(Some(strip_auto_increment(create)));
    }

    // The account may have no privilege on an excluded table, so the template is read only if the source lists it.
    if !facts.source_table_names()?.contains(template) {
        return Ok(None);
    }
    let Some(create) = facts.source_create_table(template)? else { return Ok(None) };
    // LIKE omits foreign keys and directories, and MySQL gives CHECK constraints new names. A template with any of
    // these therefore does not show the new table's definition.
    let is_copied_exactly = !has_words(create, &["CONSTRAINT"]) && !has_words(create, &["DIRECTORY"]);
    if !is_copied_exactly || !facts.unapplied_ddl(template)?.is_some_and(keeps_definition) {
        return Ok(None);
    }

    let parsed =
        parse(&strip_auto_increment(create), SqlMode::default(), &template.schema).unwrap_or_default();
    let rename = |name: &TableName| if name == template { table.clone() } else { name.clone() };
    Ok(parsed.first().map(|definition| definition.rewrite(rename)))
}

fn unknown_definition_error(table: &TableName, template: &TableName) -> Failure {
    let message = format!(
        "cannot create {table} on the target: its template {template} is not migrated, and the source's current tables \
         do not show which definition it had"
    );
    Failure::new(Code::TargetTableMissing, message).workaround(format!(
        "Use binlog replace to replace the statement with a CREATE TABLE {table} that has the columns and keys which \
         {template} had at this position."
    ))
}
