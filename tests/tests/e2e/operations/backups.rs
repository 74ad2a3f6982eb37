//! Restored disks, snapshots and exports must never make a stopped or paused task write.

use std::{os::unix::fs::PermissionsExt, path::Path};

use anyhow::{Result, ensure};
use dm_tests::{
    Cluster, ClusterOptions, Database, DatabaseOptions, Flavor, Scratch, SourceFile, TaskFile, bin_dir,
    wait_until,
};
use mysql_async::prelude::Queryable as _;

use super::{TIMEOUT, roles, run, wait_for_finding, wait_for_log, wait_for_metric};

const SOURCE: &str = "s1";
/// Each task migrates the schema of its name. The test stops or pauses the second.
const TASKS: [&str; 2] = ["active", "halted"];

struct Databases {
    source: Database,
    target: Database,
}

impl Databases {
    /// Starts the servers, and both tasks in `cluster`.
    async fn start(cluster: &Cluster) -> Result<Self> {
        let start = || Database::start(Flavor::MariaDb, DatabaseOptions::default());
        let (source, target) = tokio::try_join!(start(), start())?;
        cluster.create_source(&SourceFile::new(SOURCE, &source)).await?;
        for task in TASKS {
            source
                .run(&[
                    &format!("CREATE DATABASE {task}"),
                    &format!("CREATE TABLE {task}.t (id SERIAL PRIMARY KEY)"),
                ])
                .await?;
            cluster.start_task(&TaskFile::new(task, SOURCE, &target, &[task])).await?;
            cluster.wait_subtask(TIMEOUT, (task, SOURCE), ("Running", "Sync")).await?;
        }
        Ok(Self { source, target })
    }

    async fn count(server: &Database, task: &str) -> Result<Option<u64>> {
        Ok(server.conn().await?.query_first(format!("SELECT COUNT(*) FROM {task}.t")).await?)
    }

    async fn wait_replicated(&self, task: &str) -> Result<()> {
        let is_equal =
            async || Ok(Self::count(&self.source, task).await? == Self::count(&self.target, task).await?);
        wait_until(TIMEOUT, &format!("the rows of {task}"), is_equal).await
    }

    /// Writes a row for each task, and checks that only the active task replicates.
    async fn assert_only_active_writes(&self) -> Result<()> {
        self.source.run(&["INSERT INTO halted.t VALUES ()", "INSERT INTO active.t VALUES ()"]).await?;
        self.wait_replicated("active").await?;
        ensure!(Self::count(&self.target, "halted").await? == Some(0), "the halted task writes again");
        Ok(())
    }

    /// Checks that the halted task is paused, and that it continues from its checkpoint on request.
    async fn assert_resumable(&self, cluster: &Cluster) -> Result<()> {
        cluster.wait_subtask(TIMEOUT, ("active", SOURCE), ("Running", "Sync")).await?;
        wait_until(TIMEOUT, "the paused task", async || {
            Ok(cluster.subtask("halted", SOURCE).await?.unwrap_or_default()["stage"] == "Paused")
        })
        .await?;
        self.assert_only_active_writes().await?;
        cluster.dmctl(&["resume-task", "halted"]).await?.success()?;
        self.wait_replicated("halted").await
    }
}

/// Returns the output of `dm-master recover --from FILE`.
fn inspect(file: &Path) -> Result<String> {
    let output = std::process::Command::new(bin_dir()?.join("dm-master"))
        .args(["recover", "--from"])
        .arg(file)
        .output()?;
    Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
}

#[tokio::test]
async fn a_lost_stop_task_does_not_make_the_task_write() -> Result<()> {
    // Without contact, the workers would stop before they register again.
    let files = Scratch::new("config")?;
    let config = files.path().join("dm-master.toml");
    std::fs::write(&config, "master-loss-grace = '8s'")?;
    let master_args = vec![format!("--config={}", config.display())];
    let mut cluster =
        Cluster::start_with(ClusterOptions { masters: 3, workers: 1, master_args, ..Default::default() })
            .await?;
    let databases = Databases::start(&cluster).await?;
    let [leader, restored, outdated] = roles(&cluster).await?;
    let backup = cluster.spare_host()?;
    cluster.kill9(&outdated)?;
    backup.copy_from(cluster.member(&restored)?)?;
    cluster.dmctl(&["stop-task", "halted"]).await?.success()?;
    cluster.kill9(&restored)?;
    cluster.kill9(&leader)?;
    backup.restore_to(cluster.member(&restored)?)?;
    cluster.restart(&restored)?;
    cluster.restart(&outdated)?;
    // This worker is no witness, and would take the source over.
    cluster.start_worker("w2", &[])?;

    wait_for_finding(&cluster, "history-lost", "dmctl cluster accept-history").await?;
    wait_for_metric(cluster.member(&outdated)?, "dm_master_history_lost", "", 1.0).await?;
    wait_for_log(cluster.member(&restored)?, "dmctl cluster accept-history").await?;
    let rejected = cluster.dmctl(&["pause-task", "active"]).await?;
    ensure!(rejected.stdout.contains("51170"), "{rejected:?}");
    cluster.restart(&leader)?;
    cluster.attach_logs(wait_for_finding(&cluster, "state-mismatch", &leader).await)?;
    wait_for_log(cluster.member("w1")?, "registering again").await?;
    databases.assert_only_active_writes().await?;

    // The minority is right, and keeps its state across a restart.
    cluster.restart(&leader)?;
    wait_for_metric(cluster.member(&leader)?, "dm_master_state_mismatch", "", 1.0).await?;
    let file = backup.dir().join("snapshot");
    let path = file.display().to_string();
    cluster.dmctl_via(&[&leader], &["snapshot", "save", "--local", &path]).await?;
    let minority = inspect(&file)?;
    ensure!(minority.contains("tasks: active\n") && minority.contains("stop-task halted"), "{minority}");
    run(&cluster, &["snapshot", "save", &path]).await?;
    ensure!(inspect(&file)?.contains("tasks: active, halted\n"));

    let accepted = run(&cluster, &["cluster", "accept-history"]).await?;
    let has_paused = |task: &str| accepted.contains(&format!("paused task {task}"));
    ensure!(has_paused("halted") && !has_paused("active"), "{accepted}");
    cluster.attach_logs(databases.assert_resumable(&cluster).await)
}

