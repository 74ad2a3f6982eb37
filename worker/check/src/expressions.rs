//! Pre-check that the expression filters can be evaluated on the source's current tables.
use dm_proto::{config::SubtaskConfig, error::Scope};
use dm_schema::TableName;
use dm_worker_core::rules::Rules;
use dm_worker_db::failure::Failure;
use mysql_async::Conn;

use super::{CheckItems, columns::read_table_model};

const RULES_ITEM: &str = "rules";

/// Fails the item for an expression filter that does not fit its table's columns, and warns about a filter
/// that names no replicated table.
///
/// A task that `resumes` from a checkpoint only gets a warning, because it may still read rows from before
/// the table was altered.
pub async fn check_expression_filters(
    subtask: &SubtaskConfig,
    resumes: bool,
    rules: &Rules,
    pairs: &[(TableName, TableName)],
    source: &mut Conn,
    items: &mut CheckItems,
) {
    for filter in &subtask.expressions {
        let rule = format!("expression-filter `{}`", filter.name);
        if pairs.iter().any(|(name, _)| rules.expressions.filter_names(name).any(|n| n == filter.name)) {
            items.mark_rule_used(RULES_ITEM, rule);
        } else {
            items.warn(
                RULES_ITEM,
                format!(
                    "source {}: {rule}: {}.{} is not a replicated table of the source",
                    subtask.source_id, filter.schema, filter.table
                ),
                "Check the filter's schema and table. The filter also applies to a table that is created \
                 later.",
            );
            items.set_last_rule(rule);
        }
    }
    for (name, _) in pairs.iter().filter(|(name, _)| rules.expressions.filter_names(name).next().is_some()) {
        if let Err(failure) = check_table_expressions(rules, name, source).await {
            match resumes {
                true => items.warn(
                    RULES_ITEM,
                    failure.error.message.clone(),
                    "The task resumes with the previous columns, and stops at the table's first row after \
                     the schema change.",
                ),
                false => items.fail(RULES_ITEM, &failure),
            }
        }
    }
}

/// Checks that the expression filters of a table can be bound to its current columns.
async fn check_table_expressions(rules: &Rules, name: &TableName, source: &mut Conn) -> Result<(), Failure> {
    let Some(model) = read_table_model(source, name, Scope::Upstream).await? else { return Ok(()) };
    rules.expressions.bind(&model.renamed(name.clone())).map(drop)
}
