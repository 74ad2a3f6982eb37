//! Assembles the overview of the whole cluster.
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Instant,
};

use dm_proto::{
    FindingKind,
    pb::{Finding, GetOverviewResponse, SourceView, SubtaskState, SubtaskView},
    worker::{Stage, SubtaskReport},
};
use dm_state::{State, Subtask};

use super::{
    cutovers, findings, holds, locks, member_findings::member_findings, members, migrations::migration_views,
    rejected_members::add_rejected_members, source_health, standby::add_standbys, subtasks,
};
use crate::{
    audit::paused_by,
    context::LeaderContext,
    history::is_subtask_error,
    leader::{CredentialNeeds, SourceSummary, TaskSummary, listed_locks, workers_too_old_error},
    node::now_ms,
    status::ObservedSource,
};

/// Builds the overview from the replicated state and the workers' last reports. Also records in the history
/// when each subtask state and finding first appeared.
pub async fn build_overview(ctx: &LeaderContext) -> GetOverviewResponse {
    let masters = members::master_views(ctx).await;
    let files = ctx.state(|state| ctx.leader.config_summaries.stored_files(state));
    let (sources, tasks) = ctx.leader.config_summaries.summarise(files, &ctx.node.settings.vault);

    let leader = ctx.node.settings.name.clone();
    let mut overview =
        GetOverviewResponse { result: true, now_ms: now_ms(), leader, masters, ..Default::default() };
    let needs = ctx.credential_needs();
    ctx.state(|state| add_observed(&mut overview, ctx, state, &sources, &tasks, &needs));
    add_standbys(&mut overview, ctx);

    overview.balance = members::balancing_moves(&overview.workers);
    overview.findings.extend(overview.locks.iter().flat_map(findings::lock_findings));
    overview.cluster_id.clone_from(&ctx.leader.cluster_id);
    overview.failure_tolerance = Some(members::tolerated_failures(ctx, &overview.masters));
    overview.findings.extend(member_findings(ctx, &overview));
    add_rejected_members(&mut overview, ctx);
    overview.standalone =
        overview.masters.len() == 1 && matches!(&overview.workers[..], [worker] if worker.online);

    add_start_times(&mut overview, ctx);
    overview.findings.sort_by_key(|finding| (Reverse(finding.severity), finding.since_ms));
    overview
}

/// Adds the workers, locks, sources and subtasks to the overview, with the findings about sources and
/// subtasks.
fn add_observed(
    overview: &mut GetOverviewResponse,
    ctx: &LeaderContext,
    state: &State,
    sources: &BTreeMap<String, SourceSummary>,
    tasks: &BTreeMap<String, TaskSummary>,
    needs: &CredentialNeeds,
) {
    let now = Instant::now();
    overview.workers = members::worker_views(ctx, state, now, overview.now_ms);
    overview.locks = listed_locks(state, "").iter().map(locks::lock_view).collect();
    let waiting = overview.locks.iter().flat_map(|lock| {
        lock.waiting.iter().filter(|shard| !shard.reason.is_empty()).map(|shard| (&lock.task, &shard.source))
    });
    let waiting: BTreeSet<(&String, &String)> = waiting.collect();

    let live = ctx.leader.workers.live(now);
    let mut tasks_by_source = state.tasks_by_source();
    for id in state.sources.keys() {
        let stored_subtasks = tasks_by_source.remove(id).unwrap_or_default();
        let observed = ObservedSource::capture(ctx, state, id);
        let observed = observed.as_ref().filter(|observed| observed.is_alive && observed.is_monitored());
        let (health, health_error) = source_health::source_health(observed);
        let source = SourceView {
            source: id.clone(),
            address: sources.get(id).map(|summary| summary.address.clone()).unwrap_or_default(),
            enabled: sources.get(id).is_none_or(|summary| summary.enabled),
            worker: observed.map(|observed| observed.binding.worker.clone()).unwrap_or_default(),
            relay: observed.and_then(ObservedSource::relay),
            health: health.into(),
            health_error,
            standby_workers: Vec::new(),
        };

        let has_tasks = stored_subtasks.iter().any(|(_, subtask)| subtask.desired == Stage::Running);
        // The finding would advise starting a worker, which does not help in two cases. After a lost entry, a worker
        // that rejects the masters' history keeps its sources. And a held source is not bound to any worker.
        let is_held = source.worker.is_empty() && !live.is_empty() && state.is_source_held(id);
        if state.lost_entry.is_none() && !is_held {
            overview.findings.extend(findings::source_finding(&source, has_tasks, || {
                workers_too_old_error(state, id, &live)
                    .or_else(|| ctx.leader.workers.missing_credentials_error(id, needs.of(id), &live))
            }));
        }
        overview.findings.extend(source_health::health_finding(&source));

        for (task, stored) in stored_subtasks {
            let waits_for_shards = waiting.contains(&(task, id));
            let mut view =
                subtasks::subtask_view(task, &source, stored, state.diff(task), observed, waits_for_shards);
            add_task_settings(&mut view, stored, tasks.get(task).cloned().unwrap_or_default());
            if stored.desired == Stage::Paused {
                (view.paused_by, view.since_ms) = paused_by(state, task, id).unwrap_or_default();
            }

            let report = observed.and_then(|observed| observed.subtask(task)).map(|subtask| subtask.report);
            overview.findings.extend(examine_subtask(ctx, state, &mut view, stored, report, overview.now_ms));
            overview.subtasks.push(view);
        }
        overview.sources.push(source);
    }

    cutovers::add_cutovers(overview, state, &ctx.leader.workers);
    overview.subtasks.sort_by(|a, b| (&a.task, &a.source).cmp(&(&b.task, &b.source)));
    overview.migrations = migration_views(&overview.subtasks, state, sources, tasks);
}

