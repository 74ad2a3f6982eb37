//! The record of the rows that repairs have deleted or overwritten, in `<task>_repaired`.
//!
//! A repair copies each row there in its own transaction, on the server. The record outlives `--remove-meta`, because it
//! may hold the only copy of a row.
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use dm_proto::{config::SubtaskConfig, pb::RepairedRow, worker::DefinitionResponse};
use dm_schema::{TableName, quote_string};
use dm_target::{DdlTracking, MetaTable};
use dm_worker_core::context::SubtaskContext;
use dm_worker_db::{
    connection::{BatchQuery, QueryTimeout, SharedConnection},
    failure::Failure,
};
use tokio::sync::{Mutex, watch};
use tracing::warn;

use crate::loaded_subtask::LoadedSubtask;

pub(crate) const DELETED: &str = "deleted";
pub(crate) const OVERWRITTEN: &str = "overwritten";

/// The oldest rows of a source are removed beyond these limits.
const MAX_AGE: Duration = Duration::from_secs(30 * 24 * 3600);
const MAX_RECORD_BYTES: u64 = 256 << 20;
/// The space that a row needs apart from its values.
const ROW_OVERHEAD_BYTES: u64 = 128;
/// Hexadecimal literals double a row's size. It must then still fit into a response, and into TiDB's limit of 6 MiB.
const MAX_ROW_BYTES: usize = 16 << 20;
const MAX_ROW_BYTES_ON_TIDB: usize = 2 << 20;
const MAX_PAGE_BYTES: u64 = 1 << 20;
const MAX_PAGE_ROWS: usize = 1000;
const PRUNE_INTERVAL: Duration = Duration::from_secs(3600);
const PRUNE_INTERVAL_OF_REPAIR: Duration = Duration::from_secs(10);
const TIMEOUT: QueryTimeout = QueryTimeout::target(Duration::from_secs(60));
/// The Unix time in milliseconds by the target's clock.
const NOW_MS: &str = "ROUND(UNIX_TIMESTAMP(NOW(3)) * 1000)";

/// Returns the size up to which a row is recorded whole. A server builds no string beyond its `max_allowed_packet`.
pub(crate) fn max_row_bytes(context: &SubtaskContext, max_allowed_packet: usize) -> usize {
    let limit = if context.profile.ddl == DdlTracking::Jobs { MAX_ROW_BYTES_ON_TIDB } else { MAX_ROW_BYTES };
    limit.min(max_allowed_packet / 4)
}

/// Returns the statement that records one row of `table`. `values` and `condition` are expressions for that row.
pub(crate) fn insert_sql(
    context: &SubtaskContext,
    table: &TableName,
    action: &str,
    values: &str,
    condition: &str,
) -> String {
    let source = text_literal(&context.source_id);
    let name = text_literal(&format!("{}.{}", table.schema, table.table));
    // IGNORE keeps the warning of a conversion from failing the repair. The caller checks that one row is inserted.
    format!(
        "INSERT IGNORE INTO {} (`source_id`, `repaired_at_ms`, `table_name`, `action`, `row_values`) \
         SELECT {source}, {NOW_MS}, {name}, '{action}', {values} FROM {} WHERE {condition} LIMIT 1",
        record_table(&context.subtask),
        table.quoted()
    )
}

/// Keeps the record ready for the statements of one repair.
#[derive(Default)]
pub(crate) struct RecordUpkeep {
    pruned_at: Mutex<Option<Instant>>,
}

impl RecordUpkeep {
    /// Creates the table, and keeps the record within its limits while the repair adds to it.
    pub(crate) async fn prepare(&self, context: &SubtaskContext) -> Result<(), Failure> {
        let mut pruned_at = self.pruned_at.lock().await;
        if pruned_at.is_some_and(|at| at.elapsed() < PRUNE_INTERVAL_OF_REPAIR) {
            return Ok(());
        }

        let mut target = context.target_connection.clone();
        if pruned_at.is_none() {
            let create = format!(
                "CREATE TABLE IF NOT EXISTS {} (`id` BIGINT UNSIGNED NOT NULL AUTO_INCREMENT PRIMARY KEY, \
                 `source_id` VARCHAR(191) NOT NULL, `repaired_at_ms` BIGINT UNSIGNED NOT NULL, \
                 `table_name` VARCHAR(191) NOT NULL, `action` VARCHAR(16) NOT NULL, `row_values` LONGBLOB NOT NULL) \
                 ENGINE=InnoDB DEFAULT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin",
                record_table(&context.subtask)
            );
            TIMEOUT
                .query("cannot create the record of repairs on the target", target.query_batch(&[create]))
                .await?;
        }

        prune(&mut target, &context.subtask).await?;
        *pruned_at = Some(Instant::now());
        Ok(())
    }
}

