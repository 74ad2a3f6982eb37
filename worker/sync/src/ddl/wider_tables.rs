//! Tracks from the start the tables that have wider columns on the target than on the source.
//!
//! A task without a load reads a table's definition at its first row. If a MODIFY came first, nothing would show that it
//! only repeats the source's type, and it would narrow the target's column.
use std::time::Duration;

use dm_schema::{TableName, reshape::wider_target_columns};
use dm_worker_core::{context::SubtaskContext, tables::TableRegistry};
use dm_worker_db::{
    catalog::{definition_from_result, show_create_table_sql},
    connection::{BatchQuery as _, QueryTimeout},
    failure::Failure,
    source,
};
use tracing::warn;

use super::table_events::parse_definition;

const READ_TIMEOUT: QueryTimeout = QueryTimeout::source(Duration::from_secs(120));
const TABLES_PER_BATCH: usize = 500;

/// Tracks the source's current definitions of these tables, unless the task tracks any table already.
pub(crate) async fn track_wider_tables(context: &SubtaskContext, tables: &mut TableRegistry) {
    let has_started = tables.tracker.names().next().is_some();
    if has_started || tables.tracker.merges_shards || tables.servers.lacks_select {
        return;
    }

    // The task can run without the definitions. It then warns of each statement that narrows a column.
    let reading = Box::pin(read_wider_tables(context, tables));
    if let Some(Err(failure)) = context.drain.run_until_cancelled(reading).await {
        warn!(%failure, "cannot search for columns that are wider on the target");
    }
}

async fn read_wider_tables(context: &SubtaskContext, tables: &mut TableRegistry) -> Result<(), Failure> {
    let mut routed = Vec::new();
    for name in tables.tracker.known_names() {
        routed.extend(tables.tracker.rules.target_of(name)?.map(|target| (name.clone(), target)));
    }
    if routed.is_empty() {
        return Ok(());
    }

    let mut conn = source::connect(&context.source).await?;
    for batch in routed.chunks(TABLES_PER_BATCH) {
        let (sources, targets): (Vec<TableName>, Vec<TableName>) = batch.iter().cloned().unzip();
        let queries = Vec::from_iter(sources.iter().map(show_create_table_sql));
        let on_source = READ_TIMEOUT
            .query("cannot read the table definitions of the source", conn.query_batch(&queries))
            .await?;
        let on_source = Vec::from_iter(on_source.into_iter().map(definition_from_result));
        let on_target = tables.servers.target.read_definitions(&targets).await?;

        for (index, name) in sources.iter().enumerate() {
            if has_wider_columns(on_source[index].as_deref(), on_target[index].as_deref())
                && let Some(mut stored) = tables.servers.source_definition(name).await?
            {
                // The definition may be newer than the first rows.
                stored.merge.unchecked = true;
                tables.tracker.insert(stored);
            }
        }
    }
    Ok(())
}

fn has_wider_columns(on_source: Option<&str>, on_target: Option<&str>) -> bool {
    let models = on_source.and_then(parse_definition).zip(on_target.and_then(parse_definition));
    models.is_some_and(|(source, target)| !wider_target_columns(&source, &target).is_empty())
}
