//! Masters that are restored from an old state run only the subtasks that a worker's last assignment confirms.

use anyhow::{Context as _, Result, ensure};
use dm_tests::{
    Cluster, ClusterOptions, Database, DatabaseOptions, Flavor, Scratch, SourceFile, TaskFile, wait_until,
};

use super::{TIMEOUT, restore_snapshot, run, run_printed, save_snapshot, wait_for_finding, wait_for_log};

const SOURCE: &str = "s1";

/// Each task migrates the database of its name, which has the table `t`.
struct Servers {
    source: Database,
    target: Database,
}

impl Servers {
    async fn start(cluster: &Cluster, tasks: &[&str]) -> Result<Self> {
        let start = || Database::start(Flavor::MariaDb, DatabaseOptions::default());
        let (source, target) = tokio::try_join!(start(), start())?;
        let servers = Self { source, target };
        cluster.create_source(&SourceFile::new(SOURCE, &servers.source)).await?;
        for task in tasks {
            let table = format!("CREATE TABLE {task}.t (id INT PRIMARY KEY)");
            servers.source.run(&[&format!("CREATE DATABASE {task}"), &table]).await?;
            cluster.start_task(&servers.task_file(task)).await?;
            servers.assert_replicates(task, 1).await?;
        }
        Ok(servers)
    }

    fn task_file(&self, task: &str) -> TaskFile {
        TaskFile::new(task, SOURCE, &self.target, &[task])
    }

    /// Starts a task again with another file.
    async fn change_task(&self, cluster: &Cluster, task: &str) -> Result<()> {
        let mut file = self.task_file(task);
        file.instance.push("syncer-thread: 2".to_owned());
        run(cluster, &["stop-task", task]).await?;
        cluster.start_task(&file).await
    }

    async fn assert_replicates(&self, task: &str, id: u32) -> Result<()> {
        self.source.run(&[&format!("INSERT INTO {task}.t VALUES ({id})")]).await?;
        self.target.wait_for_row(&format!("SELECT 1 FROM {task}.t WHERE id = {id}")).await
    }

    /// Checks that a task is paused on its worker, and that the target still has exactly its first row.
    async fn assert_untouched(&self, cluster: &Cluster, task: &str) -> Result<()> {
        wait_until(TIMEOUT, &format!("task {task} to be paused"), async || {
            Ok(cluster.subtask(task, SOURCE).await?.unwrap_or_default()["stage"] == "Paused")
        })
        .await?;
        let rows = self.target.rows(&format!("SELECT id FROM {task}.t")).await?;
        ensure!(rows == ["'1'"], "task {task} has written: {rows:?}");
        Ok(())
    }
}

/// Waits for the finding about a paused task, and returns the command of its first remedy.
async fn wait_until_paused(cluster: &Cluster, task: &str, cause: &str) -> Result<String> {
    let finding = wait_for_finding(cluster, "restore-paused", &format!("task {task} on")).await?;
    ensure!(finding["cause"].to_string().contains(cause), "{finding}");
    Ok(finding["remedies"][0]["command"].as_str().context("no remedy")?.to_owned())
}

