//! Whether every source has a worker that could take over. It uses the results of earlier probes, and starts none.
use std::{collections::BTreeMap, time::Instant};

use dm_failpoints::Safeguard;
use dm_proto::{
    FindingKind,
    error::Error,
    pb::{Finding, GetOverviewResponse, Severity, StandbyState, StandbyStatus},
};
use dm_state::State;

use super::findings::{finding, with_error};
use crate::{
    context::{LeaderContext, standby_workers},
    leader::{CredentialNeeds, Server, ServersBySource},
    node::now_ms,
};

/// What is known about the standby workers of all sources.
#[derive(Default)]
pub struct Standbys {
    pub status: StandbyStatus,
    /// By source, the workers that can use all its servers.
    pub workers: BTreeMap<String, Vec<String>>,
    /// One finding for each worker and server that it cannot use.
    pub findings: Vec<Finding>,
}

/// Adds the standby workers to an overview that has its sources.
pub(super) fn add_standbys(overview: &mut GetOverviewResponse, ctx: &LeaderContext) {
    let servers = ctx.servers();
    let Standbys { status, mut workers, findings } = standbys(ctx, &servers);

    for view in &mut overview.sources {
        view.standby_workers = workers.remove(&view.source).unwrap_or_default();
    }
    overview.standby = (!overview.sources.is_empty()).then_some(status);
    overview.findings.extend(findings);
}

/// Evaluates the last probes of the workers that are online now.
pub fn standbys(ctx: &LeaderContext, servers: &ServersBySource) -> Standbys {
    let needs = ctx.credential_needs();
    ctx.state(|state| evaluate_probes(ctx, state, servers, &needs))
}

fn evaluate_probes(
    ctx: &LeaderContext,
    state: &State,
    servers: &ServersBySource,
    needs: &CredentialNeeds,
) -> Standbys {
    let now = Instant::now();
    let live = ctx.leader.workers.live(now);
    let formats = state.checkpoint_formats();
    let logins = &ctx.leader.logins;
    let mut all = Standbys::default();
    let mut failures = BTreeMap::new();
    let mut oldest_check: Option<Instant> = None;

    for source_id in state.sources.keys() {
        let servers = servers.get(source_id).map(Vec::as_slice).unwrap_or_default();
        let format = formats.get(source_id).copied().unwrap_or(0);
        let mut latest_check = None;
        let mut has_unchecked = false;
        let mut candidates = standby_workers(state, source_id, format, &live);
        all.findings.extend(credential_finding(ctx, state, source_id, needs, &candidates));
        candidates.retain(|(worker, _)| ctx.leader.workers.has_credentials(worker, needs.of(source_id)));
        for (worker, incarnation) in candidates {
            if !Safeguard::StandbyLogins.is_enabled() {
                latest_check = Some(now);
            }
            if let Some(at) = logins.granted_at(servers, (&worker, incarnation)) {
                latest_check = latest_check.max(Some(at));
                all.workers.entry(source_id.clone()).or_default().push(worker);
                continue;
            }

            let mut has_failed = false;
            for server in servers {
                if let Some(error) = logins.confirmed_failure(server.login, (&worker, incarnation)) {
                    has_failed = true;
                    failures.entry((worker.clone(), server.login)).or_insert((server, error));
                }
            }
            has_unchecked |= !has_failed;
        }

        match latest_check {
            Some(at) => oldest_check = Some(oldest_check.map_or(at, |oldest| oldest.min(at))),
            None if has_unchecked => all.status.unchecked.push(source_id.clone()),
            None => all.status.missing.push(source_id.clone()),
        }
    }

    let summary = if !all.status.missing.is_empty() {
        StandbyState::StandbyMissing
    } else if !all.status.unchecked.is_empty() {
        StandbyState::StandbyUnchecked
    } else {
        StandbyState::StandbyReady
    };
    all.status.set_state(summary);
    all.status.checked_ms =
        oldest_check.map_or(0, |at| now_ms().saturating_sub(at.elapsed().as_millis() as u64));
    for ((worker, _), (server, error)) in failures {
        all.findings.push(access_finding(worker, server, error));
    }
    all
}

/// Returns a finding if a source has a worker, and only missing credentials keep all `candidates` from taking over.
/// Credentials on only some workers are a valid setup, as long as one standby remains.
fn credential_finding(
    ctx: &LeaderContext,
    state: &State,
    source_id: &str,
    needs: &CredentialNeeds,
    candidates: &[(String, u64)],
) -> Option<Finding> {
    let needed = needs.of(source_id);
    if needed.is_empty() || state.binding(source_id).is_none_or(|binding| ctx.is_dead(binding)) {
        return None;
    }

    let workers: Vec<String> = candidates.iter().map(|(worker, _)| worker.clone()).collect();
    let error = ctx.leader.workers.missing_credentials_error(source_id, needed, &workers)?;
    let summary = format!("no other worker has the credentials to take over source {source_id}");
    let found = with_error(finding(Severity::Warning, FindingKind::StandbyAccess, summary), error.into());
    Some(Finding { source: source_id.to_owned(), ..found })
}

fn access_finding(worker: String, server: &Server, error: Error) -> Finding {
    let summary = format!("worker {worker} could not take over, because it cannot use {}", server.name());
    let found = with_error(finding(Severity::Warning, FindingKind::StandbyAccess, summary), error.into());
    let advice =
        "Allow the worker's host in the firewall and in the database account, then run `dmctl doctor`.";
    Finding { member: worker, advice: advice.to_owned(), ..found }
}
