//! Kills a master at each failpoint, under write load and while the cluster state changes.

use anyhow::{Context as _, Result, ensure};
use dm_chaos::deployment::TASK;
use dm_failpoints::Failpoint::{self, *};
use dm_tests::wait_until;

use crate::failpoints::{Killed, nothing};
use crate::fixture::{ChaosFixture, LONG, Setup, bounded};

const MASTERS: &[&str] = &["m1", "m2", "m3"];

struct Masters {
    fixture: ChaosFixture,
    killed: Killed,
    /// The newest change that a master has acknowledged.
    acknowledged: u64,
}

impl Masters {
    /// Kills the first of `masters` to reach failpoint `at`, and returns its name.
    async fn kill(
        &mut self,
        masters: &[&str],
        at: Failpoint,
        trigger: impl AsyncFnOnce(&ChaosFixture) -> Result<()>,
    ) -> Result<String> {
        let dead = self.fixture.killed_at(masters, at, None, trigger).await?;
        self.killed.at(at);
        Ok(dead)
    }

    async fn restart(&mut self, masters: &[&str]) -> Result<()> {
        for master in masters {
            self.fixture.deployment.cluster.restart(master)?;
        }
        self.whole().await
    }

    /// Checks that all masters serve requests, the last acknowledged change survives, a new change commits,
    /// and the target catches up.
    async fn whole(&mut self) -> Result<()> {
        self.fixture.deployment.cluster.wait_ready().await?;
        for master in self.fixture.deployment.cluster.names(true) {
            let member = self.fixture.deployment.cluster.member(&master)?;
            wait_until(LONG, &format!("{master} to serve"), async || {
                member.metric("dm_master_is_leader", "").await.map(|_| true)
            })
            .await?;
        }
        self.fixture.deployment.cluster.wait_ready().await?;
        let (before, next) = (self.acknowledged, self.acknowledged + 1);
        ensure!(before == 0 || self.lists(before).await?, "the acknowledged change {before} is gone");
        wait_until(LONG, "a change to be acknowledged", async || {
            self.fixture.far_operator("skip", next).await
        })
        .await?;
        self.acknowledged = next;
        ensure!(self.lists(next).await?, "the acknowledged change {next} is not there");
        if before > 0 {
            wait_until(LONG, "the previous change to be undone", async || {
                self.fixture.far_operator("revert", before).await?;
                Ok(!self.lists(before).await?)
            })
            .await?;
        }
        self.fixture.flow(20).await
    }

    async fn lists(&self, change: u64) -> Result<bool> {
        let listed = self.fixture.deployment.cluster.dmctl(&["binlog", "list", TASK]).await?.success()?;
        Ok(listed.to_string().contains(&format!("(mysql-bin.999990, {change})")))
    }

    async fn all(&mut self) -> Result<()> {
        self.whole().await?;
        self.writes().await?;
        self.votes().await?;
        self.installs().await?;
        self.truncates().await?;
        self.joins().await?;
        self.killed.are_all(&["master"])
    }

    /// Kills the leader, and then a follower, at each step of appending, applying, snapshotting and purging.
    async fn writes(&mut self) -> Result<()> {
        let steps = [
            BeforeAppend,
            BeforeFlush,
            AfterFlush,
            AfterAppend,
            BeforeCommitted,
            AfterCommitted,
            BeforeApply,
            AfterApply,
            BeforeSnapshot,
            BeforeRename,
            AfterSnapshot,
            BeforePurge,
            HalfPurge,
            PartPurge,
            AfterPurge,
        ];
        for at in steps {
            let leader = self.fixture.deployment.cluster.leader().await?;
            let dead = self.kill(&[leader.as_str()], at, changes).await?;
            self.restart(&[&dead]).await?;
            let leader = self.fixture.deployment.cluster.leader().await?;
            let dead = self.kill(&others(&leader), at, changes).await?;
            self.restart(&[&dead]).await?;
        }
        Ok(())
    }

    /// Kills the leader, and then another master while it votes for itself or for the third.
    async fn votes(&mut self) -> Result<()> {
        for at in [BeforeVote, HalfVote, AfterVote] {
            for voter in 0..2 {
                let leader = self.fixture.deployment.cluster.leader().await?;
                let voter = others(&leader)[voter];
                self.fixture.deployment.cluster.kill9(&leader)?;
                self.kill(&[voter], at, nothing).await?;
                self.restart(&[&leader, voter]).await?;
            }
        }
        Ok(())
    }

