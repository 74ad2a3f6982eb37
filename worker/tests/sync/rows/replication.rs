//! Basic binlog replication: column types, DDL, rules, pause and resume.
use anyhow::Result;
use dm_proto::worker::{MetaStage, Stage, SyncProgress};
use dm_tests::{Flavor, Pair, pairs};

use crate::{
    harness::{
        common_types,
        fixture::{WorkerFixture, assert_same_rows},
        leader::Leader,
    },
    stream::source_changes::rotate_and_purge,
};

async fn replicate_all_types((source, target): Pair, gtid: bool) -> Result<()> {
    let fixture = WorkerFixture::start(source, target, gtid).await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&["CREATE DATABASE shop", common_types::TYPES]).await?;
    fixture.source.run(common_types::TYPE_ROWS).await?;
    write_keyless_rows(&fixture).await?;
    run_common_ddl(&fixture).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, common_types::TYPE_SELECT, common_types::TYPE_SELECT).await?;
    assert_same_rows(&fixture, "SELECT v, HEX(v), n FROM shop.nokey", "SELECT v, HEX(v), n FROM shop.nokey")
        .await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.d2", "SELECT * FROM shop.d2").await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.emptied", "SELECT * FROM shop.emptied").await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.copied", "SELECT * FROM shop.copied").await?;
    let done = |p: &SyncProgress| p.synced && p.total_rows > 20;
    let synced = leader
        .wait_for_subtask("synced", crate::harness::fixture::CATCH_UP_TIMEOUT, |s| {
            s.sync.as_ref().is_some_and(done)
        })
        .await?;
    let progress = synced.sync.unwrap();
    assert_eq!(progress.rows_missed, 0);
    assert!(progress.applied_binlog.starts_with('('), "{progress:?}");
    Ok(())
}

/// Writes duplicate rows, and different values that the collation treats as equal, to a table without a key.
async fn write_keyless_rows(fixture: &WorkerFixture) -> Result<()> {
    fixture
        .source
        .run(&[
            "CREATE TABLE shop.nokey (v VARCHAR(20) CHARACTER SET utf8mb4, n FLOAT)",
            "INSERT INTO shop.nokey VALUES ('a', 1.1), ('A', 1.1), ('é', 1.1), ('a', 1.1), ('e', NULL), (NULL, 0.1), (NULL, NULL), ('a', 1.1)",
            "DELETE FROM shop.nokey WHERE v = BINARY 'A'",
            "UPDATE shop.nokey SET n = 2.2 WHERE v = BINARY 'a' LIMIT 1",
            "DELETE FROM shop.nokey WHERE v = BINARY 'a' AND n > 2 LIMIT 1",
            "UPDATE shop.nokey SET v = 'x' WHERE v IS NULL",
        ])
        .await
}

