//! Tables without a key.
use anyhow::Result;
use dm_proto::worker::Stage;
use dm_tests::{Pair, Server, pairs};

use super::{FALLBACK, assert_applied_at_once, counter, on_pairs, start_strict};

/// Each row of the table has identical copies, and others that are equal only by the collation.
async fn a_batch_costs_one_scan_and_keeps_identical_rows(pair: Pair) -> Result<()> {
    const ROWS: u64 = 30_000;
    let (fixture, _leader) = start_strict(pair).await?;
    let values = "i % 1000, ELT(i % 3, 'a', 'A'), i % 7 * 1e-9";
    let fill = format!("INSERT INTO shop.t SELECT {values} FROM tools.numbers WHERE i < {ROWS}");
    fixture.source.run(&["CREATE TABLE shop.t (n INT, s VARCHAR(9), d DOUBLE)", &fill]).await?;
    fixture.wait_caught_up().await?;
    // A wider column makes the task count the warnings of each statement.
    fixture.target.run(&["ALTER TABLE shop.t MODIFY s VARCHAR(20)"]).await?;
    for change in [
        "DELETE FROM shop.t WHERE RAND(1) < 0.1",
        "UPDATE shop.t SET n = 1000 + RAND(2) * 9000, s = CONCAT(s, n), d = RAND(3) WHERE RAND(4) < 0.1",
        "UPDATE shop.t SET n = -1, s = 'a', d = 0 WHERE RAND(5) < 0.1",
        "UPDATE shop.t SET d = RAND(6) WHERE n = -1 LIMIT 1000",
        "DELETE FROM shop.t WHERE n = -1 AND d = 0 LIMIT 1000",
    ] {
        let before = counter(&fixture, "Handler_read_rnd_next").await?;
        fixture.source.run(&[change]).await?;
        let read = counter(&fixture, "Handler_read_rnd_next").await? - before;
        assert!(read < 2 * ROWS, "{change}: {read} rows were read");
        assert_applied_at_once(&fixture, "shop").await?;
    }
    assert!(!std::fs::read_to_string(fixture.log_path())?.contains("the target warned"));
    Ok(())
}
on_pairs!(a_batch_costs_one_scan_and_keeps_identical_rows: into_84 = MYSQL_80_TO_84);

async fn an_index_replaces_the_scan(pair: Pair) -> Result<()> {
    let (fixture, _leader) = start_strict(pair).await?;
    let fill = "INSERT INTO shop.t SELECT CONCAT(IF(i % 2, 'a', 'A'), i DIV 20), NULLIF(i % 3, 0), 0 FROM tools.numbers";
    fixture.source.run(&["CREATE TABLE shop.t (s VARCHAR(9), n INT, v INT, KEY (s, n))", fill]).await?;
    fixture.wait_caught_up().await?;
    fixture.target.run(&["ANALYZE TABLE shop.t"]).await?;
    for change in [
        "DELETE FROM shop.t WHERE s = 'a1999' LIMIT 1",
        "DELETE FROM shop.t WHERE s LIKE 'a198_' AND RAND(1) < 0.5",
        // The server finds all rows before it changes the index that it reads.
        "UPDATE shop.t SET s = CONCAT('b', s), v = RAND(2) * 1000 WHERE s LIKE 'a197_' AND RAND(3) < 0.5",
        "UPDATE shop.t SET v = 1 WHERE CAST(s AS BINARY) = 'a1960'",
    ] {
        let before = counter(&fixture, "Handler_read_rnd_next").await?;
        fixture.source.run(&[change]).await?;
        let read = counter(&fixture, "Handler_read_rnd_next").await? - before;
        assert!(read < 30_000, "{change}: {read} rows were read");
    }
    assert_applied_at_once(&fixture, "shop").await
}
on_pairs!(an_index_replaces_the_scan: into_mariadb = MARIADB_TO_MARIADB);

#[tokio::test(flavor = "multi_thread")]
async fn a_surplus_copy_does_not_hide_a_missing_row() -> Result<()> {
    let (fixture, leader) = start_strict(pairs::MARIADB_TO_MARIADB).await?;
    fixture
        .source
        .run(&["CREATE TABLE shop.t (n INT)", "INSERT INTO shop.t SELECT i FROM tools.digits"])
        .await?;
    fixture.wait_caught_up().await?;
    fixture.target.run(&["UPDATE shop.t SET n = 1 WHERE n = 2"]).await?;
    fixture.source.run(&["DELETE FROM shop.t WHERE n < 100"]).await?;
    let report = leader.wait_for_stage(Stage::Paused).await?;
    assert!(report.errors[0].message.contains("`shop`.`t`"), "{:?}", report.errors);
    assert_eq!(fixture.target.rows("SELECT COUNT(*) FROM shop.t").await?, ["'200'"]);
    Ok(())
}

/// A load from MySQL 5.7 stores `1.0` as `1`, which only a statement for one row tolerates.
#[tokio::test(flavor = "multi_thread")]
async fn a_scan_that_misses_a_row_is_repeated_row_by_row() -> Result<()> {
    let (fixture, _leader) = start_strict(pairs::MYSQL_80_TO_84).await?;
    let fill = "INSERT INTO shop.t SELECT i, '[1.0]' FROM tools.digits";
    fixture.source.run(&["CREATE TABLE shop.t (n INT, doc JSON)", fill]).await?;
    fixture.wait_caught_up().await?;
    fixture.target.run(&["DELETE FROM shop.t WHERE n = 50", "INSERT INTO shop.t VALUES (50, '[1]')"]).await?;
    fixture.source.run(&["BEGIN", fill, "DELETE FROM shop.t WHERE n < 100", "COMMIT"]).await?;
    fixture.wait_caught_up().await?;
    assert!(fixture.compare(&["shop"]).await?.is_equal());
    let log = std::fs::read_to_string(fixture.log_path())?;
    assert!(
        log.contains(FALLBACK) && !log.contains("closing all connections to the target after an error"),
        "{log}"
    );
    Ok(())
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_oldest_and_newest_servers_scan_alike() -> Result<()> {
        for server in [Server::MySql97, Server::MariaDb105, Server::MariaDb118] {
            a_batch_costs_one_scan_and_keeps_identical_rows((server, server)).await?;
            an_index_replaces_the_scan((server, server)).await?;
        }
        Ok(())
    }

    on_pairs!(a_batch_costs_one_scan_and_keeps_identical_rows: into_57 = MYSQL_80_TO_57, into_mariadb = MARIADB_TO_MARIADB);

    on_pairs!(an_index_replaces_the_scan: into_57 = MYSQL_80_TO_57, into_84 = MYSQL_80_TO_84);
}