/// Removes the rows that have become too old, for as long as the subtask exists.
pub(crate) async fn prune_periodically(loaded: watch::Receiver<Option<Arc<LoadedSubtask>>>) -> ! {
    loop {
        tokio::time::sleep(PRUNE_INTERVAL).await;
        let Some(loaded) = loaded.borrow().clone() else { continue };
        let subtask = &loaded.context.subtask;
        let mut target = SharedConnection::new(subtask.target.clone());
        if let Err(failure) = prune(&mut target, subtask).await {
            warn!(%failure, "cannot remove old rows from the record of repairs");
        }
    }
}

/// Removes a source's oldest rows until the others are within the limits. A missing table has no rows.
async fn prune(target: &mut SharedConnection, subtask: &SubtaskConfig) -> Result<(), Failure> {
    let rows = format!("{} WHERE `source_id` = {}", record_table(subtask), text_literal(&subtask.source_id));
    let size = format!("LENGTH(`row_values`) + {ROW_OVERHEAD_BYTES}");
    let is_old = format!("`repaired_at_ms` < {NOW_MS} - {}", MAX_AGE.as_millis());

    let pruning = async {
        let total: Vec<Option<u64>> = target.query_rows(format!("SELECT SUM({size}) FROM {rows}")).await?;
        let mut remaining_bytes = total.into_iter().flatten().sum::<u64>();
        while remaining_bytes > 0 {
            let query =
                format!("SELECT `id`, {size}, {is_old} FROM {rows} ORDER BY `id` LIMIT {MAX_PAGE_ROWS}");
            let mut last_removed = None;
            for (id, bytes, is_old) in target.query_rows::<(u64, u64, bool)>(query).await? {
                if !is_old && remaining_bytes <= MAX_RECORD_BYTES {
                    break;
                }
                remaining_bytes = remaining_bytes.saturating_sub(bytes);
                last_removed = Some(id);
            }

            let Some(id) = last_removed else { break };
            target.query_batch(&[format!("DELETE FROM {rows} AND `id` <= {id}")]).await?;
        }
        Ok(())
    };
    TIMEOUT.query("cannot remove old rows from the record of repairs", pruning).await
}

/// Returns the recorded rows of the tables that `entries` select, or of all tables, from the ID `page` on.
pub async fn read_repaired_rows(
    subtask: &SubtaskConfig,
    entries: &[String],
    page: u64,
) -> Result<DefinitionResponse, Failure> {
    let mut target = SharedConnection::new(subtask.target.clone());
    if page == 0 {
        prune(&mut target, subtask).await?;
    }

    let selects = |entry: &String| match entry.strip_suffix('*').filter(|prefix| prefix.ends_with('.')) {
        Some(prefix) => format!("LEFT(`table_name`, {}) = {}", prefix.chars().count(), text_literal(prefix)),
        None => format!("`table_name` = {}", text_literal(entry)),
    };
    let tables = if entries.is_empty() {
        "TRUE".to_owned()
    } else {
        Vec::from_iter(entries.iter().map(selects)).join(" OR ")
    };

    let rows = format!(
        "{} WHERE `source_id` = {} AND ({tables}) AND `id` >= {page}",
        record_table(subtask),
        text_literal(&subtask.source_id)
    );

    let reading = async {
        // The sizes come first, so that a page of large rows is not read only to be discarded.
        let query =
            format!("SELECT `id`, LENGTH(`row_values`) FROM {rows} ORDER BY `id` LIMIT {MAX_PAGE_ROWS}");
        let mut last_id = None;
        let mut page_bytes = 0;
        for (id, bytes) in target.query_rows::<(u64, u64)>(query).await? {
            page_bytes += bytes;
            if page_bytes > MAX_PAGE_BYTES && last_id.is_some() {
                break;
            }
            last_id = Some(id);
        }
        let Some(last_id) = last_id else { return Ok(DefinitionResponse::default()) };

        let columns = "`repaired_at_ms`, `table_name`, `action`, `row_values`";
        let query = format!("SELECT {columns} FROM {rows} AND `id` <= {last_id} ORDER BY `id`");
        let found: Vec<(u64, String, String, Vec<u8>)> = target.query_rows(query).await?;
        let repaired = found.into_iter().map(|(repaired_at_ms, table, action, values)| RepairedRow {
            repaired_at_ms,
            table,
            action,
            values: String::from_utf8_lossy(&values).into_owned(),
        });
        Ok(DefinitionResponse {
            repaired: repaired.collect(),
            next_page: last_id + 1,
            ..DefinitionResponse::default()
        })
    };
    TIMEOUT.query("cannot read the record of repairs on the target", reading).await
}

fn record_table(subtask: &SubtaskConfig) -> String {
    MetaTable::Repaired.quoted(&subtask.meta_schema, &subtask.task)
}

/// Returns a literal that means the same in every session.
fn text_literal(text: &str) -> String {
    format!("_utf8mb4{}", quote_string(text))
}
