//! Injects faults, heals them, and measures how soon replication resumes.
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dm_tests::wait_until_value;
use rand::{
    RngExt as _,
    rngs::StdRng,
    seq::{IndexedRandom, SliceRandom},
};
use serde::Serialize;

use super::{
    binlogs::needed_files,
    checks::HealthChecks,
    fault::{Fault, Procedure},
    inject::{HealAction, Victim, heal, inject},
    leaders::NewLeader,
    maintenance::Maintenance,
    promises::{Promises, Trial},
    system::{RELAYED_SOURCE, System, WriteLoad},
    timeline::{Kind, Timeline},
    timeouts::HEALTHY_TIMEOUT,
};

use crate::{health, incidents::Incident};

/// A fault that is held this long lasts until `dmctl doctor` has named it.
const LASTING_FAULT: Duration = Duration::from_secs(4);
/// Covers durations both shorter and longer than a worker's lease.
const FAULT_DURATION_MS: std::ops::Range<u64> = 200..7000;
/// The minimum duration of `worker-asleep`.
const MIN_ASLEEP_DURATION: Duration = Duration::from_secs(4);
const FAULT_INTERVAL_MS: std::ops::Range<u64> = 100..2500;

/// An injected fault and its recovery times.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Injected {
    pub fault: String,
    /// Whether a new leader is expected if the fault lasts.
    #[serde(skip)]
    pub meets_leader: bool,
    /// The affected member or server.
    pub whom: String,
    /// Whether another fault was active at the same time.
    pub mixed: bool,
    /// Seconds from the run's beginning.
    pub injected: f64,
    pub healed: f64,
    /// Seconds until the first newly inserted row reached the target, for the slowest source.
    pub first_row: Option<f64>,
    /// Seconds from the injection until the cluster detected the fault, reassigned a source, and fenced the
    /// target. Each is `None` if it did not happen.
    pub detected: Option<f64>,
    pub reassigned: Option<f64>,
    pub fence: Option<f64>,
    /// Seconds until another master became the leader, if the fault affected the leader.
    pub successor: Option<f64>,
    /// The start of `first_row`: "injection" if replication can continue during the fault, otherwise
    /// "healing".
    pub counted_from: &'static str,
    /// How `dm-chaos attack` has confirmed that the user's command took effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub effect: Option<String>,
}

impl Injected {
    /// Creates the record of a fault that the user's commands or an incident injected and healed.
    pub(crate) fn from_command(name: &str, injected: f64, healed: f64) -> Self {
        Self {
            fault: name.to_owned(),
            meets_leader: false,
            whom: "the cluster".to_owned(),
            mixed: false,
            injected,
            healed,
            first_row: None,
            detected: None,
            reassigned: None,
            fence: None,
            successor: None,
            effect: None,
            counted_from: "healing",
        }
    }
}

/// A fault that has been injected and not yet healed.
struct ActiveFault {
    /// The index of its record in [`Nemesis::injected`].
    position: usize,
    injected_at: Instant,
    action: HealAction,
}

/// Chooses and injects random faults, and records their effects.
pub(crate) struct Nemesis {
    pub random: StdRng,
    pub timeline: Timeline,
    pub injected: Vec<Injected>,
    /// The faults that come before any random one, the next one last.
    pub scheduled: Vec<Fault>,
    pub health_checks: HealthChecks,
    pub promises: Promises,
}

impl Nemesis {
    /// Describes the most recent fault and its victim.
    pub(crate) fn describe_last_fault(&self) -> String {
        self.injected.last().map_or_else(|| "no fault".to_owned(), |i| format!("{} of {}", i.fault, i.whom))
    }

    /// Records, for each fault of the leader, how soon another master became the leader, if one did before
    /// the next fault.
    pub(crate) fn record_successors(&mut self, leaders: &[NewLeader]) {
        let starts: Vec<f64> = self.injected.iter().map(|entry| entry.injected).collect();
        for entry in self.injected.iter_mut().filter(|entry| entry.meets_leader) {
            let next_fault = starts.iter().copied().find(|at| *at > entry.healed).unwrap_or(f64::INFINITY);
            let next = leaders.iter().find(|leader| {
                leader.at > entry.injected && leader.at < next_fault && leader.master != entry.whom
            });
            entry.successor = next.map(|leader| leader.at - entry.injected);
        }
    }