async fn run_common_ddl(fixture: &WorkerFixture) -> Result<()> {
    fixture
        .source
        .run(&[
            "CREATE TABLE shop.d1 (id INT PRIMARY KEY, a INT, UNIQUE KEY ua (a))",
            "INSERT INTO shop.d1 VALUES (1, 10), (2, 20)",
            "ALTER TABLE shop.d1 ADD COLUMN b VARCHAR(10) DEFAULT 'new' AFTER id, DROP KEY ua",
            "INSERT INTO shop.d1 (id, b, a) VALUES (3, 'x', 10)",
            "RENAME TABLE shop.d1 TO shop.d2",
            "UPDATE shop.d2 SET b = 'renamed' WHERE id = 1",
            "CREATE INDEX ib ON shop.d2 (b)",
            "CREATE TABLE shop.emptied LIKE shop.d2",
            "INSERT INTO shop.emptied VALUES (1, 'a', 1)",
            "TRUNCATE TABLE shop.emptied",
            "INSERT INTO shop.emptied VALUES (2, 'b', 2)",
            "CREATE TABLE shop.copied (PRIMARY KEY (id)) AS SELECT id, b FROM shop.d2",
            "CREATE TEMPORARY TABLE shop.passing (id INT)",
            "FLUSH LOGS",
            "BEGIN",
            "SAVEPOINT s1",
            "INSERT INTO shop.copied VALUES (77, 'gone')",
            "ROLLBACK TO s1",
            "INSERT INTO shop.copied VALUES (78, 'kept')",
            "COMMIT",
            "CREATE TABLE shop.gone (id INT PRIMARY KEY)",
            "DROP TABLE shop.gone",
            "CREATE DATABASE passing",
            "DROP DATABASE passing",
        ])
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_to_mariadb_with_gtids() -> Result<()> {
    replicate_all_types(pairs::MARIADB_TO_MARIADB, true).await
}

const RESUMED_AT_POSITION_LOG: &str = "reading the binlog from the last applied position";

/// Resumes the task and waits until it has caught up. Returns how often the stream has resumed by file
/// position so far.
async fn resume_and_count_position_starts(fixture: &WorkerFixture, leader: &Leader) -> Result<usize> {
    fixture.resume(leader).await?;
    leader.wait_for_stage(Stage::Running).await?;
    fixture.wait_caught_up().await?;
    Ok(std::fs::read_to_string(fixture.log_path())?.matches(RESUMED_AT_POSITION_LOG).count())
}

/// Checks that a GTID stream resumes at the checkpoint's file position, which saves the source a search, and
/// uses GTIDs if that file was purged. A table without a key reveals any row that is applied twice.
async fn gtid_stream_resumes_at_position((source, target): Pair) -> Result<()> {
    let mut fixture = WorkerFixture::start(source, target, true).await?;
    let leader = fixture.replicate_keyless_table().await?;
    fixture.pause(&leader).await?;
    fixture.source.run(&["INSERT INTO shop.n VALUES (2), (2)"]).await?;
    assert_eq!(resume_and_count_position_starts(&fixture, &leader).await?, 1);
    fixture.pause(&leader).await?;
    rotate_and_purge(&fixture, "binlog.000002").await?;
    fixture.source.run(&["INSERT INTO shop.n VALUES (3)"]).await?;
    assert_eq!(resume_and_count_position_starts(&fixture, &leader).await?, 1);
    fixture.worker().kill9()?;
    drop(leader);
    fixture
        .source
        .run(&["INSERT INTO shop.n VALUES (4), (4)", "DELETE FROM shop.n WHERE v = 1 LIMIT 1"])
        .await?;
    fixture.start_worker()?;
    let _leader = fixture.start_sync(2, 2, MetaStage::MetaCreated).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.n", "SELECT * FROM shop.n").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_by_gtid_resumes_at_its_position_from_mariadb_to_mariadb() -> Result<()> {
    gtid_stream_resumes_at_position(pairs::MARIADB_TO_MARIADB).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_by_gtid_resumes_at_its_position_from_mysql_57_to_84() -> Result<()> {
    gtid_stream_resumes_at_position(pairs::MYSQL_57_TO_84).await
}

#[tokio::test(flavor = "multi_thread")]
async fn pause_and_resume_keep_every_row() -> Result<()> {
    let (fixture, leader) = WorkerFixture::start_replicating().await?;
    leader.update_subtask(|s| s.set_desired(Stage::Paused)).await?;
    let paused = leader.wait_for_stage(Stage::Paused).await?;
    assert!(paused.released && paused.errors.is_empty(), "{paused:?}");
    fixture
        .source
        .run(&["INSERT INTO shop.n VALUES (2), (2)", "DELETE FROM shop.n WHERE v = 1 LIMIT 1"])
        .await?;
    fixture.resume(&leader).await?;
    leader.wait_for_stage(Stage::Running).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.n", "SELECT * FROM shop.n").await
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_57_to_84_by_position() -> Result<()> {
        replicate_all_types(pairs::MYSQL_57_TO_84, false).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn filters_and_routes() -> Result<()> {
        let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
        fixture.set_rules(
            "    block-allow-list: only\n    route-rules: [move]\n",
            "block-allow-list:\n  only:\n    do-dbs: [shop, marker]\n    ignore-tables:\n      - {db-name: shop, tbl-name: secret*}\n\
             routes:\n  move:\n    schema-pattern: shop\n    table-pattern: o*\n    target-schema: archive\n    target-table: all_orders\n",
        );
        fixture.target.run(&["CREATE DATABASE archive"]).await?;
        let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
        fixture
            .source
            .run(&[
                "CREATE DATABASE shop",
                "CREATE DATABASE other",
                "CREATE TABLE shop.orders (id INT PRIMARY KEY, v INT)",
                "CREATE TABLE shop.secret_a (id INT PRIMARY KEY)",
                "CREATE TABLE shop.plain (id INT PRIMARY KEY)",
                "CREATE TABLE other.t (id INT PRIMARY KEY)",
                "BEGIN; INSERT INTO shop.orders VALUES (1, 1), (2, 2); INSERT INTO shop.secret_a VALUES (1); INSERT INTO \
                 shop.plain VALUES (7); INSERT INTO other.t VALUES (1); COMMIT",
                "ALTER TABLE shop.orders ADD COLUMN w INT",
                "UPDATE shop.orders SET w = v",
            ])
            .await?;
        fixture.wait_caught_up().await?;
        assert_same_rows(&fixture, "SELECT * FROM shop.orders", "SELECT * FROM archive.all_orders").await?;
        assert_same_rows(&fixture, "SELECT * FROM shop.plain", "SELECT * FROM shop.plain").await?;
        let hidden = "SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_NAME LIKE 'secret%' OR TABLE_SCHEMA = 'other' \
                      OR (TABLE_SCHEMA = 'shop' AND TABLE_NAME = 'orders')";
        assert!(fixture.target.rows(hidden).await?.is_empty());
        Ok(())
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_84_to_80_with_gtids() -> Result<()> {
        replicate_all_types(pairs::MYSQL_84_TO_80, true).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_80_to_mariadb_by_position() -> Result<()> {
        replicate_all_types(pairs::MYSQL_80_TO_MARIADB, false).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_to_80_by_position() -> Result<()> {
        replicate_all_types(pairs::MARIADB_TO_80, false).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_stream_by_gtid_resumes_at_its_position_from_mysql_84_to_80() -> Result<()> {
        gtid_stream_resumes_at_position(pairs::MYSQL_84_TO_80).await
    }
}