#[tokio::test]
async fn a_single_master_that_has_forgotten_terms_is_accepted_or_recovered() -> Result<()> {
    let mut cluster = Cluster::start(1, 1).await?;
    let backup = cluster.spare_host()?;
    backup.copy_from(cluster.member("m1")?)?;
    for uses_recover in [false, true] {
        for _ in 0..2 {
            cluster.restart("m1")?;
            cluster.wait_ready().await?;
        }
        cluster.kill9("m1")?;
        backup.restore_to(cluster.member("m1")?)?;
        cluster.restart("m1")?;
        wait_for_finding(&cluster, "history-lost", "worker w1").await?;
        if uses_recover {
            cluster.recover_from("m1").await?;
        } else {
            run(&cluster, &["cluster", "accept-history"]).await?;
        }
        cluster.wait_ready().await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_snapshot_restores_the_stages_and_a_damaged_one_is_rejected() -> Result<()> {
    let mut cluster = Cluster::start(1, 1).await?;
    let databases = Databases::start(&cluster).await?;
    cluster.dmctl(&["pause-task", "halted"]).await?.success()?;
    let file = cluster.dir().join("nightly");
    let saved = run(&cluster, &["snapshot", "save", &file.display().to_string()]).await?;
    ensure!(saved.contains("plaintext") && file.metadata()?.permissions().mode() & 0o777 == 0o600, "{saved}");
    let truncated = cluster.dir().join("truncated");
    std::fs::write(&truncated, std::fs::read(&file)?.split_last().unwrap().1)?;
    ensure!(inspect(&truncated)?.contains("does not match"));

    cluster.lose_disk("m1")?;
    cluster.member("m1")?.recover(&file).await?;
    cluster.restart("m1")?;
    cluster.attach_logs(databases.assert_resumable(&cluster).await)
}

#[tokio::test]
async fn an_import_keeps_each_stage() -> Result<()> {
    let (mut old, new) = tokio::try_join!(Cluster::start(1, 1), Cluster::start(1, 1))?;
    let databases = Databases::start(&old).await?;
    // The third task is stopped on one of its two sources, and paused on a source that is then disabled.
    let other = Database::start(Flavor::MariaDb, DatabaseOptions::default()).await?;
    other.run(&["CREATE DATABASE third", "CREATE TABLE third.t (id INT PRIMARY KEY)"]).await?;
    let mut other_file = SourceFile::new("s2", &other);
    old.create_source(&other_file).await?;
    let mut task = TaskFile::new("third", SOURCE, &databases.target, &["third"]);
    task.sources.push("s2".to_owned());
    old.start_task(&task).await?;
    other_file.extra.push("enable: false".to_owned());
    let disable = format!("operate-source update {}", old.write("s2.yaml", &other_file.yaml())?.display());
    for command in [
        "stop-task third -s s1",
        "pause-task third",
        &disable,
        "pause-task halted",
        "start-relay -s s1",
        "pause-relay -s s1",
    ] {
        old.dmctl(&command.split(' ').collect::<Vec<_>>()).await?.success()?;
    }
    let export = async |cluster: &Cluster| {
        let dir = cluster.dir().join("export");
        run(cluster, &["config", "export", "--with-passwords", "-p", &dir.display().to_string()]).await?;
        anyhow::Ok(serde_json::from_slice::<serde_json::Value>(&std::fs::read(dir.join("stages.json"))?)?)
    };
    let stages = export(&old).await?;
    ensure!(
        stages["tasks"]["third"] == serde_json::json!({ "s2": "Paused" })
            && stages["paused_relays"][0] == SOURCE,
        "{stages}"
    );
    old.stop("w1").await?;
    databases.source.run(&["INSERT INTO halted.t VALUES ()"]).await?;

    run(&new, &["config", "import", "-p", &old.dir().join("export").display().to_string()]).await?;
    ensure!(export(&new).await? == stages);
    ensure!(new.dmctl(&["resume-task", "third"]).await?.stdout.contains("is not enabled"));
    new.dmctl(&["resume-relay", "-s", SOURCE]).await?.success()?;
    new.attach_logs(databases.assert_resumable(&new).await)
}
