//! Keeps `change-password` from workers of 0.4.0 or earlier, which treat a new password like any new configuration.
use std::collections::BTreeSet;

use dm_proto::{
    error::{Code, Error},
    worker::CheckRequest,
};
use dm_state::{FileOwner, State};
use futures::future::join_all;
use tokio::time::timeout;

use crate::{api::workers::check::worker_client, context::LeaderContext};

/// Fails if such a worker has a subtask that uses one of the `changed` files.
pub(super) async fn check_worker_versions(
    ctx: &LeaderContext,
    changed: &BTreeSet<FileOwner>,
) -> Result<(), Error> {
    let sources = ctx.state(|state| sources_with_subtasks(state, changed));
    let bindings = sources.iter().filter_map(|source_id| ctx.binding(source_id));
    let workers: BTreeSet<String> =
        bindings.filter(|binding| !ctx.is_dead(binding)).map(|binding| binding.worker).collect();

    let mut questions = Vec::new();
    for worker in &workers {
        questions.push(is_earlier_version(ctx, worker));
    }
    let answers = join_all(questions).await;
    let earlier: Vec<&str> = workers
        .iter()
        .zip(answers)
        .filter(|(_, is_earlier)| *is_earlier)
        .map(|(name, _)| name.as_str())
        .collect();
    if earlier.is_empty() {
        return Ok(());
    }

    let names = earlier.join(", ");
    let message = format!(
        "dm-worker {names} runs an earlier version, which would restart a `full` or `dump` copy and resume stopped tasks"
    );
    let advice = format!("Upgrade dm-worker {names}, then run the command again.");
    Err(Code::PasswordChangeUnsupported.error(message).with_workaround(advice))
}

fn sources_with_subtasks(state: &State, changed: &BTreeSet<FileOwner>) -> BTreeSet<String> {
    let mut sources = BTreeSet::new();
    for (name, task) in &state.tasks {
        for source_id in task.subtasks.keys() {
            if changed.contains(&FileOwner::Task(name.clone()))
                || changed.contains(&FileOwner::Source(source_id.clone()))
            {
                sources.insert(source_id.clone());
            }
        }
    }
    sources
}

/// Returns whether `worker` lacks the request `CheckTarget`, which is of the same release as `change-password`. An empty
/// request causes no login. A worker that does not respond must not hold up a new password.
async fn is_earlier_version(ctx: &LeaderContext, worker: &str) -> bool {
    let Some(channel) = ctx.leader.workers.get(worker).and_then(|observation| observation.channel) else {
        return false;
    };

    let mut client = worker_client(channel);
    let request = ctx.call.check_request(CheckRequest::default());
    let response = timeout(ctx.node.settings.timing.rpc_timeout, client.check_target(request)).await;
    matches!(response, Ok(Err(status)) if status.code() == tonic::Code::Unimplemented)
}
