//! Detects source moves, and determines their cause and the downtime of the source's tasks.
use std::{collections::BTreeMap, time::Instant};

use dm_proto::{
    pb::{ClusterEvent, EventCause},
    worker::Stage,
};
use dm_state::{Binding, State};

use crate::{context::LeaderContext, node::now_ms};

/// An announcement that is older than this belongs to a move that failed.
const ANNOUNCEMENT_TTL_MS: u64 = 60_000;

/// Tracks the bindings during one leader term in order to detect moves.
#[derive(Default)]
pub(super) struct MoveTracker {
    /// The last binding of each source. It is kept while the source is unbound.
    bindings: BTreeMap<String, Binding>,
    /// The version of the state from which `bindings` was last updated.
    placement_version: Option<u64>,
    /// When each worker process in `bindings` last sent a message, if it has.
    heard_ms: BTreeMap<(String, u64), Option<u64>>,
    /// The moves whose tasks have not resumed yet, each with the start of the downtime.
    in_progress: BTreeMap<String, (ClusterEvent, u64)>,
}

impl MoveTracker {
    /// Records an event for each source that has moved since the last poll, and adds the downtime once its
    /// tasks have resumed.
    pub(super) fn poll(&mut self, ctx: &LeaderContext) {
        let now = Instant::now();
        let now_ms = now_ms();
        let wall_ms =
            |at: Instant| now_ms.saturating_sub(now.saturating_duration_since(at).as_millis() as u64);

        ctx.node.consensus.with_state(|machine, _| {
            let state = machine.state();
            let version = machine.placement_version();
            if self.placement_version != Some(version) {
                self.placement_version = Some(version);
                self.update_bindings(ctx, state, now_ms, wall_ms(ctx.leader.started_at));
            }

            self.in_progress.retain(|id, (event, stopped_ms)| {
                let runs = tasks_have_resumed(ctx, state, id);
                if runs {
                    let stood_ms = Some(now_ms.saturating_sub(*stopped_ms));
                    ctx.node.history.record(ClusterEvent { stood_ms, ..event.clone() });
                }
                !runs
            });
        });

        for ((worker, incarnation), heard_ms) in &mut self.heard_ms {
            let observation =
                ctx.leader.workers.get(worker).filter(|observation| observation.incarnation == *incarnation);
            *heard_ms = observation.and_then(|observation| observation.last_heard).map(wall_ms).or(*heard_ms);
        }
    }

    /// Records an event for each binding that has changed. `began_ms` is when this leader started.
    fn update_bindings(&mut self, ctx: &LeaderContext, state: &State, now_ms: u64, began_ms: u64) {
        self.bindings.retain(|id, _| state.sources.contains_key(id));
        self.in_progress.retain(|id, _| state.sources.contains_key(id));
        for (id, source) in &state.sources {
            let Some(binding) = source.binding.as_ref().filter(|b| self.bindings.get(id) != Some(b)) else {
                continue;
            };
            if let Some(previous) = self.bindings.insert(id.clone(), binding.clone()) {
                let event = self.start_move(ctx, state, id, (&previous, binding), now_ms, began_ms);
                ctx.node.history.record(event);
            }
        }

        let owners = self.bindings.values().map(|binding| (binding.worker.clone(), binding.incarnation));
        self.heard_ms = owners
            .map(|owner| {
                let heard_ms = self.heard_ms.get(&owner).copied().flatten();
                (owner, heard_ms)
            })
            .collect();
    }

    /// Builds the event for a changed binding and starts measuring the downtime. `began_ms` is when this
    /// leader started.
    fn start_move(
        &mut self,
        ctx: &LeaderContext,
        state: &State,
        source: &str,
        (previous, binding): (&Binding, &Binding),
        now_ms: u64,
        began_ms: u64,
    ) -> ClusterEvent {
        let mut event = ClusterEvent {
            at_ms: now_ms,
            source: source.to_owned(),
            from: previous.worker.clone(),
            to: binding.worker.clone(),
            ..Default::default()
        };

        let announced =
            ctx.node.history.take_announced(source).filter(|a| a.at_ms + ANNOUNCEMENT_TTL_MS > now_ms);
        let mut stopped_ms = match announced {
            Some(announced) => {
                event.set_cause(announced.cause);
                event.who = announced.who;
                announced.at_ms
            }
            None => {
                event.set_cause(unplanned_move_cause(ctx, state, previous, binding));
                let heard_ms =
                    self.heard_ms.get(&(previous.worker.clone(), previous.incarnation)).copied().flatten();
                event.stood_longer = heard_ms.is_none();
                heard_ms.unwrap_or(began_ms)
            }
        };

        // The tasks have not resumed since an earlier move, so that downtime continues.
        if let Some((earlier, since_ms)) = self.in_progress.remove(source) {
            stopped_ms = since_ms;
            event.stood_longer = earlier.stood_longer;
        }
        self.in_progress.insert(source.to_owned(), (event.clone(), stopped_ms));
        event
    }
}

/// Determines why the scheduler rebound a source.
fn unplanned_move_cause(
    ctx: &LeaderContext,
    state: &State,
    previous: &Binding,
    binding: &Binding,
) -> EventCause {
    let has_left = ctx.owner(previous).and_then(|o| o.report).is_some_and(|(report, _)| report.leaving);
    match state.workers.get(&previous.worker).map(|worker| worker.incarnation) {
        _ if binding.incarnation == previous.incarnation => EventCause::Rebound,
        _ if has_left => EventCause::WorkerStopped,
        Some(0) => EventCause::WorkerStopped,
        Some(incarnation) if incarnation != previous.incarnation => EventCause::WorkerRestarted,
        _ => EventCause::WorkerLost,
    }
}

/// Returns true if the new owner has resumed every task of the source that should run. A task that has failed
/// counts as resumed, because it is not waiting for the move.
fn tasks_have_resumed(ctx: &LeaderContext, state: &State, source: &str) -> bool {
    let Some(binding) = state.binding(source) else { return false };
    let Some(owner) = ctx.owner(binding) else { return false };
    state.tasks_of(source).filter(|(_, subtask)| subtask.desired == Stage::Running).all(|(task, _)| {
        owner.subtask(source, binding.epoch, task).is_some_and(|report| match report.stage() {
            Stage::Running => report.errors.is_empty(),
            Stage::Paused => !report.waits_for_server,
            stage => stage == Stage::Finished,
        })
    })
}