    /// Injects one random fault, or two in different components, heals them, and waits until the cluster has
    /// recovered.
    pub(crate) async fn run_fault_cycle(
        &mut self,
        system: &mut System,
        load: &WriteLoad,
        faults: &[Fault],
    ) -> Result<()> {
        let first = self.scheduled.pop().or_else(|| faults.choose(&mut self.random).copied());
        let first = first.context("this machine supports none of the scenario's faults")?;

        let alarms = system.cluster.count_alarms()?;
        if let Some(incident) = first.incident() {
            Box::pin(self.run_incident(system, load, first, incident)).await?;
        } else if first == Fault::OpsWorkerWithoutTarget {
            Box::pin(self.exclude_worker_from_target(system, load)).await?;
        } else if let Some(procedure) = Procedure::of(first) {
            Box::pin(self.run_maintenance(system, load, first, procedure)).await?;
        } else {
            Box::pin(self.inject_and_heal(system, load, first, faults)).await?;
        }
        self.health_checks.members_returned += 1;

        if system.reports_digests {
            system.cluster.wait_equal_states(HEALTHY_TIMEOUT).await?;
            self.health_checks.states_equal += 1;
            health::wait_for_quiet_doctor(&system.cluster, HEALTHY_TIMEOUT).await?;
            self.health_checks.doctor_quiet += 1;
            if !first.incident().is_some_and(Incident::loses_commands) {
                ensure!(system.cluster.count_alarms()? <= alarms, "a master has logged a false alarm");
                self.health_checks.no_false_alarm += 1;
            }
        }
        Ok(())
    }

    async fn run_incident(
        &mut self,
        system: &mut System,
        load: &WriteLoad,
        fault: Fault,
        incident: Incident,
    ) -> Result<()> {
        let gate = system.operator_gate.clone();
        let _operators_wait = if incident.loses_commands() { Some(gate.write().await) } else { None };
        let worker = self.random_bound_worker(system).await?;

        self.timeline.record(fault.name());
        let position = self.injected.len();
        self.injected.push(Injected::from_command(&fault.name(), self.timeline.seconds(Instant::now()), 0.0));

        let servers = [&system.sources[RELAYED_SOURCE].database, &system.target];
        incident.run(&mut system.cluster, &worker, Some(servers), HEALTHY_TIMEOUT).await?;

        let healed = Instant::now();
        self.timeline.record(format!("healed: {}", fault.name()));
        self.injected[position].healed = self.timeline.seconds(healed);
        self.injected[position].first_row = Some(load.wait_for_replication(healed).await?.as_secs_f64());
        self.health_checks.incidents_survived += 1;
        system.wait_healthy(HEALTHY_TIMEOUT).await
    }

    async fn run_maintenance(
        &mut self,
        system: &mut System,
        load: &WriteLoad,
        fault: Fault,
        procedure: Procedure,
    ) -> Result<()> {
        let pause = Duration::from_millis(self.random.random_range(FAULT_INTERVAL_MS));
        let whom = match procedure {
            Procedure::RestartTarget(_) => "the target",
            Procedure::ChangePasswords => "all servers",
            _ => "a source",
        };
        let began = self.timeline.seconds(Instant::now());
        let position = self.injected.len();
        self.injected
            .push(Injected { whom: whom.to_owned(), ..Injected::from_command(&fault.name(), began, began) });
        self.timeline.record(fault.name());

        let maintenance = Maintenance { system, load, timeline: &self.timeline, random: &mut self.random };
        let recovery = maintenance.run(procedure).await?;
        self.injected[position].healed = self.timeline.seconds(recovery.healed);
        self.injected[position].first_row = Some(recovery.first_row.as_secs_f64());

        system.wait_healthy(HEALTHY_TIMEOUT).await?;
        self.health_checks.maintenance_survived += 1;
        self.timeline
            .record(format!("recovered; replication resumed after {} ms", recovery.first_row.as_millis()));
        tokio::time::sleep(pause).await;
        Ok(())
    }