    /// Kills a follower while it installs a snapshot, after the others have purged the log entries that it
    /// needs.
    async fn installs(&mut self) -> Result<()> {
        let leader = self.fixture.deployment.cluster.leader().await?;
        let late = others(&leader)[0];
        self.fixture.deployment.cluster.kill9(late)?;
        // Commit more entries than the snapshot interval plus the retained log.
        for _ in 0..12 {
            change(&self.fixture).await?;
        }
        for at in [BeforeInstall, HalfInstall, AfterInstall] {
            self.fixture.arm(late, at.place())?;
            self.fixture.deployment.cluster.restart(late)?;
            self.kill(&[late], at, nothing).await?;
        }
        self.restart(&[late]).await
    }

    /// Kills a previous leader while it truncates log entries that no other master received.
    async fn truncates(&mut self) -> Result<()> {
        let leader = self.fixture.deployment.cluster.leader().await?;
        let others = others(&leader);
        for master in others.iter().copied() {
            self.fixture.arm(master, BeforeAppend.place())?;
        }
        self.fixture.arm(&leader, AfterAppend.place())?;
        {
            let fixture = &self.fixture;
            let held = async {
                fixture.held(&leader, AfterAppend.place()).await?;
                for master in others.iter().copied() {
                    fixture.held(master, BeforeAppend.place()).await?;
                }
                anyhow::Ok(())
            };
            tokio::select! {
                held = held => held?,
                caused = changes(fixture) => caused.context("no master reached its failpoint")?,
            }
        }
        for master in MASTERS {
            self.fixture.deployment.cluster.kill9(master)?;
            self.fixture.disarm(master, BeforeAppend.place())?;
            self.fixture.disarm(master, AfterAppend.place())?;
        }
        for master in others.iter().copied() {
            self.fixture.deployment.cluster.restart(master)?;
        }
        self.fixture.deployment.cluster.leader().await?;
        for at in [BeforeTruncate, HalfTruncate, PartTruncate, AfterTruncate] {
            self.fixture.arm(&leader, at.place())?;
            self.fixture.deployment.cluster.restart(&leader)?;
            self.kill(&[leader.as_str()], at, nothing).await?;
        }
        self.restart(&[&leader]).await
    }

    /// Kills a new master at every step of initialising its data directory and becoming a voter.
    async fn joins(&mut self) -> Result<()> {
        let new = "m4";
        self.fixture.arm(new, BeforeMemberFile.place())?;
        self.fixture.deployment.cluster.add_master(new)?;
        self.kill(&[new], BeforeMemberFile, nothing).await?;
        for at in [AfterMemberFile, BeforeRename, HalfMade] {
            self.fixture.arm(new, at.place())?;
            self.fixture.deployment.cluster.restart(new)?;
            self.kill(&[new], at, nothing).await?;
        }
        // Let the data directory be completed. Then kill the master before it records the cluster, after it
        // has recorded it in one of two files, and when it is a voter but has not recorded that.
        self.fixture.arm(new, HalfMade.place())?;
        self.fixture.deployment.cluster.restart(new)?;
        self.fixture.held(new, HalfMade.place()).await?;
        for (from, to) in [
            (HalfMade, BeforeMemberFile),
            (BeforeMemberFile, AfterMemberFile),
            (AfterMemberFile, BeforeMemberFile),
        ] {
            self.fixture.arm(new, to.place())?;
            self.fixture.release(new, from.place())?;
            self.fixture.held(new, to.place()).await?;
        }
        self.kill(&[new], BeforeMemberFile, nothing).await?;
        for at in [AfterMemberFile, BeforeMemberFile] {
            self.fixture.arm(new, at.place())?;
            self.fixture.deployment.cluster.restart(new)?;
            self.kill(&[new], at, nothing).await?;
        }
        self.restart(&[new]).await?;
        let members = self.fixture.deployment.cluster.list_member().await?.to_string();
        ensure!(members.contains("\"m4\""), "{members}");
        Ok(())
    }
}

fn others(leader: &str) -> Vec<&'static str> {
    MASTERS.iter().copied().filter(|m| *m != leader).collect()
}

/// Requests a change of the masters' state and its reversal, whether or not they succeed.
async fn change(fixture: &ChaosFixture) -> Result<()> {
    for verb in ["skip", "revert"] {
        fixture.far_operator(verb, 1 << 30).await?;
    }
    Ok(())
}

/// Changes the masters' state in an endless loop.
async fn changes(fixture: &ChaosFixture) -> Result<()> {
    loop {
        change(fixture).await?;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_is_killed_at_each_failpoint() -> Result<()> {
    let setup = Setup { masters: 3, snapshot_every: 10, ..Setup::default() };
    let fixture = ChaosFixture::start(setup).await?;
    let mut masters = Masters { fixture, killed: Killed::default(), acknowledged: 0 };
    let outcome = bounded(masters.fixture.left(), masters.all()).await;
    masters.fixture.explained(outcome)?;
    masters.fixture.finish("a master killed at each failpoint").await
}
