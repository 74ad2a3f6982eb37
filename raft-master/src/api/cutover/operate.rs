//! Checks, starts, undoes and finishes a switch.
use dm_proto::{
    cutover::{MAX_TIMEOUT, Risk},
    error::{Code, Error, shell_word},
    pb::{CutoverOp, CutoverOptions, OperateCutoverRequest, OperateCutoverResponse, StopWrites},
    raft::{FinishCutover, StartSwitch, UndoSwitch, command::Body},
};
use dm_state::{CUTOVERS_SINCE, Cutover, SWITCH_OVERRIDES_SINCE, State, switch_obstacle};
use tracing::info;

use super::{
    checklist::{check_replication, is_loading, obstacle_line},
    cleanup::check_finish,
    get::check_task_known,
    marks::{unconfirmed_error, unconfirmed_marks},
    workers::{check_databases, check_queries, check_workers},
};
use crate::{
    api::{locks::lock_task, report},
    audit::{caller_display_name, switch_command},
    context::LeaderContext,
    handler_error::HandlerError,
    overview::foreign_write_finding,
};

/// Limits all `--admin` accounts together, because the audit log stores the complete list.
const MAX_ADMINS_BYTES: usize = 4096;
const MAX_DIGEST_BYTES: usize = 128;

/// Runs a cutover operation. It returns when the operation is committed, without waiting for the coordinator.
pub(crate) async fn operate(
    ctx: LeaderContext,
    request: OperateCutoverRequest,
) -> Result<OperateCutoverResponse, HandlerError> {
    let task = request.task.clone();
    let mut options = request.options.clone().unwrap_or_default();
    if let Some(problem) = request_problem(&request, &options) {
        return Err(invalid_request_error(&task, &problem).into());
    }
    options.timeout_ms = options.timeout().as_millis() as u64;

    let has_overrides =
        options.force || !options.allow.is_empty() || options.stop_writes() == StopWrites::Databases;
    ctx.require_cluster_version(if has_overrides { SWITCH_OVERRIDES_SINCE } else { CUTOVERS_SINCE })?;
    ctx.state(|state| check_task_known(state, &task))?;

    // `--finish --force` changes no server, and is the way to end an unconfirmed cutover. So it needs no confirmation.
    let needs_record =
        !request.force && !matches!(request.op(), CutoverOp::Propose | CutoverOp::CheckQueries);
    if needs_record && let Some(marks) = unconfirmed_marks(&ctx, &task).await? {
        return Err(unconfirmed_error(&task, &marks).into());
    }

    let command = match request.op() {
        CutoverOp::Invalid => return Err(invalid_request_error(&task, "the operation is unknown").into()),
        CutoverOp::Check => return run_checklist(&ctx, &task, &options, true).await,
        CutoverOp::CheckQueries => {
            return try_queries(&ctx, &task, request.queries.unwrap_or_default()).await;
        }
        CutoverOp::CheckFinish => return Ok(check_finish(&ctx, &task, request.force).await?),
        CutoverOp::Propose => {
            let mut proposals = ctx.leader.proposed_switches.lock();
            ctx.state(|state| proposals.retain(|task, _| state.tasks.contains_key(task)));
            proposals.insert(task, options);
            return Ok(OperateCutoverResponse { result: true, ..Default::default() });
        }
        CutoverOp::Start => return start(&ctx, &task, &options, &request.plan_digest).await,
        CutoverOp::Undo => Body::UndoSwitch(undo_command(&ctx, task)),
        CutoverOp::Finish => {
            if !request.force && !options.allows(Risk::ForeignWrites) {
                ctx.state(|state| check_no_foreign_writes(state, &task))?;
            }
            Box::pin(report::save_before_finish(&ctx, &task, request.force)).await;
            Body::FinishCutover(FinishCutover { task, force: request.force })
        }
    };
    commit(&ctx, &request.task, command).await
}

