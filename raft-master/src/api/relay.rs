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

use super::rows::{bad, good, row, worker_errors};
use crate::{context::LeaderContext, problem::Problem};

/// Cluster version from which on every master knows the command.
const SINCE: u64 = 6;
/// Longest wait until the worker reports the new state: it first looks up the positions of the source's tasks.
const REPORT_TIMEOUT: Duration = Duration::from_secs(15);

/// `start-relay`, `stop-relay`: sets whether the source has a relay log.
pub async fn operate(
    ctx: LeaderContext,
    request: OperateRelayRequest,
) -> Result<OperateRelayResponse, Problem> {
    let stage = match RelayOpV2::try_from(request.op) {
        Ok(RelayOpV2::StartRelayV2) => Stage::Running,
        Ok(RelayOpV2::StopRelayV2) => Stage::Stopped,
        _ => {
            let message = format!("op {} is not supported for operate relay request", request.op);
            return Err(Error::new(Code::InvalidOperation, message).into());
        }
    };
    let mut elsewhere = elsewhere(&ctx, &request, stage)?;
    let mut sources = Vec::new();
    // Only the others were told to end theirs.
    let is_meant =
        stage != Stage::Stopped || elsewhere.len() < request.worker.len() || request.worker.is_empty();
    if is_meant {
        let row = set(&ctx, &request.source, stage).await?;
        // DM has rows only for workers that were named.
        if !row.result || request.worker.contains(&row.worker) {
            sources.push(row);
        }
    }
    sources.append(&mut elsewhere);
    Ok(OperateRelayResponse { result: true, msg: String::new(), sources })
}

/// The rows of workers that were named and don't have the source: in DM they could keep a relay log, too.
fn elsewhere(
    ctx: &LeaderContext,
    request: &OperateRelayRequest,
    stage: Stage,
) -> Result<Vec<CommonWorkerResponse>, Error> {
    let source = &request.source;
    let owner = ctx.binding(source).map(|b| b.worker).unwrap_or_default();
    let owned = if owner.is_empty() {
        "no worker has the source yet".to_owned()
    } else {
        format!("{owner} has the source")
    };
    let others = request.worker.iter().filter(|worker| **worker != owner);
    let rows = others.map(|worker| {
        if !ctx.state(|state| state.workers.contains_key(worker)) {
            return Err(Error::new(Code::WorkerUnknown, format!("dm-worker with name {worker} not exists")));
        }
        let msg = match stage {
            Stage::Stopped => format!(
                "{worker} keeps no relay log: {owned}; `stop-relay -s {}` ends the source's",
                shell_word(source)
            ),
            _ => format!("the relay log is kept by the worker that has the source, not by {worker}: {owned}"),
        };
        Ok(row(true, msg, source, worker))
    });
    rows.collect()
}

/// `pause-relay`, `resume-relay`.
pub async fn pause_or_resume(
    ctx: LeaderContext,
    request: OperateWorkerRelayRequest,
) -> Result<OperateWorkerRelayResponse, Problem> {
    let mut answer = OperateWorkerRelayResponse { op: request.op, ..Default::default() };
    let stage = match RelayOp::try_from(request.op) {
        Ok(RelayOp::PauseRelay) => Stage::Paused,
        Ok(RelayOp::ResumeRelay) => Stage::Running,
        _ => {
            let message = format!("op {} not supported on relay", request.op);
            answer.msg = Error::new(Code::InvalidOperation, message).to_string();
            return Ok(answer);
        }
    };
    // As in DM nothing is changed where one of them can't be.
    for source in &request.sources {
        if let Err(error) = check_started(&ctx, source) {
            answer.msg = error.to_string();
            return Ok(answer);
        }
    }
    for source in &request.sources {
        answer.sources.push(match set(&ctx, source, stage).await {
            Ok(row) => row,
            Err(Problem::Refused(error)) => bad(error.to_string(), source, ""),
            Err(problem) => return Err(problem),
        });
    }
    answer.result = true;
    Ok(answer)
}

/// Refuses to pause or resume a relay log that was never started, or was stopped.
fn check_started(ctx: &LeaderContext, source: &str) -> Result<(), Error> {
    let stored = ctx.state(|state| state.sources.get(source).map(|s| (s.config.clone(), s.relay)));
    let (config, desired) = stored.ok_or_else(|| unknown(source))?;
    let kept = match desired {
        Some(desired) => desired.desired() != Stage::Stopped,
        None => SourceConfig::parse(&ctx.open_config(&config)?)?.relay.enable,
    };
    match kept {
        true => Ok(()),
        false => Err(Error::new(Code::RelayAbsent, format!("source {source} has no relay log"))
            .with_workaround(format!("Please execute `start-relay -s {}` first.", shell_word(source)))),
    }
}

