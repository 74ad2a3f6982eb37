//! `doctor`: combines the findings of the overview with checks of the members, sources and targets.
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use dm_proto::{
    FindingKind,
    error::shell_word,
    pb::{
        BackgroundVerification, DiagnoseRequest, DiagnoseResponse, Finding, GetOverviewResponse, Severity,
        SubtaskView,
    },
};
use futures::{StreamExt, future::join_all, stream};
use tokio::time::{Instant, timeout_at};

use super::{
    access::access_findings,
    members::{format_name_list, process_findings, redundancy_findings},
    requests as ask,
    standbys::check_standbys,
};
use crate::{
    api::workers::wait::wait_for_first_reports, context::LeaderContext, handler_error::HandlerError,
    leader::ServersBySource, master_monitor::probe_masters, node::now_ms, overview,
};

/// The time limit for all sources together. A worker gives up on a single source after 15 s.
const SOURCES_TIMEOUT: Duration = Duration::from_secs(45);
/// The timeout for probing the masters again. The last periodic probe can precede a change that the operator has just
/// made.
const MASTER_PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Limits the connections to targets, which many sources can share.
const MAX_CONCURRENT_SOURCES: usize = 16;

/// What a part of the checks has found.
#[derive(Default)]
struct CheckOutcome {
    findings: Vec<Finding>,
    /// A description of each object that was checked.
    examined: Vec<String>,
}

/// Runs `dmctl doctor` and returns the findings, the most severe first. An object that cannot be checked is
/// also a finding.
pub(crate) async fn handle(ctx: LeaderContext, _: DiagnoseRequest) -> Result<DiagnoseResponse, HandlerError> {
    // A new leader has no worker reports yet.
    wait_for_first_reports(&ctx, &ctx.state(|state| state.sources.keys().cloned().collect())).await?;
    probe_masters(&ctx.node, MASTER_PROBE_TIMEOUT).await;

    let overview = overview::build_overview(&ctx).await;
    let (members, databases) = tokio::join!(check_members(&ctx, &overview), check_databases(&ctx, &overview));
    let unverified = overview.subtasks.iter().filter_map(unverified_finding).collect();
    let mut findings = [overview.findings, members.findings, databases.findings, unverified].concat();

    // The overview's findings about standby workers predate the checks above, so they are computed again.
    findings.retain(|finding| finding.kind() != Some(FindingKind::StandbyAccess));
    let servers = ctx.servers();
    ctx.refresh_logins(&servers);
    findings.extend(overview::standbys(&ctx, &servers).findings);

    // Tasks share sources and sources share targets, so findings can repeat. Keep the most severe copy.
    findings.sort_by_key(|finding| Reverse(finding.severity));
    let mut seen_findings = BTreeSet::new();
    findings.retain(|finding| seen_findings.insert((finding.summary.clone(), finding.cause.clone())));

    let mut examined = [members.examined, databases.examined].concat();
    let mut seen_objects = BTreeSet::new();
    examined.retain(|line| seen_objects.insert(line.clone()));
    Ok(DiagnoseResponse { result: true, msg: String::new(), findings, examined, now_ms: now_ms() })
}

/// Queries all online masters and workers and checks their redundancy, versions, security settings and
/// clocks.
async fn check_members(ctx: &LeaderContext, overview: &GetOverviewResponse) -> CheckOutcome {
    let revoked_before = revoked_keys(ctx);
    let masters = overview.masters.iter().filter(|master| master.online);
    let workers = overview.workers.iter().filter(|worker| worker.online);
    let (masters, workers) = tokio::join!(
        join_all(
            masters.map(|m| async move { (&m.name, ask::query_master(ctx, &m.name, &m.address).await) })
        ),
        join_all(workers.map(|w| async move { (&w.name, ask::query_worker(ctx, &w.name).await) })),
    );

    let mut findings = redundancy_findings(overview);
    let mut examined = Vec::new();
    let mut responders = Vec::new();
    for (kind, responses) in [("master", masters), ("worker", workers)] {
        let mut names = Vec::new();
        for (name, response) in responses {
            match response {
                Ok(member) => {
                    names.push(name.as_str());
                    responders.push(member);
                }
                Err(cause) => findings
                    .push(Finding { member: name.clone(), ..not_examined(&format!("{kind} {name}"), cause) }),
            }
        }
        if !names.is_empty() {
            examined.push(format!("{kind}s: {}", format_name_list(names)));
        }
    }
    findings.extend(process_findings(&responders));
    findings.extend(access_findings(&responders, &revoked_before, &revoked_keys(ctx)));
    CheckOutcome { findings, examined }
}

