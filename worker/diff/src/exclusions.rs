//! Decides what the background verification leaves out: what it cannot read, and what it could harm by reading.
use dm_proto::config::{BackgroundShare, SubtaskConfig};
use dm_schema::{diff::Side, quote_string};
use dm_target::{MetaTable, VERIFYING_TASK_COMMENT};
use dm_worker_core::{context::SubtaskContext, status::BackgroundState};
use dm_worker_db::{
    connection::{BatchQuery, QueryTimeout},
    failure::Failure,
};
use dm_worker_scan::CHUNK_BYTES;

use crate::{
    context::DiffContext,
    error::{Interruption, TableResult},
    plan::{Chunk, TablePlan},
    servers::Servers,
};

/// The limits of a table that must be read in one query.
const MAX_UNCHUNKED_ROWS: u64 = 100_000;
const MAX_UNCHUNKED_BYTES: u64 = 4 * CHUNK_BYTES;
const QUERY_TIMEOUT: QueryTimeout = QueryTimeout::target(std::time::Duration::from_secs(30));

/// Returns the state of a task whose file turns the verification off.
pub(crate) fn turned_off(subtask: &SubtaskConfig) -> BackgroundState {
    off_by_choice(subtask, "the task's configuration turns it off")
}

fn off_by_choice(subtask: &SubtaskConfig, reason: &str) -> BackgroundState {
    let advice = format!("To turn it on, {}.", setting_advice(subtask));
    BackgroundState::Off { reason: reason.to_owned(), advice }
}

fn setting_advice(subtask: &SubtaskConfig) -> &'static str {
    if subtask.is_from_migrate {
        "add --background-diff 5% to the migrate command"
    } else {
        "set `background: 5%` under `diff` in the task file"
    }
}

/// Returns the state of a task that must not be verified at all, or `None` if it may be.
pub(crate) async fn find_task_exclusion(
    context: &SubtaskContext,
) -> Result<Option<BackgroundState>, Failure> {
    let subtask = &context.subtask;
    if context.identity.grants.lacks_select() {
        return Ok(Some(BackgroundState::Off {
            reason: "the account that reads the binlog lacks SELECT".to_owned(),
            advice: "To turn it on, grant SELECT on the migrated databases, then pause and resume the task."
                .to_owned(),
        }));
    }
    if subtask.diff.background != BackgroundShare::Default {
        return Ok(None);
    }

    let reason = if !was_started_with_verification(context).await? {
        "an earlier release has started the task"
    } else if may_truncate_queries(&Servers::new(context, &Default::default())?).await? {
        "on MySQL 5.7 before 5.7.37, a scan can truncate the rows of the application's queries (Bug #33384537)"
    } else {
        return Ok(None);
    };
    Ok(Some(off_by_choice(subtask, reason)))
}

async fn was_started_with_verification(context: &SubtaskContext) -> Result<bool, Failure> {
    let sql = format!(
        "SELECT table_comment FROM information_schema.tables WHERE table_schema = {} AND table_name = {}",
        quote_string(&context.subtask.meta_schema),
        quote_string(&MetaTable::Lane.name(&context.task))
    );
    let mut target = context.target_connection.clone();
    let comments: Vec<String> = QUERY_TIMEOUT
        .query("cannot read the comment of the task's lane table", target.query_rows(sql))
        .await?;
    Ok(comments.iter().any(|comment| comment.contains(VERIFYING_TASK_COMMENT)))
}

/// Returns whether the task's scans can harm other clients of the target or of a source.
async fn may_truncate_queries(servers: &Servers) -> Result<bool, Failure> {
    for server in [&servers.target, &servers.sources[servers.own].server] {
        if server.identity().await?.truncates_scans_of_other_clients() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Fails if the background verification, with its default settings, could disturb the application by reading a table.
pub(crate) async fn exclude_harmful_read(diff: &DiffContext, plan: &TablePlan) -> TableResult<()> {
    let subtask = &diff.servers.context.subtask;
    if diff.pacer.is_none() || subtask.diff.background != BackgroundShare::Default {
        return Ok(());
    }

    let harm = if !plan.is_transactional {
        "reading a non-transactional table blocks its writers"
    } else if matches!(plan.walks[..], [Chunk::WholeTable]) && is_large(diff, plan).await? {
        "the table is large, and has no index by which it can be read in chunks"
    } else if plan.sources(&Chunk::WholeTable).len() > 1 && has_truncating_shard(diff, plan).await? {
        "a scan of another shard can truncate the rows of the application's queries (MySQL Bug #33384537)"
    } else {
        return Ok(());
    };
    Err(Interruption::Incomparable(format!(
        "{harm}; to verify it in the background, {}",
        setting_advice(subtask)
    )))
}

async fn is_large(diff: &DiffContext, plan: &TablePlan) -> TableResult<bool> {
    // The estimated number of rows can be a day old, so also probe whether the target has more than `max_rows` rows.
    let max_rows = MAX_UNCHUNKED_ROWS.min(MAX_UNCHUNKED_BYTES / plan.row_bytes());
    let probe = format!("{} LIMIT {max_rows}, 1", plan.select(Side::Target, "1", &[]));
    let found = diff.servers.target.session().await?.query(&[probe]).await?;
    Ok(plan.group.estimated_rows > 2 * max_rows || found.iter().any(|rows| !rows.is_empty()))
}

async fn has_truncating_shard(diff: &DiffContext, plan: &TablePlan) -> Result<bool, Failure> {
    for source in plan.sources(&Chunk::WholeTable) {
        if diff.servers.sources[source].server.identity().await?.truncates_scans_of_other_clients() {
            return Ok(true);
        }
    }
    Ok(false)
}
