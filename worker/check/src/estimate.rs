//! Estimates the size of a migration, its duration and the binlog retention that it needs.
use dm_proto::config::SubtaskConfig;
use dm_worker_core::rules::Rules;
use dm_worker_db::{catalog::TableSize, failure::Failure};

use crate::{
    binlog_expiry::{BinlogExpiry, retention_advice},
    context::CheckContext,
    doctor::retention::format_duration,
    items::CheckItems,
};

pub(crate) const ITEM: &str = "estimate";
const GIB: u64 = 1 << 30;
const HOUR: u64 = 3600;
/// The rates of `dm-chaos bench-migration` on two cores, rounded. Larger servers are faster.
const COPY_GIB_PER_HOUR: u64 = 100;
const DIFF_GIB_PER_HOUR: u64 = 300;
/// A migration should survive an interruption of this length.
const INTERRUPTION_SECONDS: u64 = 24 * HOUR;

/// Returns how long the `tables` take at a rate, within the task's limits. The result is at least a minute.
fn duration_seconds(tables: &[TableSize], gib_per_hour: u64, subtask: &SubtaskConfig) -> u64 {
    let rows: u64 = tables.iter().map(|table| table.rows).sum();
    let bytes = total_bytes(tables);
    let limits = &subtask.loader;
    let rates = [
        (bytes, gib_per_hour * GIB / HOUR),
        (bytes, limits.max_bytes_per_second),
        (rows, limits.max_rows_per_second),
    ];

    // The slowest rate decides. A limit of 0 means none, and `checked_div` skips it.
    rates.into_iter().filter_map(|(amount, rate)| amount.checked_div(rate)).fold(60, u64::max)
}

fn total_bytes(tables: &[TableSize]) -> u64 {
    tables.iter().map(|table| table.rows.saturating_mul(table.row_bytes)).fold(0, u64::saturating_add)
}

/// Adds the estimate as a passed item.
pub(crate) async fn estimate_migration(
    context: &mut CheckContext<'_>,
    items: &mut CheckItems,
) -> Result<(), Failure> {
    let subtask = context.subtask;
    let source = context.servers.source;
    let rules = Rules::new(subtask)?;
    let tables = context.cache.read_sizes(context.source, |name| rules.migrates(name)).await?;

    let size = match total_bytes(&tables) {
        bytes @ GIB.. => format!("{:.1} GiB", bytes as f64 / GIB as f64),
        bytes => format!("{} MiB", bytes.div_ceil(1 << 20)),
    };
    let mut message = format!("{size} without secondary indexes. On a small server, expect ");

    let mut retention = INTERRUPTION_SECONDS;
    if subtask.task_mode.loads() {
        message += &format!(
            "{} for the copy and ",
            format_duration(duration_seconds(&tables, COPY_GIB_PER_HOUR, subtask))
        );
        // The stream may wait for the snapshot or the indexes of one table, so the binlog must also outlast the copy of
        // the slowest table.
        retention += tables
            .chunks(1)
            .map(|table| duration_seconds(table, COPY_GIB_PER_HOUR, subtask))
            .max()
            .unwrap_or(0);
    }

    message += &format!(
        "{} for the verification.",
        format_duration(duration_seconds(&tables, DIFF_GIB_PER_HOUR, subtask))
    );

    if subtask.task_mode.syncs() {
        let retention = retention / HOUR * HOUR;
        message += &format!(" Keep {} h of binlog, which allows a day's interruption.", retention / HOUR);
        let expiry = BinlogExpiry::read(context.source, source).await?;
        if let Some(kept) = expiry.seconds()
            && kept < retention
        {
            message +=
                &format!(" It expires after {} now, so {}.", format_duration(kept), retention_advice(source));
        }
    }
    items.pass_with_message(ITEM, message);
    Ok(())
}
