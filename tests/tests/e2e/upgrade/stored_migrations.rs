//! Tests that the current programs complete a migration that `dmctl migrate` of an earlier release has begun.

use anyhow::{Context as _, Result, ensure};
use dm_proto::error::Code;
use dm_tests::{Database, Release, SOURCE_USER, TARGET_USER, wait_until};
use mysql_async::prelude::Queryable as _;
use serde_json::Value as Json;

use super::migration_archive::{ArchivedMigration, Phase};
use crate::migrate::user::{Run, TIMEOUT, User, run_as};

const RELEASES: [&str; 2] = [Release::V0_3.commit, Release::V0_4.commit];
const COPYING: Phase = Phase { name: "copying", port: 11_740 };
/// The task is verified, except for one table with a difference. The script that repairs it is stored.
const DIFFERING: Phase = Phase { name: "differing", port: 11_742 };
/// After a switch with `--reverse` that has only locked accounts, whose plan has format 1.
const LOCKED: Phase = Phase { name: "locked", port: 11_744 };
/// After a switch with `--reverse` and a write barrier, whose plan has format 2.
const BARRIER: Phase = Phase { name: "barrier", port: 11_746 };
/// All tables are verified. Release 0.3.0 has no such archive.
const VERIFIED: Phase = Phase { name: "verified", port: 11_748 };
/// After a switch and `--finish`, which leaves only `<task>_switched`. Release 0.3.0 has no such archive.
const FINISHED: Phase = Phase { name: "finished", port: 11_750 };

const LARGE_ROWS: u32 = 2500;
const SWITCH: [&str; 7] = ["cutover", "shop", "--reverse", "--yes", "--admin", "root", "--stop-writes"];
const WAY_BACK: &str = "task shop_reverse, 0 s behind";

async fn start_with_application(phase: Phase) -> Result<ArchivedMigration> {
    let migration = ArchivedMigration::start(phase).await?;
    let application = [
        "CREATE USER app IDENTIFIED BY 'app'",
        "GRANT INSERT ON shop.* TO app",
        "CREATE TABLE shop.history (id INT)",
        "CREATE DEFINER = owner TRIGGER shop.record AFTER INSERT ON shop.orders FOR EACH ROW INSERT INTO history VALUES (NEW.id)",
        "CREATE DEFINER = owner EVENT shop.yearly ON SCHEDULE EVERY 1 YEAR DO DO 1",
    ];
    migration.user.source.run(&application).await?;
    Ok(migration)
}

async fn place_order(server: &Database) -> mysql_async::Result<()> {
    run_as(server, "app", "INSERT INTO shop.orders () VALUES ()").await
}

/// Checks that only `active` accepts an order, that it runs the trigger and the event, and that `idle` follows it.
async fn assert_in_charge(user: &User, active: &Database, idle: &Database) -> Result<()> {
    ensure!(place_order(idle).await.is_err(), "both sides accept writes");
    place_order(active).await?;
    let recorded = "SELECT COUNT(*) FROM shop.history WHERE id = (SELECT MAX(id) FROM shop.orders)";
    assert_eq!(active.value::<u32>(recorded).await?, 1);
    let events = "SELECT COUNT(*) FROM information_schema.EVENTS WHERE STATUS = 'ENABLED'";
    assert_eq!((active.value::<u32>(events).await?, idle.value::<u32>(events).await?), (1, 0));
    user.wait_until_equal(&["shop"]).await
}

async fn record_copy(release: &str) -> Result<()> {
    let migration = start_with_application(COPYING).await?;
    let fill =
        format!("INSERT INTO shop.large SELECT seq, seq, REPEAT('x', 8500) FROM shop.seq_1_to_{LARGE_ROWS}");
    let create = "CREATE TABLE shop.large (id INT PRIMARY KEY, n INT, padding TEXT, KEY (n))";
    migration.user.source.run(&["SET sql_log_bin = 0", create, &fill, "ANALYZE TABLE shop.large"]).await?;
    let run = migration.migrate(&["--max-rows-per-second", "100"])?;
    migration.user.target.wait_for_row("SELECT COUNT(*) FROM shop.large HAVING COUNT(*) > 1000").await?;
    migration.save(run, release).await
}

async fn record_difference(release: &str) -> Result<()> {
    let migration = start_with_application(DIFFERING).await?;
    let run = migration.migrate(&["--no-auto-repair"])?;
    run.wait_for(&["ready to switch"]).await?;
    migration.user.target.run(&["DELETE FROM shop.orders WHERE id = 2"]).await?;
    migration.dmctl(&["diff", "shop", "--fix-sql", &migration.user.path("fix.sql")])?.expect(1, &[]).await?;
    migration.save(run, release).await
}

async fn record_verification(release: &str) -> Result<()> {
    let migration = start_with_application(VERIFIED).await?;
    let run = migration.migrate(&[])?;
    run.wait_for(&["all equal", "ready to switch"]).await?;
    migration.save(run, release).await
}

