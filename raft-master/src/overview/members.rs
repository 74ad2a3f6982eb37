//! The masters and workers in the overview.
use std::time::{Duration, Instant};

use dm_proto::{
    balance::plan_even_distribution,
    pb::{MasterView, PlannedMove, WorkerView},
};
use dm_state::{Condition, State};

use crate::context::LeaderContext;

/// Lists the masters by name. A master is online while it acknowledges the leader's heartbeats.
pub async fn master_views(ctx: &LeaderContext) -> Vec<MasterView> {
    // Only a new leader waits. Later, a master that does not respond is considered down.
    let wait = Duration::from_millis(500).saturating_sub(ctx.leader.started_at.elapsed());
    let responsive = ctx.node.consensus.reachable_members(wait).await;
    let members = ctx.node.consensus.members().into_iter();
    let mut masters: Vec<MasterView> = members
        .map(|member| MasterView {
            online: responsive.contains(&member.id),
            name: member.name,
            address: member.client_addr,
        })
        .collect();
    masters.sort_by(|a, b| a.name.cmp(&b.name));
    masters
}

/// Lists the workers. A worker is online until it exits or the scheduler considers it dead.
pub fn worker_views(ctx: &LeaderContext, state: &State, now: Instant, now_ms: u64) -> Vec<WorkerView> {
    let workers = state.workers.iter().map(|(name, worker)| {
        let condition = ctx.leader.workers.condition(name, now);
        let online = worker.incarnation != 0 && !matches!(condition, Condition::Dead | Condition::Released);
        let observation = ctx.leader.workers.get(name).filter(|_| online);
        let uptime = observation.as_ref().and_then(|o| Some(now.saturating_duration_since(o.started?)));
        let disk = observation.and_then(|o| o.report?.0.disk).unwrap_or_default();
        WorkerView {
            name: name.clone(),
            address: worker.address.clone(),
            online,
            sources: state.sources_of(name).filter(|_| online).map(|(id, _)| id.clone()).collect(),
            started_ms: uptime.map_or(0, |uptime| now_ms.saturating_sub(uptime.as_millis() as u64)),
            disk_bytes: disk.bytes,
            disk_free_bytes: disk.free_bytes,
        }
    });
    workers.collect()
}

/// Returns the moves that `dmctl balance-sources` would make.
pub fn balancing_moves(workers: &[WorkerView]) -> Vec<PlannedMove> {
    let online = workers.iter().filter(|worker| worker.online);
    plan_even_distribution(
        online.map(|w| (w.name.as_str(), w.sources.iter().map(String::as_str).collect())).collect(),
    )
}
