//! Helpers that kill a process at a failpoint from `dm_failpoints`.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use dm_chaos::deployment::TASK;
use dm_failpoints::Failpoint;
use dm_tests::wait_until_value;

use crate::fixture::{ChaosFixture, WAIT_TIMEOUT};

/// The failpoints at which a process has been killed.
#[derive(Default)]
pub(crate) struct FailpointCoverage(BTreeSet<Failpoint>);

impl FailpointCoverage {
    /// Records that a process was killed at `failpoint`.
    pub(crate) fn record(&mut self, failpoint: Failpoint) {
        self.0.insert(failpoint);
    }

    /// Fails unless a process was killed at every failpoint of `components`.
    pub(crate) fn check_complete(&self, components: &[&str]) -> Result<()> {
        let all = Failpoint::ALL.iter().filter(|f| components.contains(&f.component()));
        let left: Vec<_> = all.filter(|f| !self.0.contains(f)).collect();
        ensure!(left.is_empty(), "no process was killed at {left:?}");
        println!("killed at {} failpoints of {components:?}", self.0.len());
        Ok(())
    }
}

/// Does nothing. This is the trigger for failpoints that normal operation reaches.
pub(crate) async fn no_trigger(_: &ChaosFixture) -> Result<()> {
    Ok(())
}

impl ChaosFixture {
    /// Arms failpoint `at` in `members`, runs `trigger` until one of them blocks there, then kills that
    /// member and returns its name. `next` is armed before the kill, because the others may reach it
    /// immediately.
    pub(crate) async fn kill_at_failpoint(
        &mut self,
        members: &[&str],
        at: Failpoint,
        next: Option<Failpoint>,
        trigger: impl AsyncFnOnce(&Self) -> Result<()>,
    ) -> Result<String> {
        for member in members {
            self.arm(member, at.short_name())?;
        }
        let dead = {
            let held = self.wait_any_held(members, at);
            tokio::pin!(held);
            tokio::select! {
                biased;
                held = &mut held => held?,
                // The trigger may fail because its member is blocked. That matters only if no member reaches
                // the failpoint.
                caused = trigger(self) => held.await.with_context(|| format!("the trigger returned {caused:?}"))?,
            }
        };
        for (member, next) in members.iter().flat_map(|m| next.map(|next| (m, next))) {
            self.arm(member, next.short_name())?;
        }
        self.deployment.cluster.kill9(&dead)?;
        for member in members {
            self.disarm(member, at.short_name())?;
        }
        println!("{dead} killed at {}", at.name());
        Ok(dead)
    }

    /// Waits until one of `members` blocks at the failpoint, and returns its name.
    async fn wait_any_held(&self, members: &[&str], at: Failpoint) -> Result<String> {
        wait_until_value(WAIT_TIMEOUT, format!("one of {members:?} to reach {}", at.name()), async || {
            let held = members.iter().find(|m| self.hold_files(m, at.short_name()).1.exists());
            Ok(held.map(|m| (*m).to_owned()))
        })
        .await
    }

    /// Disarms a member's failpoint, and releases the member if it is blocked there.
    pub(crate) fn disarm(&self, member: &str, place: &str) -> Result<()> {
        let (armed, held) = self.hold_files(member, place);
        // Remove the arming file first, so that no process can rename it to the `.held` file afterwards.
        for file in [armed, held] {
            match std::fs::remove_file(file) {
                Err(e) if e.kind() != std::io::ErrorKind::NotFound => return Err(e.into()),
                _ => {}
            }
        }
        Ok(())
    }

    /// Runs `dmctl binlog VERB` for offset `pos` of a binlog file that is never reached, which changes only
    /// the masters' state. Returns true if the command succeeded.
    pub(crate) async fn change_unreachable_operator(&self, verb: &str, pos: u64) -> Result<bool> {
        let place = format!("--binlog-pos=mysql-bin.999990:{pos}");
        Ok(self.deployment.cluster.dmctl(&["binlog", verb, TASK, &place]).await?.success().is_ok())
    }
}
