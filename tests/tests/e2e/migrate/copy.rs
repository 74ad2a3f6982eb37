//! `--once` and `--copy-only`: privileges, the verification and the exit codes.

use anyhow::{Context, Result, ensure};
use dm_tests::{DatabaseOptions, Server, Workload, WorkloadOptions};
use serde_json::Value as Json;

use super::user::User;

/// The first script anticipates what the objects need, although the account cannot see them yet.
const MAX_GRANT_ROUNDS: usize = 1;

/// Runs the printed GRANT statements until the dry run passes.
async fn grant_as_printed(user: &User, databases: &str, flags: &[&str]) -> Result<()> {
    for round in 0.. {
        let mut run = user.migrate_with(&[], [databases, ""], &[flags, &["--dry-run"]].concat())?;
        if run.process.wait_for_exit(super::user::TIMEOUT).await?.success() && round > 0 {
            break;
        }
        let (output, mut server) = (run.expect(2, &["Blocker", "GRANT "]).await?, &user.source);
        ensure!(round < MAX_GRANT_ROUNDS, "the statements do not help:\n{output}");
        for line in output.lines().map(str::trim) {
            if line.ends_with("administrator on the target:") {
                server = &user.target;
            } else if line.starts_with("GRANT ") {
                server.run(&[line]).await?;
            }
        }
    }
    Ok(())
}

