//! Records the end of each diff, and starts the diffs that task files request with `after-load` and `interval`.
//! The schedule follows from the replicated state, so it survives a change of leader.
use std::{collections::BTreeSet, sync::Arc, time::Duration};

use dm_proto::{
    config::DiffConfig,
    pb::SubtaskState,
    raft::{EndDiff, StartDiff, command::Body},
    worker::Stage,
};
use dm_state::{DIFFS_SINCE, State, Task};
use tracing::{info, warn};

use crate::{
    api::check_diff_workers,
    context::LeaderContext,
    diff_status::unrecorded_end,
    handler_error::HandlerError,
    leader::LeaderState,
    node::{Node, now_ms},
    status::ObservedSource,
};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A user has this long to fetch the result or the script of a diff before an automatic diff replaces it.
const USER_RESULT_RETENTION: Duration = Duration::from_secs(600);

/// Maintains the diffs of all tasks until this master stops leading.
pub(super) async fn run(node: Arc<Node>, leader: Arc<LeaderState>) {
    let ctx = LeaderContext { node, leader, call: Arc::default() };
    tokio::select! {
        () = ctx.leader.cancel.cancelled() => {}
        () = maintain_diffs(&ctx) => {}
    }
}

async fn maintain_diffs(ctx: &LeaderContext) {
    let summaries = &ctx.leader.config_summaries;
    let mut failing = BTreeSet::new();
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if !ctx.node.consensus.quorum_fresh() || ctx.state(|state| state.cluster_version) < DIFFS_SINCE {
            continue;
        }

        let files = ctx.state(|state| summaries.stored_files(state));
        let (_, tasks) = summaries.summarise(files, &ctx.node.settings.vault);

        let already_logged = std::mem::take(&mut failing);
        for (task, summary) in tasks {
            if let Err(problem) = maintain_task(ctx, &task, &summary.diff).await {
                if !already_logged.contains(&task) {
                    warn!(%task, ?problem, "cannot schedule the diffs of the task, retrying");
                }
                failing.insert(task);
            }
        }
    }
}

/// Records the end of the task's diff, or starts a diff that is due.
async fn maintain_task(ctx: &LeaderContext, task: &str, config: &DiffConfig) -> Result<(), HandlerError> {
    if let Some(id) = ctx.state(|state| unrecorded_end(ctx, state, task)) {
        ctx.propose(Body::EndDiff(EndDiff { task: task.to_owned(), id })).await?;
        info!(%task, id, "the diff has ended");
    } else if let Some(start) = ctx.state(|state| plan_start(ctx, state, task, config)) {
        ctx.state(|state| check_diff_workers(ctx, state, task, &start.sources, &[]))?;
        if ctx.propose(Body::StartDiff(start)).await?.changed {
            info!(%task, "started an automatic diff");
        }
    }
    Ok(())
}

/// Returns the command for a diff that is due, provided that every subtask replicates or has finished.
fn plan_start(ctx: &LeaderContext, state: &State, name: &str, config: &DiffConfig) -> Option<StartDiff> {
    let task = state.tasks.get(name)?;
    if state.cutover_of(name).is_some_and(|cutover| !cutover.stage().is_settled() || cutover.has_ended(name))
    {
        return None;
    }
    let trigger = due_trigger(task, config, now_ms())?;

    let mut needs_verification = false;
    for (source, stored) in &task.subtasks {
        let observed = ObservedSource::capture(ctx, state, source).filter(ObservedSource::is_fresh)?;
        let subtask = observed.subtask(name).filter(|s| s.report.task_revision == stored.revision)?;
        let is_loaded = matches!(subtask.state(false), SubtaskState::Replicating | SubtaskState::Done);
        if stored.desired != Stage::Running || !is_loaded {
            return None;
        }
        needs_verification |=
            subtask.report.verification.as_ref().is_some_and(|v| v.never_verified + v.outdated > 0);
    }

    // `after-load` needs a diff only if some table is not verified, such as an added table. A restart that loads
    // nothing leaves all tables verified, and so starts no diff.
    if trigger == Trigger::AfterLoad && !needs_verification {
        return None;
    }
    Some(StartDiff {
        task: name.to_owned(),
        sources: task.subtasks.keys().cloned().collect(),
        automatic: true,
        previous_id: task.diff.as_ref().map_or(0, |diff| diff.desired.id),
        ..StartDiff::default()
    })
}

/// The setting that requests an automatic diff.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trigger {
    AfterLoad,
    Interval,
}

/// Returns the setting that requests a diff at `now_ms`. The first interval begins at the start of the task.
fn due_trigger(task: &Task, config: &DiffConfig, now_ms: u64) -> Option<Trigger> {
    let idle_since_ms = match &task.diff {
        Some(diff) => diff.ended_at_ms?,
        None => task.subtasks.values().map(|subtask| subtask.created_at_ms).max()?,
    };
    let idle = Duration::from_millis(now_ms.saturating_sub(idle_since_ms));
    if task.diff.as_ref().is_some_and(|diff| !diff.automatic) && idle < USER_RESULT_RETENTION {
        return None;
    }

    if config.interval.is_some_and(|interval| idle >= interval) {
        return Some(Trigger::Interval);
    }
    (config.after_load && !task.had_full_diff).then_some(Trigger::AfterLoad)
}

#[cfg(test)]
mod tests {
    use dm_state::Diff;

    use super::*;

    #[test]
    fn a_diff_is_due_after_the_interval_unless_a_user_needs_the_last_result() {
        let config =
            DiffConfig { after_load: true, interval: Some(Duration::from_secs(5)), ..DiffConfig::default() };
        let due = |automatic, ended_at_ms, had_full_diff, now_ms| {
            let diff = Some(Diff { desired: Default::default(), automatic, ended_at_ms });
            due_trigger(&Task { diff, had_full_diff, ..Task::default() }, &config, now_ms)
        };
        assert_eq!(due(true, None, false, u64::MAX), None, "a diff is running");
        assert_eq!(due(true, Some(1000), true, 0), None, "the new leader's clock is behind");
        assert_eq!(due(true, Some(1000), true, 5999), None);
        assert_eq!(due(true, Some(1000), true, 6000), Some(Trigger::Interval));
        assert_eq!(due(true, Some(1000), false, 1000), Some(Trigger::AfterLoad));
        assert_eq!(due(false, Some(1000), false, 600_999), None);
        assert_eq!(due(false, Some(1000), true, 601_000), Some(Trigger::Interval));
    }
}
