//! A cluster from `dmctl cluster init`, over time: it grows from one host, and its backup is restored in a drill.

use std::{fs, path::Path};

use anyhow::{Context as _, Result, ensure};
use dm_tests::{Database, DatabaseOptions, Flavor, Scratch, SourceFile, TaskFile, free_port, wait_until};

use super::{
    TIMEOUT,
    cluster_files::{HOSTS, shell, start_with_files},
};
use crate::{
    install::command::assert_contains_all,
    monitoring::{commands::code_blocks, read_repo_file},
};

/// Stands for `ssh HOST sudo tar -xC /etc/raft-dm`.
const SSH: &str = "ssh() { mkdir -p etc/$1; tar -xC etc/$1 --no-same-owner; }";

/// Creates the files of a cluster with one host, on free ports, and installs them.
async fn init_single_host(dir: &Path) -> Result<()> {
    let [client, peer, worker] = [(); 3].map(|()| free_port());
    let output = shell(dir, &format!("dmctl cluster init {}", HOSTS[0])).await?;
    let ports =
        format!("sed -i 's/:8261/:{client}/g; s/:8291/:{peer}/g; s/:8262/:{worker}/g' cluster/*/*/*.toml");
    shell(dir, &ports).await?;
    install_as_printed(dir, &output).await
}

/// Runs the loops in a command's output.
async fn install_as_printed(dir: &Path, output: &str) -> Result<()> {
    let is_command =
        |line: &&str| line.starts_with("  ") && !line.contains("dmctl") && !line.contains("export");
    let commands: Vec<&str> = output.lines().filter(is_command).collect();
    let commands = commands.join("\n").replace("--group raft-dm", "");
    shell(dir, &format!("{SSH}\n{commands}")).await.map(drop)
}

#[tokio::test]
async fn the_first_host_founds_no_second_cluster_after_it_has_lost_its_disk() -> Result<()> {
    let scratch = Scratch::new("grown")?;
    let dir = scratch.path();
    let start_master = |host: &str| start_with_files(dir, &dir.join("etc").join(host), host, "dm-master");
    init_single_host(dir).await?;
    let mut masters = vec![start_master(HOSTS[0])?];
    let _worker = start_with_files(dir, &dir.join("etc").join(HOSTS[0]), HOSTS[0], "dm-worker")?;
    for host in &HOSTS[1..3] {
        install_as_printed(dir, &shell(dir, &format!("dmctl cluster add-host {host}")).await?).await?;
        masters.push(start_master(host)?);
        let has_joined = format!("dmctl cluster transfer-leader {host}");
        wait_until(TIMEOUT, "the new master", async || shell(dir, &has_joined).await.map(|_| true)).await?;
    }

    // No request of the others can warn the first master, as behind a slow network or an outdated DNS record.
    for master in &mut masters {
        master.kill9()?;
    }
    fs::remove_dir_all(dir.join(HOSTS[0]).join("master"))?;
    let log = dir.join(format!("{}-dm-master.log", HOSTS[0]));
    fs::remove_file(&log)?;
    masters[0] = start_master(HOSTS[0])?;
    wait_until(TIMEOUT, "its decision", async || {
        Ok(fs::read_to_string(&log)?.contains("not a member of a cluster yet"))
    })
    .await?;
    let decision = fs::read_to_string(&log)?;
    ensure!(!decision.contains("founded the cluster"), "{decision}");

    masters[1] = start_master(HOSTS[1])?;
    masters[2] = start_master(HOSTS[2])?;
    wait_until(TIMEOUT, "the advice", async || {
        Ok(shell(dir, "dmctl doctor || true").await?.contains("waits for its name"))
    })
    .await
}

#[tokio::test]
async fn the_restore_drill_of_the_manual_works_as_printed() -> Result<()> {
    let scratch = Scratch::new("drill")?;
    let dir = scratch.path();
    init_single_host(dir).await?;
    let files = dir.join("etc").join(HOSTS[0]);
    let _master = start_with_files(dir, &files, HOSTS[0], "dm-master")?;
    let _worker = start_with_files(dir, &files, HOSTS[0], "dm-worker")?;
    let start_database = || Database::start(Flavor::MariaDb, DatabaseOptions::default());
    let (source, target) = tokio::try_join!(start_database(), start_database())?;
    source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)"]).await?;
    fs::write(dir.join("source.yaml"), SourceFile::new("s1", &source).yaml())?;
    fs::write(dir.join("task.yaml"), TaskFile::new("shop", "s1", &target, &["shop"]).yaml())?;
    let backup = first_script("docs/guides/operating-a-cluster.md", "## Backup")?;
    // Production changes after the backup, so a drill that queried production would find a difference.
    let production = format!(
        "dmctl cluster status --wait
         dmctl --exit-code operate-source create source.yaml
         dmctl --exit-code start-task task.yaml
         {backup}
         dmctl --exit-code stop-task shop"
    );
    shell(dir, &production).await?;

    let drill = first_script("docs/reference/recovery.md", "### A restore drill")?
        .replace("dm1", HOSTS[0])
        .replace("18261", &free_port().to_string())
        .replace("18291", &free_port().to_string());
    // A failing script must not leave its master running.
    let output = shell(dir, &format!("trap 'kill $(jobs -p) 2> /dev/null || true' EXIT\n{drill}")).await?;
    assert_contains_all(&output, &["tasks: shop\n", "The backup is good."]);
    ensure!(dir.join("drill/restored/tasks/shop.yaml").exists());
    shell(dir, "dmctl cluster status --wait").await.map(drop)
}

fn first_script(document: &str, heading: &str) -> Result<String> {
    let text = read_repo_file(document);
    let (_, section) = text.split_once(heading).context("no such heading")?;
    code_blocks(section, "sh").next().map(str::to_owned).context("no commands")
}
