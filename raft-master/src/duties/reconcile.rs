//! Reconciles the replicated state with the observed state of the workers. It binds sources and commits what
//! the reports request.
use std::{
    collections::BTreeMap,
    fmt::{self, Write},
    sync::Arc,
    time::{Duration, Instant},
};

use dm_proto::{raft::command::Body, worker::Report};
use dm_state::{Condition, Liveness, State, plan};
use futures::{StreamExt, stream};
use tokio::time::MissedTickBehavior;
use tracing::{info, warn};

use super::{lease_clock::LeaseClock, report_commands::commands_from_report, throttle::pause_after_round};
use crate::{
    alarms::active_alarm,
    handler_error::HandlerError,
    leader::{LeaderState, owner_reports},
    machine::ClusterMachine,
    node::Node,
    settings::Settings,
};

/// How often leases are checked.
const TICK_INTERVAL: Duration = Duration::from_millis(50);
const MAX_CONCURRENT_PROPOSALS: usize = 32;
/// Commands are truncated to this length in the log.
const MAX_LOGGED_CHARS: usize = 300;

/// The inputs that have required no command, so that a round examines only what has changed. Another command can make
/// an examined report relevant again. That causes only a short delay, because a worker reports every second.
#[derive(Default)]
struct SettledInputs {
    /// The placement version and the liveness of the last plan.
    plan: Option<(u64, Liveness)>,
    /// The last report of each worker.
    reports: BTreeMap<String, Arc<Report>>,
}

/// Runs the scheduler until this master stops leading.
pub(super) async fn run(node: Arc<Node>, leader: Arc<LeaderState>) {
    let end = leader.cancel.clone();
    let clock = LeaseClock::new(&node, &leader);
    tokio::select! {
        () = end.cancelled() => {}
        () = clock.run() => {}
        () = reconcile(&node, &leader, &clock) => {}
    }
    end.cancelled().await;
}

