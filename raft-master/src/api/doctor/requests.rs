//! The requests that `doctor` sends to masters and workers. Each has a timeout, and its error is the cause
//! for the finding.
use std::time::Duration;

use dm_proto::{
    pb::{
        GetMasterCfgRequest, GetOverviewResponse, SourceView, Stage, SubtaskState,
        master_client::MasterClient,
    },
    worker::{ExamineRequest, ExamineResponse, ExaminedTask},
};
use dm_state::State;
use tokio::time::{Instant, timeout_at};
use tonic::Code;

use super::members::MemberResponse;
use crate::{api::workers::check::worker_client, context::LeaderContext, leader::dial, node::now_ms};

/// The timeout for querying the process information of a member.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(5);
/// A task with at least this lag counts as behind.
const BEHIND_SECONDS: u64 = 60;

async fn with_deadline<T>(
    deadline: Instant,
    query: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    timeout_at(deadline, query).await.unwrap_or_else(|_| Err("the request timed out".to_owned()))
}

/// Fetches the version, clock and security settings of a master.
pub(crate) async fn query_master(
    ctx: &LeaderContext,
    name: &str,
    address: &str,
) -> Result<MemberResponse, String> {
    let settings = &ctx.node.settings;
    let query = async {
        let channel = dial(&settings.security, address, MEMBER_TIMEOUT).await.map_err(|e| e.to_string())?;
        let before = now_ms();
        let response = MasterClient::new(channel).get_master_cfg(GetMasterCfgRequest {}).await;
        let facts = response.map_err(|status| status.message().to_owned())?.into_inner().process;
        Ok(MemberResponse {
            name: name.to_owned(),
            is_master: true,
            facts,
            request_span_ms: (before, now_ms()),
        })
    };
    with_deadline(Instant::now() + MEMBER_TIMEOUT, query).await
}

/// Fetches the version, clock and security settings of a worker.
pub(crate) async fn query_worker(ctx: &LeaderContext, name: &str) -> Result<MemberResponse, String> {
    let before = now_ms();
    let response =
        with_deadline(Instant::now() + MEMBER_TIMEOUT, send_to_worker(ctx, name, ExamineRequest::default()))
            .await?;
    let facts = response.and_then(|response| response.process);
    Ok(MemberResponse { name: name.to_owned(), is_master: false, facts, request_span_ms: (before, now_ms()) })
}

/// Has a worker check a source and the targets of its tasks. Uses the source's own worker, because network
/// access and accounts can differ by host, or any online worker if the source has none.
pub(super) async fn check_source(
    ctx: &LeaderContext,
    overview: &GetOverviewResponse,
    source: &SourceView,
    deadline: Instant,
) -> Result<ExamineResponse, String> {
    let worker = if source.worker.is_empty() {
        let online = overview.workers.iter().find(|worker| worker.online);
        &online.ok_or("no worker is online, and only workers connect to databases")?.name
    } else {
        &source.worker
    };
    if Instant::now() >= deadline {
        return Err("the time limit was reached while other sources were being checked".to_owned());
    }

    let request = build_request(ctx, overview, source)?;
    match with_deadline(deadline, send_to_worker(ctx, worker, request)).await {
        Ok(Some(response)) => Ok(response),
        Ok(None) => {
            Err(format!("worker {worker} runs an earlier version that does not support `dmctl doctor`"))
        }
        Err(cause) => Err(format!("worker {worker}: {cause}")),
    }
}

/// Builds the `doctor` request for a source, with the configuration and position of each unfinished task.
fn build_request(
    ctx: &LeaderContext,
    overview: &GetOverviewResponse,
    source: &SourceView,
) -> Result<ExamineRequest, String> {
    use SubtaskState::{Done, Loading, NotStarted, Replicating, Starting};
    let id = &source.source;
    let open = |stored: &str| ctx.open_config(stored).map_err(|error| error.message.clone());
    let stored = ctx
        .state(|state| Some(state.sources.get(id)?.config.clone()))
        .ok_or("the source was removed during the check")?;

    let mut tasks = Vec::new();
    for view in overview.subtasks.iter().filter(|view| view.source == *id && view.state() != Done) {
        // A switch creates triggers and enables events on the task's target. The checks would report those, so a task
        // is skipped during and after its switch.
        let is_switching =
            |state: &State| state.cutover_of(&view.task).is_some_and(|c| !c.stage().is_settled());
        if view.state() == SubtaskState::Switched || ctx.state(is_switching) {
            continue;
        }
        let Some(stored) = ctx.state(|state| Some(state.subtask(&view.task, id)?.config.clone())) else {
            continue;
        };

        let behind = match view.state() {
            NotStarted | Starting | Loading => false,
            Replicating => view.lag_seconds.is_some_and(|lag| lag >= BEHIND_SECONDS),
            _ => true,
        };
        tasks.push(ExaminedTask {
            config: open(&stored)?,
            copies: view.load.is_some(),
            behind,
            position: view.position.clone(),
            gtid: view.gtid.clone(),
        });
    }

    let relay = source.relay.as_ref().is_some_and(|relay| relay.stage() == Stage::Running);
    Ok(ExamineRequest { source_id: id.clone(), source_config: open(&stored)?, tasks, relay })
}

/// Sends a `doctor` request to a worker. Returns `None` if the worker's version does not support it.
async fn send_to_worker(
    ctx: &LeaderContext,
    worker: &str,
    request: ExamineRequest,
) -> Result<Option<ExamineResponse>, String> {
    let channel = ctx.leader.workers.get(worker).and_then(|observation| observation.channel);
    let mut client = worker_client(channel.ok_or("the worker is not connected to the leader")?);
    match client.examine(ctx.call.check_request(request)).await {
        Ok(response) => Ok(Some(response.into_inner())),
        Err(status) if status.code() == Code::Unimplemented => Ok(None),
        Err(status) => Err(status.message().to_owned()),
    }
}
