//! Validation reports no errors for a correct target, whatever the workload on the source.
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use anyhow::{Context, Result};
use dm_proto::worker::{MetaStage, Stage, ValidationReport};
use dm_tests::{Flavor, Pair, Server, pairs, wait_until};
use mysql_async::prelude::Queryable;

use crate::{
    harness::{column_type_tables::supported_tables, fixture::WorkerFixture},
    rows::column_types::{change_statements, create_statements, insert_statements, run_non_strict},
    validator::validation::{
        VALIDATION_TIMEOUT, configure_validator, validation_report, wait_for_row_errors, wait_until_validated,
    },
};

fn assert_no_errors(report: &ValidationReport) {
    assert_eq!((report.errors_new, &report.error), (0, &None), "{report:?}");
    let troubled: Vec<_> = report.tables.iter().filter(|t| !t.message.is_empty()).collect();
    assert!(troubled.is_empty(), "{troubled:?}");
}

/// Validates under a workload with hot rows, key changes, short-lived rows, cascades and a concurrent ALTER.
async fn validate_busy_source((source, target): Pair) -> Result<()> {
    let mut fixture = WorkerFixture::start(source, target, true).await?;
    configure_validator(&mut fixture, "full");
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY, n INT, v VARCHAR(20), flip INT)",
            "INSERT INTO shop.t SELECT 0, 0, 'hot', 0",
            "INSERT INTO shop.t SELECT id + 1, 0, 'hot', 0 FROM shop.t",
            "CREATE TABLE shop.p (id INT PRIMARY KEY)",
            "CREATE TABLE shop.c (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES shop.p (id) ON DELETE CASCADE)",
        ])
        .await?;
    let stop = Arc::new(AtomicBool::new(false));
    let mut writers = Vec::new();
    for writer in 0..3 {
        let (mut conn, stop) = (fixture.source.conn().await?, Arc::clone(&stop));
        writers.push(tokio::spawn(async move {
            let mut n = 0_u64;
            let mut pace = crate::harness::pace::per_second(80);
            while !stop.load(Ordering::Relaxed) {
                pace.tick().await;
                n += 1;
                let key = 1000 * (writer + 1) + n % 50;
                let statements = match writer {
                    // `flip` alternates between two values, so a read on either server may see either value.
                    0 => vec!["UPDATE shop.t SET n = n + 1, flip = 1 - flip WHERE id < 2".to_owned()],
                    1 => vec![
                        format!("REPLACE INTO shop.t (id, n, v, flip) VALUES ({key}, {n}, 'x', 0)"),
                        format!("UPDATE shop.t SET id = id + 100000 WHERE id = {key}"),
                        format!("DELETE FROM shop.t WHERE id = {key} + 100000"),
                    ],
                    _ => vec![
                        format!("REPLACE INTO shop.p VALUES ({key})"),
                        format!("REPLACE INTO shop.c VALUES ({key}, {key})"),
                        format!("DELETE FROM shop.p WHERE id = {key}"),
                    ],
                };
                for sql in statements {
                    conn.query_drop(sql).await?;
                }
            }
            conn.disconnect().await?;
            anyhow::Ok(n)
        }));
    }
    let processed = |r: &ValidationReport| r.processed.map_or(0, |c| c.inserted + c.updated + c.deleted);
    leader
        .wait_for_subtask("many changes are compared", VALIDATION_TIMEOUT, |s| {
            processed(&validation_report(s)) > 3000
        })
        .await?;
    fixture.source.run(&["ALTER TABLE shop.t ADD COLUMN later INT NOT NULL DEFAULT 7 AFTER n"]).await?;
    let now = processed(&validation_report(
        &leader.wait_for_subtask("a report", VALIDATION_TIMEOUT, |_| true).await?,
    ));
    leader
        .wait_for_subtask("many more are compared", VALIDATION_TIMEOUT, |s| {
            processed(&validation_report(s)) > now + 3000
        })
        .await?;

    // The hot row changes constantly, but the column that is modified on the target stays wrong.
    fixture.target.run(&["UPDATE shop.t SET v = 'cold' WHERE id = 1"]).await?;
    let found = wait_for_row_errors(&leader, 1).await?;
    assert!(
        found.rows[0].target_data.contains("cold") && found.rows[0].source_data.contains("hot"),
        "{found:?}"
    );
    fixture.target.run(&["UPDATE shop.t SET v = 'hot' WHERE id = 1"]).await?;

    stop.store(true, Ordering::Relaxed);
    for writer in writers {
        assert!(writer.await?? > 0);
    }
    let done = wait_until_validated(&fixture, &leader).await?;
    assert_eq!(done.errors_new, 1, "{done:?}");
    assert_eq!(done.pending.unwrap_or_default(), Default::default());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_source_causes_no_false_alarm_from_mariadb_to_mariadb() -> Result<()> {
    validate_busy_source(pairs::MARIADB_TO_MARIADB).await
}

