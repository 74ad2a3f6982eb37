//! The incidents in which one worker cannot reach the target.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use dm_master::{
    api::{check_destination_worker, check_standbys},
    context::LeaderContext,
    handler_error::HandlerError,
    leader::Trigger,
};
use dm_proto::{
    CheckState,
    error::{Code, Scope},
    pb::StandbyState,
    worker::{CheckItem, CheckResponse, Stage},
};
use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::{
    TARGET, WORKERS, World, incidents::Outcome, old_snapshot::count_applied, promises::PROMISE_SAMPLES,
};
use crate::{net, processes::SOURCES, source, target_server::database};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The target is down for longer than a search for another worker takes.
const OUTAGE_MS: u64 = 10_000;
/// A killed worker stays down until the incident starts it.
const UNTIL_HEALED_MS: u64 = 600_000;

/// Replaces a worker's check of a login by a connection through the simulated network.
pub fn check_login(server: Scope) -> BoxFuture<'static, CheckResponse> {
    let (name, address) = match server {
        Scope::Upstream => ("source_connection", source::ADDRESS),
        _ => ("target_connection", TARGET),
    };
    Box::pin(async move {
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, net::connect(address.to_owned())).await;
        let state = if matches!(connected, Ok(Ok(_))) { CheckState::Success } else { CheckState::Failure };
        let item = CheckItem { name: name.to_owned(), state: state.into(), ..CheckItem::default() };
        CheckResponse { items: vec![item], ..CheckResponse::default() }
    })
}

impl World {
    pub(super) fn exclude_worker_from_target(&mut self, leader: usize) -> Outcome {
        let excluded = self.exclude_idle_worker()?;
        self.expect_refused_move(leader, &excluded)?;

        // The only worker that is left takes the sources, and has to give them up when the others return.
        for host in (self.masters.len()..).take(WORKERS) {
            if self.hosts[host].name != excluded {
                self.kill(host, false, 8000);
            }
        }
        let is_excluded =
            |owner: &Option<(String, u64)>| owner.as_ref().map(|(worker, _)| *worker == excluded);
        self.wait_for("a failover", |world| {
            world.owners().iter().all(|owner| is_excluded(owner) == Some(true))
        })?;
        self.wait_for("the sources to leave the worker without access", |world| {
            world.owners().iter().all(|owner| is_excluded(owner) == Some(false))
        })?;
        self.wait_for_commits("the task to run on the next workers")?;
        net::heal();

        // A new leader does not know that these sources have been moved once already.
        self.kill(leader, false, 100);
        self.wait_for("a leader", |world| world.leader().is_some())?;
        self.wait_for_commits("the task to run under the next leader")?;
        let owners = self.owners();
        self.kill(self.masters.len() + WORKERS, false, OUTAGE_MS);
        self.observe(OUTAGE_MS)?;
        self.wait_for_commits("the task to run after the outage")?;
        if self.owners() == owners {
            Ok(())
        } else {
            Err("an outage of the target has moved a source".to_owned())
        }
    }

    /// Kills one owner after the other for as long as the status promises a standby worker, and requires new rows each time.
    pub(super) fn kill_owners_while_promised(&mut self, leader: usize) -> Outcome {
        self.exclude_idle_worker()?;
        self.check_all_standbys(leader)?;
        if !self.is_standby_promised()? {
            return Err("the status promises no standby worker, although two workers have access".to_owned());
        }

        while self.is_standby_promised()? {
            let (owner, _) = self.owners()[0].clone().ok_or("a source has no owner")?;
            let host =
                self.hosts.iter().position(|host| host.name == owner).ok_or("the owner has no host")?;
            self.kill(host, false, UNTIL_HEALED_MS);

            let committed = SOURCES.map(|id| {
                source::sources().commit(id, None);
                (id, source::sources().committed[id].len())
            });
            let have_arrived = |_: &Self| committed.iter().all(|(id, count)| count_applied(id) >= *count);
            self.wait_for("new rows", have_arrived)
                .map_err(|error| format!("the status promised a standby worker for {owner}, but {error}"))?;
            self.oracle.promises_kept += 1;
        }
        self.heal_all();
        Ok(())
    }

