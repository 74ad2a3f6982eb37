//! Runs the real pt-online-schema-change under concurrent writes.
use std::{
    process::Stdio,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use dm_proto::worker::MetaStage;
use dm_tests::{Database, DatabaseOptions, Flavor};
use tokio::process::Command;

use crate::{
    ddl::online_ddl::{SETUP, assert_equal_without_shadow_tables, spawn_writer},
    harness::fixture::WorkerFixture,
};

const TOOL: &str = "pt-online-schema-change";
const TIMEOUT: Duration = Duration::from_secs(180);

/// Rows that the tool has to copy in many chunks.
const INSERT_MANY_ROWS: &str = "INSERT INTO shop.t (v, w) WITH RECURSIVE n AS (SELECT 1 AS i UNION ALL SELECT i + 1 FROM n WHERE i < 900) \
     SELECT CONCAT('row ', a.i), a.i % 20 FROM n AS a CROSS JOIN (SELECT i FROM n WHERE i <= 10) AS b";

/// Alters `shop.t` with pt-online-schema-change and waits for the tool to succeed.
async fn alter_with_tool(source: &Database, alter: &str) -> Result<()> {
    run_tool(source, "shop", alter, &[]).await
}

/// Alters the table `t` of a database with pt-online-schema-change and these additional flags.
pub(crate) async fn run_tool(source: &Database, schema: &str, alter: &str, flags: &[&str]) -> Result<()> {
    let dsn = format!("h=127.0.0.1,P={},u=root,p={},D={schema},t=t", source.port(), source.password());
    let mut command = Command::new(TOOL);
    command
        .args(["--execute", "--no-version-check", "--recursion-method", "none", "--charset", "utf8mb4"])
        .args(["--chunk-size", "200", "--chunk-time", "0", "--max-load", "", "--critical-load", ""])
        .args(flags)
        .args(["--alter", alter, &dsn])
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let run = tokio::time::timeout(TIMEOUT, command.output()).await.context("the tool timed out")?;
    let output =
        run.with_context(|| format!("{TOOL} is not installed: run ./deploy/test-tools/install-deps.sh"))?;
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success(), "{TOOL} --alter {alter:?} has failed:\n{stdout}\n{stderr}");
    // The tool also exits with 0 if it had nothing to do.
    ensure!(stdout.contains(&format!("Successfully altered `{schema}`.`t`")), "{stdout}\n{stderr}");
    Ok(())
}

/// Runs two consecutive schema changes under concurrent writes, and asserts that each is applied once.
async fn alter_twice_under_writes(flavor: Flavor, gtid: bool) -> Result<()> {
    let logs = |options: DatabaseOptions| options.line("general-log=1").line("log-output=TABLE");
    let options = DatabaseOptions { gtid, ..DatabaseOptions::default() };
    let fixture =
        WorkerFixture::start_between((flavor, options), (flavor, logs(DatabaseOptions::default()))).await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&SETUP).await?;
    fixture.source.run(&[INSERT_MANY_ROWS]).await?;
    fixture.wait_caught_up().await?;
    let stop = Arc::new(AtomicBool::new(false));
    let writer = spawn_writer(&fixture.source, &stop);
    let changes = async {
        alter_with_tool(
            &fixture.source,
            "ADD COLUMN added INT NOT NULL DEFAULT 7 AFTER id, ADD KEY by_w (w)",
        )
        .await?;
        fixture.source.run(&["UPDATE shop.t SET added = id WHERE id % 7 = 0"]).await?;
        alter_with_tool(&fixture.source, "MODIFY v VARCHAR(40), DROP KEY by_w, ADD KEY by_v (v)").await
    };
    let changed = changes.await;
    stop.store(true, Ordering::Relaxed);
    let written = tokio::time::timeout(TIMEOUT, writer).await???;
    changed?;
    assert!(written > 0, "there were no concurrent writes");
    assert_equal_without_shadow_tables(&fixture).await?;
    let altered = fixture.target.rows(
        "SELECT argument FROM mysql.general_log WHERE command_type = 'Query' AND argument LIKE 'ALTER TABLE%'",
    )
    .await?;
    assert_eq!(altered.len(), 2, "each change must be applied once: {altered:#?}");
    let report = leader.wait_for_subtask("the sync unit runs", TIMEOUT, |s| s.sync.is_some()).await?;
    assert_eq!(report.sync.unwrap_or_default().rows_missed, 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn percona_toolkit_on_mariadb_by_position() -> Result<()> {
    alter_twice_under_writes(Flavor::MariaDb, false).await
}

/// The tool prepends underscores until its names are free. No such name is in `do-tables`.
#[tokio::test(flavor = "multi_thread")]
async fn a_second_run_beside_the_tables_of_the_first_alters_a_listed_table() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture.set_rules(
        "    block-allow-list: listed\n",
        "block-allow-list:\n  listed: {do-tables: [{db-name: shop, tbl-name: t}, {db-name: marker, tbl-name: m}]}\n",
    );
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&SETUP).await?;

    // This run leaves `_t_new`, as an interrupted one does.
    let unfinished = ["--no-swap-tables", "--no-drop-new-table"];
    run_tool(&fixture.source, "shop", "ADD abandoned INT", &unfinished).await?;
    run_tool(&fixture.source, "shop", "ADD first_added INT DEFAULT 1", &["--no-drop-old-table"]).await?;
    alter_with_tool(&fixture.source, "ADD second_added INT DEFAULT 2").await?;
    fixture.source.run(&["INSERT INTO shop.t (v, second_added) VALUES ('five', 5)"]).await?;

    let leftovers = "SHOW TABLES FROM shop LIKE '\\_%'";
    assert_eq!(fixture.source.rows(leftovers).await?, ["'_t_new'", "'_t_old'"]);
    assert_equal_without_shadow_tables(&fixture).await
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn percona_toolkit_on_mariadb() -> Result<()> {
        alter_twice_under_writes(Flavor::MariaDb, true).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn percona_toolkit_on_mysql() -> Result<()> {
        alter_twice_under_writes(Flavor::MySql, true).await
    }
}
