//! Safe mode replays changes that the target already has.
use std::time::Duration;

use anyhow::Result;
use dm_proto::worker::MetaStage;
use dm_tests::Flavor;

use crate::harness::{
    fixture::{WorkerFixture, assert_same_rows},
    leader::Leader,
};

const TIMEOUT: Duration = Duration::from_secs(60);

const TABLES: &[&str] = &[
    "CREATE DATABASE shop",
    "CREATE TABLE shop.t (id INT PRIMARY KEY, u INT UNIQUE, v VARCHAR(20))",
    "CREATE TABLE shop.nokey (v INT)",
];

/// Changes that move, reuse and delete key values. Every intermediate state differs from the final state.
const CHANGES: &[&str] = &[
    "INSERT INTO shop.t VALUES (1, 10, 'a'), (2, 20, 'b'), (3, 30, 'c'), (4, 40, 'd')",
    "UPDATE shop.t SET v = 'e' WHERE id = 1",
    "UPDATE shop.t SET id = 5 WHERE id = 2",
    "DELETE FROM shop.t WHERE id = 3",
    "UPDATE shop.t SET u = 30 WHERE id = 4",
    "INSERT INTO shop.t VALUES (2, 40, 'f')",
    "UPDATE shop.t SET u = NULL WHERE id = 5",
    "INSERT INTO shop.t VALUES (3, 20, 'g')",
    "DELETE FROM shop.t WHERE id = 1",
];

/// Applies `CHANGES` to both servers, and configures a task that starts before them with the given syncer
/// settings.
async fn overlapping_fixture(flavor: Flavor, target: Flavor, syncer: &str) -> Result<WorkerFixture> {
    let mut fixture = WorkerFixture::start(flavor, target, true).await?;
    fixture.source.run(TABLES).await?;
    fixture.target.run(TABLES).await?;
    fixture.mark_start().await?;
    fixture.source.run(CHANGES).await?;
    fixture.target.run(CHANGES).await?;
    fixture.set_rules("    syncer-config-name: s\n", &format!("syncers:\n  s:\n    {syncer}\n"));
    Ok(fixture)
}

/// Covers binary keys, prefix keys and text keys that are not UTF-8.
#[tokio::test(flavor = "multi_thread")]
async fn rows_are_found_by_binary_keys() -> Result<()> {
    let tables = &[
        "CREATE DATABASE shop",
        "CREATE TABLE shop.fixed (k BINARY(4) PRIMARY KEY, v INT)",
        "CREATE TABLE shop.bytes (k VARBINARY(9) PRIMARY KEY, v INT)",
        "CREATE TABLE shop.begins (k BLOB NOT NULL, v INT, PRIMARY KEY (k(3)))",
        "CREATE TABLE shop.gbk (k VARCHAR(9) CHARACTER SET gbk PRIMARY KEY, v INT)",
    ];
    // 0x815C is one character in gbk, whose second byte is a backslash.
    let keys = [
        ("fixed", "00FF", "5C27"),
        ("bytes", "00FF27", "FF00"),
        ("begins", "FF0027AA", "5C0000"),
        ("gbk", "815C", "B0A1"),
    ];
    let changes: Vec<String> = keys
        .iter()
        .flat_map(|(table, one, two)| {
            [
                format!("INSERT INTO shop.{table} VALUES (X'{one}', 1), (X'{two}', 2), ('c', 3)"),
                format!("UPDATE shop.{table} SET v = v + 10"),
                format!("DELETE FROM shop.{table} WHERE v = 11"),
                format!("UPDATE shop.{table} SET k = X'{one}' WHERE v = 12"),
                format!("UPDATE shop.{table} SET k = X'{two}', v = 14 WHERE v = 13"),
            ]
        })
        .collect();
    let changes: Vec<&str> = changes.iter().map(String::as_str).collect();
    for (flavor, target, safe) in
        [(Flavor::MySql, Flavor::MariaDb, true), (Flavor::MariaDb, Flavor::MySql, false)]
    {
        let mut fixture = WorkerFixture::start(flavor, target, true).await?;
        fixture.source.run(tables).await?;
        fixture.target.run(tables).await?;
        fixture.mark_start().await?;
        fixture.source.run(&changes).await?;
        if safe {
            fixture.target.run(&changes).await?;
            // A prefix does not identify a row, so safe mode does not apply to this table.
            fixture.target.run(&["TRUNCATE TABLE shop.begins"]).await?;
        }
        let syncer = format!("syncers:\n  s:\n    safe-mode: {safe}\n    strict: true\n");
        fixture.set_rules("    syncer-config-name: s\n", &syncer);
        let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
        fixture.wait_caught_up().await?;
        for (table, ..) in keys {
            let sql = format!("SELECT HEX(k), v FROM shop.{table}");
            assert_same_rows(&fixture, &sql, &sql).await?;
        }
    }
    Ok(())
}

