//! Injects seeded random faults into the simulation.
use super::{Undo, WORKERS, World};
use crate::{net, switch::Switch, target_server::database};

impl World {
    /// Kills the process on host `at`, and schedules its restart after `downtime_ms`.
    pub(super) fn kill(&mut self, at: usize, power_lost: bool, downtime_ms: u64) {
        if !self.hosts[at].is_running() {
            return;
        }
        if let Some(master) = self.masters.iter().position(|m| *m == self.hosts[at].name) {
            self.master_handles[master].close();
            self.hosts[at].kill(power_lost);
            self.logs[master].crash(power_lost);
        } else {
            self.hosts[at].kill(power_lost);
            if self.hosts[at].name == "target" {
                database().crash(power_lost);
            }
        }
        self.undo.push((self.now + downtime_ms, Undo::Start(at)));
    }

    /// Returns whether this run consists mostly of brief power failures of masters, which is true for every
    /// third seed.
    pub(super) fn is_power_failure_storm(&self) -> bool {
        self.seed % 3 == 1
    }

    /// Returns the host of the next fault: the leader one time in three, and otherwise a random member.
    fn choose_victim(&mut self) -> usize {
        let leader = self.master_handles.iter().position(|w| w.node().is_some_and(|n| n.leader().is_some()));
        match (self.dice.once_in(3), leader) {
            (true, Some(leader)) => leader,
            _ => self.dice.below((self.masters.len() + WORKERS) as u64) as usize,
        }
    }

    pub(super) fn inject_random_fault(&mut self) {
        if self.is_power_failure_storm() && !self.dice.once_in(4) {
            let (at, downtime_ms) =
                (self.dice.below(self.masters.len() as u64) as usize, self.dice.between(4, 150));
            return self.kill(at, true, downtime_ms);
        }
        let at = self.choose_victim();
        let (power_lost, downtime_ms) = (self.dice.once_in(2), self.dice.between(50, 2500));
        let heal_at = self.now + self.dice.between(100, 4500);
        match self.dice.below(16) {
            0..4 => self.kill(at, power_lost, downtime_ms),
            4..6 => {
                self.hosts[at].frozen = true;
                self.undo.push((heal_at, Undo::Thaw(at)));
            }
            6..9 => self.partition_host(at, heal_at),
            9 => {
                let max_delay = self.dice.between(20, 300);
                net::set_max_delay(max_delay);
                self.undo.push((heal_at, Undo::ResetDelay));
            }
            10 => {
                // Kill the target or the source.
                let other = self.masters.len() + WORKERS + self.dice.below(2) as usize;
                self.kill(other, power_lost, downtime_ms);
            }
            11 => database().duplicate_one_in = self.dice.below(2) * 10,
            12 => {
                let hours = if self.switch == Switch::ClocksWrong { 100 } else { 1 };
                let seconds = self.dice.below(2 * 3600 * hours) as i64 - 3600 * hours as i64;
                self.hosts[at].jump_clock(seconds);
            }
            13 => {
                let (low, high) = if self.switch == Switch::ClocksWrong { (50, 200) } else { (95, 105) };
                self.hosts[at].rate = self.dice.between(low, high);
            }
            14 => database().restore_after(self.dice.between(1, 5)),
            _ => {}
        }
    }

    /// Partitions host `at` from some or all hosts, in one or both directions, until the time `until`.
    fn partition_host(&mut self, at: usize, until: u64) {
        let name = self.hosts[at].name.clone();
        let (into, out) = match self.dice.below(3) {
            0 => (true, false),
            1 => (false, true),
            _ => (true, true),
        };
        let everybody = self.dice.once_in(2);
        let is_worker = !self.masters.contains(&name);
        let mut links = Vec::new();
        for other in 0..self.hosts.len() {
            // The most important case is a worker that loses the masters but still reaches the databases.
            let database = self.hosts[other].name == "target" || self.hosts[other].name == "source";
            if other == at || (is_worker && database && !self.dice.once_in(4)) {
                continue;
            }
            if everybody || self.dice.once_in(3) {
                let other = self.hosts[other].name.clone();
                if into {
                    links.push((other.clone(), name.clone()));
                }
                if out {
                    links.push((name.clone(), other));
                }
            }
        }
        links.iter().for_each(|(from, to)| net::cut(from, to));
        self.undo.push((until, Undo::RestoreLinks(links)));
    }
}
