//! `offline-member`.
use std::time::Instant;

use dm_consensus::{Member, MembershipError};
use dm_proto::{
    MemberKind,
    error::{Code, Error},
    pb::{OfflineMemberRequest, OfflineMemberResponse},
    raft::{RemoveWorker, command::Body},
};
use dm_state::Condition;
use tracing::info;

use crate::{context::LeaderContext, handler_error::HandlerError};

/// Removes a master or an offline worker from the cluster.
pub(crate) async fn handle(
    ctx: LeaderContext,
    request: OfflineMemberRequest,
) -> Result<OfflineMemberResponse, HandlerError> {
    match MemberKind::parse(&request.r#type) {
        Some(MemberKind::Worker)
            if request.if_exists && !ctx.state(|state| state.workers.contains_key(&request.name)) => {}
        Some(MemberKind::Master) if request.if_exists && find_master(&ctx, &request.name).is_err() => {}
        Some(MemberKind::Worker) => remove_worker(&ctx, &request.name).await?,
        Some(MemberKind::Master) => remove_master(&ctx, &request.name).await?,
        None => {
            let message = format!("unknown member type `{}`: expected `master` or `worker`", request.r#type);
            return Err(Error::new(Code::InvalidOperation, message).into());
        }
    }
    Ok(OfflineMemberResponse { result: true, msg: String::new() })
}

/// Removes a worker from the cluster. Fails if the worker is unknown or may still be online.
async fn remove_worker(ctx: &LeaderContext, name: &str) -> Result<(), HandlerError> {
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

/// Returns the master with this name.
pub(crate) fn find_master(ctx: &LeaderContext, name: &str) -> Result<Member, Error> {
    ctx.node.consensus.members().into_iter().find(|member| member.name == name).ok_or_else(|| {
        Error::new(Code::InvalidOperation, format!("dm-master with name {name} not exists"))
            .with_workaround("Check the name with `dmctl list-member --master`.")
    })
}

async fn remove_master(ctx: &LeaderContext, name: &str) -> Result<(), HandlerError> {
    let member = find_master(ctx, name)?;

    let mut remaining = ctx.node.consensus.members();
    remaining.retain(|other| other.id != member.id);
    if member.voter && ctx.node.masters.lock().do_links_prevent_election(&remaining) {
        let message = format!(
            "cannot remove dm-master {name}: the remaining masters do not all reach each other, and might elect no leader"
        );
        let advice = "Run `dmctl cluster status`, and repair the network between the masters that it names.";
        return Err(Error::new(Code::InvalidOperation, message).with_workaround(advice).into());
    }

    match ctx.node.consensus.remove_member(member.id).await {
        Ok(()) => {
            info!(master = %name, "removed the master");
            ctx.record_audit(&format!("offline-member --master --name {name}")).await;
            Ok(())
        }
        Err(MembershipError::NotLeader { .. }) => Err(HandlerError::NotLeader),
        Err(MembershipError::Rejected(reason)) => {
            Err(Error::new(Code::InvalidOperation, format!("cannot remove dm-master {name}: {reason}"))
                .with_workaround(
                    "Check the masters with `dmctl list-member --master`. At least one master must remain, \
                     and a majority of the remaining masters must be running.",
                )
                .into())
        }
        Err(MembershipError::Unknown(reason)) => Err(HandlerError::Unknown(reason)),
        Err(MembershipError::Fatal(reason)) => Err(HandlerError::Stopping(reason)),
    }
}
