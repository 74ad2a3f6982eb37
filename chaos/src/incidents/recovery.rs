//! Incidents with a cluster that was recovered from a snapshot.

use anyhow::{Result, ensure};
use dm_proto::{FindingKind, error::Code, error_text::has_code};
use dm_tests::{Member, SpareHost, wait_until, wait_until_value};

use super::Site;
use crate::health::doctor_findings;

/// The messages that the leader and the workers log when a source moves.
const MOVE_MESSAGES: [&str; 3] = ["source is bound", "source bound", "source is no longer bound"];

impl Site<'_> {
    /// Saves a snapshot, and creates the master `name` from it on `host` without starting it.
    pub(super) async fn restore_snapshot(&self, host: &SpareHost, name: &str) -> Result<Member> {
        let file = host.dir().join("cluster.snapshot");
        self.dmctl(&["snapshot", "save", &file.display().to_string()]).await?;
        let master = host.master(name)?;
        master.recover(&file).await?;
        Ok(master)
    }

    /// Counts the log lines about a source that was given to a worker or taken from it.
    pub(super) fn count_moves(&self) -> Result<usize> {
        let mut count = 0;
        for name in [self.cluster.names(true), self.cluster.names(false)].concat() {
            let log = self.cluster.member(&name)?.log_text()?;
            count += MOVE_MESSAGES.iter().map(|message| log.matches(message).count()).sum::<usize>();
        }
        Ok(count)
    }

    /// Loses all masters, and replaces them by the cluster of the leader's directory on `recovery_host`. Returns
    /// [`Self::count_moves`] as of the loss.
    pub(super) async fn replace_masters(&mut self, recovery_host: &SpareHost) -> Result<usize> {
        for name in self.cluster.names(true) {
            self.cluster.lose_disk(&name)?;
        }
        let moves = self.count_moves()?;

        recovery_host.restore_to(self.cluster.member(&self.leader)?)?;
        self.cluster.restart(&self.leader)?;
        self.wait_ready("the workers to follow the recovered cluster").await?;

        let first = self.cluster.member(&self.leader)?.addr();
        for name in &self.followers {
            self.cluster.member_mut(name)?.join(&first);
            self.cluster.restart(name)?;
        }
        self.wait_ready("the other masters to join").await?;
        Ok(moves)
    }

    /// Waits until the recovered cluster holds no subtask, and fails if it has paused one of another task than `stopped`.
    /// A source that was moving during the loss has no witness, so if one `has_moved`, such subtasks are resumed.
    pub(super) async fn resume_moved_subtasks(&self, has_moved: bool, stopped: Option<&str>) -> Result<()> {
        let findings =
            wait_until_value(self.timeout, "the hold of the restored subtasks to end", async || {
                let findings = doctor_findings(self.cluster, &self.cluster.master_addrs()).await?;
                let is_held =
                    findings.iter().any(|finding| finding["kind"] == FindingKind::RestoreHold.as_str());
                Ok((!is_held).then_some(findings))
            })
            .await?;

        for finding in findings {
            if finding["kind"] != FindingKind::RestorePaused.as_str() || finding["task"].as_str() == stopped {
                continue;
            }
            let remedy = finding["remedies"][0]["command"].as_str().unwrap_or_default();
            ensure!(
                has_moved && finding["cause"].to_string().contains("no worker can confirm"),
                "the restore has paused a task that was running: {finding}"
            );
            self.dmctl(&Vec::from_iter(remedy.split(' ').skip(1))).await?;
        }
        Ok(())
    }

    pub(super) async fn run_restore_drill(&mut self) -> Result<()> {
        let host = self.cluster.spare_host()?;
        let mut drill = self.restore_snapshot(&host, "drill").await?;
        drill.start()?;
        wait_until(self.timeout, "every worker to reject the drill", async || {
            let findings = doctor_findings(self.cluster, &drill.addr()).await?;
            let rejections = findings.iter().filter(|finding| {
                finding["kind"] == FindingKind::WorkerOffline.as_str()
                    && finding["advice"].to_string().contains("restore drill")
            });
            Ok(rejections.count() == self.cluster.names(false).len())
        })
        .await?;

        let mut worker = host.worker("drill-worker", &drill.addr());
        worker.start()?;
        let is_rejected = async || Ok(worker.log_text()?.contains("would take over the tasks"));
        wait_until(self.timeout, "the drill to reject a new worker", is_rejected).await?;

        let both = format!("{},{}", drill.addr(), self.cluster.master_addrs());
        wait_until(self.timeout, "dmctl to reject a list with two clusters", async || {
            let output = self.cluster.dmctl_with(&both, &["list-member"]).await?;
            Ok(output.code == 1 && has_code(&(output.stdout + &output.stderr), Code::SeveralClusters))
        })
        .await?;
        self.commit_command().await
    }

    pub(super) async fn recover_and_start_lost_masters(&mut self) -> Result<()> {
        let moves = self.count_moves()?;
        let recovery_host = self.cluster.spare_host()?;
        self.restore_snapshot(&recovery_host, &self.leader).await?;

        let lost_host = self.cluster.spare_host()?;
        let mut lost = Vec::new();
        for name in self.cluster.names(true) {
            lost_host.copy_from(self.cluster.member(&name)?)?;
            lost.push(lost_host.master(&name)?);
        }

        let has_moved = self.replace_masters(&recovery_host).await? > moves;
        self.resume_moved_subtasks(has_moved, None).await?;

        let peers: Vec<_> =
            lost.iter().map(|master| format!("{}=http://{}", master.name(), master.peer_addr())).collect();
        for master in &mut lost {
            master.set_flag("--initial-cluster", peers.join(","));
            master.start()?;
        }
        let lost_addresses = lost.iter().map(Member::addr).collect::<Vec<_>>().join(",");
        wait_until(self.timeout, "the lost cluster to retire", async || {
            let output = self.cluster.dmctl_with(&lost_addresses, &["list-member"]).await?;
            Ok(output.code == 1 && has_code(&(output.stdout + &output.stderr), Code::ClusterRetired))
        })
        .await?;

        let both = format!("{lost_addresses},{}", self.cluster.master_addrs());
        let chosen = self.cluster.dmctl_with(&both, &["cluster", "status"]).await?.success()?;
        let recovered = self.cluster.member(&self.leader)?.status().await?;
        ensure!(
            chosen["clusterId"] == recovered["cluster_id"],
            "dmctl has chosen the lost cluster: {chosen}"
        );
        Ok(())
    }
}
