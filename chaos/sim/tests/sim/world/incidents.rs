//! Simulates operational incidents, such as restored disks. Each seed has one incident after its random faults.

use std::{fs, path::Path, sync::Arc};

use dm_consensus::{MemoryLog, create_recovered};
use dm_failpoints::Safeguard;
use dm_master::{leader::LinkState, machine::ClusterMachine, node::Node};
use dm_proto::raft::{AcceptHistory, command::Body};
use dm_state::State;

use super::{SPARE, WORKERS, World};
use crate::{
    net,
    processes::{Master, MasterHandle},
    switch::Switch,
};

/// The simulated time within which the cluster must react.
const REACTION_TIMEOUT_MS: u64 = 30_000;
/// A fault lasts this long to show that nothing else happens. It exceeds the time for a handover.
const OBSERVATION_MS: u64 = 10_000;

pub(super) type Outcome = Result<(), String>;
/// Takes the position of the leader.
type Incident = fn(&mut World, usize) -> Outcome;

/// Each incident with the safeguards that it needs. The length is prime, so each meets every other trait of a seed.
const INCIDENTS: [(Incident, &[Safeguard]); 13] = [
    (|_, _| Ok(()), &[Safeguard::AllPairs]),
    (World::swap_addresses, &[Safeguard::Reconnect]),
    (World::firewall_workers, &[Safeguard::Handover]),
    (World::exclude_worker_from_target, &[Safeguard::TargetCheck, Safeguard::Relocation]),
    (World::kill_owners_while_promised, &[Safeguard::StandbyLogins]),
    (World::restore_follower, &[Safeguard::CatchUp]),
    (World::restart_with_outdated_join, &[Safeguard::LearnMasters]),
    (World::clone_master, &[Safeguard::RejectClones]),
    (World::firewall_client_port, &[]),
    (World::make_worker_read_only, &[Safeguard::AuthorityInMemory]),
    (World::fork_history, &[Safeguard::Witness, Safeguard::CompareStates]),
    (World::run_restore_drill, &[Safeguard::SuccessorConsent]),
    (World::recover_and_start_lost_masters, &[Safeguard::Retirement, Safeguard::ConfirmRestored]),
];

impl World {
    pub(super) fn run_incident(&mut self) -> Outcome {
        let (incident, _) = match self.switch {
            Switch::None => INCIDENTS[self.seed as usize % INCIDENTS.len()],
            Switch::Without(safeguard) => {
                *INCIDENTS.iter().find(|(_, needs)| needs.contains(&safeguard)).unwrap()
            }
            _ => return Ok(()),
        };
        self.wait_converged("all members to return after the faults")?;
        incident(self, self.leader().unwrap())?;
        // The master of another history never catches up.
        if self.oracle.history_is_broken {
            Ok(())
        } else {
            self.wait_converged("all members to return after the incident")
        }
    }

    fn swap_addresses(&mut self, _: usize) -> Outcome {
        for (at, name) in self.masters.clone().iter().enumerate() {
            let other = &self.masters[(at + 1) % self.masters.len()];
            for port in [8261, 8291] {
                net::redirect(format!("{name}:{port}"), format!("{other}:{port}"));
            }
            self.kill(at, false, 100);
        }
        self.observe(OBSERVATION_MS)?;
        net::heal();
        self.wait_converged("a leader after DNS has followed")
    }

    fn firewall_workers(&mut self, leader: usize) -> Outcome {
        (1..=WORKERS).for_each(|n| net::cut(&self.masters[leader], &format!("w{n}")));
        self.expect_one_handover(leader)
    }

    fn firewall_client_port(&mut self, leader: usize) -> Outcome {
        net::redirect(format!("{}:8261", self.masters[leader]), "nowhere:1".to_owned());
        self.expect_one_handover(leader)
    }

    fn expect_one_handover(&mut self, leader: usize) -> Outcome {
        self.wait_for("the leader to hand over", |world| world.leader().is_some_and(|now| now != leader))?;
        self.wait_converged("the workers to follow the successor")?;
        let term = |world: &Self| world.node(leader).consensus.leadership().borrow().term;
        let first = term(self);
        self.observe(OBSERVATION_MS)?;
        net::heal();
        if term(self) == first { Ok(()) } else { Err("leadership flaps".to_owned()) }
    }

    fn restart_with_outdated_join(&mut self, _: usize) -> Outcome {
        self.join = vec!["replaced".to_owned()];
        self.kill(self.masters.len(), false, 100);
        self.observe(100)?;
        self.wait_converged("the worker to find the masters")
    }

