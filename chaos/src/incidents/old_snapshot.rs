//! A cluster is recovered from a snapshot that still has a task which was stopped afterwards.

use anyhow::{Context as _, Result, ensure};
use dm_proto::FindingKind;
use dm_tests::{Database, SourceFile, TaskFile, wait_until, wait_until_value};

use super::Site;
use crate::health::doctor_findings;

const SOURCE: &str = "restored";
/// Each task migrates the database of its name.
const KEPT: &str = "restored_kept";
const RETIRED: &str = "restored_retired";
const META_SCHEMA: &str = "restored_meta";

impl Site<'_> {
    pub(super) async fn restore_old_snapshot(&mut self) -> Result<()> {
        let [source, target] = self.servers.context("this incident needs a source and a target")?;
        self.cluster.create_source(&SourceFile::new(SOURCE, source)).await?;
        for task in [KEPT, RETIRED] {
            let table = format!("CREATE TABLE {task}.t (id INT PRIMARY KEY)");
            source.run(&[&format!("CREATE DATABASE {task}"), &table]).await?;
            let mut file = TaskFile::new(task, SOURCE, target, &[task]);
            file.extra.push(format!("meta-schema: {META_SCHEMA}"));
            self.cluster.start_task(&file).await?;
            self.replicate_row(source, target, task, 1).await?;
        }

        let moves = self.count_moves()?;
        let recovery_host = self.cluster.spare_host()?;
        self.restore_snapshot(&recovery_host, &self.leader).await?;
        self.stop_task(RETIRED).await?;
        source.run(&[&format!("DROP DATABASE {RETIRED}")]).await?;

        let has_moved = self.replace_masters(&recovery_host).await? > moves;
        self.resume_moved_subtasks(has_moved, Some(RETIRED)).await?;
        self.replicate_row(source, target, KEPT, 2).await?;
        self.check_retired_task(target).await?;

        for task in [KEPT, RETIRED] {
            self.stop_task(task).await?;
        }
        self.dmctl(&["operate-source", "stop", SOURCE]).await?;
        source.run(&[&format!("DROP DATABASE {KEPT}")]).await?;
        for schema in [KEPT, RETIRED, META_SCHEMA] {
            target.run(&[&format!("DROP DATABASE {schema}")]).await?;
        }
        Ok(())
    }

    async fn replicate_row(&self, source: &Database, target: &Database, task: &str, id: u32) -> Result<()> {
        source.run(&[&format!("INSERT INTO {task}.t VALUES ({id})")]).await?;
        let query = format!("SELECT 1 FROM {task}.t WHERE id = {id}");
        wait_until(self.timeout, &format!("row {id} of task {task}"), async || {
            Ok(!target.rows(&query).await?.is_empty())
        })
        .await
    }

    /// Stops a task, and waits until no worker runs it.
    async fn stop_task(&self, task: &str) -> Result<()> {
        self.cluster.dmctl(&["stop-task", task]).await?.success()?;
        self.commit_command().await
    }

    /// Waits until the stopped task is either reported as paused or has dropped its database, and fails for the latter.
    async fn check_retired_task(&self, target: &Database) -> Result<()> {
        let query = format!("SELECT 1 FROM information_schema.TABLES WHERE TABLE_SCHEMA = '{RETIRED}'");
        let is_intact = wait_until_value(self.timeout, "the stopped task to be paused", async || {
            let findings = doctor_findings(self.cluster, &self.cluster.master_addrs()).await?;
            let is_reported = findings.iter().any(|finding| {
                finding["kind"] == FindingKind::RestorePaused.as_str() && finding["task"] == RETIRED
            });
            let is_paused =
                self.cluster.subtask(RETIRED, SOURCE).await?.unwrap_or_default()["stage"] == "Paused";
            let is_intact = !target.rows(&query).await?.is_empty();

            let has_outcome = (is_reported && is_paused) || !is_intact;
            Ok(has_outcome.then_some(is_intact))
        })
        .await?;
        ensure!(is_intact, "the stopped task has run again, and has dropped its database on the target");
        Ok(())
    }
}
