//! `doctor`: the questions to masters and workers. Each has a deadline; the error is the cause of a silence.
use std::time::Duration;

use dm_proto::{
    pb::{
        GetMasterCfgRequest, GetOverviewResponse, MasterView, SourceView, Stage, SubtaskState,
        master_client::MasterClient,
    },
    worker::{ExamineRequest, ExamineResponse, ExaminedTask, worker_session_client::WorkerSessionClient},
};
use tokio::time::{Instant, timeout_at};
use tonic::Code;

use super::{diagnose_members::Answered, forward::MAX_MESSAGE_BYTES};
use crate::{context::LeaderContext, leader::dial, node::now_ms};

/// For what a member says of itself.
const MEMBER_DEADLINE: Duration = Duration::from_secs(5);
/// From this lag on a task counts as behind.
const BEHIND_SECONDS: u64 = 60;

async fn until<T>(deadline: Instant, ask: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    timeout_at(deadline, ask).await.unwrap_or_else(|_| Err("no answer in time".to_owned()))
}

pub async fn master(ctx: &LeaderContext, master: &MasterView) -> Result<Answered, String> {
    let settings = &ctx.node.settings;
    let ask = async {
        let channel =
            dial(&settings.security, &master.address, MEMBER_DEADLINE).await.map_err(|e| e.to_string())?;
        let before = now_ms();
        let answer = MasterClient::new(channel).get_master_cfg(GetMasterCfgRequest {}).await;
        let facts = answer.map_err(|status| status.message().to_owned())?.into_inner().process;
        Ok(Answered { name: master.name.clone(), is_master: true, facts, asked_ms: (before, now_ms()) })
    };
    until(Instant::now() + MEMBER_DEADLINE, ask).await
}

pub async fn worker(ctx: &LeaderContext, name: &str) -> Result<Answered, String> {
    let before = now_ms();
    let answer =
        until(Instant::now() + MEMBER_DEADLINE, examine(ctx, name, ExamineRequest::default())).await?;
    let facts = answer.and_then(|answer| answer.process);
    Ok(Answered { name: name.to_owned(), is_master: false, facts, asked_ms: (before, now_ms()) })
}

/// Has a worker examine a source and the targets of its tasks. Its own worker does it, since network and accounts may differ from host
/// to host; any other one where it has none.
pub async fn source(
    ctx: &LeaderContext,
    overview: &GetOverviewResponse,
    source: &SourceView,
    deadline: Instant,
) -> Result<ExamineResponse, String> {
    let any = || overview.workers.iter().find(|worker| worker.online).map(|worker| &worker.name);
    let worker = Some(&source.worker).filter(|name| !name.is_empty()).or_else(any);
    let worker = worker.ok_or("no worker is online, and masters open no database connection")?;
    if Instant::now() >= deadline {
        return Err("other sources have used up the time".to_owned());
    }
    let answer = until(deadline, examine(ctx, worker, request(ctx, overview, source)?)).await;
    answer
        .map_err(|cause| format!("worker {worker}: {cause}"))?
        .ok_or_else(|| format!("worker {worker} runs an earlier version, which can't examine"))
}

fn request(
    ctx: &LeaderContext,
    overview: &GetOverviewResponse,
    source: &SourceView,
) -> Result<ExamineRequest, String> {
    use SubtaskState::{Done, Loading, NotStarted, Replicating, Starting};
    let id = &source.source;
    let open = |stored: &str| ctx.open_config(stored).map_err(|error| error.message.clone());
    let stored =
        ctx.state(|state| Some(state.sources.get(id)?.config.clone())).ok_or("it was removed meanwhile")?;
    let mut tasks = Vec::new();
    for view in overview.subtasks.iter().filter(|view| view.source == *id && view.state() != Done) {
        let Some(stored) = ctx.state(|state| Some(state.subtask(&view.task, id)?.config.clone())) else {
            continue;
        };
        let behind = match view.state() {
            NotStarted | Starting | Loading => false,
            Replicating => view.lag_seconds.is_some_and(|lag| lag >= BEHIND_SECONDS),
            _ => true,
        };
        let (position, gtid) = (view.position.clone(), view.gtid.clone());
        tasks.push(ExaminedTask {
            config: open(&stored)?,
            copies: view.load.is_some(),
            behind,
            position,
            gtid,
        });
    }
    let relay = source.relay.as_ref().is_some_and(|relay| relay.stage() == Stage::Running);
    Ok(ExamineRequest { source_id: id.clone(), source_config: open(&stored)?, tasks, relay })
}

/// `None` from a worker of an earlier version.
async fn examine(
    ctx: &LeaderContext,
    worker: &str,
    request: ExamineRequest,
) -> Result<Option<ExamineResponse>, String> {
    let channel = ctx.leader.workers.get(worker).and_then(|observation| observation.channel);
    let mut client = WorkerSessionClient::new(channel.ok_or("it has no session with the leader")?)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    match client.examine(request).await {
        Ok(answer) => Ok(Some(answer.into_inner())),
        Err(status) if status.code() == Code::Unimplemented => Ok(None),
        Err(status) => Err(status.message().to_owned()),
    }
}
