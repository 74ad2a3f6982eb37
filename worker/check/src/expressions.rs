//! Pre-check that the expression filters can be evaluated on the source's current tables.
use dm_proto::{config::SubtaskConfig, error::Scope};
use dm_schema::TableName;
use dm_worker_core::rules::Rules;
use dm_worker_db::failure::Failure;
use mysql_async::Conn;

use crate::{columns::read_table_model, context::Route, items::CheckItems};

const RULES_ITEM: &str = "rules";

/// Fails the item for an expression filter that does not fit its table's columns, and warns about a filter
/// that names no replicated table.
///
/// A task that `resumes` from a checkpoint only gets a warning, because it may still read rows from before
/// the table was altered.
pub(crate) async fn check_expression_filters(
    subtask: &SubtaskConfig,
    resumes: bool,
    rules: &Rules,
    routes: &[Route],
    source: &mut Conn,
    items: &mut CheckItems,
) {
    for filter in &subtask.expressions {
        let rule = format!("expression-filter `{}`", filter.name);
        let is_used = routes
            .iter()
            .any(|route| rules.expressions.filter_names(&route.source).any(|name| name == filter.name));
        if is_used {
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

    for route in routes {
        let has_filters = rules.expressions.filter_names(&route.source).next().is_some();
        if has_filters && let Err(failure) = check_table_expressions(rules, &route.source, source).await {
            if resumes {
                items.warn(
                    RULES_ITEM,
                    failure.error.message.clone(),
                    "The task resumes with the previous columns, and stops at the table's first row after \
                     the schema change.",
                );
            } else {
                items.fail(RULES_ITEM, &failure);
            }
        }
    }
}

/// Checks that the expression filters of a table can be bound to its current columns.
async fn check_table_expressions(rules: &Rules, name: &TableName, source: &mut Conn) -> Result<(), Failure> {
    let Some(model) = read_table_model(source, name, Scope::Upstream).await? else { return Ok(()) };
    rules.expressions.bind(&model.renamed(name.clone())).map(drop)
}
