//! `offline-member`.
use std::time::Instant;

use dm_consensus::MembershipError;
use dm_proto::{
    MemberKind,
    error::{Code, Error},
    pb::{OfflineMemberRequest, OfflineMemberResponse},
    raft::{RemoveWorker, command::Body},
};
use dm_state::Condition;
use tracing::info;

use crate::{context::LeaderContext, problem::Problem};

/// Removes a master or an offline worker from the cluster.
pub async fn handle(
    ctx: LeaderContext,
    request: OfflineMemberRequest,
) -> Result<OfflineMemberResponse, Problem> {
    match MemberKind::parse(&request.r#type) {
        Some(MemberKind::Worker) => worker(&ctx, &request.name).await?,
        Some(MemberKind::Master) => master(&ctx, &request.name).await?,
        None => {
            let message = format!("unknown member type `{}`: expected `master` or `worker`", request.r#type);
            return Err(Error::new(Code::InvalidOperation, message).into());
        }
    }
    Ok(OfflineMemberResponse { result: true, msg: String::new() })
}

async fn worker(ctx: &LeaderContext, name: &str) -> Result<(), Problem> {
    let Some(worker) = ctx.state(|state| state.workers.get(name).cloned()) else {
        return Err(Error::new(Code::WorkerUnknown, format!("dm-worker with name {name} not exists")).into());
    };
    let condition = ctx.leader.workers.condition(name, Instant::now());
    if worker.incarnation != 0 && !matches!(condition, Condition::Dead | Condition::Released) {
        return Err(
            Error::new(Code::WorkerOnline, format!("dm-worker with name {name} is still online")).into()
        );
    }
    let remove = RemoveWorker { name: name.to_owned(), incarnation: worker.incarnation };
    ctx.propose(Body::RemoveWorker(remove)).await?;
    info!(worker = %name, "removed the worker");
    Ok(())
}

async fn master(ctx: &LeaderContext, name: &str) -> Result<(), Problem> {
    let Some(member) = ctx.node.consensus.members().into_iter().find(|m| m.name == name) else {
        return Err(
            Error::new(Code::InvalidOperation, format!("dm-master with name {name} not exists")).into()
        );
    };
    match ctx.node.consensus.remove_member(member.id).await {
        Ok(()) => {
            info!(master = %name, "removed the master");
            ctx.note(&format!("offline-member --master --name {name}")).await;
            Ok(())
        }
        Err(MembershipError::NotLeader { .. }) => Err(Problem::NotLeader),
        Err(MembershipError::Rejected(reason)) => Err(Error::new(Code::InvalidOperation, reason).into()),
        Err(MembershipError::Unknown(reason)) => Err(Problem::Unknown(reason)),
        Err(MembershipError::Fatal(reason)) => Err(Problem::Stopping(reason)),
    }
}
