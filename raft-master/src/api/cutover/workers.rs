//! Checks that the workers can run a cutover, and requests the coordinator's lines of the checklist.
use std::time::Instant;

use dm_proto::{
    config::TaskConfig,
    cutover::PLAN_FORMAT,
    error::{Code, Error},
    pb::CutoverCheck,
    worker::CheckCutoverResponse,
};
use dm_state::{CUTOVERS_SINCE, Cutover};
use tokio::time::timeout;

use crate::{
    api::{check::worker_client, forward::MAX_MESSAGE_BYTES},
    context::LeaderContext,
    handler_error::RETRY_WHEN_WORKER_ONLINE,
    leader::CutoverAssignment,
};

/// The share of the coordinator's assignment that a cutover may take. An assignment that is too large is not sent.
const MAX_ASSIGNED_BYTES: usize = MAX_MESSAGE_BYTES / 4;

/// Fails if the task uses `objects`, and a master or an online worker could not read its file.
pub fn check_objects_supported(ctx: &LeaderContext, config: &TaskConfig) -> Result<(), Error> {
    if config.subtasks.iter().all(|subtask| subtask.objects.is_empty()) {
        return Ok(());
    }
    ctx.require_cluster_version(CUTOVERS_SINCE)?;
    check_versions(ctx, Code::InvalidOperation, &format!("the key `objects` of task {}", config.name))
}

/// Fails if an online worker does not support cutovers, or if the coordinator could not receive this one.
pub fn check_workers(ctx: &LeaderContext, proposed: &Cutover) -> Result<(), Error> {
    let task = &proposed.status.task;
    if ctx.state(|state| CutoverAssignment::new(state, proposed)).file_bytes() > MAX_ASSIGNED_BYTES {
        let message =
            format!("cannot switch task {task}: the files of its subtasks exceed {MAX_ASSIGNED_BYTES} bytes");
        return Err(Code::CutoverRejected
            .error(message)
            .with_workaround("Split the task into tasks with fewer sources."));
    }
    // A successor that does not know write barriers could not reopen the old side.
    reject_workers(ctx, Code::CutoverRejected, &format!("the cutover of task {task}"), |name| {
        ctx.leader
            .workers
            .get(name)
            .and_then(|worker| worker.cutover_format)
            .is_some_and(|format| format < PLAN_FORMAT)
    })
}

/// Checks all online workers, because a failover can move a source to any of them.
pub fn check_versions(ctx: &LeaderContext, code: Code, feature: &str) -> Result<(), Error> {
    reject_workers(ctx, code, feature, |name| {
        ctx.leader.workers.get(name).is_some_and(|worker| worker.runs_cutovers == Some(false))
    })
}

fn reject_workers(
    ctx: &LeaderContext,
    code: Code,
    feature: &str,
    is_too_old: impl Fn(&String) -> bool,
) -> Result<(), Error> {
    let workers = &ctx.leader.workers;
    let Some(name) = workers.live(Instant::now()).into_iter().find(is_too_old) else { return Ok(()) };
    let error =
        code.error(format!("dm-worker {name} runs an earlier version that does not support {feature}"));
    Err(error.with_workaround("Upgrade all workers, then run the command again."))
}

/// Has the coordinator check the databases. A request that fails results in a blocker.
pub async fn check_databases(ctx: &LeaderContext, proposed: &Cutover) -> CheckCutoverResponse {
    request_check(ctx, proposed).await.unwrap_or_else(|error| {
        let source = proposed.coordinating_source();
        let message =
            format!("the worker of source {source} has not checked the databases: {}", error.message);
        let checks = vec![CutoverCheck::blocker("servers", message, error.workaround.clone())];
        CheckCutoverResponse { checks, ..Default::default() }
    })
}

async fn request_check(ctx: &LeaderContext, proposed: &Cutover) -> Result<CheckCutoverResponse, Error> {
    let failure = |cause: &str| Code::WorkerTimeout.error(cause).with_workaround(RETRY_WHEN_WORKER_ONLINE);
    let settings = &ctx.node.settings;
    let request = ctx.state(|state| CutoverAssignment::new(state, proposed)).to_message(&settings.vault)?;
    let channel =
        ctx.binding(proposed.coordinating_source()).and_then(|binding| ctx.owner(&binding)?.channel);
    let mut client = worker_client(channel.ok_or_else(|| failure("no worker is connected"))?);
    match timeout(settings.timing.rpc_timeout, client.check_cutover(request)).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(failure(status.message())),
        Err(_) => Err(failure(&format!("timed out after {} s", settings.timing.rpc_timeout.as_secs())).with_workaround(
            "Check that the databases respond. If the check needs more time, raise `rpc-timeout` on the masters.",
        )),
    }
}
