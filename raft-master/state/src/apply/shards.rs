//! Commands for merged shards. A source's turn is its exclusive right to alter a target table.
use std::collections::{BTreeMap, BTreeSet};

use dm_proto::{
    raft::{self, Outcome},
    worker::{ShardReport, ShardVerdict},
};

use crate::{
    incompatible::Incompatible,
    outcome::{code, done, refused},
    shard_order::executing_sources,
    shards::{PendingDdl, Shards, TargetKey, target_key},
    state::{State, Task},
};

/// Stores a worker's report of its shards and pending DDL, then chooses the sources that may alter a target
/// table next. Rejects a report from an outdated epoch or task revision, and a partial report whose digest
/// differs from the stored one.
pub(super) fn set_shards(state: &mut State, c: &raft::SetShards) -> Outcome {
    let epoch = state.binding(&c.source_id).map_or(0, |binding| binding.epoch);
    if epoch != c.epoch || epoch == 0 {
        let message = format!("source {} has epoch {epoch}, not {}", c.source_id, c.epoch);
        return refused(code::INVALID_TRANSITION, message);
    }

    let task = state.tasks.get_mut(&c.task);
    let subtask =
        task.and_then(|t| t.subtasks.get_mut(&c.source_id)).filter(|s| s.revision == c.task_revision);
    let (Some(subtask), Some(report)) = (subtask, &c.report) else {
        let message =
            format!("task {} with revision {} is not on source {}", c.task, c.task_revision, c.source_id);
        return refused(code::TASK_NOT_EXIST, message);
    };

    if subtask.shards.as_ref().is_some_and(|shards| shards.matches_report(report)) {
        return done(false, 0);
    }
    let previous = subtask.shards.clone().unwrap_or_default();
    if !report.whole && previous.report.digest != report.digest {
        return refused(code::INVALID_TRANSITION, "the tables of these shards are not known");
    }
    let held = if report.whole { ShardReport { ddl: None, ..report.clone() } } else { previous.report };

    // A DDL that is reported again keeps its serial, and so its place in the queue for the turn.
    let serial = state.revision_counter + 1;
    let open = report.ddl.clone().map(|request| {
        match previous.open.filter(|open| open.request.transaction == request.transaction) {
            Some(open) => PendingDdl { granted: open.granted && !request.waits, request, ..open },
            None => PendingDdl { request, serial, granted: false, verdict: ShardVerdict::ShardOpen },
        }
    });

    let is_new = open.as_ref().is_some_and(|open| open.serial == serial);
    if is_new {
        state.revision_counter = serial;
    }
    subtask.shards =
        Some(Shards { report: held, open, serial: if is_new { serial } else { previous.serial } });

    if let Some(task) = state.tasks.get_mut(&c.task) {
        grant_turns(task);
    }
    done(true, 0)
}

/// Grants each target table's turn, the exclusive right to alter it, to the source that reached a DDL first,
/// unless another source holds it. A source that waits for other shards or for the operator is not eligible.
/// Neither is a source told to skip its DDL while another has yet to execute it, because the following rows
/// need the altered table.
pub(super) fn grant_turns(task: &mut Task) {
    let executing = executing_sources(task);
    let mut taken = BTreeSet::new();
    // By target table: the serial and the source of the earliest eligible DDL.
    let mut earliest: BTreeMap<TargetKey, (u64, String)> = BTreeMap::new();
    for (source, subtask) in &task.subtasks {
        let Some(open) = subtask.shards.as_ref().and_then(|s| s.open.as_ref()) else { continue };
        if open.granted {
            taken.insert(open.target_key());
        } else if !open.request.waits
            && (open.verdict != ShardVerdict::ShardSkip || !executing.contains_key(&open.target_key()))
        {
            let candidate = (open.serial, source.clone());
            let best = earliest.entry(open.target_key()).or_insert_with(|| candidate.clone());
            if candidate < *best {
                *best = candidate;
            }
        }
    }

    for (target, (_, source)) in earliest {
        if taken.contains(&target) {
            continue;
        }
        let open = task.subtasks.get_mut(&source).and_then(|s| s.shards.as_mut()?.open.as_mut());
        if let Some(open) = open {
            open.granted = true;
        }
    }
}

/// Records the operator's decision to execute or skip each listed source's pending DDL on one target table.
/// With `release`, instead revokes those sources' right to alter the table and any earlier decision. Sources
/// without such a DDL are ignored.
pub(super) fn unlock_shards(state: &mut State, c: &raft::UnlockShards) -> Result<Outcome, Incompatible> {
    let wanted = target_key(&c.target_schema, &c.target_table);
    let Some(task) = state.tasks.get_mut(&c.task) else {
        return Ok(refused(code::TASK_NOT_EXIST, format!("task {} does not exist", c.task)));
    };

    let mut changed = false;
    for decision in &c.words {
        let verdict = ShardVerdict::try_from(decision.verdict)
            .map_err(|_| Incompatible::UnknownValue { field: "shard verdict", value: decision.verdict })?;
        let shards = task.subtasks.get_mut(&decision.source_id).and_then(|s| s.shards.as_mut());
        let open = shards.and_then(|s| s.open.as_mut()).filter(|open| open.target_key() == wanted);
        let Some(open) = open else { continue };

        if c.release {
            changed |= open.granted || !open.request.waits || open.verdict != ShardVerdict::ShardOpen;
            open.granted = false;
            open.request.waits = true;
            // Other shards may be waiting for this source to execute its DDL, so an earlier decision is dropped too.
            open.verdict = ShardVerdict::ShardOpen;
            open.request.pause_round = 0;
        } else {
            changed |= open.verdict != verdict;
            open.verdict = verdict;
        }
    }

    grant_turns(task);
    Ok(done(changed, 0))
}
