//! The masters and workers in the overview.
use std::time::{Duration, Instant};

use dm_consensus::Member;
use dm_proto::{
    MasterRole,
    balance::plan_even_distribution,
    pb::{MasterView, PlannedMove, WorkerView},
};
use dm_state::{Condition, State};

use crate::{context::LeaderContext, masters::ObservedMaster};

/// Lists the masters by name. A master is online while it acknowledges the leader's heartbeats.
pub(super) async fn master_views(ctx: &LeaderContext) -> Vec<MasterView> {
    // Only a new leader waits. Later, a master that does not respond is considered down.
    let wait = Duration::from_millis(500).saturating_sub(ctx.leader.started_at.elapsed());
    let responsive = ctx.node.consensus.reachable_members(wait).await;
    let own_id = ctx.node.consensus.node_id();
    let members = ctx.node.consensus.members();

    let masters = ctx.node.masters.lock();
    let view = |member: Member| {
        let observed = masters.get(member.id);
        let health = observed.and_then(ObservedMaster::health);
        let disk = health.and_then(|health| health.disk).unwrap_or_default();
        let online = responsive.contains(&member.id);
        let role = if member.id == own_id {
            MasterRole::Leader
        } else if member.voter {
            MasterRole::Follower
        } else {
            MasterRole::Learner
        };
        MasterView {
            online,
            role: role.into(),
            healthy: online && observed.is_none_or(|master| masters.is_in_step(master, own_id)),
            version: health.map(|health| health.version.clone()).unwrap_or_default(),
            term: observed.map_or(0, |master| master.response.term),
            applied_index: observed.map_or(0, |master| master.response.applied_index),
            lag_entries: observed.map_or(0, |master| master.lag_entries),
            evicted: observed.is_some_and(|master| master.response.evicted),
            disk_bytes: disk.bytes,
            disk_free_bytes: disk.free_bytes,
            name: member.name,
            address: member.client_addr,
        }
    };
    members.into_iter().map(view).collect()
}

/// Returns how many more masters can fail before the cluster accepts no changes.
pub(super) fn tolerated_failures(ctx: &LeaderContext, views: &[MasterView]) -> u32 {
    let members = ctx.node.consensus.members();
    let is_healthy = |member: &Member| views.iter().any(|view| view.name == member.name && view.healthy);
    let tolerance = ctx.node.masters.lock().failure_tolerance(&members, is_healthy);
    u32::try_from(tolerance).unwrap_or(0)
}

/// Lists the workers. A worker is online until it exits or the scheduler considers it dead.
pub(super) fn worker_views(ctx: &LeaderContext, state: &State, now: Instant, now_ms: u64) -> Vec<WorkerView> {
    let workers = state.workers.iter().map(|(name, worker)| {
        let condition = ctx.leader.workers.condition(name, now);
        let online = worker.incarnation != 0 && !matches!(condition, Condition::Dead | Condition::Released);
        let observation = if online { ctx.leader.workers.get(name) } else { None };
        let uptime = observation.as_ref().and_then(|o| Some(now.saturating_duration_since(o.started?)));
        let report = observation.and_then(|o| o.report).map(|(report, _)| report).unwrap_or_default();
        let disk = report.disk.unwrap_or_default();

        WorkerView {
            name: name.clone(),
            storage_error: report.storage_error.clone(),
            address: worker.address.clone(),
            online,
            sources: if online {
                state.sources_of(name).map(|(id, _)| id.clone()).collect()
            } else {
                Vec::new()
            },
            started_ms: uptime.map_or(0, |uptime| now_ms.saturating_sub(uptime.as_millis() as u64)),
            disk_bytes: disk.bytes,
            disk_free_bytes: disk.free_bytes,
        }
    });
    workers.collect()
}

/// Returns the moves that `dmctl balance-sources` would make.
pub(super) fn balancing_moves(workers: &[WorkerView]) -> Vec<PlannedMove> {
    let online = workers.iter().filter(|worker| worker.online);
    plan_even_distribution(
        online.map(|w| (w.name.as_str(), w.sources.iter().map(String::as_str).collect())).collect(),
    )
}