    /// Injects `first`, and sometimes a second one of `faults`. Heals them, and waits until all members have returned.
    async fn inject_and_heal(
        &mut self,
        system: &mut System,
        load: &WriteLoad,
        first: Fault,
        faults: &[Fault],
    ) -> Result<()> {
        // All four values are drawn even if they are not used, and their order determines what a seed does.
        let candidate = faults.choose(&mut self.random).copied();
        let wants_second = self.random.random_ratio(1, 4);
        let hold = Duration::from_millis(self.random.random_range(FAULT_DURATION_MS));
        let pause = Duration::from_millis(self.random.random_range(FAULT_INTERVAL_MS));

        // The freeze must outlast the lease, but after ten seconds the target would close the worker's
        // connections.
        let hold = if first == Fault::WorkerAsleep { hold.max(MIN_ASLEEP_DURATION) } else { hold };
        let second = candidate.filter(|candidate| wants_second && first.can_overlap(*candidate));
        let trial = self.promises.plan_trial(&Vec::from_iter([first].into_iter().chain(second))).await?;

        // Choose both victims first, because the leader and the bindings cannot be queried during a
        // partition.
        let mut chosen = vec![(first, self.choose_victim(system, first).await?)];
        if let Some(second) = second {
            chosen.push((second, self.choose_victim(system, second).await?));
        }

        let is_diagnosed = hold >= LASTING_FAULT && second.is_none() && system.reports_digests;
        let expected_finding = if is_diagnosed { first.expected_finding() } else { None };
        let affected_member = match &chosen[0].1 {
            Victim::Target => String::new(),
            victim => victim.name(system),
        };
        let separated = match chosen.as_slice() {
            [(fault, Victim::Links(pair))] if fault.separates_pair() => pair.clone(),
            _ => Vec::new(),
        };

        let mut active = Vec::new();
        for (fault, victim) in chosen {
            let whom = victim.name(system);
            self.timeline.record(format!("{} of {whom}", fault.name()));
            let at = Instant::now();
            let action = inject(system, fault, victim, &mut self.random).await?;
            self.injected.push(Injected {
                meets_leader: fault.affects_leader(),
                whom,
                mixed: second.is_some(),
                counted_from: if fault.replication_continues() && second.is_none() {
                    "injection"
                } else {
                    "healing"
                },
                ..Injected::from_command(&fault.name(), self.timeline.seconds(at), 0.0)
            });
            active.push(ActiveFault { position: self.injected.len() - 1, injected_at: at, action });
        }

        let begun = active.first().map_or_else(Instant::now, |fault| fault.injected_at);
        let timeline = self.timeline.clone();
        let injected = &mut self.injected;
        let healing = async {
            tokio::time::sleep(hold).await;
            if let Some(kind) = expected_finding {
                health::wait_for_finding(&system.cluster, HEALTHY_TIMEOUT, kind, &affected_member).await?;
                self.health_checks.doctor_named_fault += 1;
            }

            let has_added_failure = match trial {
                Some(Trial::MasterFault) => self.promises.require_commit("this fault").await.map(|()| false),
                Some(Trial::WorkerFault) => {
                    self.promises.require_takeover(system, load, &affected_member).await.map(|()| false)
                }
                Some(Trial::AddedFailure { delay }) => {
                    self.promises.add_master_failure(system, begun + delay, &separated).await
                }
                None => Ok(false),
            };

            if has_added_failure.is_ok() && !separated.is_empty() {
                health::wait_for_separation(&system.cluster, HEALTHY_TIMEOUT, &separated).await?;
                self.health_checks.doctor_named_fault += 1;
            }

            for fault in active {
                heal(system, fault.action).await?;
                if let Some(entry) = injected.get_mut(fault.position) {
                    entry.mixed |= matches!(has_added_failure, Ok(true));
                    entry.healed = timeline.seconds(Instant::now());
                    timeline.record(format!("healed: {} of {}", entry.fault, entry.whom));
                }
            }
            // A broken promise is reported only now, so that the final checks find a working cluster.
            has_added_failure?;
            anyhow::Ok(Instant::now())
        };

        let replication_continues = second.is_none() && first.replication_continues();
        let first_row = if replication_continues {
            let (rows, healed) = tokio::join!(load.wait_for_replication(begun), healing);
            healed?;
            rows?
        } else {
            let healed = healing.await?;
            load.wait_for_replication(healed).await?
        };

        let fault_count = if second.is_some() { 2 } else { 1 };
        for entry in self.injected.iter_mut().rev().take(fault_count) {
            entry.first_row = Some(first_row.as_secs_f64());
        }
        system.wait_healthy(HEALTHY_TIMEOUT).await?;
        self.record_failover_steps(fault_count);

        self.timeline.record(format!("recovered; replication resumed after {} ms", first_row.as_millis()));
        tokio::time::sleep(pause).await;
        Ok(())
    }

    /// Records, for the last `fault_count` faults, how soon each step of a failover has followed.
    fn record_failover_steps(&mut self, fault_count: usize) {
        let events = self.timeline.events();
        for entry in self.injected.iter_mut().rev().take(fault_count) {
            let seconds_until = |kind| {
                let event = events.iter().find(|event| event.kind == kind && event.at >= entry.injected)?;
                Some(event.at - entry.injected)
            };
            entry.detected = seconds_until(Kind::Detected);
            entry.reassigned = seconds_until(Kind::Reassigned);
            entry.fence = seconds_until(Kind::Fence);
        }
    }

