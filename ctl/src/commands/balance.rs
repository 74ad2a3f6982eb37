//! `balance-sources`: distributes the sources evenly among the workers.

use std::collections::BTreeMap;

use crate::client::CallOptions;
use crate::context::Context;
use crate::failure::Failure;
use crate::jsonpb;
use dm_proto::balance::even_moves;
use dm_proto::pb::{ListMemberRequest, PlannedMove, TransferSourceRequest, WorkerInfo, members::Member};
use serde::Serialize;

/// The object that is printed.
#[derive(Debug, Serialize)]
struct Outcome {
    result: bool,
    msg: String,
    moves: Vec<Move>,
}

/// The move of one source.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Move {
    source: String,
    from: String,
    to: String,
    /// Remark for a person.
    msg: String,
}

/// Moves sources one after another, as `transfer-source` does, until one fails.
pub(super) async fn balance(context: &mut Context, dry_run: bool) -> Result<String, Failure> {
    let request = ListMemberRequest { worker: true, ..Default::default() };
    let options = CallOptions::default();
    let answer = context.masters.call(request, options, async |mut c, r| c.list_member(r).await).await?;
    if !answer.result {
        return Err(Failure::message(answer.msg));
    }
    let workers = answer.members.into_iter().find_map(|section| match section.member {
        Some(Member::Worker(list)) => Some(list.workers),
        _ => None,
    });
    let mut outcome = Outcome { result: true, msg: String::new(), moves: Vec::new() };
    let moves = moves(&workers.unwrap_or_default());
    let steps = moves.len();
    for (done, mut next) in moves.into_iter().enumerate() {
        if !dry_run {
            context.progress.step(
                done,
                steps,
                &format!("moving {} from {} to {}", next.source, next.from, next.to),
            );
            let request = TransferSourceRequest { source: next.source.clone(), worker: next.to.clone() };
            let answer =
                context.masters.call(request, options, async |mut c, r| c.transfer_source(r).await).await?;
            if !answer.result {
                outcome.result = false;
                outcome.msg = format!("source {} stays on {}: {}", next.source, next.from, answer.msg);
                break;
            }
            next.msg = answer.msg;
        }
        outcome.moves.push(next);
    }
    jsonpb::plain(&outcome)
}

/// Offline workers are left out.
fn moves(workers: &[WorkerInfo]) -> Vec<Move> {
    let mut sources: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for worker in workers.iter().filter(|w| w.stage != "offline") {
        // There is an entry for each source; masters of earlier versions have all of them in one.
        let of_worker = worker.source.split(", ").filter(|source| !source.is_empty());
        sources.entry(&worker.name).or_default().extend(of_worker);
    }
    let moves = even_moves(sources).into_iter();
    moves.map(|PlannedMove { source, from, to }| Move { source, from, to, msg: String::new() }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_more_moves_than_it_takes() {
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
        let moves = moves(&all);
        let told: Vec<_> = moves.iter().map(|m| format!("{} {}{}", m.source, m.from, m.to)).collect();
        assert_eq!(told, ["5 ab", "4 ab", "3 ad"]);
        assert!(super::moves(&all[3..]).is_empty() && super::moves(&[]).is_empty());
    }
}
