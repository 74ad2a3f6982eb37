//! Causes operational incidents in a cluster of three masters. Each incident has several steps, checks
//! the cluster's reaction, applies the documented remedy, and leaves the cluster with its original members.

mod addresses;
mod disks;
mod old_snapshot;
mod recovery;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dm_tests::{Cluster, Database, wait_until, within};

/// A situation that a cluster must survive. `dm-chaos run` has a fault `ops-…` for each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Incident {
    /// The masters restart at each other's addresses, and their names follow later.
    AddressesSwapped,
    /// A firewall drops the leader's traffic to the workers.
    WorkersFirewalled,
    /// A firewall drops the followers' traffic to the leader's client port.
    ClientPortFirewalled,
    /// A worker restarts with a `join` that lists no current master.
    JoinOutdated,
    /// A worker cannot write `authority.json` during an election.
    WorkerReadOnly,
    /// A follower returns with an earlier copy of its disk.
    FollowerRestored,
    /// A restored follower and an outdated one elect a leader that lacks an acknowledged command.
    HistoryForked,
    /// Copies of a running master and of a running worker are started.
    MembersCloned,
    /// A snapshot is restored on a spare host.
    RestoreDrill,
    /// The cluster is recovered from a snapshot, and then the lost masters start again.
    LostMastersReturn,
    /// A task is stopped and its database is dropped. Then the cluster is recovered from a snapshot that has the task.
    OldSnapshot,
}

/// The cluster in which an incident happens, with the roles at its beginning.
struct Site<'a> {
    cluster: &'a mut Cluster,
    /// The timeout of each expected reaction.
    timeout: Duration,
    leader: String,
    followers: [String; 2],
    worker: String,
    /// A source and a target on which an incident may create databases of its own.
    servers: Option<[&'a Database; 2]>,
}

impl Incident {
    /// Returns whether the incident loses the commands that other clients send meanwhile, and raises an alarm.
    pub fn loses_commands(self) -> bool {
        matches!(self, Self::HistoryForked | Self::LostMastersReturn | Self::OldSnapshot)
    }

    /// Causes the incident and waits until the cluster is healthy again. `worker` is the victim, if one is needed.
    /// Only [`Self::OldSnapshot`] needs `servers`, which are a source with GTIDs and a target.
    pub async fn run(
        self,
        cluster: &mut Cluster,
        worker: &str,
        servers: Option<[&Database; 2]>,
        timeout: Duration,
    ) -> Result<()> {
        let leader = cluster.leader().await?;
        let followers: Vec<String> = cluster.names(true).into_iter().filter(|name| *name != leader).collect();
        let followers = followers.try_into().ok().context("an incident needs three masters")?;
        let mut site = Site { cluster, timeout, leader, followers, worker: worker.to_owned(), servers };

        match self {
            Self::AddressesSwapped => Box::pin(site.swap_addresses()).await,
            Self::WorkersFirewalled => Box::pin(site.firewall_workers()).await,
            Self::ClientPortFirewalled => Box::pin(site.firewall_client_port()).await,
            Self::JoinOutdated => Box::pin(site.restart_with_outdated_join()).await,
            Self::WorkerReadOnly => Box::pin(site.make_worker_read_only()).await,
            Self::FollowerRestored => Box::pin(site.restore_follower()).await,
            Self::HistoryForked => Box::pin(site.fork_history()).await,
            Self::MembersCloned => Box::pin(site.clone_members()).await,
            Self::RestoreDrill => Box::pin(site.run_restore_drill()).await,
            Self::LostMastersReturn => Box::pin(site.recover_and_start_lost_masters()).await,
            Self::OldSnapshot => Box::pin(site.restore_old_snapshot()).await,
        }?;

        site.wait_ready("all members to return").await?;
        site.cluster.wait_equal_states(timeout).await
    }
}

impl Site<'_> {
    /// Waits until every running member is online. `expectation` describes what that shows.
    async fn wait_ready(&mut self, expectation: &str) -> Result<()> {
        within(self.timeout, expectation, self.cluster.wait_ready()).await
    }

    /// Commits a command that changes only the audit log, and waits until all running members have seen it.
    async fn commit_command(&self) -> Result<()> {
        let leader = self.cluster.leader().await?;
        self.cluster.dmctl_via(&[&leader], &["operate-leader", "cancel-evict"]).await?.success()?;
        let index = self.cluster.member(&leader)?.status().await?["applied_index"].as_u64();

        for name in [self.cluster.names(true), self.cluster.names(false)].concat() {
            let member = self.cluster.member(&name)?;
            let field = if member.is_master() { "applied_index" } else { "seen_index" };
            let has_seen =
                async || Ok(!member.was_started() || member.status().await?[field].as_u64() >= index);
            wait_until(self.timeout, &format!("{name} to see a command"), has_seen).await?;
        }
        Ok(())
    }

    /// Runs a dmctl command that must succeed, and returns its output.
    async fn dmctl(&self, args: &[&str]) -> Result<String> {
        let output = self.cluster.dmctl(args).await?;
        ensure!(output.code == 0, "dmctl {args:?} failed: {output:?}");
        Ok(output.stdout)
    }
}