/// Runs a migration until it has switched with `--reverse`.
async fn switch(phase: Phase, stop_writes: &str) -> Result<(ArchivedMigration, Run)> {
    let migration = start_with_application(phase).await?;
    let user = &migration.user;
    // The test servers' own accounts are no part of the application.
    for server in [&user.source, &user.target] {
        server.run(&[&format!("DROP USER {SOURCE_USER}, {TARGET_USER}")]).await?;
    }
    let run = migration.migrate(&[])?;
    run.wait_for(&["ready to switch"]).await?;
    migration.dmctl(&[&SWITCH[..], &[stop_writes]].concat())?.expect(0, &[]).await?;
    run.wait_for(&[WAY_BACK]).await?;
    assert_in_charge(user, &user.target, &user.source).await?;
    Ok((migration, run))
}

async fn record_switch(release: &str, phase: Phase, stop_writes: &str) -> Result<()> {
    let (migration, run) = switch(phase, stop_writes).await?;
    migration.save(run, release).await
}

async fn record_finished_switch(release: &str) -> Result<()> {
    let (migration, mut run) = switch(FINISHED, "accounts").await?;
    migration.dmctl(&["cutover", "shop", "--finish"])?.expect(0, &[]).await?;
    run.expect(0, &["is finished"]).await?;
    migration.save_stopped(release).await
}

/// `docs/internals/changing-formats.md` has the command.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "writes the archives with the programs of an earlier release"]
async fn make_fixtures() -> Result<()> {
    let release = std::env::var("RAFT_DM_RELEASE").context("set RAFT_DM_RELEASE to the release's commit")?;
    std::env::var("DM_BIN_DIR").context("set DM_BIN_DIR to the directory of the release's programs")?;
    record_copy(&release).await?;
    record_difference(&release).await?;
    record_verification(&release).await?;
    record_finished_switch(&release).await?;
    record_switch(&release, LOCKED, "accounts").await?;
    record_switch(&release, BARRIER, "databases").await
}

