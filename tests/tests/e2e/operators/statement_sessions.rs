//! Sessions that were open when `binlog_format` became ROW: the pre-check names them, and one command skips their changes.

use anyhow::{Result, ensure};
use dm_tests::{ClusterOptions, DatabaseOptions, Fixture, FixtureOptions, Server, wait_until};
use mysql_async::{Conn, prelude::Queryable};

use super::incident::{SOURCE, TASK, TIMEOUT, assert_contains, has_operators, start, view, wait_resolved};

const NAMED: &str = "still log statements instead of rows";
const UNSEEN: &str = "cannot see the format of other sessions";
const UNVERIFIED: &str = "that no diff has verified since statements were skipped";

async fn connect(f: &Fixture) -> Result<(Conn, u64)> {
    let mut conn = f.source.conn().await?;
    let id = conn.query_first("SELECT CONNECTION_ID()").await?.unwrap_or_default();
    Ok((conn, id))
}

async fn close(f: &Fixture, (conn, id): (Conn, u64)) -> Result<()> {
    conn.disconnect().await?;
    let listed = format!("SELECT 1 FROM information_schema.PROCESSLIST WHERE ID = {id}");
    wait_until(TIMEOUT, "the session's end", async || Ok(f.source.rows(&listed).await?.is_empty())).await
}

