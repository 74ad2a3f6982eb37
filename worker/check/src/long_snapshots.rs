//! Pre-check of the tables that a load in rounds must copy from a single snapshot.
use dm_proto::{config::TaskMode, error::Scope};
use dm_schema::{TableModel, TableName};
use dm_worker_core::{
    context::foreign_key_checks, guards::format_name_list, rules::Rules, tables::parse_definition,
};
use dm_worker_db::{
    catalog::TableSize,
    failure::{Failure, from_mysql},
};
use dm_worker_scan::{MAX_SHORT_SNAPSHOT_BYTES, TableGraph, single_snapshot_reason};

use crate::{context::CheckContext, items::CheckItems};

pub(crate) const ITEM: &str = "long_snapshot";
/// In a throttled load, this many rows may outlast a round even if they are short.
const MAX_SHORT_SNAPSHOT_ROWS: u64 = 100_000;

/// Returns whether the copy of a table may need more than a short snapshot.
pub(crate) fn may_outlast_a_round(table: &TableSize) -> bool {
    table.rows > MAX_SHORT_SNAPSHOT_ROWS
        || table.rows.saturating_mul(table.row_bytes) > MAX_SHORT_SNAPSHOT_BYTES
}

/// Warns about the large tables that cannot be copied in key ranges.
pub(crate) async fn check_long_snapshots(
    context: &mut CheckContext<'_>,
    items: &mut CheckItems,
) -> Result<(), Failure> {
    let subtask = context.subtask;
    if subtask.task_mode != TaskMode::All {
        return Ok(());
    }

    let failed = |error| from_mysql(&error, Scope::Upstream, "cannot read the keys of the source's tables");
    let rules = Rules::new(subtask)?;
    let is_loaded = |name: &TableName| rules.load_target_of(name).is_ok_and(|target| target.is_some());
    let tables = context.cache.read_sizes(context.source, is_loaded).await?;
    let names = Vec::from_iter(tables.iter().map(|table| &table.name));
    let definitions = context.cache.read_definitions(context.source, &names).await.map_err(failed)?;

    // Other items report the definitions that cannot be parsed.
    let mut models: Vec<(&TableSize, TableModel)> = Vec::new();
    for (table, create) in tables.iter().zip(definitions) {
        if let Some(create) = create
            && let Ok(model) = parse_definition(&create, &table.name)
        {
            models.push((table, model));
        }
    }

    let mut edges = Vec::new();
    for (table, model) in &models {
        for key in &model.foreign_keys {
            let is_enforced =
                (key.cascades && !context.servers.source.logs_cascades()) || foreign_key_checks(subtask);
            if is_enforced {
                let parent_schema = key.parent_schema.as_ref().unwrap_or(&table.name.schema);
                edges.push((&table.name, TableName::new(parent_schema, &key.parent_table)));
            }
        }
    }
    let parents = TableGraph::new(edges.iter().map(|(child, parent)| (*child, parent)));

    let mut large = Vec::new();
    for (table, model) in &models {
        if may_outlast_a_round(table) {
            let name = &table.name;
            if let Some(reason) = single_snapshot_reason(name, model, &rules) {
                large.push(format!("{name} ({reason})"));
            } else if parents.leads_to(name, name) {
                large.push(format!("{name} (its foreign keys form a cycle)"));
            }
        }
    }

    if !large.is_empty() {
        items.warn(
            ITEM,
            format!(
                "these tables need one long snapshot each, and their copy \
                 starts again after DDL or an interruption: {}",
                format_name_list(&large)
            ),
            "Add a primary key where one is missing. Otherwise load when the source \
             has few writes, and avoid DDL on these tables meanwhile.",
        );
    }
    Ok(())
}