/// Asserts that the validator treats correctly replicated values of every type as equal.
async fn validate_all_types((source, target): Pair) -> Result<()> {
    let mut fixture = WorkerFixture::start(source, target, true).await?;
    configure_validator(&mut fixture, "full");
    let all = supported_tables((source, target));
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    run_non_strict(&fixture.source, &["CREATE DATABASE fid CHARACTER SET utf8mb4".to_owned()]).await?;
    run_non_strict(&fixture.source, &create_statements(&all, "")).await?;
    run_non_strict(&fixture.source, &insert_statements(&all, "", 0)).await?;
    run_non_strict(&fixture.source, &change_statements(&all, "", 0)).await?;
    run_non_strict(&fixture.source, &insert_statements(&all, "", 100)).await?;
    let mut done = wait_until_validated(&fixture, &leader).await?;
    let keyed = done.tables.iter().filter(|t| t.source.starts_with("`fid`.`k_") && !t.stopped).count();
    assert_eq!(keyed, all.len(), "{:?}", done.tables);
    done.tables.retain(|t| !t.source.starts_with("`fid`.`n_"));
    assert_no_errors(&done);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn all_types_are_equal_from_mysql_80_to_84() -> Result<()> {
    validate_all_types(pairs::MYSQL_80_TO_84).await
}

#[tokio::test(flavor = "multi_thread")]
async fn all_types_are_equal_from_mariadb_to_mariadb() -> Result<()> {
    validate_all_types(pairs::MARIADB_TO_MARIADB).await
}

/// Rows of compressed and XA transactions are compared once they are committed.
#[tokio::test(flavor = "multi_thread")]
async fn compressed_and_xa_transactions_are_validated() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MySql, Flavor::MySql, true).await?;
    configure_validator(&mut fixture, "full");
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    let table = ["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY, v INT, w INT)"];
    fixture.source.run(&table).await?;
    let mut conn = fixture.source.conn().await?;
    for sql in [
        "SET binlog_transaction_compression = ON",
        "INSERT INTO shop.t VALUES (1, 1, 1), (2, 2, 2)",
        "XA START 'x'",
        "INSERT INTO shop.t VALUES (3, 3, 3)",
        "XA END 'x'",
        "XA PREPARE 'x'",
    ] {
        conn.query_drop(sql).await.context(sql)?;
    }
    conn.disconnect().await?;
    let inserted = |r: &ValidationReport| r.processed.map_or(0, |c| c.inserted);
    leader
        .wait_for_subtask("compressed rows are compared", VALIDATION_TIMEOUT, |s| {
            inserted(&validation_report(s)) >= 2
        })
        .await?;
    fixture.source.run(&["XA COMMIT 'x'"]).await?;
    let done = wait_until_validated(&fixture, &leader).await?;
    assert_no_errors(&done);
    fixture.target.run(&["UPDATE shop.t SET v = 9"]).await?;
    fixture.source.run(&["SET binlog_transaction_compression = ON", "UPDATE shop.t SET w = 9"]).await?;
    wait_for_row_errors(&leader, 3).await.map(drop)
}

/// The validation closes its connections during the pause, and resumes without an error.
#[tokio::test(flavor = "multi_thread")]
async fn pausing_a_task_pauses_its_validation() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, false).await?;
    configure_validator(&mut fixture, "full");
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY, v INT)"]).await?;
    wait_until_validated(&fixture, &leader).await?;
    fixture.pause(&leader).await?;
    wait_until(VALIDATION_TIMEOUT, "the worker to close all its connections", || async {
        let sql = "SELECT COUNT(*) FROM information_schema.processlist WHERE command <> 'Daemon' AND id <> CONNECTION_ID() \
                   AND user NOT IN ('system user', 'event_scheduler')";
        let mut open = 0;
        for database in [&fixture.source, &fixture.target] {
            let mut conn = database.conn().await?;
            open += conn.query_first::<i64, _>(sql).await?.unwrap_or(1);
            conn.disconnect().await?;
        }
        Ok(open == 0)
    })
    .await?;
    fixture.source.run(&["INSERT INTO shop.t VALUES (1, 1), (2, 2)"]).await?;
    fixture.resume(&leader).await?;
    leader.wait_for_stage(Stage::Running).await?;
    let done = wait_until_validated(&fixture, &leader).await?;
    assert_no_errors(&done);
    assert!(done.processed.unwrap_or_default().inserted >= 2);
    Ok(())
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_busy_source_causes_no_false_alarm_from_mysql_84_to_80() -> Result<()> {
        validate_busy_source(pairs::MYSQL_84_TO_80).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn all_types_are_equal_from_mysql_57_to_80() -> Result<()> {
        validate_all_types(pairs::MYSQL_57_TO_80).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn all_types_of_mysql_97_are_equal() -> Result<()> {
        validate_all_types((Server::MySql97, Server::MySql97)).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn all_types_are_equal_from_mysql_80_to_mariadb() -> Result<()> {
        validate_all_types(pairs::MYSQL_80_TO_MARIADB).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn all_types_are_equal_from_mariadb_to_80() -> Result<()> {
        validate_all_types(pairs::MARIADB_TO_80).await
    }
}
