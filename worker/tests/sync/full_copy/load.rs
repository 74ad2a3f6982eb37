//! Full loads: interruption, completion, privileges and oversized rows.
use std::time::Duration;

use anyhow::Result;
use dm_proto::worker::{MetaStage, Stage, SubtaskReport};
use dm_tests::{Database, Flavor, Pair, pairs};

use crate::harness::{
    fixture::{WorkerFixture, assert_same_rows, run_pre_check},
    leader::Leader,
};

const TIMEOUT: Duration = Duration::from_secs(90);
/// How many times the rows of `shop.k` are doubled.
const DOUBLINGS: u32 = 18;

/// Creates a table with a primary key and a keyless table with many duplicate rows, about 360,000 rows in
/// total.
async fn fill_source(source: &Database) -> Result<()> {
    let mut statements = vec![
        "CREATE DATABASE shop".to_owned(),
        "CREATE TABLE shop.k (id INT PRIMARY KEY AUTO_INCREMENT, v VARCHAR(200) NOT NULL)".to_owned(),
        "CREATE TABLE shop.n (a VARCHAR(20), b FLOAT)".to_owned(),
        "INSERT INTO shop.k (v) VALUES (REPEAT('x', 100))".to_owned(),
        "INSERT INTO shop.n VALUES ('a', 0.1), ('A', 1 / 3), (NULL, NULL)".to_owned(),
    ];
    for doubling in 0..DOUBLINGS {
        statements.push("INSERT INTO shop.k (v) SELECT CONCAT(v, id % 7) FROM shop.k".to_owned());
        if doubling < 15 {
            statements.push("INSERT INTO shop.n SELECT * FROM shop.n".to_owned());
        }
    }
    source.run(&statements.iter().map(String::as_str).collect::<Vec<_>>()).await
}

/// Starts the load and kills the worker in the middle of it.
async fn interrupt_load(fixture: &mut WorkerFixture) -> Result<()> {
    fixture.load_first();
    let leader: Leader = fixture.leader(1).await?;
    leader.assign(fixture.bound_sources(1, MetaStage::MetaNone)).await?;
    let half_done = |s: &SubtaskReport| {
        assert_ne!(s.unit, "Sync", "the load finished before it could be interrupted");
        s.load.as_ref().is_some_and(|l| l.rows_done > 0 && l.rows_done < l.rows_total)
    };
    leader.wait_for_subtask("rows are loaded", TIMEOUT, half_done).await?;
    fixture.worker().kill9()?;
    drop(leader);
    Ok(())
}

async fn assert_interrupted_load_resumes((source, target): Pair) -> Result<()> {
    let mut fixture = WorkerFixture::start(source, target, true).await?;
    fill_source(&fixture.source).await?;
    interrupt_load(&mut fixture).await?;
    // Update and delete rows that have already been loaded.
    fixture
        .source
        .run(&[
            "UPDATE shop.k SET v = 'changed' WHERE id % 1000 = 1",
            "DELETE FROM shop.k WHERE id % 1000 = 2",
            "DELETE FROM shop.n WHERE a = 'a' LIMIT 100",
        ])
        .await?;
    fixture.start_worker()?;
    let leader = fixture.start_sync(2, 2, MetaStage::MetaCreated).await?;
    fixture
        .source
        .run(&["INSERT INTO shop.k (v) VALUES ('later')", "INSERT INTO shop.n VALUES ('é', 2)"])
        .await?;
    fixture.wait_caught_up().await?;
    for sql in [
        "SELECT COUNT(*), SUM(CRC32(CONCAT_WS('|', id, v))) FROM shop.k",
        "SELECT HEX(CONVERT(a USING utf8mb4)), b, COUNT(*) FROM shop.n GROUP BY 1, 2",
    ] {
        assert_same_rows(&fixture, sql, sql).await?;
    }
    drop(leader);
    Ok(())
}

/// `task-mode: full` ends with the load. A worker that takes the source over later must not apply the binlog,
/// because the target may be in use by then.
#[tokio::test(flavor = "multi_thread")]
async fn a_finished_full_task_stays_finished_on_another_worker() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.k (id INT PRIMARY KEY)",
            "INSERT INTO shop.k VALUES (1)",
        ])
        .await?;
    fixture.load_only();
    let leader = fixture.leader(1).await?;
    leader.assign(fixture.bound_sources(1, MetaStage::MetaNone)).await?;
    leader.wait_for_stage(Stage::Finished).await?;
    fixture.worker().kill9()?;
    drop(leader);
    fixture.source.run(&["INSERT INTO shop.k VALUES (2)"]).await?;
    fixture.start_worker()?;
    let leader = fixture.leader(2).await?;
    leader.assign(fixture.bound_sources(2, MetaStage::MetaCreated)).await?;
    leader
        .wait_for_subtask("the task is finished", TIMEOUT, |s| {
            assert_ne!(s.unit, "Sync", "a full task follows the binlog");
            s.stage() == Stage::Finished
        })
        .await?;
    let copied = fixture.target.rows("SELECT id FROM shop.k").await?;
    assert_eq!(copied.len(), 1, "{copied:?}");
    Ok(())
}

