//! Incidents with disks that are read-only, restored or cloned.

use std::{future::ready, process::Command};

use anyhow::{Result, ensure};
use dm_proto::FindingKind;
use dm_tests::{Member, wait_until, wait_until_value};

use super::Site;
use crate::health::wait_for_finding;

/// The exit code of a master whose data directory must not be used.
const EXIT_REFUSED: i32 = 78;

impl Site<'_> {
    pub(super) async fn make_worker_read_only(&mut self) -> Result<()> {
        self.change_authority_attribute("+i")?;
        self.cluster.stop(&self.leader).await?;
        self.cluster.restart(&self.leader)?;

        // Only an online worker has this finding.
        wait_for_finding(self.cluster, self.timeout, FindingKind::WorkerStorage, &self.worker).await?;
        self.wait_ready("the worker to follow the new leader").await?;
        self.commit_command().await?;
        self.change_authority_attribute("-i")
    }

    /// Sets or clears the immutable attribute, because a file system with open files cannot be remounted read-only.
    fn change_authority_attribute(&self, change: &str) -> Result<()> {
        let dir = self.cluster.member(&self.worker)?.data_dir();
        let files = ["authority.json", "authority.json.new"].map(|name| dir.join(name));
        let output = Command::new("chattr").arg(change).args(files).output()?;
        ensure!(output.status.success(), "chattr failed: {output:?}");
        Ok(())
    }

    pub(super) async fn restore_follower(&mut self) -> Result<()> {
        let follower = &self.followers[0];
        let backup = self.cluster.spare_host()?;
        backup.copy_from(self.cluster.member(follower)?)?;
        self.commit_command().await?;

        self.cluster.kill9(follower)?;
        backup.restore_to(self.cluster.member(follower)?)?;
        self.cluster.restart(follower)?;
        self.cluster.wait_equal_states(self.timeout).await
    }

    pub(super) async fn fork_history(&mut self) -> Result<()> {
        let [restored, outdated] = &self.followers;
        let backup = self.cluster.spare_host()?;
        self.cluster.kill9(outdated)?;
        backup.copy_from(self.cluster.member(restored)?)?;
        self.commit_command().await?;

        self.cluster.kill9(&self.leader)?;
        self.cluster.kill9(restored)?;
        backup.restore_to(self.cluster.member(restored)?)?;
        self.cluster.restart(restored)?;
        self.cluster.restart(outdated)?;
        wait_for_finding(self.cluster, self.timeout, FindingKind::HistoryLost, "").await?;

        self.cluster.restart(&self.leader)?;
        wait_for_finding(self.cluster, self.timeout, FindingKind::StateMismatch, "").await?;
        let minority = self.cluster.member(&self.leader)?;
        wait_until(self.timeout, "the minority to be unhealthy", async || {
            Ok(minority.http_status("/health").await? == 503)
        })
        .await?;

        let accepted = self.dmctl(&["cluster", "accept-history"]).await?;
        // A source that was moving ran on no worker.
        for command in accepted.split('`').filter_map(|text| text.strip_prefix("dmctl resume-task ")) {
            self.dmctl(&["resume-task"].into_iter().chain(command.split(' ')).collect::<Vec<_>>()).await?;
        }

        self.cluster.lose_disk(&self.leader)?;
        self.cluster.replace_master(&self.leader).await
    }

    pub(super) async fn clone_members(&mut self) -> Result<()> {
        let host = self.cluster.spare_host()?;
        for name in [&self.followers[0], &self.leader] {
            host.copy_from(self.cluster.member(name)?)?;
            self.expect_rejection(host.master(name)?, EXIT_REFUSED, "is already running").await?;
        }

        let original = self.cluster.member(&self.worker)?;
        host.copy_from(original)?;
        let mut worker = host.worker(&self.worker, &self.cluster.master_addrs());
        worker.set_flag("--advertise-addr", original.peer_addr());
        self.expect_rejection(worker, 1, "already exists").await
    }

    async fn expect_rejection(&self, mut copy: Member, exit_code: i32, message: &str) -> Result<()> {
        copy.start()?;
        let status = wait_until_value(self.timeout, format!("the copy of {} to exit", copy.name()), || {
            ready(copy.exit_status())
        })
        .await?;

        let log = copy.log_tail(20);
        ensure!(
            status.code() == Some(exit_code) && log.contains(message),
            "the copy exited with {status}: {log}"
        );
        Ok(())
    }
}