    fn make_worker_read_only(&mut self, leader: usize) -> Outcome {
        // Not even root can write to a directory.
        let spare_file = self.dir.path().join("w1/authority.json.new");
        fs::remove_file(&spare_file).and_then(|()| fs::create_dir(&spare_file)).unwrap();
        self.kill(leader, false, 1000);
        let reports_error = |world: &Self| {
            let (report, _) = world.node(world.leader()?).leader()?.workers.get("w1")?.report?;
            Some(!report.storage_error.is_empty())
        };
        self.wait_for("the worker to report its disk", |world| reports_error(world) == Some(true))?;
        fs::remove_dir(spare_file).unwrap();
        self.wait_for("the worker to write again", |world| reports_error(world) == Some(false))
    }

    fn restore_follower(&mut self, leader: usize) -> Outcome {
        let follower = (leader + 1) % self.masters.len();
        let log = self.back_up(follower);
        self.wait_for_command(leader)?;
        self.restore(follower, log);
        self.wait_for("the leader to notice", |world| world.node(leader).consensus.log_reversions() == 1)
    }

    fn fork_history(&mut self, leader: usize) -> Outcome {
        let followers = (0..self.masters.len()).filter(|at| *at != leader);
        let logs: Vec<_> = followers.map(|at| (at, self.back_up(at))).collect();
        self.wait_for_command(leader)?;
        self.wait_for_command(leader)?;
        self.oracle.history_is_broken = true;
        let lost_history = self.node(leader).state(|state, _| state.history.clone());
        self.kill(leader, false, REACTION_TIMEOUT_MS * 2);
        logs.into_iter().for_each(|(at, log)| self.restore(at, log));
        self.wait_for("the alarm for the lost entry", |world| {
            world.leader().is_some_and(|at| world.node(at).state(|state, _| state.lost_entry.is_some()))
        })?;
        self.start(leader);
        self.wait_for("the previous leader to be in the minority", |world| {
            world.master_handles[leader]
                .node()
                .and_then(|node| node.consensus.health())
                .is_some_and(|health| health.in_minority)
        })?;
        let at = self.leader().ok_or("the alarms have left no leader")?;
        let node = self.node(at);
        self.hosts[at].spawn(async move {
            node.propose(Body::AcceptHistory(AcceptHistory::default())).await.unwrap();
        });
        self.wait_for("the workers to accept the history", |world| leads_all_workers(&world.node(at)))?;
        self.wait_for_command(at)?;
        match self.node(leader).state(|state, _| state.history.terms == lost_history.terms) {
            true => Ok(()),
            false => Err("the minority has lost its state".to_owned()),
        }
    }

    fn clone_master(&mut self, leader: usize) -> Outcome {
        let follower = (leader + 1) % self.masters.len();
        let handle = MasterHandle::default();
        let log = self.back_up(follower);
        let original = self.master(follower);
        let copy = Master {
            host: SPARE.to_owned(),
            dir: original.dir.with_extension("copy"),
            log,
            handle: handle.clone(),
            ..original
        };
        self.spare.start(copy.run());
        self.wait_for("the copy to exit", |_| {
            handle.exit_reason.lock().as_ref().is_some_and(|text| text.contains("already running"))
        })?;
        handle.close();
        self.spare.kill(false);
        Ok(())
    }

    /// The workers know the drill's address, and restart during an election.
    fn run_restore_drill(&mut self, leader: usize) -> Outcome {
        let snapshot = self.save_snapshot(leader);
        let drill = self.start_recovered_master(leader, snapshot);
        for host in (self.masters.len()..).take(WORKERS - 1).chain([leader]) {
            self.kill(host, true, 1000);
        }
        let outcome = self.observe(OBSERVATION_MS * 2);
        let follows_drill = |n| {
            fs::read_to_string(self.dir.path().join(format!("w{n}/authority.json")))
                .unwrap()
                .contains("recovered")
        };
        match drill.node().and_then(|node| node.leader()) {
            _ if (1..=WORKERS).any(follows_drill) => Err("a worker follows the drill".to_owned()),
            None => Err("the drill has no leader".to_owned()),
            Some(_) => outcome,
        }
    }

    /// The snapshot lacks a command that ends one subtask.
    fn recover_and_start_lost_masters(&mut self, leader: usize) -> Outcome {
        let snapshot = self.save_snapshot_and_end_subtask(leader)?;
        self.oracle.history_is_broken = true;
        let recovered = self.start_recovered_master(leader, snapshot);
        (0..self.masters.len()).for_each(|at| self.kill(at, true, REACTION_TIMEOUT_MS * 4));
        self.wait_for("the workers to follow", |_| {
            recovered.node().is_some_and(|node| leads_all_workers(&node))
        })?;
        self.check_restored_subtasks(&recovered)?;
        (0..self.masters.len()).for_each(|at| self.start(at));
        self.wait_for("the lost cluster to retire", |world| {
            world.leader().is_some_and(|at| world.node(at).state(|state, _| !state.retirement.is_empty()))
        })
    }