/// Fills the fields of `view` that come from the task's file. A limit from `limit-load` overrides the file's.
fn add_task_settings(view: &mut SubtaskView, stored: &Subtask, summary: TaskSummary) {
    let limit = stored.load_limit.or(summary.load_limits.get(&view.source).copied()).unwrap_or_default();
    view.rows_limit = limit.rows_per_second;
    view.bytes_limit = limit.bytes_per_second;
    view.mode = summary.mode;
    view.target = summary.target;
    view.meta_schema = summary.meta_schema;
}

/// Returns the findings about a subtask, and corrects its state for a cutover, a hold or an open incident.
fn examine_subtask(
    ctx: &LeaderContext,
    state: &State,
    view: &mut SubtaskView,
    stored: &Subtask,
    report: Option<&SubtaskReport>,
    now_ms: u64,
) -> Vec<Finding> {
    if cutovers::mark_if_stopped(state, view) {
        return Vec::new();
    }
    if let Some(found) = holds::hold_finding(&view.task, &view.source, stored.hold) {
        view.set_state(SubtaskState::PausedByUser);
        view.since_ms = 0;
        "the restore".clone_into(&mut view.paused_by);
        return vec![found];
    }

    let mut found = findings::subtask_findings(view, report);
    for finding in &mut found {
        if finding.kind() == Some(FindingKind::Paused) {
            finding.since_ms = view.since_ms;
        }
    }
    ctx.node.history.incidents().track(view, report, &mut found, now_ms);
    found
}

/// Sets the start time of each state and finding that has none from the audit log, and escalates long-lasting
/// findings.
fn add_start_times(overview: &mut GetOverviewResponse, ctx: &LeaderContext) {
    let complete =
        overview.subtasks.iter().all(|s| s.state() != SubtaskState::StateUnknown || s.report_age_ms > 0);
    let mut keys: Vec<String> =
        overview.subtasks.iter().map(|s| format!("{}/{}/{}", s.state, s.task, s.source)).collect();
    keys.extend(overview.findings.iter().map(finding_key));
    // An incident keeps its age while the task is paused or has no worker.
    keys.extend(ctx.node.history.incidents().retain(&overview.subtasks).map(finding_key));

    let first_seen = ctx.node.history.first_seen(&keys, overview.now_ms, complete);
    let subtask_times = overview.subtasks.iter_mut().map(|subtask| &mut subtask.since_ms);
    let finding_times = overview.findings.iter_mut().map(|finding| &mut finding.since_ms);
    for (time, seen) in subtask_times.chain(finding_times).zip(first_seen) {
        if *time == 0 {
            *time = seen;
        }
    }

    for finding in &mut overview.findings {
        findings::escalate(finding, overview.now_ms);
    }
    for error in overview.findings.iter().filter(|finding| is_subtask_error(finding)) {
        if let Some(view) =
            overview.subtasks.iter_mut().find(|s| s.task == error.task && s.source == error.source)
        {
            view.since_ms = error.since_ms;
        }
    }
}

/// Identifies a finding in the history. A failure and its retries are one incident.
fn finding_key(finding: &Finding) -> String {
    let Finding { task, source, member, place, .. } = finding;
    let kind = if is_subtask_error(finding) { FindingKind::TaskError.into() } else { finding.kind.clone() };
    format!("{kind}/{task}/{source}/{member}/{place}")
}