/// Fails if finishing would discard the only record of writes that the side in charge lacks.
fn check_no_foreign_writes(state: &State, task: &str) -> Result<(), Error> {
    let cutover = state.cutovers.get(task).filter(|cutover| cutover.stage().is_settled());
    let Some(finding) = cutover.and_then(|cutover| foreign_write_finding(state, cutover)) else {
        return Ok(());
    };
    let command =
        format!("dmctl cutover {} --finish --allow {}", shell_word(task), Risk::ForeignWrites.name());
    Err(Code::ForeignWrite
        .error(format!("cannot finish the cutover, because {}", finding.summary))
        .with_cause(finding.cause)
        .with_workaround(format!("{} Then run `{command}`.", Code::ForeignWrite.entry().workaround)))
}

fn invalid_request_error(task: &str, problem: &str) -> Error {
    let error = Code::CutoverRejected.error(format!("invalid cutover request for task {task}: {problem}"));
    error.with_workaround("Correct the request. `dmctl cutover --help` describes the options.")
}

/// Returns the first problem with the request's options, or `None` if they are valid.
fn request_problem(request: &OperateCutoverRequest, options: &CutoverOptions) -> Option<String> {
    let is_invalid = |name: &&String| name.trim().is_empty() || name.chars().any(char::is_control);
    Some(if StopWrites::try_from(options.stop_writes).is_err() {
        "`--stop-writes` must be `accounts`, `databases`, `hook` or `manual`".to_owned()
    } else if options.timeout() > MAX_TIMEOUT {
        format!("`--timeout` must be at most {} s", MAX_TIMEOUT.as_secs())
    } else if options.admins.iter().map(|name| name.len() + 1).sum::<usize>() > MAX_ADMINS_BYTES {
        format!("the `--admin` accounts must have at most {MAX_ADMINS_BYTES} bytes in total")
    } else if request.plan_digest.len() > MAX_DIGEST_BYTES {
        "`plan_digest` is not the digest of a checklist".to_owned()
    } else if options.allow.len() > Risk::NAMES.len()
        || options.allow.iter().any(|name| !Risk::NAMES.contains(&name.as_str()))
    {
        format!("`--allow` accepts each of these once: {}", Risk::NAMES.join(", "))
    } else if options.force && !options.back {
        "only a switch back can be forced".to_owned()
    } else if request.force && !matches!(request.op(), CutoverOp::Finish | CutoverOp::CheckFinish) {
        "`--force` applies only to `--finish`".to_owned()
    } else {
        format!("`--admin` must be `user` or `user@host`, not {:?}", options.admins.iter().find(is_invalid)?)
    })
}

/// Builds the checklist of a switch. The coordinator's lines are included if `with_databases` is set.
async fn run_checklist(
    ctx: &LeaderContext,
    task: &str,
    options: &CutoverOptions,
    with_databases: bool,
) -> Result<OperateCutoverResponse, HandlerError> {
    let (proposed, obstacle) = ctx.state(|state| {
        let proposed = Cutover::proposed(state, task, options);
        let obstacle =
            switch_obstacle(state, task, options).map(|reason| obstacle_line(state, &proposed, reason));
        (proposed, obstacle)
    });
    let mut response = OperateCutoverResponse {
        result: true,
        options: proposed.status.options.clone(),
        ..Default::default()
    };
    if let Some(obstacle) = obstacle {
        response.checks.push(obstacle);
        return Ok(response);
    }

    if !options.force {
        response.checks = check_replication(ctx, &proposed, options).await?;
    }
    check_workers(ctx, &proposed)?;
    if with_databases {
        let checked = check_databases(ctx, &proposed).await;
        response.checks.extend(checked.checks);
        response.servers = checked.servers;
        response.plan_digest = checked.plan_digest;
        report::remember_checklist(ctx, task, &proposed.status.options.unwrap_or_default(), &response.checks);
    }
    Ok(response)
}

