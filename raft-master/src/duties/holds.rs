//! Ends the holds of a restored state: those of subtasks with the workers' last assignments, and those of cutovers with
//! the marks on the servers. The holds are replicated and the workers keep their evidence, so a new leader starts over.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use dm_proto::{
    error::Error,
    raft::{Hold, HoldVerdict, ResolveHolds, command::Body},
    worker::{Hello, LastAssignment},
};
use dm_state::State;
use tokio::time::sleep;
use tracing::{info, warn};

use crate::{
    alarms::active_alarm,
    api::unconfirmed_marks,
    context::LeaderContext,
    handler_error::HandlerError,
    leader::{LeaderState, describe_hold, judge_subtasks, last_assignments_of, probe_workers},
    node::Node,
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The minimum wait for witnesses. A worker that joined after the state was saved is unknown until it registers, 10 s
/// after it has lost its leader. That worker may have the only assignment that contradicts an outdated one.
const REGISTRATION_TIME: Duration = Duration::from_secs(12);
/// How long to wait after the first worker follows this leader, once all known workers have responded. Workers that
/// have been without a leader for long register at about the same time.
const FOLLOWER_SPREAD: Duration = Duration::from_secs(2);
/// How long to wait after the first worker follows this leader, if a known worker does not respond.
const WITNESS_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause between two attempts to confirm a cutover doubles up to this time, because each logs in to the servers.
const MAX_MARKS_INTERVAL: Duration = Duration::from_secs(60);

/// Ends holds until this master stops leading.
pub(super) async fn run(node: Arc<Node>, leader: Arc<LeaderState>) {
    let ctx = LeaderContext { node, leader, call: Arc::default() };
    let both = async { tokio::join!(resolve_subtasks(&ctx), confirm_cutovers(&ctx)) };
    ctx.leader.cancel.run_until_cancelled(Box::pin(both)).await;
}

async fn resolve_subtasks(ctx: &LeaderContext) {
    loop {
        sleep(POLL_INTERVAL).await;
        if !ctx.state(|state| state.has_held_subtasks() && active_alarm(state).is_none()) {
            continue;
        }

        let Some(hellos) = wait_for_witnesses(ctx).await else { continue };
        if let Err(problem) = commit_verdicts(ctx, &hellos).await {
            warn!(?problem, "cannot end the hold of the restored subtasks, retrying");
        }
    }
}

/// Probes the workers until their evidence is complete. Returns `None` if the operator has ended all holds meanwhile.
async fn wait_for_witnesses(ctx: &LeaderContext) -> Option<BTreeMap<String, Hello>> {
    let started = Instant::now();
    let mut followed_since: Option<Instant> = None;
    let mut hellos = BTreeMap::new();
    while ctx.state(State::has_held_subtasks) {
        let probed = probe_workers(&ctx.node.settings, &ctx.state(State::worker_addresses)).await;
        hellos.extend(probed.iter().map(|worker| (worker.hello.worker.clone(), worker.hello.clone())));

        // While the previous cluster leads a worker, as in a restore drill, it can still send new assignments. So no
        // assignment counts as the last one, and the wait starts over.
        let has_other_leader = |hello: &Hello| {
            let cluster = hello.seen.as_ref().map(|seen| &seen.cluster_id);
            hello.has_leader && cluster.is_some_and(|id| ctx.leader.former_clusters.contains(id))
        };
        if probed.iter().any(|worker| has_other_leader(&worker.hello)) {
            followed_since = None;
        } else if !ctx.leader.workers.live(Instant::now()).is_empty() {
            followed_since.get_or_insert_with(Instant::now);
        }

        hellos.retain(|_, hello| !has_other_leader(hello));
        let is_complete = ctx.state(|state| {
            state.workers.iter().all(|(name, worker)| worker.incarnation == 0 || hellos.contains_key(name))
        });
        let patience = if is_complete { FOLLOWER_SPREAD } else { WITNESS_TIMEOUT };
        if started.elapsed() >= REGISTRATION_TIME
            && followed_since.is_some_and(|since| since.elapsed() >= patience)
        {
            return Some(hellos);
        }
        sleep(POLL_INTERVAL).await;
    }
    None
}

async fn commit_verdicts(ctx: &LeaderContext, hellos: &BTreeMap<String, Hello>) -> Result<(), HandlerError> {
    let verdicts = ctx.state(|state| judge_waiting_subtasks(ctx, state, hellos))?;
    ctx.propose(Body::ResolveHolds(ResolveHolds { verdicts: verdicts.clone() })).await?;

    for verdict in verdicts {
        let task = &verdict.task;
        let source = &verdict.source_id;
        match describe_hold(verdict.hold()) {
            Some(reason) => warn!(%task, %source, reason, "paused a restored subtask"),
            None => info!(%task, %source, "a worker has confirmed a restored subtask"),
        }
    }
    Ok(())
}

/// Judges the subtasks that wait for a witness, by the assignments that the workers had from the lost history.
fn judge_waiting_subtasks(
    ctx: &LeaderContext,
    state: &State,
    hellos: &BTreeMap<String, Hello>,
) -> Result<Vec<HoldVerdict>, Error> {
    let is_lost = |last: &&LastAssignment| {
        last.cluster_id != state.cluster_id || last.generation < state.history.generation
    };
    let lost = hellos.values().filter_map(|hello| last_assignments_of(state, hello).iter().find(is_lost));
    let assignments = Vec::from_iter(lost.cloned());

    let mut verdicts = judge_subtasks(state, &ctx.node.settings.vault, &assignments, state.restored_epoch)?;
    verdicts.retain(|verdict| {
        state.subtask(&verdict.task, &verdict.source_id).is_some_and(|subtask| subtask.hold == Hold::Waiting)
    });
    Ok(verdicts)
}

/// Reads the marks of the held cutovers until the marks confirm their records. The marks of restored tasks without an
/// active cutover are read only on request.
async fn confirm_cutovers(ctx: &LeaderContext) {
    let mut interval = POLL_INTERVAL;
    loop {
        sleep(interval).await;
        let held: Vec<String> = ctx.state(|state| {
            let is_ready = |task: &&String| {
                // Until the source has a worker, this cluster may be a restore drill, so the marks are not read yet.
                let has_worker = |source| state.binding(source).is_some();
                state.has_held_cutover(task)
                    && state
                        .cutovers
                        .get(*task)
                        .is_some_and(|cutover| has_worker(cutover.coordinating_source()))
            };
            state.unconfirmed_cutovers.iter().filter(is_ready).cloned().collect()
        });

        interval = if held.is_empty() { POLL_INTERVAL } else { (interval * 2).min(MAX_MARKS_INTERVAL) };
        for task in held {
            if let Err(problem) = unconfirmed_marks(ctx, &task).await {
                warn!(task, ?problem, "cannot confirm a restored cutover, retrying");
            }
        }
    }
}
