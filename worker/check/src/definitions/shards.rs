//! Reads the definitions of the tables that the load would merge. The leader compares those of all sources.
use std::collections::{HashMap, HashSet};

use dm_proto::{
    config::{SubtaskConfig, TaskMode},
    error::Scope,
    worker::ShardDefinition,
};
use dm_schema::TableName;
use dm_worker_core::rules::Rules;
use dm_worker_db::{
    catalog::{definition_from_result, show_create_table_sql},
    connection::BatchQuery as _,
    failure::{Failure, from_mysql},
};
use mysql_async::Conn;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    counters::report_counters,
    routes::{routed_tables, without_existing},
};
use crate::{
    catalog_cache::READ_BATCH_SIZE,
    context::{CheckContext, Route},
    items::CheckItems,
};

const ITEM: &str = "schema_of_shard_tables";

/// Limits the size of the response.
const MAX_DEFINITION_BYTES: usize = 2 << 20;

/// Adds the distinct definitions of the shards whose target table does not exist yet to the response. Another item
/// compares the shards with an existing table.
pub(crate) async fn report_shard_definitions(context: &mut CheckContext<'_>, items: &mut CheckItems) {
    let can_merge = !context.other_subtasks.is_empty() || !context.subtask.routes.is_empty();
    if can_merge && let Err(failure) = read_shards(context, items).await {
        items.fail(ITEM, &failure);
    }
}

async fn read_shards(context: &mut CheckContext<'_>, items: &mut CheckItems) -> Result<(), Failure> {
    let source_tables = context.cache.list_tables(context.source).await?;
    let shards = list_shards(context.subtask, context.other_subtasks, source_tables)?;

    if matches!(context.subtask.task_mode, TaskMode::All | TaskMode::Full) {
        let missing = without_existing(shards.clone(), context.servers.profile, context.target).await?;
        read_distinct_definitions(&missing, context.source, items).await?;
    }
    report_counters(shards, context.servers.source, context.source, context.target, items).await;
    Ok(())
}

/// Lists the tables that share their target table with another table, or may share it with another source.
fn list_shards(
    subtask: &SubtaskConfig,
    others: &[SubtaskConfig],
    source_tables: Vec<TableName>,
) -> Result<Vec<Route>, Failure> {
    let mut routes = routed_tables(&Rules::new(subtask)?, source_tables)?;
    let others = others.iter().map(Rules::new).collect::<Result<Vec<_>, _>>()?;

    let mut counts: HashMap<TableName, usize> = HashMap::new();
    for route in &routes {
        *counts.entry(route.target.clone()).or_default() += 1;
    }

    routes.retain(|route| {
        let is_merged_here = counts.get(&route.target).is_some_and(|count| *count > 1);
        is_merged_here || others.iter().any(|rules| rules.may_write_to(&route.target))
    });
    Ok(routes)
}

/// Adds each distinct list of columns once per target table. Warns if a limit is reached.
async fn read_distinct_definitions(
    shards: &[Route],
    source: &mut Conn,
    items: &mut CheckItems,
) -> Result<(), Failure> {
    let mut seen = HashSet::new();
    let mut bytes = 0;
    let mut read = 0;
    for batch in shards.chunks(READ_BATCH_SIZE) {
        if bytes > MAX_DEFINITION_BYTES {
            let message = format!("only {read} of {} shards were compared", shards.len());
            items.warn(ITEM, message, "No action is needed. The load stops at a shard that does not fit.");
            break;
        }

        let queries: Vec<String> = batch.iter().map(|shard| show_create_table_sql(&shard.source)).collect();
        let results = source.query_batch(&queries).await;
        let results = results
            .map_err(|e| from_mysql(&e, Scope::Upstream, "cannot read the definitions of the shards"))?;

        for (shard, result) in batch.iter().zip(results) {
            // A table may have been dropped after it was listed.
            let Some(create) = definition_from_result(result) else { continue };
            let create = dm_target::strip_auto_increment(&create);
            let without_name = create.split_once('\n').map_or(create.as_str(), |(_, rest)| rest);
            if seen.insert((&shard.target, xxh3_64(without_name.as_bytes()))) {
                bytes += create.len();
                items.add_shard(ShardDefinition {
                    target: shard.target.quoted(),
                    table: shard.source.quoted(),
                    create,
                });
            }
        }
        read += batch.len();
    }
    Ok(())
}
