//! Consecutive DDL statements share the commits of their records, and each still runs exactly once.
use anyhow::{Result, ensure};
use dm_proto::worker::MetaStage;
use dm_tests::{Database, Pair, pairs};

use crate::harness::fixture::WorkerFixture;

const STATEMENTS: u64 = 6;

/// Creates a table and changes it in a series of statements. A repeated swap would exchange two columns again.
async fn run_migration(source: &Database, tenant: u64) -> Result<()> {
    let table = format!("shop.t{tenant}");
    let statements = [
        format!("CREATE TABLE {table} (id INT PRIMARY KEY, a INT, b BIGINT)"),
        format!("INSERT INTO {table} VALUES (1, 2, 3)"),
        format!("ALTER TABLE {table} ADD COLUMN c INT DEFAULT 4"),
        format!("ALTER TABLE {table} CHANGE a b INT, CHANGE b a BIGINT"),
        format!("CREATE INDEX by_a ON {table} (a)"),
        format!("ALTER TABLE {table} ADD INDEX (c)"),
        format!("ALTER TABLE {table} ADD COLUMN d INT DEFAULT 5"),
        format!("INSERT INTO {table} VALUES (6, 7, 8, 9, 10)"),
    ];
    source.run(&statements.each_ref().map(String::as_str)).await
}

async fn start_fixture((source, target): Pair) -> Result<WorkerFixture> {
    let mut fixture = WorkerFixture::start(source, target, true).await?;
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&["CREATE DATABASE shop"]).await?;
    fixture.wait_caught_up().await?;

    fixture.worker().kill9()?;
    fixture.enable_failpoints = true;
    Ok(fixture)
}

/// Kills the worker at each step of the first, a middle and a late statement of a series in the backlog.
async fn kill_at_every_step(pair: Pair) -> Result<()> {
    let mut fixture = start_fixture(pair).await?;
    let mut epoch = 1;

    for failpoint in ["before_intent", "after_intent", "after_statement", "after_done"] {
        for passes in [1, 2, 4] {
            epoch += 2;
            run_migration(&fixture.source, epoch).await?;
            fixture.hold(failpoint)?;
            fixture.start_worker()?;
            let leader = fixture.leader(epoch).await?;
            leader.assign(fixture.bound_sources(epoch, MetaStage::MetaCreated)).await?;
            for _ in 0..passes {
                fixture.hold_again(failpoint).await?;
            }
            fixture.kill_at(failpoint).await?;

            let _successor = fixture.start_sync(epoch + 1, epoch + 1, MetaStage::MetaCreated).await?;
            fixture.wait_caught_up().await?;
            fixture.worker().kill9()?;

            let diff = fixture.compare(&["shop"]).await?;
            ensure!(diff.is_equal(), "{failpoint} of statement {passes}: {diff}");
            let indexes = "SELECT TABLE_NAME, INDEX_NAME FROM information_schema.STATISTICS WHERE TABLE_SCHEMA = 'shop'";
            assert_eq!(fixture.source.rows(indexes).await?, fixture.target.rows(indexes).await?);
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_series_survives_a_kill_at_every_step_from_57_to_80() -> Result<()> {
    kill_at_every_step(pairs::MYSQL_57_TO_80).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_series_survives_a_kill_at_every_step_on_mariadb() -> Result<()> {
    kill_at_every_step(pairs::MARIADB_TO_MARIADB).await
}

/// Returns the number of transactions in the binlog of a MariaDB target.
async fn count_transactions(target: &Database) -> Result<u64> {
    target.value("SELECT SUBSTRING_INDEX(@@gtid_binlog_pos, '-', -1)").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_in_a_series_costs_fewer_than_two_commits_of_records() -> Result<()> {
    const TENANTS: u64 = 30;
    let mut fixture = start_fixture(pairs::MARIADB_TO_MARIADB).await?;
    for tenant in 0..TENANTS {
        run_migration(&fixture.source, tenant).await?;
    }
    let before = count_transactions(&fixture.target).await?;

    fixture.start_worker()?;
    let _leader = fixture.start_sync(2, 2, MetaStage::MetaCreated).await?;
    fixture.wait_caught_up().await?;

    let replicated = TENANTS * (STATEMENTS + 2);
    let records = count_transactions(&fixture.target).await? - before - replicated;
    println!("{records} commits of records for {} statements", TENANTS * STATEMENTS);
    assert!(records < 2 * TENANTS * STATEMENTS, "{records}");
    Ok(())
}

/// A list of all foreign keys takes seconds on a server with a database for each customer.
#[tokio::test(flavor = "multi_thread")]
async fn new_columns_and_indexes_do_not_list_the_foreign_keys_again() -> Result<()> {
    const COLUMNS: u64 = 40;
    let mut fixture = start_fixture(pairs::MARIADB_TO_MARIADB).await?;
    let child = "CREATE TABLE shop.child (id INT PRIMARY KEY, parent INT, \
                 FOREIGN KEY (parent) REFERENCES shop.parent (id) ON DELETE CASCADE)";
    fixture.source.run(&["CREATE TABLE shop.parent (id INT PRIMARY KEY)", child]).await?;

    for n in 0..COLUMNS {
        let statements = [
            format!("ALTER TABLE shop.child ADD COLUMN c{n} INT"),
            format!("CREATE INDEX i{n} ON shop.child (c{n})"),
            format!("INSERT INTO shop.parent VALUES ({n})"),
            format!("INSERT INTO shop.child (id, parent) VALUES ({n}, {n})"),
            format!("DELETE FROM shop.parent WHERE id = {n} AND id % 2 = 0"),
        ];
        fixture.source.run(&statements.each_ref().map(String::as_str)).await?;
    }

    fixture.target.run(&["SET GLOBAL log_output = 'TABLE', general_log = ON"]).await?;
    fixture.start_worker()?;
    let _leader = fixture.start_sync(2, 2, MetaStage::MetaCreated).await?;
    fixture.wait_caught_up().await?;

    let diff = fixture.compare(&["shop"]).await?;
    ensure!(diff.is_equal(), "{diff}");
    let count_lists = "SELECT COUNT(*) FROM mysql.general_log \
                       WHERE user_host LIKE 'dm_target%' AND argument LIKE '%REFERENTIAL_CONSTRAINTS%NOT IN%'";
    let lists: u64 = fixture.target.value(count_lists).await?;
    assert!((1..COLUMNS / 2).contains(&lists), "{lists} lists for {} statements", 2 * COLUMNS);
    Ok(())
}
