//! Pre-checks of the expression filters: whether they can be evaluated for the source's tables as they are now.
use dm_proto::{config::SubtaskConfig, error::Scope};
use dm_schema::TableName;
use mysql_async::Conn;

use super::{Items, columns::definition};
use crate::{failure::Failure, rules::Rules};

const RULES: &str = "rules";

/// Fails for an expression that does not go with its table's columns, warns of one that names no replicated table. A task that
/// `goes_on` from where it stopped may have to read rows from before the table was altered: it is only warned.
pub async fn check(
    subtask: &SubtaskConfig,
    goes_on: bool,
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
                    "source {}: {rule}: {}.{} is no replicated table of the source",
                    subtask.source_id, filter.schema, filter.table
                ),
                "Please check its schema and table; it counts for a table that is created later.",
            );
            items.of_rule(rule);
        }
    }
    for (name, _) in pairs.iter().filter(|(name, _)| rules.expressions.about(name).next().is_some()) {
        if let Err(failure) = bind(rules, name, source).await {
            match goes_on {
                true => items.warn(
                    RULES,
                    failure.error.message.clone(),
                    "The task reads on with the columns of before; it stops at the table's first row after the change.",
                ),
                false => items.fail(RULES, &failure),
            }
        }
    }
}

async fn bind(rules: &Rules, name: &TableName, source: &mut Conn) -> Result<(), Failure> {
    let Some(model) = definition(source, name, Scope::Upstream).await? else { return Ok(()) };
    rules.expressions.bind(&model.renamed(name.clone())).map(drop)
}
