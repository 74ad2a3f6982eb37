//! Pre-check that the expression filters and `where` can be evaluated on the source's current tables.
use dm_dial::{ServerErrorClass, classify_server_error, error_number::ER_TABLEACCESS_DENIED_ERROR};
use dm_proto::{
    config::{SubtaskConfig, TaskMode},
    error::{Code, Scope},
};
use dm_schema::TableName;
use dm_worker_core::rules::Rules;
use dm_worker_db::failure::{Failure, from_mysql};
use mysql_async::Conn;

use crate::{
    catalog_cache::{CatalogCache, READ_BATCH_SIZE},
    columns::read_table_model,
    context::Route,
    items::{CheckItems, format_entries},
};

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

/// Fails the item if the source rejects `where` for one of the `tables` that the task copies.
pub(crate) async fn check_where(
    subtask: &SubtaskConfig,
    rules: &Rules,
    tables: &[TableName],
    source: &mut Conn,
    items: &mut CheckItems,
) {
    let Some(condition) = rules.where_condition() else { return };
    if !matches!(subtask.task_mode, TaskMode::All | TaskMode::Full | TaskMode::Dump) {
        return;
    }

    let copied = tables.iter().filter(|table| matches!(rules.load_target_of(table), Ok(Some(_))));
    let conditions = Vec::from_iter(copied.map(|table| (table, condition.clone())));
    match find_rejected_conditions(source, &conditions).await {
        Ok(rejected) => items.require(RULES_ITEM, rejected.is_empty(), || {
            let message = format!("the source rejects the task's `where` for {}", format_entries(&rejected));
            Failure::new(Code::CheckFailed, message).scope(Scope::Upstream).workaround(
                "`where` in `mydumpers` applies to every copied table. Correct it, exclude these tables, or give \
                 single tables a `where` in `transform.tables` instead.",
            )
        }),
        Err(failure) => items.fail(RULES_ITEM, &failure),
    }
}

/// Works like [`check_where`] for a task that only writes dump files.
pub(crate) async fn check_where_of_dump(subtask: &SubtaskConfig, source: &mut Conn, items: &mut CheckItems) {
    // The dump reports invalid rules when it starts.
    let Ok(rules) = Rules::new(subtask) else { return };
    if rules.where_condition().is_none() {
        return;
    }

    match CatalogCache::default().list_tables(source).await {
        Ok(tables) => check_where(subtask, &rules, &tables, source, items).await,
        Err(failure) => items.fail(RULES_ITEM, &failure),
    }
}

/// Tries an SQL condition on each table without reading a row. Returns each table for which the source rejects it, with
/// the source's reason.
pub(crate) async fn find_rejected_conditions(
    source: &mut Conn,
    conditions: &[(&TableName, String)],
) -> Result<Vec<String>, Failure> {
    let select = |(table, condition): &(&TableName, String)| {
        format!("SELECT 1 FROM {} WHERE {condition} LIMIT 0", table.quoted())
    };

    let mut rejected = Vec::new();
    let mut pending = conditions;
    // A request ends at its first error, so the next one starts with the first table that has no result.
    while let Some(batch) = pending.chunks(READ_BATCH_SIZE).next() {
        let statements = Vec::from_iter(batch.iter().map(select));
        let replies = dm_dial::query_until_error(source, &statements).await;
        let replies = replies
            .map_err(|e| from_mysql(&e, Scope::Upstream, "cannot try the conditions on the source"))?;
        pending = &pending[replies.len().clamp(1, batch.len())..];

        for ((table, _), reply) in batch.iter().zip(replies) {
            // Other items report a missing privilege, and a temporary error says nothing about the condition.
            if let Err(error) = reply
                && error.code != ER_TABLEACCESS_DENIED_ERROR
                && classify_server_error(error.code, &error.message) == ServerErrorClass::Permanent
            {
                rejected.push(format!("{table} (error {}: {})", error.code, error.message));
            }
        }
    }
    Ok(rejected)
}
