//! Pre-check of a source on which the task's range scans can truncate the results of the application's queries.
use dm_proto::config::TaskMode;
use dm_schema::TableName;
use dm_worker_core::{guards::format_name_list, rules::Rules};
use dm_worker_db::failure::Failure;

use crate::{context::CheckContext, items::CheckItems, long_snapshots::may_outlast_a_round};

pub(crate) const ITEM: &str = "version";

/// Warns about the tables whose scan lasts long enough for many rows to become invisible to its snapshot.
pub(crate) async fn check_truncated_scans(
    context: &mut CheckContext<'_>,
    items: &mut CheckItems,
) -> Result<(), Failure> {
    let subtask = context.subtask;
    let source = context.servers.source;
    // A task that starts from a backup copies nothing from the source, but its diffs scan the same ranges.
    if subtask.task_mode == TaskMode::Load || !source.truncates_scans_of_other_clients() {
        return Ok(());
    }

    let rules = Rules::new(subtask)?;
    let is_loaded = |name: &TableName| rules.load_target_of(name).is_ok_and(|target| target.is_some());
    let tables = context.cache.read_sizes(context.source, is_loaded).await?;
    let large = Vec::from_iter(
        tables.iter().filter(|table| may_outlast_a_round(table)).map(|table| table.name.to_string()),
    );

    if !large.is_empty() {
        items.warn(
            ITEM,
            format!(
                "on {}, a range scan can truncate the result of another client's query (MySQL Bug #33384537). \
                 A copy or a diff makes that more likely for the application's queries on {}",
                source.product_name(),
                format_name_list(&large)
            ),
            "Upgrade the source to MySQL 5.7.37 or later, or copy from a replica that the application does not read.",
        );
    }
    Ok(())
}
