//! Pre-check of the task's `transform`: the rules by which the target's tables differ from the source's.
//!
//! The item cannot be ignored, because a rule that does not apply exactly would leave wrong or excluded data on the
//! target.
mod advice;
mod applicability;
mod conditions;
mod existing;
mod foreign_keys;
mod latin1;
mod leftovers;
mod plan;
pub(crate) mod stored_rules;
mod tables;
mod text_references;

use dm_schema::TableName;
use dm_worker_core::{rules::Rules, translation::definition_dialect};
use dm_worker_db::{failure::Failure, problem::Problem};

pub(crate) use self::advice::AlterRules;
use self::tables::{SourceTable, read_source_tables};
use crate::{
    context::{CheckContext, Route},
    items::CheckItems,
};

pub(crate) const ITEM: &str = "transform";

/// Checks the rules against the migrated tables, whose names are in `routes`.
pub(crate) async fn check_transform(
    context: &mut CheckContext<'_>,
    rules: &Rules,
    routes: &[Route],
    items: &mut CheckItems,
) {
    // A reverse task creates no table by these rules, and its forward task has passed the checks below.
    let config = rules.transform.config();
    if config.is_empty() || config.is_reversed {
        return;
    }

    let tables = match read_source_tables(context, routes).await {
        Ok(tables) => tables,
        Err(failure) => return items.fail(ITEM, &failure),
    };

    items.list_mut().extend(check_new_rules(context, rules, &tables));
    if context.is_new {
        items.pass_with_message(plan::ITEM, plan::describe_plan(rules, &tables));
        if let Err(failure) = Box::pin(check_definitions(context, rules, &tables, items)).await {
            items.fail(ITEM, &failure);
        }
        Box::pin(text_references::check_text_references(context, rules, &tables, items)).await;
    }

    match Box::pin(conditions::check_conditions(context, rules, &tables)).await {
        Ok(problems) => items.list_mut().extend(problems),
        Err(failure) => items.fail(ITEM, &failure),
    }

    // These checks query the source's rows.
    latin1::check_latin1(context, rules, &tables, items).await;
}

/// Checks the tables whose rules no earlier run has used. The source may have dropped what the other rules name.
fn check_new_rules(context: &CheckContext<'_>, rules: &Rules, tables: &[SourceTable]) -> Vec<Problem> {
    let is_new = |name: &TableName| context.is_rule_new(name);
    if !tables.iter().any(|table| is_new(&table.model.name)) {
        return Vec::new();
    }

    let dialect = definition_dialect(context.servers.source.flavor, context.servers.profile);
    let mut problems = Vec::new();
    problems.extend(applicability::check_tables(rules, &dialect, tables, is_new));
    problems.extend(leftovers::check_leftovers(rules, tables, is_new));
    problems.extend(foreign_keys::check_foreign_keys(rules, tables, is_new));
    problems.extend(foreign_keys::check_text_cascades(rules, tables, is_new));
    problems
}

/// Runs the checks of a new task that need only definitions.
async fn check_definitions(
    context: &mut CheckContext<'_>,
    rules: &Rules,
    tables: &[SourceTable],
    items: &mut CheckItems,
) -> Result<(), Failure> {
    let CheckContext { subtask, other_subtasks, servers, .. } = *context;
    let dialect = definition_dialect(servers.source.flavor, servers.profile);

    let problems = items.list_mut();
    problems.extend(applicability::check_named_tables(subtask, !other_subtasks.is_empty(), rules, tables));
    problems.extend(applicability::check_collation(rules, servers.profile));
    problems.extend(applicability::check_routes(rules, other_subtasks, tables)?);

    problems.extend(existing::check_existing_tables(context.target, rules, &dialect, tables).await?);
    problems.extend(existing::check_existing_databases(context, rules).await?);
    Ok(())
}
