//! Pre-check that the expression filters can be evaluated on the source's current tables.
use dm_proto::{config::SubtaskConfig, error::Scope};
use dm_schema::TableName;
use mysql_async::Conn;

use super::{Items, columns::definition};
use crate::{failure::Failure, rules::Rules};

const RULES: &str = "rules";

/// Fails the item for an expression filter that does not fit its table's columns, and warns about a filter
/// that names no replicated table.
///
/// A task that `resumes` from a checkpoint only gets a warning, because it may still read rows from before
/// the table was altered.
pub async fn check(
    subtask: &SubtaskConfig,
    resumes: bool,
    rules: &Rules,
    pairs: &[(TableName, TableName)],
    source: &mut Conn,
    items: &mut Items,
) {
    for filter in &subtask.expressions {
        let rule = format!("expression-filter `{}`", filter.name);
        if pairs.iter().any(|(name, _)| rules.expressions.about(name).any(|n| n == filter.name)) {
            items.used(RULES, rule);
        } else {
            items.warn(
                RULES,
                format!(
                    "source {}: {rule}: {}.{} is not a replicated table of the source",
                    subtask.source_id, filter.schema, filter.table
                ),
                "Check the filter's schema and table. The filter also applies to a table that is created \
                 later.",
            );
            items.of_rule(rule);
        }
    }
    for (name, _) in pairs.iter().filter(|(name, _)| rules.expressions.about(name).next().is_some()) {
        if let Err(failure) = bind(rules, name, source).await {
            match resumes {
                true => items.warn(
                    RULES,
                    failure.error.message.clone(),
                    "The task resumes with the previous columns, and stops at the table's first row after \
                     the schema change.",
                ),
                false => items.fail(RULES, &failure),
            }
        }
    }
}

/// Checks that the expression filters of a table can be bound to its current columns.
async fn bind(rules: &Rules, name: &TableName, source: &mut Conn) -> Result<(), Failure> {
    let Some(model) = definition(source, name, Scope::Upstream).await? else { return Ok(()) };
    rules.expressions.bind(&model.renamed(name.clone())).map(drop)
}