/// Negative control: the same changes fail without safe mode.
#[tokio::test(flavor = "multi_thread")]
async fn replayed_changes_stop_the_task_without_safe_mode() -> Result<()> {
    let fixture = overlapping_fixture(Flavor::MariaDb, Flavor::MariaDb, "safe-mode: false").await?;
    let leader = fixture.leader(1).await?;
    leader.assign(fixture.bound_sources(1, MetaStage::MetaNone)).await?;
    let seen = leader.wait_for_subtask("a duplicate key", TIMEOUT, |s| !s.errors.is_empty()).await?;
    assert!(format!("{:?}", seen.errors).contains("1062"), "{seen:?}");
    Ok(())
}

/// Without a key, a row cannot be identified. The change is applied unmodified, once, and a warning is
/// logged.
#[tokio::test(flavor = "multi_thread")]
async fn safe_mode_does_not_apply_to_a_keyless_table() -> Result<()> {
    let fixture = overlapping_fixture(Flavor::MySql, Flavor::MariaDb, "safe-mode: true").await?;
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&["INSERT INTO shop.nokey VALUES (1), (1)", "DELETE FROM shop.nokey LIMIT 1"]).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.nokey", "SELECT * FROM shop.nokey").await?;
    assert!(
        std::fs::read_to_string(fixture.log_path())?
            .contains("safe mode has no effect on a table without a key")
    );
    Ok(())
}

/// Replacing a parent row does not affect its children. A change of its key is rejected if the source does
/// not log cascades.
#[tokio::test(flavor = "multi_thread")]
async fn a_parent_is_replaced_without_its_children() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    let tables = &[
        "CREATE DATABASE shop",
        "CREATE TABLE shop.p (id INT PRIMARY KEY, v INT)",
        "CREATE TABLE shop.c (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES shop.p (id) \
         ON DELETE CASCADE ON UPDATE CASCADE)",
    ];
    fixture.source.run(tables).await?;
    fixture.target.run(tables).await?;
    fixture.mark_start().await?;
    let changes = &[
        "INSERT INTO shop.p VALUES (1, 1), (2, 2)",
        "INSERT INTO shop.c VALUES (1, 1), (2, 2)",
        "UPDATE shop.p SET v = 3 WHERE id = 1",
        "DELETE FROM shop.p WHERE id = 2",
    ];
    fixture.source.run(changes).await?;
    fixture.target.run(changes).await?;
    fixture.set_rules("    syncer-config-name: s\n", "syncers:\n  s:\n    safe-mode: true\n");
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.wait_caught_up().await?;
    for table in ["SELECT * FROM shop.p", "SELECT * FROM shop.c"] {
        assert_same_rows(&fixture, table, table).await?;
    }
    fixture.source.run(&["UPDATE shop.p SET id = 9 WHERE id = 1"]).await?;
    let seen =
        leader.wait_for_subtask("the key change stops the task", TIMEOUT, |s| !s.errors.is_empty()).await?;
    assert_eq!(seen.errors[0].code, 51023, "{seen:?}");
    Ok(())
}

