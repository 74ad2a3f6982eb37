//! Checks that the workers can run a cutover, and requests the coordinator's lines of the checklist.
use std::time::Instant;

use dm_proto::{
    CheckState,
    config::TaskConfig,
    cutover::{APPLICATION_CHECK, PLAN_FORMAT},
    error::{Code, Error},
    pb::{CutoverCheck, CutoverOptions, QueryCheck},
    worker::{AssignedCutover, CheckCutoverResponse, CheckItem, SubtaskFiles},
};
use dm_state::{CUTOVERS_SINCE, Cutover};

use crate::{
    api::{
        forward::MAX_MESSAGE_BYTES,
        report::remember_switch_preview,
        workers::{
            check::{wait_for_check, worker_client},
            owner::wait_for_owner,
            source_access::SourceAccess,
        },
    },
    context::LeaderContext,
    handler_error::RETRY_WHEN_WORKER_ONLINE,
    leader::CutoverAssignment,
};

/// The share of the coordinator's assignment that a cutover may take. An assignment that is too large is not sent.
const MAX_ASSIGNED_BYTES: usize = MAX_MESSAGE_BYTES / 4;
/// The cluster version from which every master can read `exclude-objects` and `restored`.
const EXCLUDED_OBJECTS_SINCE: u64 = 13;

/// Fails if the task uses `objects` or `restored`, and a master or an online worker could not read its file.
pub(crate) fn check_objects_supported(ctx: &LeaderContext, config: &TaskConfig) -> Result<(), Error> {
    if config.subtasks.iter().any(|subtask| subtask.is_restored) {
        ctx.require_cluster_version(EXCLUDED_OBJECTS_SINCE)?;
    }
    if config.subtasks.iter().all(|subtask| subtask.objects.is_empty()) {
        return Ok(());
    }

    let has_exclusions = config.subtasks.iter().any(|subtask| !subtask.exclude_objects.is_empty());
    ctx.require_cluster_version(if has_exclusions { EXCLUDED_OBJECTS_SINCE } else { CUTOVERS_SINCE })?;
    check_versions(ctx, Code::InvalidOperation, &format!("the key `objects` of task {}", config.name))
}

/// Fails if an online worker does not support cutovers, or if the coordinator could not receive this one.
pub(super) fn check_workers(ctx: &LeaderContext, proposed: &Cutover) -> Result<(), Error> {
    let task = &proposed.status.task;
    if ctx.state(|state| CutoverAssignment::new(state, proposed)).file_bytes() > MAX_ASSIGNED_BYTES {
        let message =
            format!("cannot switch task {task}: the files of its subtasks exceed {MAX_ASSIGNED_BYTES} bytes");
        return Err(Code::CutoverRejected
            .error(message)
            .with_workaround("Split the task into tasks with fewer sources."));
    }

    // Any online worker may take over as the coordinator. One that does not know write barriers could not reopen the
    // old side, so all workers must support the plan's format.
    reject_workers(ctx, Code::CutoverRejected, &format!("the cutover of task {task}"), |name| {
        ctx.leader
            .workers
            .get(name)
            .and_then(|worker| worker.cutover_format)
            .is_some_and(|format| format < PLAN_FORMAT)
    })
}

/// Fails if an online worker is too old for cutovers, and so for `feature`. All online workers are checked, because a
/// failover can move a source to any of them.
pub(crate) fn check_versions(ctx: &LeaderContext, code: Code, feature: &str) -> Result<(), Error> {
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
pub(super) async fn check_databases(ctx: &LeaderContext, proposed: &Cutover) -> CheckCutoverResponse {
    request_check(ctx, proposed, |_| {}).await.unwrap_or_else(|error| {
        let source = proposed.coordinating_source();
        let message =
            format!("the worker of source {source} has not checked the databases: {}", error.message);
        let checks = vec![CutoverCheck::blocker("servers", message, error.workaround.clone())];
        CheckCutoverResponse { checks, ..Default::default() }
    })
}

/// Has the coordinator try the application's SQL, and returns the lines "application".
pub(super) async fn check_queries(
    ctx: &LeaderContext,
    proposed: &Cutover,
    queries: QueryCheck,
) -> Result<Vec<CutoverCheck>, Error> {
    let response = request_check(ctx, proposed, |request| request.queries = Some(queries)).await?;
    let message = format!("cannot check the queries of task {}", proposed.status.task);
    let error = Code::CutoverFailed.error(message);
    match response.checks.iter().find(|check| check.name != APPLICATION_CHECK) {
        None => Ok(response.checks),
        Some(line) if response.servers.is_empty() => {
            Err(error.with_cause(&line.message).with_workaround("Check the servers with `dmctl doctor`."))
        }
        // A worker of an earlier version responds with the whole checklist.
        Some(_) => Err(error.with_workaround("Upgrade all workers, then run the command again.")),
    }
}

/// Returns what a later switch of a new task will need. `file` is the task's file.
pub(crate) async fn preview_switch(
    ctx: &LeaderContext,
    task: &str,
    file: &str,
    sources: &[SourceAccess],
    options: &CutoverOptions,
) -> Vec<CheckItem> {
    let files = |source: &SourceAccess| {
        (
            source.id.clone(),
            SubtaskFiles { source_config: source.config.clone(), task_config: file.to_owned() },
        )
    };
    let request = AssignedCutover {
        record: Some(ctx.state(|state| Cutover::proposed(state, task, options)).to_record()),
        forward: sources.iter().map(files).collect(),
        before_copy: true,
        ..Default::default()
    };

    let worker = sources.first().map_or("", |source| &source.worker);
    let cause = match send_check(ctx, worker, request).await {
        Ok(response) if response.checks.is_empty() => {
            remember_switch_preview(ctx, task, &response.items);
            return response.items;
        }
        Ok(_) => "the worker runs an earlier version".to_owned(),
        Err(error) => error.message.clone(),
    };

    let message = format!("the switch will be checked only after the copy: {cause}");
    vec![CheckItem {
        name: "cutover_servers".to_owned(),
        state: CheckState::Warning.into(),
        message,
        ..Default::default()
    }]
}

/// Sends a request to the coordinator. `select` chooses the part of the checklist.
pub(super) async fn request_check(
    ctx: &LeaderContext,
    proposed: &Cutover,
    select: impl FnOnce(&mut AssignedCutover),
) -> Result<CheckCutoverResponse, Error> {
    let mut request =
        ctx.state(|state| CutoverAssignment::new(state, proposed)).to_message(&ctx.node.settings.vault)?;
    select(&mut request);
    let owner = wait_for_owner(ctx, proposed.coordinating_source()).await;
    send_check(ctx, &owner.map(|owner| owner.binding.worker).unwrap_or_default(), request).await
}

/// Sends a request to `worker`.
pub(super) async fn send_check(
    ctx: &LeaderContext,
    worker: &str,
    request: AssignedCutover,
) -> Result<CheckCutoverResponse, Error> {
    let failure = |cause: &str| Code::WorkerTimeout.error(cause).with_workaround(RETRY_WHEN_WORKER_ONLINE);
    let channel = ctx.leader.workers.get(worker).and_then(|observation| observation.channel);
    let mut client = worker_client(channel.ok_or_else(|| failure("no worker is connected"))?);
    match wait_for_check(ctx, worker, client.check_cutover(request)).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(failure(status.message())),
        Err(_) => {
            Err(failure(&format!("timed out after {} s", ctx.node.settings.timing.rpc_timeout.as_secs())))
        }
    }
}
