//! Has workers try the login to a source or a target. Firewalls and accounts can differ by host.
use std::time::{Duration, Instant};

use dm_failpoints::Safeguard;
use dm_proto::{
    UnitKind,
    error::{Code, Error},
    worker::{CheckItem, CheckRequest, SourceReport, Stage, SubtaskReport},
};
use tokio::time::timeout;

use super::check::{CheckNotRun, first_failure, is_failure, run_on_worker, worker_client};
use crate::{
    context::LeaderContext,
    handler_error::{RETRY_AFTER_OTHER_OPERATION, RETRY_WHEN_WORKER_ONLINE},
    leader::{Access, LoginFailure, Server, Trigger, owner_reports},
};

/// The timeout for checking a target. It exceeds the 10 s after which the worker itself gives up.
const TARGET_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a probe waits for the earlier probes of the same account.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(30);
/// MySQL's errors for a wrong password.
const REJECTED_PASSWORD: [u32; 2] = [1045, 1698];

/// The items of a source's check whose result can depend on the worker: the connection, and the privileges, which can
/// differ by host. The other items check server settings.
const WORKER_SPECIFIC_ITEMS: [&str; 6] = [
    "source_config",
    "source_connection",
    "version",
    "deadline",
    "replication_privilege",
    "select_privilege",
];

/// Returns whether `worker` can use `server`, and records the result. Only one worker at a time tries an account.
/// Fails if the worker does not respond.
pub(crate) async fn probe(
    ctx: &LeaderContext,
    worker: &str,
    server: &Server,
    trigger: Trigger,
) -> Result<Access, Error> {
    let lock = ctx.leader.operations.lock(&format!("{:?}", server.login), QUEUE_TIMEOUT).await;
    let _lock = lock.ok_or_else(|| {
        let message = format!("other checks of {} are still running", server.name());
        Code::InvalidOperation.error(message).with_workaround(RETRY_AFTER_OTHER_OPERATION)
    })?;

    let observation = ctx.leader.workers.get(worker);
    let incarnation = observation.ok_or_else(|| no_response(worker, server, "it is offline"))?.incarnation;
    let logins = &ctx.leader.logins;
    if let Some(access) = logins.reusable_result(server.login, (worker, incarnation), trigger, Instant::now())
    {
        return Ok(access);
    }

    let items = match server.task {
        None => Some(check_source(ctx, worker, server).await?),
        Some(_) => check_target(ctx, worker, server).await?,
    };
    let Some(items) = items else { return Ok(Access::Unknown) };

    let is_rejection =
        items.iter().any(|item| is_failure(item) && REJECTED_PASSWORD.contains(&item.server_error));
    let failure = first_failure(&items).map(|error| LoginFailure { error, is_rejection });

    logins.record(server.login, (worker, incarnation), failure.clone(), Instant::now());
    Ok(failure.map_or(Access::Granted, Access::Failed))
}

async fn check_source(ctx: &LeaderContext, worker: &str, source: &Server) -> Result<Vec<CheckItem>, Error> {
    let request = CheckRequest {
        source_id: source.source_id.clone(),
        source_config: ctx.open_config(&source.file)?,
        reads_binlog: source.reads_binlog,
        ..CheckRequest::default()
    };
    let mut items = run_on_worker(ctx, worker, request).await.map_err(|CheckNotRun(error)| error)?.items;
    items.retain(|item| WORKER_SPECIFIC_ITEMS.contains(&item.name.as_str()));
    Ok(items)
}

/// Has `worker` try the login to a target. Returns `None` if the worker's version lacks this request. The complete
/// pre-check is no substitute, because it would open several connections at once.
async fn check_target(
    ctx: &LeaderContext,
    worker: &str,
    target: &Server,
) -> Result<Option<Vec<CheckItem>>, Error> {
    let request = CheckRequest {
        source_id: target.source_id.clone(),
        task_config: ctx.open_config(&target.file)?,
        ..CheckRequest::default()
    };
    let channel = ctx.leader.workers.get(worker).and_then(|observation| observation.channel);
    let channel = channel.ok_or_else(|| no_response(worker, target, "it is not connected to the leader"))?;

    match timeout(TARGET_TIMEOUT, worker_client(channel).check_target(ctx.call.check_request(request))).await
    {
        Ok(Ok(response)) => Ok(Some(response.into_inner().items)),
        Ok(Err(status)) if status.code() == tonic::Code::Unimplemented => Ok(None),
        Ok(Err(status)) => Err(no_response(worker, target, status.message())),
        Err(_) => Err(no_response(worker, target, "the request timed out")),
    }
}

fn no_response(worker: &str, server: &Server, cause: &str) -> Error {
    Code::WorkerTimeout
        .error(format!("dm-worker {worker} cannot check {}: {cause}", server.name()))
        .with_workaround(RETRY_WHEN_WORKER_ONLINE)
}

/// Fails if `worker` cannot use the source among `servers`, or a target that the source's owner can use. A target that
/// the owner cannot use either does not prevent the move.
pub(crate) async fn check_destination_access(
    ctx: &LeaderContext,
    worker: &str,
    servers: &[Server],
    trigger: Trigger,
) -> Result<(), Error> {
    for server in servers {
        if server.task.is_some() && !Safeguard::TargetCheck.is_enabled() {
            continue;
        }
        let Access::Failed(LoginFailure { error, .. }) = probe(ctx, worker, server, trigger).await? else {
            continue;
        };

        let source_id = &server.source_id;
        let Some(task) = &server.task else {
            if is_used_by_owner(ctx, server) {
                ctx.leader.logins.confirm_failure(server.login, worker);
            }
            return Err(error.annotate(format!("source {source_id}")));
        };

        let Some(owner) = ctx.binding(source_id).map(|binding| binding.worker) else { continue };
        // Running connections count even if a new login would fail, because the move would close them.
        if is_used_by_owner(ctx, server)
            || matches!(probe(ctx, &owner, server, trigger).await, Ok(Access::Granted))
        {
            ctx.leader.logins.confirm_failure(server.login, worker);
            let message = format!(
                "source {source_id} stays on dm-worker {owner}, because dm-worker {worker} cannot use {} of task \
                 {task}: {}",
                server.name(),
                error.message
            );
            return Err(Code::WorkerLacksTarget.error(message).with_cause(&error.raw_cause));
        }
    }
    Ok(())
}

/// Returns whether the live owner of the source reports a task that runs on `server`.
fn is_used_by_owner(ctx: &LeaderContext, server: &Server) -> bool {
    if ctx.binding(&server.source_id).is_none_or(|binding| ctx.is_dead(&binding)) {
        return false;
    }
    let reports = ctx.leader.workers.reports();
    ctx.state(|state| {
        owner_reports(state, &reports)
            .any(|report| report.source_id == server.source_id && runs_on(report, server))
    })
}

/// Returns the subtasks in a source's report that use `server`.
pub(crate) fn subtasks_on<'a>(
    report: &'a SourceReport,
    server: &'a Server,
) -> impl Iterator<Item = &'a SubtaskReport> {
    report.subtasks.iter().filter(|subtask| server.task.as_ref().is_none_or(|task| *task == subtask.task))
}

/// Returns whether a subtask has connected to `server`, and runs without an error.
pub(crate) fn runs_on(report: &SourceReport, server: &Server) -> bool {
    subtasks_on(report, server).any(|subtask| {
        subtask.stage() == Stage::Running
            && subtask.errors.is_empty()
            && subtask.unit() != Some(UnitKind::Check)
    })
}
