//! The commands of `dmctl cluster`, and the status by which clients tell clusters apart.

use std::{collections::HashSet, sync::Arc};

use dm_net::Caller;
use dm_proto::{
    error::{Code, shell_word},
    pb::{
        ClusterOp, GetMasterStatusRequest, GetMasterStatusResponse, OperateClusterRequest,
        OperateClusterResponse,
    },
    raft::{AcceptHistory, Hold, HoldVerdict, SetRetired, command::Body},
    worker::{LastAssignment, LastSubtask, Stage, SubtaskKey},
};
use dm_state::{HISTORY_SINCE, State};
use tracing::info;

use super::{
    member_readiness::{check_members, transfer_leader},
    rotate_key::rotate_key,
};
use crate::{
    context::LeaderContext,
    handler_error::HandlerError,
    leader::{describe_hold, judge_subtasks, last_assignments_of, probe_workers},
    node::Node,
};

/// Returns this master's cluster, and which of the requested workers it reaches.
pub(crate) async fn master_status(
    node: &Arc<Node>,
    _: &Caller,
    request: GetMasterStatusRequest,
) -> GetMasterStatusResponse {
    let workers = node.state(|state, _| {
        let address = |name: &String| Some((name.clone(), state.workers.get(name)?.address.clone()));
        request.probe_workers.iter().filter_map(address).collect()
    });
    let reached = probe_workers(&node.settings, &workers).await;
    GetMasterStatusResponse {
        name: node.settings.name.clone(),
        cluster_id: node.consensus.cluster_id().unwrap_or_default(),
        former_clusters: node.state(|state, _| state.former_clusters.clone()),
        has_leader: node.has_leader(),
        retired: node.state(|state, _| !state.retirement.is_empty()),
        reached_workers: reached.into_iter().map(|probed| probed.hello.worker).collect(),
        accepts_worker_only: true,
    }
}

/// Executes an operation on the cluster as a whole.
pub(crate) async fn operate(
    ctx: LeaderContext,
    request: OperateClusterRequest,
) -> Result<OperateClusterResponse, HandlerError> {
    let msg = match request.op() {
        ClusterOp::CheckMembers => {
            check_members(&ctx).await?;
            return Ok(OperateClusterResponse { result: true, msg: String::new() });
        }
        ClusterOp::TransferLeader => transfer_leader(&ctx, &request.master).await?,
        ClusterOp::RotateKey => rotate_key(&ctx).await?,
        ClusterOp::AcceptHistory => accept_history(&ctx).await?,
        ClusterOp::RetireCluster => {
            set_retirement_reason(&ctx, &request.cluster_id, "an operator has taken it out of service")
                .await?;
            format!("cluster {} is retired, and no longer contacts its workers", request.cluster_id)
        }
        ClusterOp::CancelRetirement => {
            cancel_retirement(&ctx, &request.cluster_id).await?;
            format!("cluster {} is in service", request.cluster_id)
        }
        ClusterOp::InvalidClusterOp => {
            return Err(Code::InvalidOperation.error("the request names no operation").into());
        }
    };
    info!(who = ctx.call.caller.name, "{msg}");
    Ok(OperateClusterResponse { result: true, msg })
}

async fn cancel_retirement(ctx: &LeaderContext, cluster_id: &str) -> Result<(), HandlerError> {
    // The state stores only the reason for a retirement, and an empty reason means that the cluster is in service.
    set_retirement_reason(ctx, cluster_id, "").await
}

/// Retires this cluster for `reason`, or cancels the retirement if `reason` is empty. Fails unless `cluster_id` is the
/// id of this cluster.
async fn set_retirement_reason(
    ctx: &LeaderContext,
    cluster_id: &str,
    reason: &str,
) -> Result<(), HandlerError> {
    ctx.require_cluster_version(HISTORY_SINCE)?;
    let own = &ctx.leader.cluster_id;
    if cluster_id != own {
        let error = Code::InvalidOperation
            .error(format!("this master belongs to cluster {own}, not to {cluster_id}"));
        return Err(error
            .with_workaround("Set --master-addr to the masters of the replaced cluster.")
            .into());
    }
    ctx.propose(Body::SetRetired(SetRetired { reason: reason.to_owned() })).await.map(drop)
}