async fn new_accounts_migrate_a_busy_source(source: Server, target: Server, gtid: bool) -> Result<()> {
    let user = User::between(
        [source, target].map(|server| (server, DatabaseOptions { gtid, ..Default::default() })),
    )
    .await?;
    let workload =
        Workload::start(user.source.opts(), WorkloadOptions { tps: 30, ..Default::default() }).await?;
    grant_as_printed(&user, "shop,work", &["--once"]).await?;
    let tables =
        "SELECT COUNT(*) FROM information_schema.TABLES WHERE TABLE_SCHEMA IN ('shop', 'work', 'dm_meta')";
    assert_eq!(user.target.value::<u32>(tables).await?, 0, "a dry run has left tables");
    for directory in std::fs::read_dir(user.path(".local/state/raft-dm"))? {
        for file in std::fs::read_dir(directory?.path())? {
            let path = file?.path();
            let is_script = path.extension().is_some_and(|end| end == "sql");
            ensure!(is_script || path.read_dir()?.next().is_none(), "a dry run has left state: {path:?}");
        }
    }

    let phases = [
        "Source",
        "Target",
        "Checked",
        "Copied",
        "Caught up",
        "5 tables, and 2 other objects: all equal",
        "Done",
    ];
    user.migrate_with(&[], ["shop,work", ""], &["--once"])?.expect(0, &phases).await?;
    assert_eq!(user.target.value::<u32>("SELECT n FROM shop.totals").await?, 3);
    workload.stop().await?;
    user.source.run(&["CALL shop.place()"]).await?;
    user.migrate_with(&[], ["shop,work", ""], &["--once"])?
        .expect(0, &["Resumed   task shop\n", "all equal"])
        .await?;
    user.assert_equal(&["shop", "work"]).await?;
    user.target.run(&["CALL shop.place()"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_that_differs_is_neither_done_nor_ready() -> Result<()> {
    let user = User::new().await?;
    let table = "CREATE TABLE shop.orders (id INT AUTO_INCREMENT PRIMARY KEY, note VARCHAR(200))";
    user.target
        .run(&["CREATE DATABASE shop", table, "INSERT INTO shop.orders VALUES (1, 'old'), (9, 'extra')"])
        .await?;
    let note = async || user.target.value::<String>("SELECT note FROM shop.orders WHERE id = 1").await;
    user.migrate(&["--once"])?.expect(2, &["already have rows: `shop`.`orders`", "--overwrite"]).await?;
    assert_eq!(note().await?, "old");

    let only_stdout = ["sh", "-c", r#"exec "$0" "$@" 2>/dev/null"#];
    let mut run =
        user.migrate_with(&only_stdout, ["shop", ""], &["--once", "--overwrite", "--output", "json"])?;
    let document: Json = serde_json::from_str(&run.expect(1, &[]).await?)?;
    assert!(
        document["result"] == false && document["diff"]["tables"][0]["state"] == "different",
        "{document}"
    );
    assert_eq!(note().await?, "a");
    user.migrate(&["--cutover", "--yes"])?.expect(1, &["differs from its source"]).await?;

    let mut run = user.migrate(&["--overwrite"])?;
    run.wait_for(&["Resumed", "Not ready"]).await?;
    assert!(!run.output()?.contains("ready to switch"));
    let advice = run.after("tables differ. Run `dmctl ")?;
    user.beside(&run, &format!("{} --yes", advice.strip_suffix("`.").context("no command")?))?
        .expect(0, &[])
        .await?;
    run.wait_for(&["Not ready", "ready to switch"]).await?;
    user.assert_equal(&["shop"]).await?;
    run.interrupt(0).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_is_not_advised_for_a_definition_or_an_object() -> Result<()> {
    let user = User::new().await?;
    let child = "CREATE TABLE shop.parcels (id INT PRIMARY KEY)";
    user.source.run(&[child]).await?;
    user.target.run(&["CREATE DATABASE shop", "CREATE VIEW shop.totals AS SELECT 0 AS n"]).await?;
    let output = user.migrate(&["--once"])?.expect(1, &["Fix the listed objects"]).await?;
    ensure!(!output.contains("--repair"), "{output}");

    let cascade = "ALTER TABLE shop.parcels ADD CONSTRAINT f FOREIGN KEY (id) REFERENCES shop.orders (id) ON DELETE CASCADE";
    user.target.run(&["DROP VIEW shop.totals", cascade]).await?;
    let words = ["Only the target has", "Fix the listed table definitions"];
    let output = user.migrate(&["--once"])?.expect(1, &words).await?;
    ensure!(!output.contains("--repair"), "{output}");

    let mut run = user.migrate(&[])?;
    run.wait_for(&["Not ready", "table definitions differ"]).await?;
    user.target.run(&["ALTER TABLE shop.parcels DROP FOREIGN KEY f"]).await?;
    let advice = run.after("definitions differ. Fix them on the target, then run `dmctl ")?;
    user.beside(&run, advice.strip_suffix("`.").context("no command")?)?.expect(0, &[]).await?;
    run.wait_for(&["Not ready", "ready to switch"]).await?;
    run.interrupt(0).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_task_ends_an_unattended_run_and_resumes_after_the_repair() -> Result<()> {
    let user = User::new().await?;
    user.target.run(&["RENAME USER owner TO absent"]).await?;
    user.migrate(&["--once"])?.expect(2, &["definers", "--objects all", "all equal", "not usable"]).await?;
    user.target.run(&["RENAME USER absent TO owner"]).await?;
    user.migrate(&["--once"])?.expect(0, &[]).await?;
    user.target.run(&["INSERT INTO shop.orders VALUES (4, 'target')"]).await?;
    user.source.run(&["INSERT INTO shop.orders VALUES (4, 'source')"]).await?;
    user.migrate(&["--once"])?.expect(2, &["Duplicate entry", "51132"]).await?;

    let mut run = user.migrate(&[])?;
    run.wait_for(&["Duplicate entry", "$ dmctl resume-task"]).await?;
    user.target.run(&["DELETE FROM shop.orders WHERE id = 4"]).await?;
    user.beside(&run, &format!("resume-task{}", run.after("$ dmctl resume-task")?))?.expect(0, &[]).await?;
    run.wait_for(&["ready to switch"]).await?;
    user.assert_equal(&["shop"]).await?;
    run.interrupt(0).await.map(drop)
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn new_accounts_migrate_from_mysql_57_to_80() -> Result<()> {
        Box::pin(new_accounts_migrate_a_busy_source(Server::MySql57, Server::MySql80, false)).await
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_source_without_a_row_binlog_is_copied_once() -> Result<()> {
        let no_binlog = DatabaseOptions { binlog: false, gtid: false, ..Default::default() };
        for (source, reason) in [
            ((Server::MariaDb, no_binlog.clone()), "log_bin is OFF"),
            ((Server::MySql57, no_binlog), "log_bin is OFF"),
            (
                (Server::MySql57, DatabaseOptions::default().line("binlog-format=STATEMENT")),
                "binlog_format is STATEMENT",
            ),
            (
                (Server::MariaDb, DatabaseOptions::default().line("binlog-format=MIXED")),
                "binlog_format is MIXED",
            ),
        ] {
            let user = User::between([source, (Server::MariaDb, DatabaseOptions::default())]).await?;
            user.source
                .run(&[
                    "CREATE TABLE shop.legacy (id INT PRIMARY KEY) ENGINE=MyISAM",
                    "INSERT INTO shop.legacy VALUES (1)",
                    "CREATE TABLE shop.keyless (n INT)",
                    "INSERT INTO shop.keyless VALUES (1), (1)",
                ])
                .await?;
            user.migrate(&[])?.expect(2, &[reason, "--copy-only"]).await?;
            grant_as_printed(&user, "shop", &["--copy-only"]).await?;
            user.migrate(&["--copy-only"])?
                .expect(0, &["6 rows in 3 tables", "all equal", "not copied"])
                .await?;
            assert_eq!(user.target.value::<u32>("SELECT n + id FROM shop.totals, shop.legacy").await?, 4);
            user.source.run(&["CALL shop.place()"]).await?;
            user.migrate(&["--copy-only"])?.expect(2, &["shop.orders", "stop the writes"]).await?;
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn new_accounts_migrate_from_mysql_80_to_84() -> Result<()> {
        Box::pin(new_accounts_migrate_a_busy_source(Server::MySql80, Server::MySql84, true)).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn new_accounts_migrate_between_mariadb_servers() -> Result<()> {
        Box::pin(new_accounts_migrate_a_busy_source(Server::MariaDb, Server::MariaDb, true)).await
    }
}