    /// Returns the leader's state with its log index.
    pub(super) fn save_snapshot(&self, leader: usize) -> (State, u64) {
        self.node(leader).state(|state, index| (state.clone(), index))
    }

    /// Starts a new cluster on the spare host, with a snapshot of the leader.
    fn start_recovered_master(&mut self, leader: usize, (state, index): (State, u64)) -> MasterHandle {
        let handle = MasterHandle::default();
        let master = Master {
            name: SPARE.to_owned(),
            host: SPARE.to_owned(),
            dir: self.dir.path().join(SPARE),
            log: MemoryLog::default(),
            all: vec![SPARE.to_owned()],
            handle: handle.clone(),
            ..self.master(leader)
        };
        let machine = ClusterMachine::from_state(dm_state::recovered(state, "recovered"));
        create_recovered(&master.consensus_config(), "recovered", index, &machine, None).unwrap();
        self.spare.start(master.run());
        handle
    }

    /// Copies a master's files to the directory `NAME.copy`, and returns a copy of its log.
    fn back_up(&self, at: usize) -> MemoryLog {
        let dir = self.master(at).dir;
        copy_directory(&dir, &dir.with_extension("copy"));
        self.logs[at].duplicate()
    }

    /// Restarts a master with its backup.
    fn restore(&mut self, at: usize, log: MemoryLog) {
        self.kill(at, false, 100);
        let dir = self.master(at).dir;
        fs::remove_dir_all(&dir).and_then(|()| fs::rename(dir.with_extension("copy"), &dir)).unwrap();
        self.logs[at] = log;
    }

    pub(super) fn node(&self, at: usize) -> Arc<Node> {
        self.master_handles[at].node().expect("a running master")
    }

    /// Returns the position of the leader, if there is exactly one.
    pub(super) fn leader(&self) -> Option<usize> {
        let mut leaders = (0..self.masters.len())
            .filter(|at| self.master_handles[*at].node().is_some_and(|node| node.leader().is_some()));
        leaders.next().filter(|_| leaders.next().is_none())
    }

    /// Waits for the operator's next command, and for the ping that reports it to the workers.
    fn wait_for_command(&mut self, leader: usize) -> Outcome {
        let applied = self.node(leader).consensus.applied();
        let before = *applied.borrow();
        self.wait_for("a command", |_| *applied.borrow() > before)?;
        self.observe(500)
    }

    /// Waits until a leader has a session with every worker, and every master has applied its entries.
    pub(super) fn wait_converged(&mut self, expectation: &str) -> Outcome {
        self.wait_for(expectation, |world| {
            let position = |handle: &MasterHandle| {
                handle.node().map(|node| {
                    (node.consensus.leadership().borrow().term, *node.consensus.applied().borrow())
                })
            };
            world.leader().is_some_and(|at| {
                leads_all_workers(&world.node(at))
                    && world
                        .master_handles
                        .iter()
                        .all(|other| position(other) == position(&world.master_handles[at]))
            })
        })
    }

    /// Runs until `holds` has been true for longer than a lease, because a deposed leader does not know it at once.
    pub(super) fn wait_for(&mut self, expectation: &str, holds: impl Fn(&Self) -> bool) -> Outcome {
        let deadline = self.now + REACTION_TIMEOUT_MS;
        while self.now < deadline {
            let has_held = holds(self);
            self.observe(if has_held { 1500 } else { 50 })?;
            if has_held && holds(self) {
                return Ok(());
            }
        }
        Err(format!("timed out waiting for {expectation}"))
    }

    /// Runs for this simulated time. The sources commit less than during the random faults, which saves real time.
    pub(super) fn observe(&mut self, milliseconds: u64) -> Outcome {
        let end = self.now + milliseconds;
        while self.now < end {
            if self.dice.once_in(10) {
                self.maybe_commit_on_source();
            }
            self.step()?;
        }
        Ok(())
    }
}

fn leads_all_workers(node: &Node) -> bool {
    let Some(leader) = node.leader() else { return false };
    (1..=WORKERS).all(|n| {
        leader
            .workers
            .get(&format!("w{n}"))
            .is_some_and(|worker| worker.link == LinkState::Open && worker.report.is_some())
    })
}

fn copy_directory(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_directory(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}
