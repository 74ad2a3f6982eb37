//! Commits the commands that follow from the observed state of the workers: bindings of sources, and what their reports ask for.
use std::{
    fmt::{self, Write},
    sync::Arc,
    time::{Duration, Instant},
};

use dm_proto::raft::command::Body;
use dm_state::{State, plan};
use futures::{StreamExt, stream};
use tokio::time::MissedTickBehavior;
use tracing::{info, warn};

use super::{from_reports::commands_from, pause::pause_after};
use crate::{
    leader::{LeaderState, owner_reports},
    node::Node,
    problem::Problem,
};

/// Time resolution of leases.
const TICK: Duration = Duration::from_millis(50);
/// When this process was not running for longer than this, the silence of workers says nothing.
const OWN_PAUSE: Duration = Duration::from_millis(1000);
/// Proposals at a time.
const IN_FLIGHT: usize = 32;
/// Characters of a command that are logged.
const LOGGED_CHARS: usize = 300;

/// Runs until this master stops leading.
pub async fn run(node: Arc<Node>, leader: Arc<LeaderState>) {
    let end = leader.end.clone();
    tokio::select! {
        () = end.cancelled() => {}
        () = reconcile(&node, &leader) => {}
    }
    end.cancelled().await;
}

async fn reconcile(node: &Node, leader: &LeaderState) {
    let mut observed = leader.workers.changes();
    let mut applied = node.consensus.applied();
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut last_round = Instant::now();
    let mut backoff = Duration::ZERO;
    loop {
        tokio::select! {
            _ = tick.tick() => {}
            _ = observed.changed() => {}
            changed = applied.changed() => if changed.is_err() { return },
        }
        let now = Instant::now();
        if now.duration_since(last_round) > OWN_PAUSE + backoff {
            warn!(
                pause_ms = now.duration_since(last_round).as_millis(),
                "this process was not running for a while"
            );
            leader.workers.restart_leases(now);
        }
        last_round = now;
        if !node.consensus.quorum_fresh() {
            continue;
        }
        let max_command = node.settings.consensus.max_command;
        let commands = node.state(|state, _| decide(state, leader, now, max_command));
        let cost = now.elapsed();
        backoff = match commands.is_empty() || act(node, leader, commands).await {
            true => Duration::ZERO,
            false => (backoff * 2).clamp(TICK, Duration::from_secs(1)),
        };
        tokio::time::sleep(backoff.max(pause_after(cost))).await;
        last_round = Instant::now();
    }
}

/// The commands that have to be committed now; none has more than `max_command` bytes.
fn decide(state: &State, leader: &LeaderState, now: Instant, max_command: usize) -> Vec<Body> {
    leader.workers.set_registered(state, now);
    let mut liveness = leader.workers.liveness(now);
    liveness.not_movable = leader.move_limit.held(now);
    liveness.not_movable.extend(leader.reserved.sources());
    let reports = leader.workers.reports();
    let mut from_reports = Vec::new();
    for source in owner_reports(state, &reports) {
        let found = source.subtasks.iter().map(|s| s.epoch_found).max().unwrap_or(0);
        if found > 0 {
            liveness.epochs_found.insert(source.source_id.clone(), (source.epoch, found));
        }
        from_reports.extend(commands_from(state, source, max_command));
    }
    let mut commands = plan(state, &liveness);
    commands.extend(from_reports);
    commands
}

/// The beginning of a command, for the log: some have megabytes.
fn beginning(body: &Body) -> String {
    struct Beginning(String);
    impl Write for Beginning {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            self.0.extend(text.chars().take(LOGGED_CHARS));
            if self.0.len() < LOGGED_CHARS { Ok(()) } else { Err(fmt::Error) }
        }
    }
    let mut beginning = Beginning(String::new());
    match write!(beginning, "{body:?}") {
        Ok(()) => beginning.0,
        Err(_) => beginning.0 + " ..",
    }
}

/// Commits the commands; true when all succeeded.
async fn act(node: &Node, leader: &LeaderState, commands: Vec<Body>) -> bool {
    let proposals = commands.into_iter().map(|body| async move { (node.propose(body.clone()).await, body) });
    let outcomes: Vec<_> = stream::iter(proposals).buffer_unordered(IN_FLIGHT).collect().await;
    let mut fine = true;
    for (outcome, body) in outcomes {
        match (outcome, body) {
            (Ok(done), Body::Bind(bind)) => {
                node.metrics.bindings.inc();
                info!(source = %bind.source_id, worker = %bind.worker, incarnation = bind.incarnation,
                    epoch = done.epoch, former_epoch = bind.expected_epoch, "source is bound");
                if let Some(pause) = leader.move_limit.record(&bind.source_id, Instant::now()) {
                    warn!(source = %bind.source_id, "{pause}");
                }
            }
            (Ok(_), Body::Unbind(unbind)) => {
                warn!(source = %unbind.source_id, "the source is taken from its worker, which now runs a version that can't read its checkpoints");
            }
            (Ok(_), Body::SetWorkerFormat(set)) => {
                info!(worker = %set.name, format = set.checkpoint_format, "the worker's checkpoint format is recorded");
            }
            (Ok(_), Body::WorkerGone(gone)) => info!(worker = %gone.name, "worker has left"),
            (Ok(_), Body::SetMeta(meta)) => {
                info!(task = %meta.task, source = %meta.source_id, meta = meta.meta, "meta stage is committed");
            }
            (Ok(_), Body::RemoveOperator(done)) => {
                info!(task = %done.task, source = %done.source_id, operator = done.id, "error operator is consumed");
            }
            (Ok(_), _) => {}
            (Err(Problem::NotLeader), _) => fine = false,
            (Err(problem), body) => {
                let command = beginning(&body);
                warn!(?problem, %command, "a command of the leader was not carried out");
                fine = false;
            }
        }
    }
    fine
}