async fn check_old_sessions(server: Server) -> Result<()> {
    let mut options =
        FixtureOptions::new(ClusterOptions { masters: 1, workers: 1, ..ClusterOptions::default() });
    let is_mysql = server != Server::MariaDb;
    let schema = if is_mysql { "performance-schema=ON" } else { "performance-schema=OFF" };
    options.source = (server, DatabaseOptions::default().line(schema));
    let f = Fixture::start_with(options).await?;
    f.source
        .run(&[
            "CREATE DATABASE shop CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci",
            "CREATE TABLE shop.t (id INT PRIMARY KEY)",
            "CREATE USER narrow IDENTIFIED BY 'narrow'",
            "GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO narrow",
            "GRANT SELECT, TRIGGER, EVENT, EXECUTE ON shop.* TO narrow",
        ])
        .await?;
    let mut source = f.source_file(SOURCE);
    source.user = ("narrow".to_owned(), "narrow".to_owned());
    f.cluster.create_source(&source).await?;
    let task =
        f.cluster.write("task.yaml", &f.task_file(TASK, SOURCE, &["shop"]).yaml())?.display().to_string();
    let check = async || anyhow::Ok(f.cluster.dmctl(&["check-task", &task]).await?.stdout);
    let output = check().await?;
    ensure!(!output.contains(NAMED) && !output.contains(UNSEEN), "{output}");

    f.source.run(&["SET GLOBAL binlog_format = MIXED"]).await?;
    let mut ended = connect(&f).await?;
    let mut writer = connect(&f).await?;
    let idle = connect(&f).await?;
    f.source.run(&["SET GLOBAL binlog_format = ROW"]).await?;
    ended.0.query_drop("INSERT INTO shop.t VALUES (1)").await?;
    writer.0.query_drop("INSERT INTO shop.t VALUES (2)").await?;
    f.source.run(&["FLUSH BINARY LOGS"]).await?;
    close(&f, ended).await?;

    assert_contains(
        &check().await?,
        &[NAMED, &format!("task: {}. Sessions that have not written", writer.1)],
    );
    f.source.run(&["GRANT PROCESS ON *.* TO narrow"]).await?;
    assert_contains(&check().await?, &[&format!("task: {} (root@", writer.1)]);
    close(&f, writer).await?;
    let output = check().await?;
    ensure!(!output.contains(NAMED), "{output}");

    if is_mysql {
        f.source.run(&["GRANT SELECT ON performance_schema.* TO narrow"]).await?;
        assert_contains(&check().await?, &[&format!("task: {} (root@", idle.1)]);
        close(&f, idle).await?;
        let output = check().await?;
        ensure!(!output.contains(NAMED) && !output.contains(UNSEEN), "{output}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restricted_account_finds_the_old_sessions_of_mariadb() -> Result<()> {
    check_old_sessions(Server::MariaDb).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restricted_account_finds_the_old_sessions_of_mysql_57() -> Result<()> {
    check_old_sessions(Server::MySql57).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restricted_account_finds_the_old_sessions_of_mysql_84() -> Result<()> {
    check_old_sessions(Server::MySql84).await
}

async fn wait_for_error(f: &Fixture, text: &str) -> Result<()> {
    wait_until(TIMEOUT, text, async || {
        let status = f.cluster.subtask(TASK, SOURCE).await?.unwrap_or_default();
        Ok(status["stage"] == "Paused" && status.to_string().contains(text))
    })
    .await
}

async fn skip_statements_of(server: Server) -> Result<()> {
    let setup =
        ["CREATE TABLE t (id INT PRIMARY KEY, v TEXT)", "CREATE TABLE untouched (id INT PRIMARY KEY)"];
    let mut f = start([server, Server::MariaDb], &setup, |_| {}).await?;
    // The task stops at the ALTER TABLE in the middle of the range, where its worker is killed.
    f.target.run(&["RENAME TABLE shop.untouched TO shop.hidden"]).await?;
    f.source
        .run(&[
            "USE shop",
            "SET binlog_format = MIXED",
            "INSERT INTO t VALUES (1, 'first')",
            "BEGIN",
            "INSERT INTO t VALUES (2, UUID())",
            "INSERT INTO t VALUES (3, 'between rows')",
            "INSERT INTO t VALUES (4, UUID())",
            "COMMIT",
            "ALTER TABLE untouched ADD added INT",
            "FLUSH BINARY LOGS",
            "INSERT INTO t VALUES (5, 'after the kill')",
            "SET GLOBAL binlog_format = MIXED",
        ])
        .await?;
    wait_for_error(&f, "`dmctl binlog skip-statements shop -s s1`").await?;

    let skip = ["binlog", "skip-statements", TASK, "-s", SOURCE];
    assert_contains(&f.cluster.dmctl(&skip).await?.stdout, &["binlog_format is MIXED"]);
    f.source.run(&["SET GLOBAL binlog_format = ROW"]).await?;
    assert_contains(&f.cluster.dmctl(&[&skip[..], &["-b", "b.1:4"]].concat()).await?.stdout, &["Omit `-b`"]);
    ensure!(!has_operators(&f).await?);
    assert_contains(&f.cluster.dmctl(&skip).await?.stdout, &["dmctl diff shop --repair"]);
    // This statement starts exactly at the end of the range, and the operator is still pending.
    f.source.run(&["SET binlog_format = STATEMENT", "INSERT INTO shop.t VALUES (6, 'too late')"]).await?;
    wait_for_error(&f, "ALTER TABLE").await?;

    f.cluster.kill9("w1")?;
    f.target.run(&["RENAME TABLE shop.hidden TO shop.untouched"]).await?;
    f.cluster.restart("w1")?;
    f.cluster.dmctl(&["resume-task", TASK]).await?.success()?;
    wait_for_error(&f, "too late").await?;
    assert_eq!(f.target.rows("SELECT id FROM shop.t").await?, ["'2'", "'4'"]);
    assert_eq!(f.target.value::<u32>("SELECT COUNT(added) FROM shop.untouched").await?, 0);

    f.cluster.dmctl(&skip).await?.success()?;
    wait_resolved(&f).await?;
    f.cluster.kill9("w1")?;
    f.cluster.restart("w1")?;
    f.wait_synced(TIMEOUT, TASK, SOURCE).await?;

    let dry_run = ["cutover", TASK, "--dry-run", "--stop-writes", "manual"];
    let wait_for_blocker = async |tables: &str| {
        let blocker = format!("has {tables} {UNVERIFIED}");
        wait_until(TIMEOUT, &blocker, async || {
            let output = view(&f, &dry_run).await?;
            ensure!(
                output.lines().any(|line| line.contains("BLOCKER") && line.contains(&blocker)),
                "{output}"
            );
            Ok(true)
        })
        .await
    };
    wait_for_blocker("2 tables").await?;
    f.cluster.dmctl(&["diff", TASK, "--tables", "shop.t", "--repair", "--yes"]).await?.success()?;
    wait_for_blocker("1 table").await?;
    f.cluster.dmctl(&["diff", TASK]).await?.success()?;
    // The accounts of the fixture lack the privileges for a switch, so other blockers remain.
    wait_until(TIMEOUT, "no line about a diff", async || {
        let output = view(&f, &dry_run).await?;
        println!("{output}");
        Ok(output.contains("PASSED") && !output.contains(UNVERIFIED))
    })
    .await?;
    assert_eq!(f.target.value::<u32>("SELECT COUNT(*) FROM shop.t").await?, 6);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn one_command_skips_only_the_statements_so_far_with_gtids() -> Result<()> {
    skip_statements_of(Server::MariaDb).await
}

#[tokio::test(flavor = "multi_thread")]
async fn one_command_skips_only_the_statements_so_far_by_position() -> Result<()> {
    skip_statements_of(Server::MySql57).await
}
