//! `start-relay`, `stop-relay`, `pause-relay`, `resume-relay`, `purge-relay`.
use std::time::Duration;

use dm_proto::{
    config::SourceConfig,
    error::{Code, Error, shell_word},
    pb::{
        CommonWorkerResponse, OperateRelayRequest, OperateRelayResponse, OperateWorkerRelayRequest,
        OperateWorkerRelayResponse, PurgeWorkerRelayRequest, PurgeWorkerRelayResponse, RelayOp, RelayOpV2,
    },
    raft::{SetRelay, command::Body},
    worker::{PurgeRelayOrder, RelayReport, Stage, worker_session_client::WorkerSessionClient},
};
use futures::future::join_all;
use tokio::time::{Instant, timeout, timeout_at};
use tracing::info;

use crate::{
    api::workers::{
        fan_out::fan_out_sources,
        owner::{Owner, wait_for_owner},
        source_results::{source_failure, source_result, source_success, worker_errors},
    },
    context::LeaderContext,
    handler_error::HandlerError,
};

/// The first cluster version that supports the commands.
const MIN_CLUSTER_VERSION: u64 = 6;
/// How long to wait for the worker to report the new stage. The worker first looks up the positions of the
/// source's tasks.
const REPORT_TIMEOUT: Duration = Duration::from_secs(15);

/// Enables or disables the relay log of a source (`start-relay`, `stop-relay`).
pub(crate) async fn start_or_stop(
    ctx: LeaderContext,
    request: OperateRelayRequest,
) -> Result<OperateRelayResponse, HandlerError> {
    let stage = match RelayOpV2::try_from(request.op) {
        Ok(RelayOpV2::StartRelayV2) => Stage::Running,
        Ok(RelayOpV2::StopRelayV2) => Stage::Stopped,
        _ => {
            let message = format!("op {} is not supported for operate relay request", request.op);
            return Err(Error::new(Code::InvalidOperation, message)
                .with_workaround("Set `op` to `StartRelayV2` or `StopRelayV2`.")
                .into());
        }
    };

    let mut other_results = non_owner_results(&ctx, &request, stage)?;
    let mut sources = Vec::new();
    // A stop request that names only other workers leaves the owner's relay log running.
    let affects_owner =
        stage != Stage::Stopped || other_results.len() < request.worker.len() || request.worker.is_empty();
    if affects_owner {
        let row = set_relay_stage(&ctx, &request.source, stage).await?;
        // DM returns results only for the workers that the request names.
        if !row.result || request.worker.contains(&row.worker) {
            sources.push(row);
        }
    }
    sources.append(&mut other_results);
    Ok(OperateRelayResponse { result: true, msg: String::new(), sources })
}

/// Returns an explanatory result for each named worker that does not own the source. In DM, such a worker
/// could keep a relay log too.
fn non_owner_results(
    ctx: &LeaderContext,
    request: &OperateRelayRequest,
    stage: Stage,
) -> Result<Vec<CommonWorkerResponse>, Error> {
    let source = &request.source;
    let owner = ctx.binding(source).map(|b| b.worker).unwrap_or_default();
    let owned = if owner.is_empty() {
        "the source has no worker yet".to_owned()
    } else {
        format!("the source is bound to {owner}")
    };

    let others = request.worker.iter().filter(|worker| **worker != owner);
    let rows = others.map(|worker| {
        if !ctx.state(|state| state.workers.contains_key(worker)) {
            return Err(Error::new(Code::WorkerUnknown, format!("dm-worker with name {worker} not exists")));
        }
        let msg = match stage {
            Stage::Stopped => format!(
                "{worker} keeps no relay log: {owned}; stop the source's relay log with `stop-relay -s {}`",
                shell_word(source)
            ),
            _ => format!("the relay log is kept by the source's worker, not by {worker}: {owned}"),
        };
        Ok(source_result(true, msg, source, worker))
    });
    rows.collect()
}

/// Pauses or resumes the relay logs of sources (`pause-relay`, `resume-relay`).
pub(crate) async fn pause_or_resume(
    ctx: LeaderContext,
    request: OperateWorkerRelayRequest,
) -> Result<OperateWorkerRelayResponse, HandlerError> {
    let mut response = OperateWorkerRelayResponse { op: request.op, ..Default::default() };
    let stage = match RelayOp::try_from(request.op) {
        Ok(RelayOp::PauseRelay) => Stage::Paused,
        Ok(RelayOp::ResumeRelay) => Stage::Running,
        _ => {
            let message = format!("op {} not supported on relay", request.op);
            response.msg = Error::new(Code::InvalidOperation, message)
                .with_workaround("Set `op` to `PauseRelay` or `ResumeRelay`.")
                .to_string();
            return Ok(response);
        }
    };

    // As in DM, change nothing if any source has no relay log.
    for source in &request.sources {
        if let Err(error) = check_relay_enabled(&ctx, source) {
            response.msg = error.to_string();
            return Ok(response);
        }
    }

    for source in &request.sources {
        response.sources.push(match set_relay_stage(&ctx, source, stage).await {
            Ok(row) => row,
            Err(HandlerError::Refused(error)) => source_failure(error.to_string(), source, ""),
            Err(problem) => return Err(problem),
        });
    }
    response.result = true;
    Ok(response)
}

/// Fails if the source does not exist or its relay log is not enabled.
fn check_relay_enabled(ctx: &LeaderContext, source: &str) -> Result<(), Error> {
    let stored = ctx.state(|state| state.sources.get(source).map(|s| (s.config.clone(), s.relay)));
    let (config, desired) = stored.ok_or_else(|| source_not_found(source))?;
    let enabled = match desired {
        Some(desired) => desired.desired() != Stage::Stopped,
        None => SourceConfig::parse(&ctx.open_config(&config)?)?.relay.enable,
    };
    if !enabled {
        return Err(Error::new(Code::RelayAbsent, format!("source {source} has no relay log"))
            .with_workaround(format!("Run `dmctl start-relay -s {}` first.", shell_word(source))));
    }
    Ok(())
}