fn revoked_keys(ctx: &LeaderContext) -> BTreeSet<String> {
    ctx.state(|state| state.revoked_keys.keys().cloned().collect())
}

/// Has the owners check each source and the targets of its tasks, and then the standby workers.
async fn check_databases(ctx: &LeaderContext, overview: &GetOverviewResponse) -> CheckOutcome {
    let deadline = Instant::now() + SOURCES_TIMEOUT;
    let mut checks = Vec::new();
    for source in &overview.sources {
        checks.push(async move {
            (source.source.as_str(), ask::check_source(ctx, overview, source, deadline).await)
        });
    }
    let responses: BTreeMap<_, _> =
        stream::iter(checks).buffer_unordered(MAX_CONCURRENT_SOURCES).collect().await;

    let CheckOutcome { mut findings, mut examined } = CheckOutcome::default();
    let mut failed_by_cause: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    let mut servers = ctx.servers();
    let mut usable = ServersBySource::new();
    for (source, response) in responses {
        match response {
            Ok(response) => {
                let own = servers.remove(source).unwrap_or_default();
                if response.findings.iter().any(is_failed_login) {
                    for server in &own {
                        ctx.leader.logins.forget_successes(server.login);
                    }
                } else {
                    usable.insert(source.to_owned(), own);
                }
                findings.extend(response.findings);
                examined.extend(response.examined);
            }
            Err(cause) => failed_by_cause.entry(cause).or_default().push(source),
        }
    }

    for (cause, ids) in failed_by_cause {
        findings.push(not_examined(&format!("source {}", format_name_list(ids)), cause));
    }
    // This order puts the sources before the targets.
    examined.sort();

    let standbys = check_all_standbys(ctx, &usable, deadline).await;
    findings.extend(standbys.findings);
    examined.extend(standbys.examined);
    CheckOutcome { findings, examined }
}

fn is_failed_login(finding: &Finding) -> bool {
    matches!(finding.kind(), Some(FindingKind::SourceConnection | FindingKind::TargetConnection))
}

/// Has the standby workers try `servers`. The findings are only about checks that could not run.
async fn check_all_standbys(
    ctx: &LeaderContext,
    servers: &ServersBySource,
    deadline: Instant,
) -> CheckOutcome {
    let started = std::time::Instant::now();
    let mut checks = Vec::new();
    for (source, servers) in servers {
        checks.push(async move {
            (
                source.as_str(),
                timeout_at(deadline, Box::pin(check_standbys(ctx, source, servers, started))).await,
            )
        });
    }
    let outcomes: BTreeMap<_, _> =
        stream::iter(checks).buffer_unordered(MAX_CONCURRENT_SOURCES).collect().await;

    let mut examined = Vec::new();
    let mut failed_by_cause: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (source, outcome) in outcomes {
        match outcome {
            Ok(Ok(description)) => examined.extend(description),
            Ok(Err(error)) => failed_by_cause.entry(error.message.clone()).or_default().push(source),
            Err(_) => {
                failed_by_cause.entry("the time limit was reached".to_owned()).or_default().push(source)
            }
        }
    }
    let findings = failed_by_cause.into_iter().map(|(cause, sources)| {
        not_examined(&format!("the standby workers of source {}", format_name_list(sources)), cause)
    });
    CheckOutcome { findings: findings.collect(), examined }
}

/// Names what a subtask does not verify in the background.
fn unverified_finding(subtask: &SubtaskView) -> Option<Finding> {
    let SubtaskView { task, source, .. } = subtask;
    let tables = subtask.verification.as_ref()?;
    let background = tables.background.as_ref()?;
    let notice = |predicate: &str, cause: String, advice: String| {
        let summary = format!("task {task} on source {source} {predicate}");
        let finding = Finding::with_advice(Severity::Notice, FindingKind::NotVerified, summary, advice);
        Finding { task: task.clone(), source: source.clone(), cause, ..finding }
    };
    if background.is_off() {
        let BackgroundVerification { reason, advice, .. } = background.clone();
        return Some(notice("is not verified in the background", reason, advice));
    }

    let first = tables.not_compared_tables.first()?;
    let predicate = format!("has tables that are not compared ({})", tables.not_compared);
    let advice = format!("`dmctl query-status {}` lists them, each with its reason.", shell_word(task));
    Some(notice(&predicate, format!("{}: {}", first.table, first.reason), advice))
}

/// Builds the finding for an object that could not be checked.
fn not_examined(object: &str, cause: String) -> Finding {
    let advice = "Problems there may have gone undetected. Fix the cause, then run `dmctl doctor` again.";
    Finding {
        cause,
        ..Finding::with_advice(
            Severity::Warning,
            FindingKind::NotExamined,
            format!("could not check {object}"),
            advice,
        )
    }
}