/// Plans and commits commands after each tick, worker message and applied log entry. Backs off after a failed
/// commit.
async fn reconcile(node: &Node, leader: &LeaderState, clock: &LeaseClock<'_>) {
    let mut observed = leader.workers.changes();
    let mut applied = node.consensus.applied();
    let mut tick = tokio::time::interval(TICK_INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut backoff = Duration::ZERO;
    let mut settled = SettledInputs::default();

    loop {
        tokio::select! {
            _ = tick.tick() => {}
            _ = observed.changed() => {}
            changed = applied.changed() => if changed.is_err() { return },
        }

        let now = clock.now();
        if !node.consensus.quorum_fresh() || node.state(|state, _| active_alarm(state).is_some()) {
            continue;
        }

        let commands = node
            .consensus
            .with_state(|machine, _| plan_commands(machine, leader, &node.settings, &mut settled, now));
        let cost = now.elapsed();
        let is_committed = commands.is_empty() || commit_commands(node, leader, commands).await;
        backoff = if is_committed {
            Duration::ZERO
        } else {
            (backoff * 2).clamp(TICK_INTERVAL, Duration::from_secs(1))
        };
        tokio::time::sleep(backoff.max(pause_after_round(cost))).await;
    }
}

/// Returns the commands that the scheduler and the workers' reports require now. No command exceeds
/// the maximum size in `settings`.
fn plan_commands(
    machine: &ClusterMachine,
    leader: &LeaderState,
    settings: &Settings,
    settled: &mut SettledInputs,
    now: Instant,
) -> Vec<Body> {
    let state = machine.state();
    leader.workers.set_registered(state, now);
    let mut liveness = scheduler_liveness(state, leader, now);
    // The credentials are read after the conditions, so a worker that counts as live has reported them.
    let needs = leader.credentials.needs(state, machine.placement_version(), &settings.vault);
    liveness.without_credentials = needs.unfit_workers(state, &leader.workers);

    let mut reports = leader.workers.reports();
    reports.retain(|last| {
        !settled.reports.get(&last.worker).is_some_and(|seen| Arc::ptr_eq(seen, &last.report))
    });
    let mut from_reports = Vec::new();
    for source in owner_reports(state, &reports) {
        let found = source.subtasks.iter().map(|s| s.epoch_found).max().unwrap_or(0);
        if found > 0 {
            liveness.epochs_found.insert(source.source_id.clone(), (source.epoch, found));
        }
        from_reports.extend(commands_from_report(state, source, settings.consensus.max_command));
    }

    let version = machine.placement_version();
    let is_settled = settled
        .plan
        .as_ref()
        .is_some_and(|(last_version, last_liveness)| *last_version == version && *last_liveness == liveness);
    let mut commands = if is_settled { Vec::new() } else { plan(state, &liveness) };
    commands.extend(from_reports);

    if commands.is_empty() {
        settled.plan = Some((version, liveness));
        settled.reports.extend(reports.into_iter().map(|last| (last.worker, last.report)));
        if settled.reports.len() > state.workers.len() {
            settled.reports.retain(|name, _| state.workers.contains_key(name));
        }
    }
    commands
}

/// Returns the conditions of the workers, with the sources and workers that the scheduler must avoid.
fn scheduler_liveness(state: &State, leader: &LeaderState, now: Instant) -> Liveness {
    let mut liveness = leader.workers.liveness(now);
    let mut throttled = leader.move_limit.throttled_sources(now);
    // A dead worker's source always moves, even if it is throttled. That needs no limit, because the moves cannot
    // repeat faster than workers recover.
    throttled.retain(|source| {
        let binding = state.sources.get(source).and_then(|source| source.binding.as_ref());
        binding.is_none_or(|binding| leader.workers.condition(&binding.worker, now) != Condition::Dead)
    });
    liveness.not_movable = throttled;
    liveness.not_movable.extend(leader.reserved.sources());
    liveness.without_access = leader.logins.workers_without_access();
    liveness
}

/// Formats the start of a command for the log. A complete command can be several megabytes long.
fn format_truncated(body: &Body) -> String {
    struct BoundedWriter {
        text: String,
    }
    impl Write for BoundedWriter {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            self.text.extend(text.chars().take(MAX_LOGGED_CHARS));
            // The error ends the formatting early.
            if self.text.len() < MAX_LOGGED_CHARS { Ok(()) } else { Err(fmt::Error) }
        }
    }

    let mut writer = BoundedWriter { text: String::new() };
    match write!(writer, "{body:?}") {
        Ok(()) => writer.text,
        Err(_) => writer.text + " ..",
    }
}

/// Commits the commands concurrently and logs the outcomes. Returns true if all of them succeeded.
async fn commit_commands(node: &Node, leader: &LeaderState, commands: Vec<Body>) -> bool {
    let proposals = commands.into_iter().map(|body| async move { (node.propose(body.clone()).await, body) });
    let outcomes: Vec<_> = stream::iter(proposals).buffer_unordered(MAX_CONCURRENT_PROPOSALS).collect().await;

    let mut all_succeeded = true;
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
                warn!(source = %unbind.source_id, "unbound the source because its worker lacks a credential, or runs a version that cannot read its checkpoints");
            }
            (Ok(_), Body::SetWorkerFormat(set)) => {
                info!(worker = %set.name, format = set.checkpoint_format, "recorded the checkpoint format of the worker");
            }
            (Ok(_), Body::WorkerGone(gone)) => info!(worker = %gone.name, "worker has left"),
            (Ok(_), Body::SetMeta(meta)) => {
                info!(task = %meta.task, source = %meta.source_id, meta = meta.meta, "committed the meta stage");
            }
            (Ok(_), Body::RemoveOperator(done)) => {
                info!(task = %done.task, source = %done.source_id, operator = done.id, "removed an applied binlog operator");
            }
            (Ok(_), _) => {}
            (Err(HandlerError::NotLeader), _) => all_succeeded = false,
            (Err(problem), body) => {
                let command = format_truncated(&body);
                warn!(?problem, %command, "cannot commit a scheduler command");
                all_succeeded = false;
            }
        }
    }
    all_succeeded
}