    /// Chooses the process, server or link that `fault` affects.
    async fn choose_victim(&mut self, system: &System, fault: Fault) -> Result<Victim> {
        use Fault::{
            ClockMaster, ClockWorker, DiskFullMaster, DiskFullWorker, DiskHungMaster, DiskHungWorker,
            FollowerFreeze, FollowerKill, FollowerReplaced, FollowerStop, LeaderFreeze, LeaderKill,
            LeaderStop, MastersApart, MastersFollowerAlone, MastersHalfOpen, MastersLeaderAlone,
            MastersLeaderDeaf, MastersLeaderMute, MastersLossy, MastersPairApart, MastersSlow,
            RollingRestart, SourceCut, SourceFreeze, SourceKill, SourcePurged, SourceSilent, SourceSlow,
            SourceStop, SourceSwitched, WorkerAlone, WorkerAsleep, WorkerDeaf, WorkerFreeze, WorkerKill,
            WorkerMute, WorkerStop,
        };
        Ok(match fault {
            LeaderKill | LeaderStop | LeaderFreeze => Victim::Member(system.cluster.leader().await?),
            FollowerKill | FollowerStop | FollowerFreeze | FollowerReplaced => {
                Victim::Member(self.random_follower(system).await?)
            }
            MastersLeaderAlone | MastersLeaderMute | MastersLeaderDeaf => {
                Victim::Links(vec![system.cluster.leader().await?])
            }
            MastersFollowerAlone => Victim::Links(vec![self.random_follower(system).await?]),
            MastersPairApart => {
                let mut masters = system.cluster.names(true);
                masters.remove(self.random.random_range(0..masters.len()));
                Victim::Links(masters)
            }
            Fault::MastersFollowersApart => {
                let leader = system.cluster.leader().await?;
                Victim::Links(system.cluster.names(true).into_iter().filter(|name| *name != leader).collect())
            }
            Fault::MastersLeaderFollowerApart => {
                let mut pair = system.cluster.names(true);
                let third = self.random_follower(system).await?;
                pair.retain(|name| *name != third);
                Victim::Links(pair)
            }
            Fault::MastersOneWay => {
                let mut masters = system.cluster.names(true);
                masters.shuffle(&mut self.random);
                masters.truncate(2);
                Victim::Links(masters)
            }
            MastersApart | MastersSlow | MastersLossy | MastersHalfOpen => {
                Victim::Links(system.cluster.names(true))
            }
            WorkerKill | WorkerStop | WorkerFreeze => Victim::Member(self.random_bound_worker(system).await?),
            WorkerAlone | WorkerAsleep | WorkerMute | WorkerDeaf => {
                let name = self.random_bound_worker(system).await?;
                let n = system.sessions.iter().position(|session| session.worker == name);
                Victim::Session(n.context("no such worker")?)
            }
            SourceKill | SourceStop | SourceFreeze | SourceSlow | SourceCut | SourceSilent => {
                Victim::Source(self.random.random_range(0..system.sources.len()))
            }
            SourceSwitched => {
                let n = self.random.random_range(0..system.sources.len());
                Victim::Source(if system.sources[n].has_gtids { n } else { RELAYED_SOURCE })
            }
            SourcePurged => {
                let n = self.random.random_range(0..system.sources.len());
                // The applied position never moves back.
                let oldest = needed_files(system, n).await?.into_iter().next();
                Victim::Binlogs(n, oldest.context("the tasks need no binlog file")?)
            }
            DiskFullMaster | DiskHungMaster | ClockMaster => {
                let masters = system.cluster.names(true);
                Victim::Member(masters.choose(&mut self.random).context("no master")?.clone())
            }
            DiskFullWorker | DiskHungWorker | ClockWorker => {
                Victim::Member(self.random_bound_worker(system).await?)
            }
            RollingRestart => Victim::EveryMember,
            _ => Victim::Target,
        })
    }

    /// Returns the name of a random master that is not the leader.
    async fn random_follower(&mut self, system: &System) -> Result<String> {
        let leader = system.cluster.leader().await?;
        let followers: Vec<String> =
            system.cluster.names(true).into_iter().filter(|name| *name != leader).collect();
        followers.choose(&mut self.random).context("no follower").cloned()
    }

    /// Returns the name of the worker that serves a random source.
    async fn random_bound_worker(&mut self, system: &System) -> Result<String> {
        let n = self.random.random_range(0..system.sources.len());
        let source = &system.sources[n].id;
        wait_until_value(HEALTHY_TIMEOUT, format!("{source} to be bound"), || {
            system.cluster.bound_worker(source)
        })
        .await
    }
}
