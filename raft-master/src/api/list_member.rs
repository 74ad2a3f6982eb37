//! `list-member`.
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use dm_consensus::Member;
use dm_proto::{
    WorkerStage,
    pb::{
        ListLeaderMember, ListMasterMember, ListMemberRequest, ListMemberResponse, ListWorkerMember,
        MasterInfo, Members, WorkerInfo, members,
    },
};
use dm_state::Condition;

use crate::{context::LeaderContext, problem::Problem};

/// Longest wait of a new leader for members and workers about which it knows nothing yet.
const SETTLE: Duration = Duration::from_millis(500);

/// Sections in the order leader, master, worker; no filter means all.
pub async fn handle(ctx: LeaderContext, request: ListMemberRequest) -> Result<ListMemberResponse, Problem> {
    let all = !(request.leader || request.master || request.worker);
    let shown = |name: &str| request.names.is_empty() || request.names.iter().any(|n| n == name);
    let mut sections = Vec::new();
    if all || request.leader {
        sections.push(members::Member::Leader(leader(&ctx, shown)));
    }
    if all || request.master {
        // Only a new leader has to wait: later a silent member is dead.
        let patience = SETTLE.saturating_sub(ctx.leader.began.elapsed());
        let heard = ctx.node.consensus.heard_members(patience).await;
        let members = ctx.node.consensus.members().into_iter().filter(|m| shown(&m.name));
        let scheme = ctx.node.settings.security.scheme();
        let masters = members.map(|m| master(m, scheme, &heard)).collect();
        sections.push(members::Member::Master(ListMasterMember { masters, ..Default::default() }));
    }
    if all || request.worker {
        wait_for_workers(&ctx).await;
        sections.push(members::Member::Worker(workers(&ctx, shown)?));
    }
    let members = sections.into_iter().map(|member| Members { member: Some(member) }).collect();
    Ok(ListMemberResponse { result: true, msg: String::new(), members })
}

fn leader(ctx: &LeaderContext, shown: impl Fn(&str) -> bool) -> ListLeaderMember {
    let settings = &ctx.node.settings;
    match shown(&settings.name) {
        true => ListLeaderMember {
            name: settings.name.clone(),
            addr: settings.advertise.clone(),
            ..Default::default()
        },
        false => ListLeaderMember::default(),
    }
}

/// A master is alive while it confirms the leader's heartbeats.
fn master(member: Member, scheme: &str, heard: &BTreeSet<u64>) -> MasterInfo {
    MasterInfo {
        alive: heard.contains(&member.id),
        peer_ur_ls: vec![format!("{scheme}://{}", member.peer_addr)],
        client_ur_ls: vec![format!("{scheme}://{}", member.client_addr)],
        member_id: member.id,
        name: member.name,
    }
}

/// Waits after an election until every worker has reported or counts as dead.
async fn wait_for_workers(ctx: &LeaderContext) {
    let until = tokio::time::Instant::now() + SETTLE;
    let mut observed = ctx.leader.workers.changes();
    loop {
        observed.mark_unchanged();
        let liveness = ctx.leader.workers.liveness(Instant::now());
        let unknown = liveness.workers.values().any(|w| w.condition == Condition::Unknown);
        if !unknown || tokio::time::timeout_at(until, observed.changed()).await.is_err() {
            return;
        }
    }
}

fn workers(ctx: &LeaderContext, shown: impl Fn(&str) -> bool) -> Result<ListWorkerMember, Problem> {
    let now = Instant::now();
    let workers = ctx.state(|state| {
        let shown = state.workers.iter().filter(|(name, _)| shown(name));
        let infos = shown.flat_map(|(name, worker)| {
            let sources: Vec<&str> = state.sources_of(name).map(|(id, _)| id.as_str()).collect();
            let condition = ctx.leader.workers.condition(name, now);
            let offline = match condition {
                Condition::Dead | Condition::Released => true,
                // It has not reported to this leader yet. It keeps its sources and gets no others.
                Condition::Unknown => sources.is_empty(),
                Condition::Live | Condition::Leaving => false,
            };
            let offline = offline || worker.incarnation == 0;
            let stage = match (offline, sources.is_empty()) {
                (true, _) => WorkerStage::Offline,
                (false, true) => WorkerStage::Free,
                (false, false) => WorkerStage::Bound,
            };
            // DM's field holds one source, and scripts compare it: a worker has an entry for each.
            let entries = if sources.is_empty() { vec![""] } else { sources };
            entries.into_iter().map(move |source| WorkerInfo {
                name: name.clone(),
                addr: worker.address.clone(),
                stage: stage.into(),
                source: source.to_owned(),
            })
        });
        infos.collect()
    });
    Ok(ListWorkerMember { workers, ..Default::default() })
}
