//! Incidents with a cluster that was recovered from a snapshot.

use anyhow::{Result, ensure};
use dm_proto::{error::Code, error_text::has_code};
use dm_tests::{Member, SpareHost, wait_until};

use super::Site;
use crate::health::doctor_findings;

impl Site<'_> {
    /// Saves a snapshot, and creates the master `name` from it on `host` without starting it.
    async fn restore_snapshot(&self, host: &SpareHost, name: &str) -> Result<Member> {
        let file = host.dir().join("cluster.snapshot");
        self.dmctl(&["snapshot", "save", &file.display().to_string()]).await?;
        let master = host.master(name)?;
        master.recover(&file).await?;
        Ok(master)
    }

    pub(super) async fn run_restore_drill(&mut self) -> Result<()> {
        let host = self.cluster.spare_host()?;
        let mut drill = self.restore_snapshot(&host, "drill").await?;
        drill.start()?;
        wait_until(self.timeout, "every worker to reject the drill", async || {
            let findings = doctor_findings(self.cluster, &drill.addr()).await?;
            let rejections =
                findings.iter().filter(|finding| finding["advice"].to_string().contains("restore drill"));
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
        let recovery_host = self.cluster.spare_host()?;
        self.restore_snapshot(&recovery_host, &self.leader).await?;
        let lost_host = self.cluster.spare_host()?;
        let mut lost = Vec::new();
        for name in self.cluster.names(true) {
            lost_host.copy_from(self.cluster.member(&name)?)?;
            self.cluster.lose_disk(&name)?;
            lost.push(lost_host.master(&name)?);
        }
        recovery_host.restore_to(self.cluster.member(&self.leader)?)?;
        self.cluster.restart(&self.leader)?;
        self.wait_ready("the workers to follow the recovered cluster").await?;
        let first = self.cluster.member(&self.leader)?.addr();
        for name in &self.followers {
            self.cluster.member_mut(name)?.join(&first);
            self.cluster.restart(name)?;
        }
        self.wait_ready("the other masters to join").await?;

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
