//! `balance-sources`: distributes the sources evenly among the workers.

use std::collections::BTreeMap;

use crate::client::CallOptions;
use crate::context::Context;
use crate::failure::Failure;
use crate::jsonpb;
use dm_proto::WorkerStage;
use dm_proto::balance::plan_even_distribution;
use dm_proto::pb::{ListMemberRequest, PlannedMove, TransferSourceRequest, WorkerInfo, members::Member};
use serde::Serialize;

/// The JSON output of `balance-sources`.
#[derive(Debug, Serialize)]
struct BalanceOutput {
    result: bool,
    msg: String,
    moves: Vec<SourceTransfer>,
}

/// The transfer of one source to another worker.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct SourceTransfer {
    source: String,
    from: String,
    to: String,
    /// The message in the master's response.
    msg: String,
}

/// Transfers sources one at a time until they are evenly distributed, and stops at the first failure. With
/// `dry_run`, only returns the plan.
pub(super) async fn balance_sources(context: &mut Context, dry_run: bool) -> Result<String, Failure> {
    let request = ListMemberRequest { worker: true, ..Default::default() };
    let options = CallOptions::default();
    let response = context.masters.call(request, options, async |mut c, r| c.list_member(r).await).await?;
    if !response.result {
        return Err(Failure::message(response.msg));
    }
    let workers = response.members.into_iter().find_map(|section| match section.member {
        Some(Member::Worker(list)) => Some(list.workers),
        _ => None,
    });

    let mut outcome = BalanceOutput { result: true, msg: String::new(), moves: Vec::new() };
    let moves = plan_transfers(&workers.unwrap_or_default());
    let steps = moves.len();
    for (done, mut next) in moves.into_iter().enumerate() {
        if !dry_run {
            context.progress.set_step(
                done,
                steps,
                &format!("moving {} from {} to {}", next.source, next.from, next.to),
            );
            let request = TransferSourceRequest { source: next.source.clone(), worker: next.to.clone() };
            let response =
                context.masters.call(request, options, async |mut c, r| c.transfer_source(r).await).await?;
            if !response.result {
                outcome.result = false;
                outcome.msg = format!("source {} stays on {}: {}", next.source, next.from, response.msg);
                break;
            }
            next.msg = response.msg;
        }
        outcome.moves.push(next);
    }
    jsonpb::format_struct(&outcome)
}

/// Returns the fewest transfers that distribute the sources evenly over the online workers.
fn plan_transfers(workers: &[WorkerInfo]) -> Vec<SourceTransfer> {
    let mut sources: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for worker in workers.iter().filter(|w| w.stage() != Some(WorkerStage::Offline)) {
        // A worker has one entry per source, but masters of earlier releases list all its sources in one
        // entry.
        let worker_sources = worker.source.split(", ").filter(|source| !source.is_empty());
        sources.entry(&worker.name).or_default().extend(worker_sources);
    }
    let moves = plan_even_distribution(sources).into_iter();
    moves
        .map(|PlannedMove { source, from, to }| SourceTransfer { source, from, to, msg: String::new() })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plans_the_fewest_transfers() {
        let worker = |name: &str, stage: &str, source: &str| WorkerInfo {
            name: name.into(),
            stage: stage.into(),
            source: source.into(),
            ..Default::default()
        };
        let all = [
            worker("a", "bound", "1"),
            worker("a", "bound", "2, 3, 4"),
            worker("a", "bound", "5"),
            worker("b", "free", ""),
            worker("c", "offline", ""),
            worker("d", "bound", "6"),
        ];
        let moves = plan_transfers(&all);
        let planned: Vec<_> = moves.iter().map(|m| format!("{} {}{}", m.source, m.from, m.to)).collect();
        assert_eq!(planned, ["5 ab", "4 ab", "3 ad"]);
        assert!(super::plan_transfers(&all[3..]).is_empty() && super::plan_transfers(&[]).is_empty());
    }
}