/// An account that may not read the binlog can copy tables.
async fn copied_without_replication_privileges((source, target): Pair) -> Result<()> {
    let mut fixture = WorkerFixture::start(source, target, true).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.k (id INT PRIMARY KEY)",
            "INSERT INTO shop.k VALUES (1)",
        ])
        .await?;
    fixture.source.create_user("reader", fixture.source.password(), "SELECT, RELOAD, LOCK TABLES").await?;
    fixture.source_user = "reader";
    fixture.load_only();
    let refused: Vec<_> =
        run_pre_check(&fixture).await?.items.into_iter().filter(|i| i.state == "failure").collect();
    assert!(refused.is_empty(), "{refused:?}");
    let leader = fixture.leader(1).await?;
    leader.assign(fixture.bound_sources(1, MetaStage::MetaNone)).await?;
    leader.wait_for_stage(Stage::Finished).await?;
    assert_eq!(fixture.target.rows("SELECT id FROM shop.k").await?.len(), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_are_copied_without_replication_privileges_from_mariadb_to_80() -> Result<()> {
    copied_without_replication_privileges(pairs::MARIADB_TO_80).await
}

/// A row that exceeds the target's `max_allowed_packet` pauses the load instead of restarting it forever. A
/// row that only fits into a request of its own is copied.
#[tokio::test(flavor = "multi_thread")]
async fn a_row_too_large_for_a_packet_stops_the_load() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MySql, Flavor::MariaDb, true).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.k (id INT PRIMARY KEY, v LONGTEXT)",
            "INSERT INTO shop.k VALUES (1, REPEAT('a', 500000)), (2, REPEAT('b', 1800000)), (3, 'c')",
        ])
        .await?;
    fixture.target.run(&["SET GLOBAL max_allowed_packet = 2097152"]).await?;
    fixture.load_first();
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    assert_same_rows(
        &fixture,
        "SELECT id, LENGTH(v), SHA2(v, 256) FROM shop.k",
        "SELECT id, LENGTH(v), SHA2(v, 256) FROM shop.k",
    )
    .await?;
    drop(leader);

    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.k (id INT PRIMARY KEY, v LONGTEXT)",
            "INSERT INTO shop.k VALUES (2, REPEAT('b', 3000000))",
        ])
        .await?;
    fixture.target.run(&["SET GLOBAL max_allowed_packet = 2097152"]).await?;
    fixture.load_first();
    let leader = fixture.leader(1).await?;
    leader.assign(fixture.bound_sources(1, MetaStage::MetaNone)).await?;
    let seen = leader.wait_for_subtask("the row is rejected", TIMEOUT, |s| !s.errors.is_empty()).await?;
    assert_eq!(seen.stage(), Stage::Paused);
    let message = &seen.errors[0].message;
    assert!(
        message.contains("a row of `shop`.`k` is") && message.contains("max_allowed_packet of 2097152"),
        "{message}"
    );
    Ok(())
}

/// The task uses the column names from the time of the load, even if the worker dies before it reads the
/// binlog and the source renames the columns afterwards.
#[tokio::test(flavor = "multi_thread")]
async fn loaded_definitions_survive_a_crash_before_the_sync_starts() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY, a INT, b INT)",
            "INSERT INTO shop.t VALUES (1, 10, 20)",
        ])
        .await?;
    fixture.worker().kill9()?;
    fixture.enable_failpoints = true;
    fixture.start_worker()?;
    fixture.load_first();
    fixture.hold("after_begin")?;
    let leader = fixture.leader(1).await?;
    leader.assign(fixture.bound_sources(1, MetaStage::MetaNone)).await?;
    fixture.kill_at("after_begin").await?;
    drop(leader);
    fixture
        .source
        .run(&[
            "INSERT INTO shop.t VALUES (2, 11, 21)",
            "ALTER TABLE shop.t CHANGE a x INT",
            "ALTER TABLE shop.t CHANGE b a INT",
            "ALTER TABLE shop.t CHANGE x b INT",
            "INSERT INTO shop.t VALUES (3, 12, 22)",
        ])
        .await?;
    let _leader = fixture.start_sync(2, 2, MetaStage::MetaCreated).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT id, a, b FROM shop.t", "SELECT id, a, b FROM shop.t").await
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn an_interrupted_load_resumes_from_mariadb_to_mariadb() -> Result<()> {
        assert_interrupted_load_resumes(pairs::MARIADB_TO_MARIADB).await
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn an_interrupted_load_resumes_from_mysql_57_to_84() -> Result<()> {
        assert_interrupted_load_resumes(pairs::MYSQL_57_TO_84).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn tables_are_copied_without_replication_privileges_from_mysql_84_to_80() -> Result<()> {
        copied_without_replication_privileges(pairs::MYSQL_84_TO_80).await
    }
}