/// Tries the application's SQL on the side that the next switch would open.
async fn try_queries(
    ctx: &LeaderContext,
    task: &str,
    queries: dm_proto::pb::QueryCheck,
) -> Result<OperateCutoverResponse, HandlerError> {
    let (proposed, is_switched) = ctx.state(|state| {
        let back = state.cutovers.get(task).is_some_and(|cutover| cutover.status.target_in_charge());
        // The method of stopping writes is irrelevant here. `manual` spares the worker the analysis of accounts.
        let options = CutoverOptions { back, stop_writes: StopWrites::Manual.into(), ..Default::default() };
        (Cutover::proposed(state, task, &options), back)
    });

    if is_loading(ctx, &proposed) {
        return Err(Code::CutoverRejected
            .error(format!("task {task} has not finished its copy"))
            .with_workaround("Wait until it has.")
            .into());
    }

    let checks = check_queries(ctx, &proposed, queries).await?;
    if checks.is_empty() && is_switched {
        return Err(Code::TaskSwitched.error(format!("task {task} has switched without a way back")).into());
    }
    Ok(OperateCutoverResponse { result: true, checks, ..Default::default() })
}

/// Commits a switch unless its checklist has a blocker, or attaches to the same running switch.
async fn start(
    ctx: &LeaderContext,
    task: &str,
    options: &CutoverOptions,
    seen_digest: &str,
) -> Result<OperateCutoverResponse, HandlerError> {
    let command = |digest: &str| {
        Body::StartSwitch(StartSwitch {
            task: task.to_owned(),
            options: Some(options.clone()),
            plan_digest: digest.to_owned(),
        })
    };

    let _lock = lock_task(ctx, task).await?;
    // The switch of an interrupted attempt may have ended since, and must be neither rejected nor repeated.
    let is_retry = ctx.node.has_executed(ctx.call.id(), &command(seen_digest));
    if is_retry || ctx.state(|state| state.is_switching_with(task, options)) {
        return Ok(describe_switch(ctx, task, !is_retry));
    }

    let checked = run_checklist(ctx, task, options, seen_digest.is_empty()).await?;
    if let Some(blocker) = checked.checks.iter().find(|check| check.is_blocker()) {
        let dry_run = format!("dmctl {} --dry-run", switch_command(task, options));
        let error = Code::CutoverBlocked
            .error(format!("cannot switch task {task}: {}", blocker.message))
            .with_workaround(format!("{} `{dry_run}` lists all blockers.", blocker.advice));
        return Ok(OperateCutoverResponse { result: false, msg: error.to_string(), ..checked });
    }

    Box::pin(report::save_before_switch(ctx, task, &checked.options.clone().unwrap_or_default())).await;
    let digest = if seen_digest.is_empty() { &checked.plan_digest } else { seen_digest };
    let started = commit(ctx, task, command(digest)).await?;
    Ok(OperateCutoverResponse { checks: checked.checks, servers: checked.servers, ..started })
}

fn undo_command(ctx: &LeaderContext, task: String) -> UndoSwitch {
    let id = ctx.state(|state| state.cutovers.get(&task).map_or(0, |cutover| cutover.status.id));
    let who = caller_display_name(&ctx.call.caller.name);
    let reason = Code::CutoverFailed
        .error(format!("the switch of task {task} was cancelled by {who}"))
        .with_workaround("Start the switch again when you are ready.");
    UndoSwitch { task, id, reason: Some(reason.into()) }
}

async fn commit(
    ctx: &LeaderContext,
    task: &str,
    command: Body,
) -> Result<OperateCutoverResponse, HandlerError> {
    let changed = ctx.propose(command).await?.changed;
    let response = describe_switch(ctx, task, !changed && !ctx.call.is_retry());
    info!(%task, id = response.id, changed, "committed a cutover operation");
    Ok(response)
}

/// Returns the successful response for the task's current switch.
fn describe_switch(ctx: &LeaderContext, task: &str, attached: bool) -> OperateCutoverResponse {
    let Cutover { status, record, .. } =
        ctx.state(|state| state.cutovers.get(task).cloned()).unwrap_or_default();
    OperateCutoverResponse {
        result: true,
        id: status.id,
        attached,
        servers: status.servers,
        plan_digest: record.plan_digest,
        options: status.options,
        ..Default::default()
    }
}
