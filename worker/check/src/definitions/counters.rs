//! Finds the shards whose AUTO_INCREMENT values must be unique in the merged table. The leader compares those of all
//! sources.
use std::collections::HashMap;

use dm_proto::{error::Scope, worker::ShardCounter};
use dm_schema::{SqlMode, TableDefaults, TableModel, TableName};
use dm_worker_db::{
    catalog::{definition_from_result, show_create_table_sql},
    connection::BatchQuery as _,
    failure::{Failure, from_mysql},
    server::ServerInfo,
};
use mysql_async::Conn;

use crate::{catalog_cache::READ_BATCH_SIZE, context::Route, items::CheckItems};

const ITEM: &str = "auto_increment_ID";
/// Only this many shards of a source are reported for each target table, because two already show that their values can
/// collide.
const SHARDS_PER_TABLE: usize = 2;
/// Limits the size of the response.
const MAX_COUNTERS: usize = 5000;

/// Adds the counters of `shards` to the response.
pub(super) async fn report_counters(
    mut shards: Vec<Route>,
    server: &ServerInfo,
    source: &mut Conn,
    target: &mut Conn,
    items: &mut CheckItems,
) {
    let mut counts: HashMap<TableName, usize> = HashMap::new();
    shards.retain(|shard| {
        let count = counts.entry(shard.target.clone()).or_default();
        *count += 1;
        *count <= SHARDS_PER_TABLE
    });

    for batch in shards.chunks(READ_BATCH_SIZE) {
        if items.counters.len() > MAX_COUNTERS {
            let advice = "Make sure that no two shards of a merged table generate the same key.";
            return items.warn(ITEM, "there are too many tables to check all AUTO_INCREMENT keys", advice);
        }

        let names: Vec<TableName> = batch.iter().map(|shard| shard.source.clone()).collect();
        let targets: Vec<TableName> = batch.iter().map(|shard| shard.target.clone()).collect();
        let models = tokio::join!(
            read_models(source, &names, Scope::Upstream),
            read_models(target, &targets, Scope::Downstream)
        );
        let (own, merged) = match models {
            (Ok(own), Ok(merged)) => (own, merged),
            (Err(failure), _) | (_, Err(failure)) => return items.warn_about(ITEM, &failure),
        };

        for ((shard, own), merged) in batch.iter().zip(&own).zip(&merged) {
            let Some(own) = own else { continue };
            let Some(column) = own.columns.iter().find(|column| column.auto_increment) else { continue };

            // The load creates a missing table like the shard, so the shard's definition stands in for it. A key with
            // further columns tells the shards apart, so only a unique key on this column alone is reported.
            let merged = merged.as_ref().unwrap_or(own);
            if merged.unique_keys().any(|key| key.parts.len() == 1 && key.has_column(&column.name)) {
                items.counters.push(ShardCounter {
                    target: shard.target.quoted(),
                    table: shard.source.quoted(),
                    column: column.name.clone(),
                    increment: server.number("auto_increment_increment").try_into().unwrap_or(1),
                    offset: server.number("auto_increment_offset").try_into().unwrap_or(1),
                });
            }
        }
    }
}

/// Returns the definition of each table that exists. Another item reports a definition that cannot be parsed.
async fn read_models(
    conn: &mut Conn,
    names: &[TableName],
    scope: Scope,
) -> Result<Vec<Option<TableModel>>, Failure> {
    let queries: Vec<String> = names.iter().map(show_create_table_sql).collect();
    let results = conn.query_batch(&queries).await;
    let results = results.map_err(|e| from_mysql(&e, scope, "cannot read the keys of the merged tables"))?;

    let parse = |create: String| {
        TableModel::parse_create(&create, SqlMode::default(), "", &TableDefaults::default()).ok()
    };
    Ok(results.into_iter().map(|result| parse(definition_from_result(result)?)).collect())
}