async fn replay_with_foreign_key_checks(flavor: Flavor) -> Result<()> {
    let mut fixture = WorkerFixture::start(flavor, Flavor::MariaDb, true).await?;
    let tables = &[
        "CREATE DATABASE shop",
        "CREATE TABLE shop.p (id INT PRIMARY KEY, u INT UNIQUE, v INT)",
        "CREATE TABLE shop.c (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES shop.p (id) ON DELETE CASCADE)",
        "CREATE TABLE shop.r (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES shop.p (id))",
    ];
    fixture.source.run(tables).await?;
    fixture.target.run(tables).await?;
    fixture.mark_start().await?;
    fixture.target_lines = "  session: {foreign_key_checks: 1}\n";
    fixture.set_rules("    syncer-config-name: s\n", "syncers:\n  s:\n    safe-mode: true\n");
    let changes = &[
        "INSERT INTO shop.p VALUES (1, 1, 1), (2, 2, 2), (3, 3, 3)",
        "INSERT INTO shop.c VALUES (1, 1), (2, 2), (3, 3)",
        "INSERT INTO shop.r VALUES (1, 1), (3, 3)",
        "UPDATE shop.p SET v = 10",
        "UPDATE shop.p SET u = 30 WHERE id = 3",
        "UPDATE shop.c SET p = 1 WHERE id = 3",
        "DELETE FROM shop.p WHERE id = 2",
    ];
    fixture.source.run(changes).await?;
    fixture.target.run(changes).await?;
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.wait_caught_up().await?;
    fixture
        .source
        .run(&[
            "UPDATE shop.p SET v = 11",
            "DELETE FROM shop.r WHERE id = 3",
            "DELETE FROM shop.p WHERE id = 3",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    for table in ["SELECT * FROM shop.p", "SELECT * FROM shop.c", "SELECT * FROM shop.r"] {
        assert_same_rows(&fixture, table, table).await?;
    }
    Ok(())
}

/// With `foreign_key_checks` on, replaying a parent row neither deletes its children nor is blocked by them.
#[tokio::test(flavor = "multi_thread")]
async fn safe_mode_works_with_foreign_key_checks() -> Result<()> {
    replay_with_foreign_key_checks(Flavor::MariaDb).await
}

/// Starts a safe mode task that replays a change whose row image omits a column.
async fn replay_partial_image(broken: &'static str) -> Result<(WorkerFixture, Leader)> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    if !broken.is_empty() {
        fixture.worker().kill9()?;
        fixture.broken = broken;
        fixture.start_worker()?;
    }
    let before = [
        "CREATE DATABASE shop",
        "CREATE TABLE shop.b (id INT PRIMARY KEY, v INT, b BLOB)",
        "INSERT INTO shop.b VALUES (1, 1, 'kept')",
    ];
    let change = ["SET SESSION binlog_row_image = NOBLOB", "UPDATE shop.b SET v = 2"];
    fixture.source.run(&before).await?;
    fixture.target.run(&before).await?;
    fixture.mark_start().await?;
    fixture.source.run(&change).await?;
    fixture.target.run(&change).await?;
    fixture.set_rules("    syncer-config-name: s\n", "syncers:\n  s:\n    safe-mode: true\n");
    let leader = fixture.leader(1).await?;
    leader.assign(fixture.bound_sources(1, MetaStage::MetaNone)).await?;
    Ok((fixture, leader))
}

const BLOB_ROWS: &str = "SELECT * FROM shop.b";

/// A REPLACE would lose the value of the omitted column.
#[tokio::test(flavor = "multi_thread")]
async fn a_partial_row_image_stops_the_task() -> Result<()> {
    let (fixture, leader) = replay_partial_image("").await?;
    let seen = leader.wait_for_subtask("the task stops", TIMEOUT, |s| !s.errors.is_empty()).await?;
    assert_eq!(seen.errors[0].code, 11126, "{seen:?}");
    assert_same_rows(&fixture, BLOB_ROWS, BLOB_ROWS).await
}

/// Negative control for `a_partial_row_image_stops_the_task`.
#[tokio::test(flavor = "multi_thread")]
async fn replaying_a_partial_row_image_as_full_is_detected() -> Result<()> {
    let (fixture, _leader) = replay_partial_image("partial_replayed").await?;
    fixture.wait_caught_up().await?;
    let source = fixture.source.rows(BLOB_ROWS).await?;
    let target = fixture.target.rows(BLOB_ROWS).await?;
    assert_ne!(source, target, "the column should be lost");
    Ok(())
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn changes_that_the_target_has_already_end_in_the_same_rows() -> Result<()> {
        for (source, target) in [(Flavor::MySql, Flavor::MariaDb), (Flavor::MariaDb, Flavor::MySql)] {
            // A missing row must not pause the task either, even with `strict`.
            let fixture = overlapping_fixture(source, target, "safe-mode: true\n    strict: true").await?;
            let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
            fixture.wait_caught_up().await?;
            assert_same_rows(&fixture, "SELECT * FROM shop.t", "SELECT * FROM shop.t").await?;
            assert!(std::fs::read_to_string(fixture.log_path())?.contains("[\"safe mode\"]"));
        }
        Ok(())
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn replay_with_foreign_key_checks_on_mysql() -> Result<()> {
        replay_with_foreign_key_checks(Flavor::MySql).await
    }
}
