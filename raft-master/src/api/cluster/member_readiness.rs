//! `cluster status --wait` and `cluster transfer-leader`. Both probe the masters, because the periodic check may still
//! describe a process that has just been restarted.

use std::time::Instant;

use dm_consensus::{Member, MembershipError, PeerProbe};
use dm_proto::error::{Code, Error};
use dm_state::Condition;

use super::offline_member::find_master;
use crate::{context::LeaderContext, handler_error::HandlerError};

/// Fails unless every master could lead and reaches all others, and the leader has a session with every worker.
pub(super) async fn check_members(ctx: &LeaderContext) -> Result<(), Error> {
    let applied = *ctx.node.consensus.applied().borrow();
    let mut problems = Vec::new();
    let probes = probe_followers(ctx).await;
    for probe in &probes {
        let is_behind = probe
            .response
            .as_ref()
            .is_some_and(|hello| hello.health.is_some() && hello.applied_index < applied);
        let problem = leadership_obstacle(probe).or(is_behind.then_some("is catching up"));
        problems.extend(problem.map(|problem| format!("master {} {problem}", probe.member.name)));
    }
    // No follower reaches an offline master, so listing the failed links would only repeat that problem. They are
    // listed only if no master has a problem of its own.
    if problems.is_empty() {
        let members = ctx.node.consensus.members();
        problems.extend(probes.iter().flat_map(|probe| unreached_masters(probe, &members)));
    }

    let workers: Vec<String> = ctx.state(|state| state.workers.keys().cloned().collect());
    if workers.is_empty() {
        problems.push("no worker has registered".to_owned());
    }
    for name in workers {
        if ctx.leader.workers.condition(&name, Instant::now()) != Condition::Live {
            problems.push(format!("worker {name} is offline"));
        }
    }
    if problems.is_empty() {
        return Ok(());
    }

    // A rejected process is not a member, so it does not fail the check. It is listed only because it may explain one
    // of the problems above.
    for rejected in ctx.leader.rejected_workers.list() {
        problems.push(format!(
            "worker {} is running, but is rejected: {}",
            rejected.name, rejected.reason.message
        ));
    }
    for rejected in ctx.node.consensus.rejected_masters() {
        problems.push(format!("master {} is running, but is rejected; see `dmctl doctor`", rejected.name));
    }
    Err(Code::MemberNotReady.error(problems.join("; ")))
}

/// Makes the master `name` the leader, and returns the message for the operator.
pub(super) async fn transfer_leader(ctx: &LeaderContext, name: &str) -> Result<String, HandlerError> {
    let target = find_master(ctx, name)?;
    if target.id == ctx.node.consensus.node_id() {
        return Ok(format!("master {name} is the leader"));
    }

    let rejected = |reason: &str| Code::MemberNotReady.error(format!("cannot transfer leadership: {reason}"));
    if let Some(probe) = probe_followers(ctx).await.into_iter().find(|probe| probe.member.id == target.id) {
        let is_evicted = probe.response.as_ref().is_some_and(|hello| hello.evicted);
        if let Some(problem) =
            leadership_obstacle(&probe).or(is_evicted.then_some("is evicted from leadership"))
        {
            return Err(rejected(&format!("master {name} {problem}")).into());
        }
    }

    // Only the leader can write to the audit log, so write the entry before the transfer.
    ctx.record_audit(&format!("cluster transfer-leader {name}")).await;
    match ctx.node.consensus.transfer_leader(Some(target.id)).await {
        // The call is retried on the new leader, which confirms the result.
        Ok(()) | Err(MembershipError::NotLeader { .. }) => Err(HandlerError::NotLeader),
        Err(MembershipError::Rejected(reason) | MembershipError::Unknown(reason)) => {
            Err(rejected(&reason).into())
        }
        Err(MembershipError::Fatal(reason)) => Err(HandlerError::Stopping(reason)),
    }
}

async fn probe_followers(ctx: &LeaderContext) -> Vec<PeerProbe> {
    ctx.node.consensus.probe_members(ctx.node.settings.consensus.peer_timeout).await
}

/// Names the `members` that a follower has not reached in its last round of probes. Unlike `cluster status`, this
/// reports a single failed probe, because the caller is about to stop a master.
fn unreached_masters(follower: &PeerProbe, members: &[Member]) -> Vec<String> {
    let health = follower.response.as_ref().and_then(|hello| hello.health.as_ref());
    let Some(probes) = health.and_then(|health| health.probes.as_ref()) else { return Vec::new() };
    let others = members.iter().filter(|member| member.id != follower.member.id);
    others
        .filter(|member| probes.failed.get(&member.id) != Some(&0))
        .map(|member| format!("master {} has not reached master {}", follower.member.name, member.name))
        .collect()
}

/// Returns why a master could not replace the leader.
fn leadership_obstacle(probe: &PeerProbe) -> Option<&'static str> {
    let Some(hello) = &probe.response else { return Some("is offline") };
    match &hello.health {
        _ if !probe.member.voter => Some("is still joining"),
        Some(health) if health.key_error.is_some() => Some("lacks the secret key"),
        Some(health) if health.in_minority => Some("has another state than the majority"),
        // Releases up to 0.3.0 report neither their health nor an incarnation. A master that reports only an
        // incarnation is therefore a later release that has not published its health yet.
        None if hello.incarnation != 0 => Some("is starting"),
        _ => None,
    }
}
