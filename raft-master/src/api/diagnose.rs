//! `doctor`: the overview's findings, and what members, sources and targets say when they are asked.
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use dm_proto::{
    FindingKind,
    pb::{DiagnoseRequest, DiagnoseResponse, Finding, GetOverviewResponse, Severity},
};
use futures::{StreamExt, future::join_all, stream};
use tokio::time::Instant;

use super::{
    diagnose_ask as ask,
    diagnose_members::{listed, of_numbers, of_processes},
    query_status::first_reports,
};
use crate::{context::LeaderContext, node::now_ms, overview, problem::Problem};

/// For all sources together. A worker gives up on one after 15 s.
const DEADLINE: Duration = Duration::from_secs(45);
/// Each opens a connection to its targets, which many sources share.
const SOURCES_AT_ONCE: usize = 16;

/// Findings, and what was examined.
type Part = (Vec<Finding>, Vec<String>);

/// Whatever could not be examined is a finding too.
pub async fn handle(ctx: LeaderContext, _: DiagnoseRequest) -> Result<DiagnoseResponse, Problem> {
    // A new leader knows nothing of the workers yet.
    first_reports(&ctx, &ctx.state(|state| state.sources.keys().cloned().collect())).await?;
    let overview = overview::of(&ctx).await;
    let (members, databases) = tokio::join!(members(&ctx, &overview), databases(&ctx, &overview));
    let mut findings = [overview.findings, members.0, databases.0].concat();
    let mut examined = [members.1, databases.1].concat();
    // Tasks share sources, and sources share targets. The worst of equal findings stays.
    findings.sort_by_key(|finding| Reverse(finding.severity));
    let (mut said, mut named) = (BTreeSet::new(), BTreeSet::new());
    findings.retain(|finding| said.insert((finding.summary.clone(), finding.cause.clone())));
    examined.retain(|line| named.insert(line.clone()));
    Ok(DiagnoseResponse { result: true, msg: String::new(), findings, examined, now_ms: now_ms() })
}

async fn members(ctx: &LeaderContext, overview: &GetOverviewResponse) -> Part {
    let masters = overview.masters.iter().filter(|master| master.online);
    let workers = overview.workers.iter().filter(|worker| worker.online);
    let (masters, workers) = tokio::join!(
        join_all(masters.map(|m| async move { (&m.name, ask::master(ctx, m).await) })),
        join_all(workers.map(|w| async move { (&w.name, ask::worker(ctx, &w.name).await) })),
    );
    let (mut findings, mut examined, mut answered) = (of_numbers(overview), Vec::new(), Vec::new());
    for (kind, answers) in [("master", masters), ("worker", workers)] {
        let mut names = Vec::new();
        for (name, answer) in answers {
            match answer {
                Ok(member) => {
                    names.push(name.as_str());
                    answered.push(member);
                }
                Err(cause) => findings
                    .push(Finding { member: name.clone(), ..not_examined(&format!("{kind} {name}"), cause) }),
            }
        }
        examined.extend((!names.is_empty()).then(|| format!("{kind}s: {}", listed(names))));
    }
    findings.extend(of_processes(&answered));
    (findings, examined)
}

async fn databases(ctx: &LeaderContext, overview: &GetOverviewResponse) -> Part {
    let deadline = Instant::now() + DEADLINE;
    let mut asked = Vec::new();
    for source in &overview.sources {
        asked.push(
            async move { (source.source.as_str(), ask::source(ctx, overview, source, deadline).await) },
        );
    }
    let answers: BTreeMap<_, _> = stream::iter(asked).buffer_unordered(SOURCES_AT_ONCE).collect().await;
    let (mut findings, mut examined) = Part::default();
    let mut silent: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (source, answer) in answers {
        match answer {
            Ok(answer) => {
                findings.extend(answer.findings);
                examined.extend(answer.examined);
            }
            Err(cause) => silent.entry(cause).or_default().push(source),
        }
    }
    findings.extend(
        silent.into_iter().map(|(cause, ids)| not_examined(&format!("source {}", listed(ids)), cause)),
    );
    // Sources, then targets.
    examined.sort();
    (findings, examined)
}

fn not_examined(object: &str, cause: String) -> Finding {
    let advice =
        "Nothing is known of what will hurt there. Please run `dmctl doctor` again when the cause is gone.";
    Finding {
        cause,
        ..Finding::advising(
            Severity::Warning,
            FindingKind::NotExamined,
            format!("not examined: {object}"),
            advice,
        )
    }
}
