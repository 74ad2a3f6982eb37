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

use crate::{context::LeaderContext, handler_error::HandlerError};

/// How long a new leader waits for the first contact with masters and workers.
const FIRST_CONTACT_TIMEOUT: Duration = Duration::from_millis(500);

/// Lists the leader, the masters and the workers, in this order. A request without a filter selects all
/// three.
pub(crate) async fn handle(
    ctx: LeaderContext,
    request: ListMemberRequest,
) -> Result<ListMemberResponse, HandlerError> {
    let all = !(request.leader || request.master || request.worker);
    let selected = |name: &str| request.names.is_empty() || request.names.iter().any(|n| n == name);

    let mut sections = Vec::new();
    if all || request.leader {
        sections.push(members::Member::Leader(leader_section(&ctx, selected)));
    }
    if all || request.master {
        // Only a new leader waits. Later, a master that does not respond is considered down.
        let wait = FIRST_CONTACT_TIMEOUT.saturating_sub(ctx.leader.started_at.elapsed());
        let responsive = ctx.node.consensus.reachable_members(wait).await;
        let members = ctx.node.consensus.members().into_iter().filter(|m| selected(&m.name));
        let scheme = ctx.node.settings.security.scheme();
        let masters = members.map(|m| master_info(m, scheme, &responsive)).collect();
        sections.push(members::Member::Master(ListMasterMember { masters, ..Default::default() }));
    }
    if all || request.worker {
        wait_for_workers(&ctx).await;
        sections.push(members::Member::Worker(worker_section(&ctx, selected)?));
    }

    let members = sections.into_iter().map(|member| Members { member: Some(member) }).collect();
    Ok(ListMemberResponse { result: true, msg: String::new(), members })
}

fn leader_section(ctx: &LeaderContext, selected: impl Fn(&str) -> bool) -> ListLeaderMember {
    let settings = &ctx.node.settings;
    if !selected(&settings.name) {
        return ListLeaderMember::default();
    }
    ListLeaderMember { name: settings.name.clone(), addr: settings.advertise.clone(), ..Default::default() }
}

/// Builds the `list-member` entry of a master. `responsive` holds the IDs of the masters that acknowledge the
/// leader's heartbeats.
fn master_info(member: Member, scheme: &str, responsive: &BTreeSet<u64>) -> MasterInfo {
    MasterInfo {
        alive: responsive.contains(&member.id),
        peer_ur_ls: vec![format!("{scheme}://{}", member.peer_addr)],
        client_ur_ls: vec![format!("{scheme}://{}", member.client_addr)],
        member_id: member.id,
        name: member.name,
    }
}

/// Waits up to [`FIRST_CONTACT_TIMEOUT`] until every worker has reported to this leader or counts as dead.
async fn wait_for_workers(ctx: &LeaderContext) {
    let deadline = tokio::time::Instant::now() + FIRST_CONTACT_TIMEOUT;
    let mut observed = ctx.leader.workers.changes();
    loop {
        observed.mark_unchanged();
        let liveness = ctx.leader.workers.liveness(Instant::now());
        let unknown = liveness.workers.values().any(|w| w.condition == Condition::Unknown);
        if !unknown || tokio::time::timeout_at(deadline, observed.changed()).await.is_err() {
            return;
        }
    }
}

/// Builds the `list-member` entries of the selected workers: one for each bound source, or a single entry for
/// a worker without sources.
fn worker_section(
    ctx: &LeaderContext,
    selected: impl Fn(&str) -> bool,
) -> Result<ListWorkerMember, HandlerError> {
    let now = Instant::now();
    let workers = ctx.state(|state| {
        let selected = state.workers.iter().filter(|(name, _)| selected(name));
        let infos = selected.flat_map(|(name, worker)| {
            let sources: Vec<&str> = state.sources_of(name).map(|(id, _)| id.as_str()).collect();
            let condition = ctx.leader.workers.condition(name, now);
            let offline = match condition {
                Condition::Dead | Condition::Released => true,
                // The worker has not reported to this leader yet. It keeps its sources but receives no new
                // ones.
                Condition::Unknown => sources.is_empty(),
                Condition::Live | Condition::Leaving => false,
            };
            let stage = if offline || worker.incarnation == 0 {
                WorkerStage::Offline
            } else if sources.is_empty() {
                WorkerStage::Free
            } else {
                WorkerStage::Bound
            };

            // Scripts expect a single source in DM's field, so a worker has one entry per source.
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
