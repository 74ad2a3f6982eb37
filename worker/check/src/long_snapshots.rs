//! Pre-check of the tables that a load in rounds must copy from a single snapshot.
use dm_proto::{
    config::{SubtaskConfig, TaskMode},
    error::Scope,
};
use dm_schema::{TableModel, TableName};
use dm_worker_core::{
    context::foreign_key_checks,
    guards::format_name_list,
    rules::Rules,
    scan::{SHORT_SNAPSHOT_BYTES, TableGraph, parse_definition, single_snapshot_reason},
};
use dm_worker_db::{
    catalog::TableSize,
    failure::{Failure, from_mysql},
    server::ServerInfo,
};
use mysql_async::Conn;

use crate::{CheckItems, catalog_cache::CatalogCache};

pub const ITEM: &str = "long_snapshot";
/// In a throttled load, this many rows may outlast a round even if they are short.
const SHORT_SNAPSHOT_ROWS: u64 = 100_000;

/// Returns whether the copy of a table may need more than a short snapshot.
pub fn may_outlast_a_round(table: &TableSize) -> bool {
    table.rows > SHORT_SNAPSHOT_ROWS || table.rows.saturating_mul(table.row_bytes) > SHORT_SNAPSHOT_BYTES
}

/// Warns about the large tables that cannot be copied in key ranges.
pub async fn check_long_snapshots(
    subtask: &SubtaskConfig,
    identity: &ServerInfo,
    source: &mut Conn,
    cache: &CatalogCache,
    items: &mut CheckItems,
) -> Result<(), Failure> {
    if subtask.task_mode != TaskMode::All {
        return Ok(());
    }
    let failed = |error| from_mysql(&error, Scope::Upstream, "cannot read the keys of the source's tables");
    let rules = Rules::new(subtask)?;
    let is_loaded = |name: &TableName| rules.load_target_of(name).is_ok_and(|target| target.is_some());
    let tables = cache.read_sizes(source, is_loaded).await?;
    let definitions = cache
        .read_definitions(source, &Vec::from_iter(tables.iter().map(|table| &table.name)))
        .await
        .map_err(failed)?;
    // Other items report the definitions that cannot be parsed.
    let models = tables
        .iter()
        .zip(definitions)
        .filter_map(|(table, create)| Some((table, parse_definition(&create?, &table.name).ok()?)));
    let models: Vec<(&TableSize, TableModel)> = models.collect();
    let mut edges = Vec::new();
    for (table, model) in &models {
        let enforced = model
            .foreign_keys
            .iter()
            .filter(|key| (key.cascades && !identity.logs_cascades()) || foreign_key_checks(subtask));
        edges.extend(enforced.map(|key| {
            (
                &table.name,
                TableName::new(key.parent_schema.as_ref().unwrap_or(&table.name.schema), &key.parent_table),
            )
        }));
    }
    let parents = TableGraph::new(edges.iter().map(|(child, parent)| (*child, parent)));
    let mut large = Vec::new();
    for (table, model) in &models {
        if may_outlast_a_round(table) {
            let name = &table.name;
            let cycle = parents.leads_to(name, name).then_some("its foreign keys form a cycle");
            large.extend(
                single_snapshot_reason(name, model, &rules)
                    .or(cycle)
                    .map(|reason| format!("{name} ({reason})")),
            );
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
