//! Partitions the masters partly, and checks that they survive as many failures as their status then promises.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use dm_master::{context::LeaderContext, overview::build_overview};
use dm_proto::{
    FindingKind,
    pb::GetOverviewResponse,
    raft::{Note, command::Body},
};
use parking_lot::Mutex;

use super::{World, incidents::Outcome};
use crate::net;

const SAMPLE_INTERVAL_MS: u64 = 500;
/// The status has this long to take the partition into account. Its last [`PROMISE_SAMPLES`] are the promise.
const PARTITION_MS: u64 = 13_000;
pub(super) const PROMISE_SAMPLES: usize = 4;
const SURVIVAL_TIMEOUT_MS: u64 = 30_000;

impl World {
    /// Runs one trial in a cluster without other faults. The seed selects the kind of partition.
    pub(super) fn test_promise(&mut self) -> Outcome {
        self.wait_converged("all members to return before the partial partition")?;
        let leader = self.leader().ok_or("no leader before the partial partition")?;
        let pairs = self.partition_masters(leader);

        let mut samples = Vec::new();
        let end = self.now + PARTITION_MS;
        while self.now < end {
            let status = self.sample_status()?;
            self.check_named_pairs(&status, &pairs)?;
            samples.push(status);
        }
        let recent = &samples[samples.len() - PROMISE_SAMPLES..];
        let promised = recent.iter().map(|status| status.failure_tolerance.unwrap_or(0)).min().unwrap_or(0);

        if promised > 0 {
            let victims = self.fail_masters(promised, &pairs)?;
            if !self.commits_a_change()? {
                return Err(format!(
                    "with {pairs:?} separated, the status promised to tolerate {promised} failures, but {victims:?} \
                     left no leader"
                ));
            }
            self.oracle.promises_kept += 1;
        }
        let is_named = |status: &GetOverviewResponse| separations(status).next().is_some();
        if !pairs.is_empty() && !recent.iter().all(is_named) {
            return Err(format!("the status does not name the separated masters {pairs:?}"));
        }
        self.heal_all();
        Ok(())
    }

    /// Breaks links between masters, and returns the affected pairs.
    fn partition_masters(&mut self, leader: usize) -> Vec<[String; 2]> {
        let count = self.masters.len();
        let follower = |n: usize| (leader + n) % count;
        // Five is coprime to the periods of a seed's other traits.
        let pairs = match self.seed % 5 {
            0 => Vec::new(),
            1 | 2 => vec![[follower(1), follower(2)]],
            3 => vec![[leader, follower(1)]],
            // A random pair of followers for each master beyond the second, and one with the leader.
            _ => (2..count)
                .map(|n| {
                    let first = if n == 2 { 0 } else { 1 + self.dice.below(count as u64 - 2) as usize };
                    let second = first + 1 + self.dice.below((count - first - 1) as u64) as usize;
                    [follower(second), follower(first)]
                })
                .collect(),
        };

        let pairs: Vec<[String; 2]> =
            pairs.iter().map(|pair| pair.map(|at| self.masters[at].clone())).collect();
        for [from, to] in &pairs {
            match self.seed % 5 {
                1 | 3 => {
                    net::cut(from, to);
                    net::cut(to, from);
                }
                _ if self.dice.once_in(3) => net::cut(from, to),
                _ => net::block_connections(from, to),
            }
        }
        pairs
    }

    /// Returns the leader's overview, which is empty if there is no leader.
    pub(super) fn sample_status(&mut self) -> Result<GetOverviewResponse, String> {
        let status = Arc::new(Mutex::new(GetOverviewResponse::default()));
        if let Some(at) = self.leader() {
            let node = self.node(at);
            let status = status.clone();
            self.hosts[at].spawn(async move {
                if let Ok(ctx) = LeaderContext::open(&node).await {
                    let overview = build_overview(&ctx).await;
                    *status.lock() = overview;
                }
            });
        }
        self.observe(SAMPLE_INTERVAL_MS)?;
        Ok(status.lock().clone())
    }

    /// Fails if the status names a pair of masters that is not separated.
    fn check_named_pairs(&self, status: &GetOverviewResponse, pairs: &[[String; 2]]) -> Outcome {
        let is_true =
            |summary: &&str| pairs.iter().any(|pair| pair.iter().all(|name| summary.contains(name)));
        match separations(status).find(|summary| !is_true(summary)) {
            Some(summary) => Err(format!("a false alarm at {} ms: {summary}", self.now)),
            None => Ok(()),
        }
    }

    /// Kills `count` masters, and returns their names. The leader and the masters that connect `pairs` are the most likely.
    fn fail_masters(&mut self, count: u32, pairs: &[[String; 2]]) -> Result<Vec<String>, String> {
        let leader = self.leader();
        // An entry that is under way can leave the survivors with logs of different lengths.
        self.propose_change(&Arc::default());
        let flight_ms = self.dice.between(0, 20);
        self.observe(flight_ms)?;

        let mut order = Vec::new();
        for (at, name) in self.masters.iter().enumerate() {
            let is_separated = pairs.iter().any(|pair| pair.contains(name));
            let is_spared = Some(at) != leader || self.dice.once_in(4);
            order.push((is_spared && is_separated, is_spared, self.dice.below(100), at));
        }
        order.sort_unstable();

        let mut victims = Vec::new();
        for (.., at) in order.into_iter().take(count as usize) {
            let power_lost = self.dice.once_in(2);
            self.kill(at, power_lost, 2 * SURVIVAL_TIMEOUT_MS);
            victims.push(self.masters[at].clone());
        }
        Ok(victims)
    }

    /// Returns whether a leader commits a change in time.
    fn commits_a_change(&mut self) -> Result<bool, String> {
        let is_committed = Arc::new(AtomicBool::new(false));
        let deadline = self.now + SURVIVAL_TIMEOUT_MS;
        while self.now < deadline && !is_committed.load(Ordering::Relaxed) {
            self.propose_change(&is_committed);
            self.observe(SAMPLE_INTERVAL_MS)?;
        }
        Ok(is_committed.load(Ordering::Relaxed))
    }

    fn propose_change(&self, is_committed: &Arc<AtomicBool>) {
        let Some(at) = self.leader() else { return };
        let node = self.node(at);
        let is_committed = is_committed.clone();
        self.hosts[at].spawn(async move {
            if node.propose(Body::Note(Note {})).await.is_ok() {
                is_committed.store(true, Ordering::Relaxed);
            }
        });
    }
}

/// Returns the summaries of the findings that name a pair of masters.
fn separations(status: &GetOverviewResponse) -> impl Iterator<Item = &str> {
    let findings =
        status.findings.iter().filter(|finding| finding.kind() == Some(FindingKind::MastersSeparated));
    findings.map(|finding| finding.summary.as_str())
}