fn unknown(source: &str) -> Error {
    Error::new(Code::SourceNotFound, format!("source config with ID {source} not exists"))
}

/// Commits the desired state and waits until the worker reports it.
async fn set(ctx: &LeaderContext, source: &str, stage: Stage) -> Result<CommonWorkerResponse, Problem> {
    ctx.requires(SINCE)?;
    if !ctx.state(|state| state.sources.contains_key(source)) {
        return Err(unknown(source).into());
    }
    let set = SetRelay { source_id: source.to_owned(), stage: stage.into() };
    ctx.propose(Body::SetRelay(set)).await?;
    info!(%source, stage = stage.as_str_name(), "the desired state of the relay log is changed");
    let serial = ctx.state(|state| state.sources.get(source)?.relay.map(|r| r.resume_serial));
    let until = Instant::now() + REPORT_TIMEOUT;
    let mut observed = ctx.leader.workers.changes();
    loop {
        observed.mark_unchanged();
        let binding = ctx.binding(source).filter(|b| !ctx.is_dead(b));
        let Some(binding) = binding else {
            return Ok(row(
                true,
                "the source has no worker; the next one gets the new state".into(),
                source,
                "",
            ));
        };
        let owner = ctx.owner(&binding);
        if let Some(report) = owner.as_ref().and_then(|o| o.source(source, binding.epoch))
            && let Some(row) = judge(report.relay.as_ref(), stage, serial.unwrap_or_default())
        {
            let row =
                row.map_or_else(|e| bad(e, source, &binding.worker), |()| good(source, &binding.worker));
            return Ok(row);
        }
        if timeout_at(until, observed.changed()).await.is_err() {
            let error = Error::new(Code::StageNotReached, "fail to get expected result");
            return Ok(bad(error.to_string(), source, &binding.worker));
        }
    }
}

/// Whether the relay log is in the desired state, or has failed; `None` while the worker is still changing it.
fn judge(relay: Option<&RelayReport>, stage: Stage, serial: u64) -> Option<Result<(), String>> {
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

/// `purge-relay`: forwarded to the workers that own the sources.
pub async fn purge(
    ctx: LeaderContext,
    request: PurgeWorkerRelayRequest,
) -> Result<PurgeWorkerRelayResponse, Problem> {
    if request.filename.is_empty() || request.sources.is_empty() {
        let message = "purge-relay needs a source (-s) and the file before which everything goes (-f)";
        let msg = Error::new(Code::InvalidOperation, message).to_string();
        return Ok(PurgeWorkerRelayResponse { msg, ..Default::default() });
    }
    let rows = request.sources.iter().map(|source| purge_one(&ctx, &request, source));
    Ok(PurgeWorkerRelayResponse { result: true, msg: String::new(), sources: join_all(rows).await })
}

async fn purge_one(
    ctx: &LeaderContext,
    request: &PurgeWorkerRelayRequest,
    source: &str,
) -> CommonWorkerResponse {
    let binding = ctx.binding(source);
    let owner = binding
        .as_ref()
        .and_then(|b| ctx.owner(b))
        .and_then(|observation| Some((observation.channel?, observation.sent)));
    let (Some(binding), Some((channel, sent))) = (binding, owner) else {
        return bad(format!("source {source} relevant worker-client not found"), source, "");
    };
    let (worker, file) = (&binding.worker, &request.filename);
    let order = PurgeRelayOrder {
        authority: Some(ctx.leader.authority(sent)),
        source_id: source.to_owned(),
        file: file.clone(),
        folder: request.sub_dir.clone(),
    };
    let unheard = |cause: String| {
        let message = format!("dm-worker {worker} did not answer about the relay log of {source}");
        bad(Error::new(Code::WorkerTimeout, message).with_cause(cause).to_string(), source, worker)
    };
    let deadline = ctx.node.settings.timing.rpc;
    match timeout(deadline, WorkerSessionClient::new(channel).purge_relay(order)).await {
        Ok(Ok(answer)) => match answer.into_inner().error {
            Some(error) => bad(Error::from(error).to_string(), source, worker),
            None => {
                ctx.note(&format!("purge-relay {source} before {file}")).await;
                good(source, worker)
            }
        },
        Ok(Err(status)) => unheard(status.message().to_owned()),
        Err(_) => unheard(format!("no answer within {} s", deadline.as_secs())),
    }
}
