//! Kills a master at each failpoint, under write load and while the cluster state changes.

use anyhow::{Context as _, Result, ensure};
use dm_chaos::deployment::TASK;
use dm_failpoints::Failpoint::{self, *};
use dm_tests::wait_until;

use crate::failpoints::{FailpointCoverage, no_trigger};
use crate::fixture::{ChaosFixture, Setup, WAIT_TIMEOUT, with_test_timeout};

const MASTERS: &[&str] = &["m1", "m2", "m3"];

struct Masters {
    fixture: ChaosFixture,
    killed: FailpointCoverage,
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
        let dead = self.fixture.kill_at_failpoint(masters, at, None, trigger).await?;
        self.killed.record(at);
        Ok(dead)
    }

    async fn restart(&mut self, masters: &[&str]) -> Result<()> {
        for master in masters {
            self.fixture.deployment.cluster.restart(master)?;
        }
        self.check_recovered().await
    }

    /// Checks that all masters serve requests, the last acknowledged change survives, a new change commits,
    /// and the target catches up.
    async fn check_recovered(&mut self) -> Result<()> {
        self.fixture.deployment.cluster.wait_ready().await?;
        for master in self.fixture.deployment.cluster.names(true) {
            let member = self.fixture.deployment.cluster.member(&master)?;
            wait_until(WAIT_TIMEOUT, &format!("{master} to serve"), async || {
                member.metric("dm_master_is_leader", "").await.map(|_| true)
            })
            .await?;
        }
        self.fixture.deployment.cluster.wait_ready().await?;
        let (before, next) = (self.acknowledged, self.acknowledged + 1);
        ensure!(
            before == 0 || self.has_binlog_operator(before).await?,
            "the acknowledged change {before} is gone"
        );
        wait_until(WAIT_TIMEOUT, "a change to be acknowledged", async || {
            self.fixture.change_unreachable_operator("skip", next).await
        })
        .await?;
        self.acknowledged = next;
        ensure!(self.has_binlog_operator(next).await?, "the acknowledged change {next} is not there");
        if before > 0 {
            wait_until(WAIT_TIMEOUT, "the previous change to be undone", async || {
                self.fixture.change_unreachable_operator("revert", before).await?;
                Ok(!self.has_binlog_operator(before).await?)
            })
            .await?;
        }
        self.fixture.write_and_catch_up(20).await
    }

    async fn has_binlog_operator(&self, change: u64) -> Result<bool> {
        let listed = self.fixture.deployment.cluster.dmctl(&["binlog", "list", TASK]).await?.success()?;
        Ok(listed.to_string().contains(&format!("(mysql-bin.999990, {change})")))
    }

    async fn kill_at_all_failpoints(&mut self) -> Result<()> {
        self.check_recovered().await?;
        self.kill_during_writes().await?;
        self.kill_during_votes().await?;
        self.kill_during_snapshot_install().await?;
        self.kill_during_log_truncation().await?;
        self.kill_during_join().await?;
        self.killed.check_complete(&["master"])
    }

    /// Kills the leader, and then a follower, at each step of appending, applying, snapshotting and purging.
    async fn kill_during_writes(&mut self) -> Result<()> {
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
            let dead = self.kill(&[leader.as_str()], at, change_state_forever).await?;
            self.restart(&[&dead]).await?;
            let leader = self.fixture.deployment.cluster.leader().await?;
            let dead = self.kill(&other_masters(&leader), at, change_state_forever).await?;
            self.restart(&[&dead]).await?;
        }
        Ok(())
    }

    /// Kills the leader, and then another master while it votes for itself or for the third.
    async fn kill_during_votes(&mut self) -> Result<()> {
        for at in [BeforeVote, HalfVote, AfterVote] {
            for voter in 0..2 {
                let leader = self.fixture.deployment.cluster.leader().await?;
                let voter = other_masters(&leader)[voter];
                self.fixture.deployment.cluster.kill9(&leader)?;
                self.kill(&[voter], at, no_trigger).await?;
                self.restart(&[&leader, voter]).await?;
            }
        }
        Ok(())
    }

    /// Kills a follower while it installs a snapshot, after the others have purged the log entries that it
    /// needs.
    async fn kill_during_snapshot_install(&mut self) -> Result<()> {
        let leader = self.fixture.deployment.cluster.leader().await?;
        let late = other_masters(&leader)[0];
        self.fixture.deployment.cluster.kill9(late)?;
        // Commit more entries than the snapshot interval plus the retained log.
        for _ in 0..12 {
            change_and_revert(&self.fixture).await?;
        }
        for at in [BeforeInstall, HalfInstall, AfterInstall] {
            self.fixture.arm(late, at.short_name())?;
            self.fixture.deployment.cluster.restart(late)?;
            self.kill(&[late], at, no_trigger).await?;
        }
        self.restart(&[late]).await
    }

    /// Kills a previous leader while it truncates log entries that no other master received.
    async fn kill_during_log_truncation(&mut self) -> Result<()> {
        let leader = self.fixture.deployment.cluster.leader().await?;
        let others = other_masters(&leader);
        for master in others.iter().copied() {
            self.fixture.arm(master, BeforeAppend.short_name())?;
        }
        self.fixture.arm(&leader, AfterAppend.short_name())?;
        {
            let fixture = &self.fixture;
            let held = async {
                fixture.wait_held(&leader, AfterAppend.short_name()).await?;
                for master in others.iter().copied() {
                    fixture.wait_held(master, BeforeAppend.short_name()).await?;
                }
                anyhow::Ok(())
            };
            tokio::select! {
                held = held => held?,
                caused = change_state_forever(fixture) => caused.context("no master reached its failpoint")?,
            }
        }
        for master in MASTERS {
            self.fixture.deployment.cluster.kill9(master)?;
            self.fixture.disarm(master, BeforeAppend.short_name())?;
            self.fixture.disarm(master, AfterAppend.short_name())?;
        }
        for master in others.iter().copied() {
            self.fixture.deployment.cluster.restart(master)?;
        }
        self.fixture.deployment.cluster.leader().await?;
        for at in [BeforeTruncate, HalfTruncate, PartTruncate, AfterTruncate] {
            self.fixture.arm(&leader, at.short_name())?;
            self.fixture.deployment.cluster.restart(&leader)?;
            self.kill(&[leader.as_str()], at, no_trigger).await?;
        }
        self.restart(&[&leader]).await
    }

    /// Kills a new master at every step of initialising its data directory and becoming a voter.
    async fn kill_during_join(&mut self) -> Result<()> {
        let new = "m4";
        self.fixture.arm(new, BeforeMemberFile.short_name())?;
        self.fixture.deployment.cluster.add_master(new)?;
        self.kill(&[new], BeforeMemberFile, no_trigger).await?;
        for at in [AfterMemberFile, BeforeRename, HalfMade] {
            self.fixture.arm(new, at.short_name())?;
            self.fixture.deployment.cluster.restart(new)?;
            self.kill(&[new], at, no_trigger).await?;
        }
        // Let the data directory be completed. Then kill the master before it records the cluster, after it
        // has recorded it in one of two files, and when it is a voter but has not recorded that.
        self.fixture.arm(new, HalfMade.short_name())?;
        self.fixture.deployment.cluster.restart(new)?;
        self.fixture.wait_held(new, HalfMade.short_name()).await?;
        for (from, to) in [
            (HalfMade, BeforeMemberFile),
            (BeforeMemberFile, AfterMemberFile),
            (AfterMemberFile, BeforeMemberFile),
        ] {
            self.fixture.arm(new, to.short_name())?;
            self.fixture.release(new, from.short_name())?;
            self.fixture.wait_held(new, to.short_name()).await?;
        }
        self.kill(&[new], BeforeMemberFile, no_trigger).await?;
        for at in [AfterMemberFile, BeforeMemberFile] {
            self.fixture.arm(new, at.short_name())?;
            self.fixture.deployment.cluster.restart(new)?;
            self.kill(&[new], at, no_trigger).await?;
        }
        self.restart(&[new]).await?;
        let members = self.fixture.deployment.cluster.list_member().await?.to_string();
        ensure!(members.contains("\"m4\""), "{members}");
        Ok(())
    }
}

fn other_masters(leader: &str) -> Vec<&'static str> {
    MASTERS.iter().copied().filter(|m| *m != leader).collect()
}

/// Requests a change of the masters' state and its reversal, whether or not they succeed.
async fn change_and_revert(fixture: &ChaosFixture) -> Result<()> {
    for verb in ["skip", "revert"] {
        fixture.change_unreachable_operator(verb, 1 << 30).await?;
    }
    Ok(())
}

/// Changes the masters' state in an endless loop.
async fn change_state_forever(fixture: &ChaosFixture) -> Result<()> {
    loop {
        change_and_revert(fixture).await?;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_is_killed_at_each_failpoint() -> Result<()> {
    let setup = Setup { masters: 3, snapshot_every: 10, ..Setup::default() };
    let fixture = ChaosFixture::start(setup).await?;
    let mut masters = Masters { fixture, killed: FailpointCoverage::default(), acknowledged: 0 };
    let outcome = with_test_timeout(masters.fixture.time_left(), masters.kill_at_all_failpoints()).await;
    masters.fixture.attach_logs(outcome)?;
    masters.fixture.finish("a master killed at each failpoint").await
}