fn source_not_found(source: &str) -> Error {
    Error::new(Code::SourceNotFound, format!("source config with ID {source} not exists"))
}

/// Commits the desired stage of a relay log and waits until the worker reports it. Succeeds without waiting
/// if the source has no live worker.
async fn set_relay_stage(
    ctx: &LeaderContext,
    source: &str,
    stage: Stage,
) -> Result<CommonWorkerResponse, HandlerError> {
    ctx.require_cluster_version(MIN_CLUSTER_VERSION)?;
    if !ctx.state(|state| state.sources.contains_key(source)) {
        return Err(source_not_found(source).into());
    }

    let set = SetRelay { source_id: source.to_owned(), stage: stage.into() };
    ctx.propose(Body::SetRelay(set)).await?;
    info!(%source, stage = stage.as_str_name(), "changed the desired stage of the relay log");

    let serial = ctx.state(|state| state.sources.get(source)?.relay.map(|r| r.resume_serial));
    let deadline = Instant::now() + REPORT_TIMEOUT;
    let mut observed = ctx.leader.workers.changes();
    loop {
        observed.mark_unchanged();
        let binding = ctx.binding(source).filter(|b| !ctx.is_dead(b));
        let Some(binding) = binding else {
            return Ok(source_result(
                true,
                "the source has no worker; the change takes effect when it gets one".into(),
                source,
                "",
            ));
        };

        let owner = ctx.owner(&binding);
        if let Some(report) = owner.as_ref().and_then(|o| o.source(source, binding.epoch))
            && let Some(outcome) = relay_outcome(report.relay.as_ref(), stage, serial.unwrap_or_default())
        {
            return Ok(match outcome {
                Ok(()) => source_success(source, &binding.worker),
                Err(message) => source_failure(message, source, &binding.worker),
            });
        }
        if timeout_at(deadline, observed.changed()).await.is_err() {
            let error = Error::new(Code::StageNotReached, "fail to get expected result");
            return Ok(source_failure(error.to_string(), source, &binding.worker));
        }
    }
}

/// Returns whether the relay log has reached `stage` or failed, or `None` while the change is in progress.
/// Ignores reports from before resume number `serial`.
fn relay_outcome(relay: Option<&RelayReport>, stage: Stage, serial: u64) -> Option<Result<(), String>> {
    let Some(relay) = relay else { return (stage == Stage::Stopped).then_some(Ok(())) };
    if stage == Stage::Stopped || relay.resume_serial < serial {
        return None;
    }
    match (stage, relay.stage()) {
        (Stage::Running, _) if !relay.errors.is_empty() => {
            Some(Err(worker_errors(&relay.errors).to_string()))
        }
        (wanted, reported) => (wanted == reported).then_some(Ok(())),
    }
}

/// Has the workers that own the sources delete old relay log files (`purge-relay`).
pub(crate) async fn purge(
    ctx: LeaderContext,
    request: PurgeWorkerRelayRequest,
) -> Result<PurgeWorkerRelayResponse, HandlerError> {
    if request.filename.is_empty() || request.sources.is_empty() {
        let message = "purge-relay requires a source (-s) and the first relay log file to keep (-f)";
        let msg = Error::new(Code::InvalidOperation, message).to_string();
        return Ok(PurgeWorkerRelayResponse { msg, ..Default::default() });
    }
    let sources = fan_out_sources(&ctx, &request.sources, &[&request.filename, &request.sub_dir])?;
    let rows = sources.iter().map(|source| purge_source(&ctx, &request, source));
    Ok(PurgeWorkerRelayResponse { result: true, msg: String::new(), sources: join_all(rows).await })
}

/// Sends the purge request to the worker of one source, and records a success in the audit log.
async fn purge_source(
    ctx: &LeaderContext,
    request: &PurgeWorkerRelayRequest,
    source: &str,
) -> CommonWorkerResponse {
    let Some(Owner { binding, channel, sent_revision, .. }) = wait_for_owner(ctx, source).await else {
        return source_failure(format!("source {source} relevant worker-client not found"), source, "");
    };

    let worker = &binding.worker;
    let file = &request.filename;
    let order = PurgeRelayOrder {
        authority: Some(ctx.leader.authority(sent_revision)),
        source_id: source.to_owned(),
        file: file.clone(),
        folder: request.sub_dir.clone(),
    };
    let no_response = |cause: String| {
        let message = format!(
            "dm-worker {worker} did not respond to the request to purge the relay log of source {source}"
        );
        source_failure(
            Error::new(Code::WorkerTimeout, message)
                .with_workaround(
                    "Check with `dmctl list-member --worker` that the worker is online, then retry. The \
                     files may already have been purged.",
                )
                .with_cause(cause)
                .to_string(),
            source,
            worker,
        )
    };

    let rpc_timeout = ctx.node.settings.timing.rpc_timeout;
    match timeout(rpc_timeout, WorkerSessionClient::new(channel).purge_relay(order)).await {
        Ok(Ok(response)) => match response.into_inner().error {
            Some(error) => source_failure(Error::from(error).to_string(), source, worker),
            None => {
                ctx.record_audit(&format!("purge-relay {source} before {file}")).await;
                source_success(source, worker)
            }
        },
        Ok(Err(status)) => no_response(status.message().to_owned()),
        Err(_) => no_response(format!("timed out after {} s", rpc_timeout.as_secs())),
    }
}