    /// Cuts a worker without a source of the task off from the target, and returns its name.
    fn exclude_idle_worker(&mut self) -> Result<String, String> {
        self.wait_for_commits("the task to run")?;
        let owners = self.owners();
        let is_idle = |name: &String| !owners.iter().flatten().any(|(worker, _)| worker == name);
        let idle = (1..=WORKERS).map(|n| format!("w{n}")).find(is_idle);
        let idle = idle.ok_or("every worker has a source of the task")?;
        net::cut(&idle, "target");
        Ok(idle)
    }

    /// Runs the checks of the standby workers, as `doctor` does.
    fn check_all_standbys(&mut self, leader: usize) -> Outcome {
        let outcome = Arc::new(Mutex::new(None));
        let reported = Arc::clone(&outcome);
        let node = self.node(leader);
        self.hosts[leader].spawn(async move {
            let checking = async {
                let ctx = LeaderContext::open(&node).await?;
                let started = Instant::now();
                for (source_id, servers) in ctx.servers() {
                    check_standbys(&ctx, &source_id, &servers, started).await?;
                }
                Ok::<(), HandlerError>(())
            };
            let checked = Box::pin(checking).await;
            *reported.lock() = Some(checked);
        });

        self.wait_for("the checks of the standby workers", |_| outcome.lock().is_some())?;
        match outcome.lock().take() {
            Some(Ok(())) => Ok(()),
            other => Err(format!("the checks of the standby workers have failed: {other:?}")),
        }
    }

    /// Returns whether several samples in a row say that every source has a worker that could take over.
    fn is_standby_promised(&mut self) -> Result<bool, String> {
        for _ in 0..PROMISE_SAMPLES {
            let standby = self.sample_status()?.standby.unwrap_or_default();
            if standby.state() != StandbyState::StandbyReady {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Runs the check that precedes every planned move.
    fn expect_refused_move(&mut self, leader: usize, worker: &str) -> Outcome {
        let outcome = Arc::new(Mutex::new(None));
        let reported = Arc::clone(&outcome);
        let node = self.node(leader);
        let worker = worker.to_owned();
        self.hosts[leader].spawn(async move {
            let checking = async {
                let ctx = LeaderContext::open(&node).await?;
                check_destination_worker(&ctx, SOURCES[0], &worker, Trigger::Command(Instant::now())).await
            };
            let checked = Box::pin(checking).await;
            *reported.lock() = Some(checked);
        });

        self.wait_for("the check of a planned move", |_| outcome.lock().is_some())?;
        match outcome.lock().take() {
            Some(Err(HandlerError::Refused(error))) if error.is(Code::WorkerLacksTarget) => Ok(()),
            Some(Ok(_)) => Err("a planned move was allowed to a worker without access".to_owned()),
            other => Err(format!("the check of a planned move has failed: {other:?}")),
        }
    }

    /// Returns the worker and the epoch of each source of the task.
    fn owners(&self) -> [Option<(String, u64)>; 2] {
        SOURCES.map(|source| {
            let binding = self.node(self.leader()?).state(|state, _| state.binding(source).cloned())?;
            Some((binding.worker, binding.epoch))
        })
    }

    /// Waits until the target has committed something, and the owners report no error.
    fn wait_for_commits(&mut self, expectation: &str) -> Outcome {
        let before = database().commits;
        self.wait_for(expectation, |world| {
            let Some(leader) = world.leader().and_then(|at| world.node(at).leader()) else { return false };
            let reports = leader.workers.reports();
            let subtasks =
                reports.iter().flat_map(|last| &last.report.sources).flat_map(|source| &source.subtasks);
            let running =
                subtasks.filter(|subtask| subtask.stage() == Stage::Running && subtask.errors.is_empty());
            running.count() >= SOURCES.len() && database().commits > before
        })
    }
}