/// Runs `check` on each release's archive. The archives of one phase use the same ports, so they take turns.
async fn in_each_release(phase: Phase, check: impl AsyncFn(&ArchivedMigration) -> Result<()>) -> Result<()> {
    for release in RELEASES {
        let migration = ArchivedMigration::restore(release, phase).await?;
        Box::pin(check(&migration)).await.context(release)?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unfinished_copy_is_resumed_and_switched() -> Result<()> {
    in_each_release(COPYING, resume_copy).await
}

async fn resume_copy(migration: &ArchivedMigration) -> Result<()> {
    let user = &migration.user;
    let copied: u32 = user.target.value("SELECT COUNT(*) FROM shop.large").await?;
    ensure!((1..LARGE_ROWS).contains(&copied), "{copied} rows");
    user.source.run(&["UPDATE shop.large SET n = 0 WHERE id % 100 = 1"]).await?;
    user.target.run(&["SET GLOBAL userstat = 1"]).await?;

    let run = migration.migrate(&["--max-rows-per-second", "0"])?;
    run.wait_for(&["Resumed", "all equal", "ready to switch"]).await?;
    let changed = "SELECT ROWS_CHANGED FROM information_schema.TABLE_STATISTICS WHERE TABLE_NAME = 'large'";
    let written: u32 = user.target.value(changed).await?;
    ensure!(written < LARGE_ROWS, "the copy has started over, and written {written} rows");
    migration.dmctl(&[&SWITCH[..], &["accounts"]].concat())?.expect(0, &[]).await?;
    assert_in_charge(user, &user.target, &user.source).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recorded_difference_is_reported_until_it_is_repaired() -> Result<()> {
    in_each_release(DIFFERING, repair_difference).await
}

async fn repair_difference(migration: &ArchivedMigration) -> Result<()> {
    let user = &migration.user;
    // The lock keeps the resumed migration from finding the difference again.
    let mut lock = user.target.conn().await?;
    lock.query_drop("LOCK TABLES shop.orders WRITE").await?;
    let run = migration.migrate(&["--no-auto-repair"])?;
    run.wait_for(&["Resumed"]).await?;
    let finding = Code::TablesDiffer.number().to_string();
    wait_until(TIMEOUT, "the recorded difference", async || {
        migration.dmctl(&["query-status", "shop"])?.expect(0, &[&finding, "orders"]).await.map(|_| true)
    })
    .await?;
    lock.disconnect().await?;
    run.wait_for(&["Not ready"]).await?;

    // The task changes only the objects and accounts that it has recorded as its own.
    user.source.run(&["DROP VIEW shop.totals", "GRANT SELECT ON shop.* TO app"]).await?;
    user.target
        .wait_for_row(
            "SELECT COUNT(*) FROM information_schema.VIEWS WHERE TABLE_SCHEMA = 'shop' HAVING COUNT(*) = 0",
        )
        .await?;
    migration.dmctl(&["diff", "shop", "--repair", "--yes"])?.expect(0, &[]).await?;
    migration.dmctl(&[&SWITCH[..], &["accounts"]].concat())?.expect(0, &[]).await?;
    run_as(&user.target, "app", "SELECT * FROM shop.orders").await?;
    assert_in_charge(user, &user.target, &user.source).await
}

#[tokio::test(flavor = "multi_thread")]
async fn verified_tables_stay_verified() -> Result<()> {
    let migration = ArchivedMigration::restore(Release::V0_4.commit, VERIFIED).await?;
    let user = &migration.user;

    // MariaDB derives `server_uid` from the machine and the port, and a task outdates its tables on another server.
    let uid: String = user.source.value("SELECT @@server_uid").await?;
    let archived =
        "SELECT SUBSTRING_INDEX(source_identity, ':', -1) FROM dm_meta.shop_checkpoint WHERE stream = 0";
    let archived_uid: String = user.target.value(archived).await?;
    let replacements = ["source_identity", "position_proof"]
        .map(|column| format!("{column} = REPLACE({column}, '{archived_uid}', '{uid}')"));
    user.target.run(&[&format!("UPDATE dm_meta.shop_checkpoint SET {}", replacements.join(", "))]).await?;

    let stored = "SELECT JSON_VALUE(record, '$.verified_at_ms') FROM dm_meta.shop_verification WHERE table_name = 'orders'";
    let verified_at_ms: u64 = user.target.value(stored).await?;

    // The lock keeps the resumed migration from verifying the table again.
    let mut lock = user.target.conn().await?;
    lock.query_drop("LOCK TABLES shop.orders WRITE").await?;
    let run = migration.migrate(&[])?;
    run.wait_for(&["Resumed"]).await?;
    wait_until(TIMEOUT, "the stored results", async || {
        let output = migration.dmctl(&["query-status", "shop"])?.expect(0, &[]).await?;
        let status: Json = serde_json::from_str(&output)?;
        let tables = &status["sources"][0]["subTaskStatus"][0]["verification"];
        let number = |field: &str| tables[field].as_str().and_then(|digits| digits.parse::<u64>().ok());
        ensure!(
            number("verified") == Some(2) && number("oldestVerifiedAtMs") == Some(verified_at_ms),
            "{tables}"
        );
        Ok(true)
    })
    .await?;

    lock.disconnect().await?;
    run.wait_for(&["ready to switch"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_finished_switch_keeps_a_new_copy_away_from_its_tables() -> Result<()> {
    let migration = ArchivedMigration::restore(Release::V0_4.commit, FINISHED).await?;
    let user = &migration.user;
    place_order(&user.target).await?;
    let orders = user.target.rows("SELECT * FROM shop.orders").await?;

    migration.migrate(&["--once"])?.expect(2, &["finished"]).await?;

    // A new cluster knows of the switch only through the target.
    std::fs::remove_dir_all(migration.data_dir())?;
    migration
        .migrate(&["--once"])?
        .expect(2, &["the cutover of task shop has moved the application"])
        .await?;
    assert_eq!(user.target.rows("SELECT * FROM shop.orders").await?, orders);
    Ok(())
}

/// `rejection` is the error with which the source stops the application in this phase.
async fn switch_back(migration: &ArchivedMigration, rejection: u16) -> Result<()> {
    let user = &migration.user;
    let refused = place_order(&user.source).await;
    ensure!(
        matches!(&refused, Err(mysql_async::Error::Server(error)) if error.code == rejection),
        "{refused:?}"
    );
    // Neither server has the definition of this row when the reverse task reads it.
    place_order(&user.target).await?;
    user.target.run(&["ALTER TABLE shop.orders ADD added INT FIRST"]).await?;

    let mut run = migration.migrate(&[])?;
    run.wait_for(&["has switched", WAY_BACK]).await?;
    assert_in_charge(user, &user.target, &user.source).await?;
    migration.dmctl(&["cutover", "shop", "--back", "--yes"])?.expect(0, &[]).await?;
    assert_in_charge(user, &user.source, &user.target).await?;
    migration.dmctl(&["cutover", "shop", "--finish"])?.expect(0, &[]).await?;
    run.expect(0, &["is finished"]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switch_that_locked_accounts_is_reversed() -> Result<()> {
    const ACCOUNT_LOCKED: u16 = 4151;
    in_each_release(LOCKED, async |migration| switch_back(migration, ACCOUNT_LOCKED).await).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switch_with_a_write_barrier_is_reversed() -> Result<()> {
    const READ_ONLY: u16 = 1290;
    in_each_release(BARRIER, async |migration| switch_back(migration, READ_ONLY).await).await
}
