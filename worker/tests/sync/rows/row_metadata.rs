//! With `binlog_row_metadata=FULL`, the table metadata in the events takes precedence.
use std::time::Duration;

use anyhow::Result;
use dm_proto::worker::{MetaStage, Stage};
use dm_tests::{DatabaseOptions, Flavor};

use crate::harness::fixture::WorkerFixture;

const TIMEOUT: Duration = Duration::from_secs(60);

const ROWS: &str = "INSERT INTO shop.t VALUES \
    (1, 250, -3, 'größe', 'b', 'x,z', 1.25, '2024-02-29 10:00:00.125', x'00ff', 'text'), \
    (2, 0, 3, NULL, 'a', '', NULL, NULL, NULL, NULL)";

/// Creates a fixture whose table has been dropped on the source. On the target, the columns are wider and
/// reordered, and the ENUM and SET members are reordered.
async fn dropped_table_fixture(flavor: Flavor, metadata: &str) -> Result<WorkerFixture> {
    let options = DatabaseOptions::default().line(format!("binlog-row-metadata={metadata}"));
    let mut fixture = WorkerFixture::start_with(flavor, options, Flavor::MariaDb).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT UNSIGNED PRIMARY KEY, u TINYINT UNSIGNED NOT NULL, i TINYINT, w VARCHAR(20) CHARACTER SET latin1, \
             e ENUM('a','b','c'), s SET('x','y','z'), d DECIMAL(5,2), at DATETIME(3), b VARBINARY(9), t TEXT CHARACTER SET utf8mb4)",
        ])
        .await?;
    fixture
        .target
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (t TEXT CHARACTER SET utf8mb4, more INT DEFAULT 5, i SMALLINT, u INT UNSIGNED, id BIGINT PRIMARY KEY, \
             w VARCHAR(30) CHARACTER SET utf8mb4, s SET('z','y','x','v'), e ENUM('c','b','a'), d DECIMAL(9,3), at DATETIME(3), \
             b VARBINARY(20)) ENGINE=InnoDB",
        ])
        .await?;
    fixture.mark_start().await?;
    fixture
        .source
        .run(&[
            ROWS,
            "UPDATE shop.t SET e = 'c' WHERE id = 2",
            "SET sql_log_bin = 0",
            // The DROP is not written to the binlog.
            "DROP TABLE shop.t",
        ])
        .await?;
    Ok(fixture)
}

async fn assert_definition_built_from_events(flavor: Flavor) -> Result<()> {
    let fixture = dropped_table_fixture(flavor, "FULL").await?;
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.wait_caught_up().await?;
    let sql = "SELECT id, u, i, w, e, s + 0, d, at, HEX(b), t, more FROM shop.t";
    let found = fixture.target.rows(sql).await?;
    assert_eq!(found.len(), 2);
    assert!(
        found[0].starts_with("'1', '250', '-3', 'gr\\xc3\\xb6\\xc3\\x9fe', 'b', '5', '1.250'"),
        "{found:?}"
    );
    assert!(
        found[0].contains("2024-02-29 10:00:00.125") && found[0].contains("'00FF', 'text', '5'"),
        "{found:?}"
    );
    assert!(found[1].starts_with("'2', '0', '3', Null, 'c', '0', Null, Null, Null, Null"), "{found:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_dropped_on_mysql_is_defined_by_its_events() -> Result<()> {
    assert_definition_built_from_events(Flavor::MySql).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_dropped_on_mariadb_is_defined_by_its_events() -> Result<()> {
    assert_definition_built_from_events(Flavor::MariaDb).await
}

/// Without column names in the events, the values cannot be mapped to columns.
#[tokio::test(flavor = "multi_thread")]
async fn without_names_the_task_stops() -> Result<()> {
    let fixture = dropped_table_fixture(Flavor::MySql, "MINIMAL").await?;
    let leader = fixture.leader(1).await?;
    leader.assign(fixture.bound_sources(1, MetaStage::MetaNone)).await?;
    let seen = leader.wait_for_subtask("the task stops", TIMEOUT, |s| !s.errors.is_empty()).await?;
    assert!(seen.errors[0].message.contains("does not match its row events"), "{:?}", seen.errors);
    assert!(fixture.target.rows("SELECT id FROM shop.t").await?.is_empty());
    Ok(())
}

/// The ENUM members were reordered on both servers after the rows were logged with the old indexes.
#[tokio::test(flavor = "multi_thread")]
async fn enum_members_are_taken_from_the_events() -> Result<()> {
    let options = DatabaseOptions::default().line("binlog-row-metadata=FULL");
    let mut fixture = WorkerFixture::start_with(Flavor::MySql, options, Flavor::MariaDb).await?;
    fixture
        .source
        .run(&["CREATE DATABASE shop", "CREATE TABLE shop.e (id INT PRIMARY KEY, e ENUM('a','b'))"])
        .await?;
    fixture
        .target
        .run(&["CREATE DATABASE shop", "CREATE TABLE shop.e (id INT PRIMARY KEY, e ENUM('b','a'))"])
        .await?;
    fixture.mark_start().await?;
    let change = "ALTER TABLE shop.e MODIFY e ENUM('b','a')";
    fixture
        .source
        .run(&["INSERT INTO shop.e VALUES (1, 'a'), (2, 'b')", "SET sql_log_bin = 0", change])
        .await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.wait_caught_up().await?;
    assert_eq!(fixture.target.rows("SELECT id, e FROM shop.e").await?, ["'1', 'a'", "'2', 'b'"]);
    leader.wait_for_stage(Stage::Running).await?;
    Ok(())
}