#[tokio::test]
async fn a_stopped_task_does_not_drop_the_database_after_a_restore() -> Result<()> {
    let files = Scratch::new("config")?;
    let config = files.path().join("dm-master.toml");
    std::fs::write(&config, "master-loss-grace = '8s'")?;
    let master_args = vec![format!("--config={}", config.display())];
    let mut cluster =
        Cluster::start_with(ClusterOptions { masters: 1, workers: 1, master_args, ..Default::default() })
            .await?;
    let outcome = async {
        let servers = Servers::start(&cluster, &["kept", "retired", "paused", "changed"]).await?;
        let snapshot = save_snapshot(&cluster, "nightly").await?;
        run(&cluster, &["stop-task", "retired"]).await?;
        run(&cluster, &["pause-task", "paused"]).await?;
        servers.change_task(&cluster, "changed").await?;
        servers.source.run(&["DROP DATABASE retired", "INSERT INTO paused.t VALUES (2)"]).await?;

        // The worker outlives its grace period, and is then restarted, as for a new `join`.
        cluster.kill9("m1")?;
        wait_for_log(cluster.member("w1")?, "stopping all subtasks").await?;
        let file = cluster.member("w1")?.data_dir().join("last-assignment");
        let is_stored = async || Ok(file.metadata().is_ok_and(|file| file.len() > 8));
        wait_until(TIMEOUT, "the stored assignment", is_stored).await?;
        cluster.kill9("w1")?;
        servers.source.run(&["INSERT INTO changed.t VALUES (2)"]).await?;
        restore_snapshot(&mut cluster, &snapshot).await?;

        // The hold outlasts its first leader.
        wait_for_finding(&cluster, "restore-hold", "task retired on").await?;
        cluster.restart("w1")?;
        cluster.wait_ready().await?;
        cluster.restart("m1")?;

        let stop = wait_until_paused(&cluster, "retired", "was stopped").await?;
        let resume = wait_until_paused(&cluster, "paused", "was paused").await?;
        wait_until_paused(&cluster, "changed", "was changed").await?;
        servers.assert_replicates("kept", 2).await?;
        for task in ["retired", "paused", "changed"] {
            servers.assert_untouched(&cluster, task).await?;
        }
        let status = run(&cluster, &["query-status", "retired"]).await?;
        ensure!(status.contains("was paused after a restore"), "{status}");

        run_printed(&cluster, &stop).await?;
        run_printed(&cluster, &resume).await?;
        servers.change_task(&cluster, "changed").await?;
        for task in ["paused", "changed"] {
            servers.assert_replicates(task, 3).await?;
        }
        let report = cluster.dmctl(&["doctor"]).await?.stdout;
        ensure!(!report.contains("after a restore"), "{report}");
        ensure!(servers.target.rows("SELECT id FROM retired.t").await? == ["'1'"]);
        Ok(())
    }
    .await;
    cluster.attach_logs(outcome)
}

#[tokio::test]
async fn a_worker_that_was_cut_off_confirms_nothing() -> Result<()> {
    let mut cluster = Cluster::start(1, 2).await?;
    let outcome = async {
        let servers = Servers::start(&cluster, &["retired"]).await?;
        let snapshot = save_snapshot(&cluster, "nightly").await?;
        let outdated = cluster.bound_worker(SOURCE).await?.context("no worker")?;
        let successor = if outdated == "w1" { "w2" } else { "w1" };
        cluster.freeze(&outdated)?;
        wait_until(TIMEOUT, "the failover", async || {
            Ok(cluster.bound_worker(SOURCE).await?.as_deref() == Some(successor))
        })
        .await?;
        // The new row shows that the successor has fenced the frozen worker.
        servers.assert_replicates("retired", 2).await?;
        servers.target.run(&["DELETE FROM retired.t WHERE id = 2"]).await?;
        run(&cluster, &["stop-task", "retired"]).await?;
        // Without the source, the successor's assignment says nothing about the task.
        run(&cluster, &["operate-source", "stop", SOURCE]).await?;
        servers.source.run(&["DROP DATABASE retired"]).await?;

        cluster.kill9("m1")?;
        cluster.thaw(&outdated)?;
        restore_snapshot(&mut cluster, &snapshot).await?;
        wait_until_paused(&cluster, "retired", "no worker can confirm").await?;
        servers.assert_untouched(&cluster, "retired").await
    }
    .await;
    cluster.attach_logs(outcome)
}

#[tokio::test]
async fn accepting_a_history_pauses_a_task_whose_file_has_changed() -> Result<()> {
    let mut cluster = Cluster::start(1, 1).await?;
    let outcome = async {
        let servers = Servers::start(&cluster, &["kept", "changed"]).await?;
        let backup = cluster.spare_host()?;
        backup.copy_from(cluster.member("m1")?)?;
        servers.change_task(&cluster, "changed").await?;
        cluster.kill9("m1")?;
        backup.restore_to(cluster.member("m1")?)?;
        cluster.restart("m1")?;
        wait_for_finding(&cluster, "history-lost", "worker w1").await?;

        let accepted = run(&cluster, &["cluster", "accept-history"]).await?;
        ensure!(accepted.contains("paused task changed"), "{accepted}");
        ensure!(accepted.matches("paused task").count() == 1, "another task is paused: {accepted}");
        wait_until_paused(&cluster, "changed", "was changed").await?;
        servers.assert_replicates("kept", 2).await?;
        servers.assert_untouched(&cluster, "changed").await
    }
    .await;
    cluster.attach_logs(outcome)
}