/// Accepts the masters' log although a worker has seen an entry that the log lacks, and so ends the alarm.
///
/// The lost entry may have stopped, paused, changed or switched a task. A subtask therefore keeps running only if it
/// matches the last assignment that a worker received. All other subtasks are paused.
async fn accept_history(ctx: &LeaderContext) -> Result<String, HandlerError> {
    ctx.require_cluster_version(HISTORY_SINCE)?;
    if ctx.state(|state| state.lost_entry.is_none()) {
        return Ok(
            "no worker has seen a change that the masters lack, so there is nothing to accept".to_owned()
        );
    }

    let probed = probe_workers(&ctx.node.settings, &ctx.state(State::worker_addresses)).await;
    let (assignments, verdicts) = ctx.state(|state| {
        let latest = probed.iter().filter_map(|worker| last_assignments_of(state, &worker.hello).first());
        let assignments = Vec::from_iter(latest.cloned());
        let verdicts = judge_subtasks(state, &ctx.node.settings.vault, &assignments, state.epoch_counter);
        (assignments, verdicts)
    });
    let verdicts = verdicts?;

    // Masters of cluster version 13 and earlier ignore the verdicts, so the command also lists the subtasks to pause.
    let pause = verdicts.iter().filter(|verdict| !is_confirmed(verdict)).map(subtask_key).collect();
    ctx.propose(Body::AcceptHistory(AcceptHistory { pause, verdicts: verdicts.clone() })).await?;

    let mut lines =
        vec!["accepted the masters' history; repeat the commands that `dmctl audit` lacks".to_owned()];
    lines.extend(describe_paused(ctx, &verdicts));
    lines.extend(describe_lost_starts(&assignments, &verdicts));
    Ok(lines.join("\n"))
}

/// Returns whether a worker's last assignment confirms the subtask, which therefore needs no hold.
fn is_confirmed(verdict: &HoldVerdict) -> bool {
    verdict.hold() == Hold::None
}

fn subtask_key(verdict: &HoldVerdict) -> SubtaskKey {
    SubtaskKey { task: verdict.task.clone(), source_id: verdict.source_id.clone() }
}

/// Returns a line for each judged subtask that is not running any more.
fn describe_paused(ctx: &LeaderContext, verdicts: &[HoldVerdict]) -> Vec<String> {
    let continuing = ctx.state(running_subtasks);
    let mut lines = Vec::new();
    for verdict in verdicts {
        let HoldVerdict { task, source_id, .. } = verdict;
        if continuing.contains(&subtask_key(verdict)) {
            continue;
        }
        let reason =
            describe_hold(verdict.hold()).unwrap_or("a lost command may have restarted or switched it");
        lines.push(format!(
            "paused task {task} on source {source_id}, because {reason}; if it should run, use \
             `dmctl resume-task {} -s {}`",
            shell_word(task),
            shell_word(source_id)
        ));
    }
    lines
}

/// Returns a line for each subtask that a worker was last told to run, but that the masters have not judged.
fn describe_lost_starts(assignments: &[LastAssignment], verdicts: &[HoldVerdict]) -> Vec<String> {
    let mut lines = Vec::new();
    for source in assignments.iter().flat_map(|last| &last.sources) {
        let id = &source.source_id;
        for LastSubtask { task, .. } in source.subtasks.iter().filter(|last| last.desired() == Stage::Running)
        {
            if !verdicts.iter().any(|verdict| verdict.task == *task && verdict.source_id == *id) {
                lines.push(format!(
                    "task {task} stops on source {id}, because the command that started or resumed it is lost"
                ));
            }
        }
    }
    lines
}

/// Returns the task and the source of each subtask that should run.
fn running_subtasks(state: &State) -> HashSet<SubtaskKey> {
    let running = state.subtasks().filter(|(_, _, subtask)| subtask.desired == Stage::Running);
    running.map(|(task, source, _)| SubtaskKey { task: task.clone(), source_id: source.clone() }).collect()
}
