//! The private cluster: its protection, its lifetime, and the move to a real cluster.

use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use dm_tests::{Cluster, send_http, wait_until};
use mysql_async::prelude::Queryable;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value as Json;

use super::user::{Run, SECRET, TIMEOUT, User, is_running};

fn master_address(run: &Run) -> Result<String> {
    Ok(run.after("http://")?.split_once('/').context("no URL")?.0.to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_private_cluster_serves_its_owner_and_survives_crashes() -> Result<()> {
    let user = User::new().await?;
    let mut run = user.migrate_with(&["nohup"], ["shop", ""], &["--no-auto-repair"])?;
    run.wait_for(&["ready to switch"]).await?;
    let (address, directory) = (master_address(&run)?, run.after("export DM_DATA_DIR=")?);
    assert!(directory.starts_with(&user.path(".local/state/raft-dm/shop-")), "{directory}");
    user.beside(&run, "diff shop")?.expect(0, &["equal"]).await?;
    user.dmctl(&[], &["--data-dir", &directory, "top"])?.wait_for(&["shop", "replicating"]).await?;
    assert_eq!(
        send_http(&address, "GET", "/dashboard/", &format!("Host: {address}"), &Json::Null).await?.0,
        200
    );
    user.migrate(&[])?.expect(2, &["already running"]).await?;

    user.dmctl(&[], &["--master-addr", &address, "stop-task", "shop"])?.expect(1, &["join token"]).await?;
    let settings: Json =
        serde_json::from_slice(&std::fs::read(format!("{directory}/private/cluster.json"))?)?;
    for port in settings["ports"].as_array().context("no ports")? {
        let accepts =
            ["127.0.0.1", "127.0.0.2"].map(|host| TcpStream::connect(format!("{host}:{port}")).is_ok());
        assert_eq!(accepts, [true, false], "port {port}");
    }
    for name in ["token", "private"] {
        assert_eq!(Path::new(&directory).join(name).metadata()?.permissions().mode() & 0o77, 0, "{name}");
    }
    assert!(!std::fs::read_to_string(format!("/proc/{}/cmdline", run.process.pid()))?.contains(SECRET));

    run.process.signal(Signal::HUP)?;
    for pid in run.children()? {
        kill_process(Pid::from_raw(pid.try_into()?).context("no process")?, Signal::KILL)?;
    }
    user.source.run(&["CALL shop.place()"]).await?;
    user.wait_until_equal(&["shop"]).await?;
    user.source.run(&["CREATE TABLE shop.later (id INT PRIMARY KEY)"]).await?;
    run.wait_for(&["Restarting", "Restarting", "not verified"]).await?;
    run.interrupt(2).await?;

    let search = std::process::Command::new("grep").args(["-rl", SECRET, &directory]).output()?;
    assert_eq!(search.status.code(), Some(1), "a file has the password: {search:?}");
    user.beside(&run, "top")?.expect(1, &["no migration is running"]).await?;
    user.migrate(&["--data-dir", &directory, "--name", "other"])?
        .expect(2, &["another --data-dir"])
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_command_resumes_a_copy_after_ctrl_c_and_kill() -> Result<()> {
    let user = User::new().await?;
    user.source.run(&["INSERT INTO shop.orders SELECT seq, MD5(seq) FROM shop.seq_10_to_150000"]).await?;
    let rows = async || user.target.value::<u32>("SELECT COUNT(*) FROM shop.orders").await;
    let slow = ["--once", "--max-rows-per-second", "1000"];
    let mut run = user.migrate(&slow)?;
    run.wait_for(&["Copying", " %, ", " rows/s, ", " left"]).await?;
    run.interrupt(2).await?;

    let copied = rows().await?;
    let mut run = user.migrate(&slow)?;
    run.wait_for(&["Resumed   task shop\n", "Watch"]).await?;
    wait_until(TIMEOUT, "more rows", async || Ok(rows().await? > copied)).await?;
    let servers = run.children()?;
    assert_eq!(servers.len(), 2);
    run.process.kill9()?;
    wait_until(TIMEOUT, "the servers to exit", async || Ok(!servers.iter().copied().any(is_running))).await?;
    assert!(rows().await? < 149_000, "the limit had no effect");

    // Another program takes the port, and rows change that are already copied.
    let address = master_address(&run)?;
    let _listener =
        dm_tests::wait_until_value(TIMEOUT, "the port", async || Ok(Some(TcpListener::bind(&address)?)))
            .await?;
    user.source.run(&["UPDATE shop.orders SET note = 'new' WHERE id % 100 = 1"]).await?;
    user.migrate(&["--once"])?.expect(0, &["with the changed options", "149,994 rows", "all equal"]).await?;
    user.assert_equal(&["shop"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_private_run_moves_to_a_cluster_without_a_new_copy() -> Result<()> {
    let (user, cluster) = tokio::try_join!(Box::pin(User::new()), Box::pin(Cluster::start(1, 1)))?;
    let (masters, files) = (cluster.master_addrs(), user.path("files"));
    user.migrate(&["--once"])?.expect(0, &[]).await?;
    // A second copy would overwrite this row, or fail on it.
    user.target.run(&["UPDATE shop.orders SET note = 'marker' WHERE id = 1"]).await?;
    user.migrate(&["--print-config"])?
        .expect(0, &["# source.yaml", "******", "# task.yaml", "do-dbs"])
        .await?;
    let limits = [
        "max-bytes-per-second: 5MiB",
        "max-target-latency: 6s",
        "max-history-length: 7",
        "max-source-threads-running: 8",
        "max-replica-lag: 9s",
    ];
    let flags = limits.map(|line| format!("--{}", line.replace(": ", "=")));
    let flags = flags.iter().map(String::as_str).chain(["--target-replicas=127.0.0.1:1", "--print-config"]);
    user.migrate(&Vec::from_iter(flags))?.expect(0, &[&limits[..], &["127.0.0.1:1"]].concat()).await?;
    let output =
        user.migrate(&["--print-config", &files])?.expect(0, &["operate-source", "start-task"]).await?;
    assert_eq!(Path::new(&files).join("task.yaml").metadata()?.permissions().mode() & 0o77, 0);
    user.migrate(&["--print-config", &files])?.expect(2, &["already exists"]).await?;
    for command in output.lines().filter_map(|line| line.trim().strip_prefix("dmctl ")) {
        cluster.dmctl(&shlex::split(command).context("invalid quoting")?).await?.success()?;
    }
    user.source.run(&["CALL shop.place()"]).await?;
    let on_cluster = ["--master-addr", &masters, "--once"];
    user.migrate(&on_cluster)?.expect(1, &["Resumed", "marker"]).await?;
    assert_eq!(user.target.value::<u32>("SELECT n FROM shop.totals").await?, 4);

    // The command also moves the migration by itself.
    cluster.dmctl(&["stop-task", "shop"]).await?.success()?;
    user.migrate(&on_cluster)?.expect(1, &["Checked", "marker"]).await?;
    let same_name = [&on_cluster[..], &["--name", "shop"]].concat();
    user.migrate_with(&[], ["shop", "copy"], &same_name)?
        .expect(2, &["already exists with other database"])
        .await?;

    user.target.run(&["GRANT ALL ON copy.* TO owner"]).await?;
    let mut run =
        user.migrate_with(&[], ["shop", "copy"], &["--master-addr", &masters, "--objects", "none"])?;
    run.wait_for(&["ready to switch"]).await?;
    assert!(run.children()?.is_empty());
    run.interrupt(0).await?;
    user.source.run(&["CALL shop.place()"]).await?;
    wait_until(TIMEOUT, "the row", async || {
        Ok(user.target.value::<u32>("SELECT COUNT(*) FROM copy.orders").await? == 5)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exit_code_does_not_rest_on_an_interrupted_verification() -> Result<()> {
    let user = User::new().await?;
    user.source.run(&["CREATE TABLE shop.slow (id INT PRIMARY KEY) SELECT 1 AS id"]).await?;
    user.migrate(&["--once"])?.expect(0, &[]).await?;
    let mut locker = user.source.conn().await?;
    locker.query_drop("LOCK TABLES shop.slow WRITE").await?;
    let mut run = user.migrate(&["--once"])?;
    run.wait_for(&["Verifying", "1/2 tables"]).await?;
    run.interrupt(2).await?;
    locker.disconnect().await?;
    user.target.run(&["UPDATE shop.orders SET note = 'changed' WHERE id = 1"]).await?;
    user.migrate(&["--once"])?.expect(1, &["shop.orders", "changed"]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_target_is_detected_and_copied_again_as_advised() -> Result<()> {
    let user = User::new().await?;
    user.migrate(&["--once"])?.expect(0, &[]).await?;
    user.target.run(&["DROP DATABASE shop"]).await?;
    let mut run = user.migrate(&["--once"])?;
    run.expect(1, &["To start over", "--overwrite"]).await?;
    std::fs::remove_dir_all(run.after("delete the data directory ")?.split(' ').next().context("no path")?)?;
    user.migrate(&["--once", "--overwrite"])?.expect(0, &["2 other objects: all equal"]).await?;
    user.assert_equal(&["shop"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_advice_for_a_purged_binlog_needs_no_task_file() -> Result<()> {
    let user = User::new().await?;
    user.migrate(&["--once"])?.expect(0, &[]).await?;
    user.source.run(&["DELETE FROM shop.orders WHERE id = 1", "FLUSH BINARY LOGS"]).await?;
    // MariaDB keeps a file until its transactions are durable.
    wait_until(TIMEOUT, "the purge", async || {
        user.source.run(&["PURGE BINARY LOGS TO 'binlog.000002'"]).await?;
        Ok(user.source.value::<(String, u64)>("SHOW BINARY LOGS").await?.0 == "binlog.000002")
    })
    .await?;
    let mut run = user.migrate(&["--once"])?;
    let advice = ["51009", "`dmctl stop-task shop`, empty", "`dmctl migrate` again with --overwrite"];
    ensure!(!run.expect(2, &advice).await?.contains(".yaml"));
    user.beside(&run, "stop-task shop")?.expect(0, &[]).await?;
    user.target.run(&["TRUNCATE shop.orders"]).await?;
    user.migrate(&["--once", "--overwrite"])?.expect(0, &["Copied", "all equal"]).await?;
    user.assert_equal(&["shop"]).await
}
