//! Partial row images: `binlog_row_image` MINIMAL and NOBLOB.
use std::time::Duration;

use anyhow::Result;
use dm_proto::worker::{CheckRequest, MetaStage};
use dm_tests::{DatabaseOptions, Flavor};

use crate::harness::{
    fixture::{WorkerFixture, assert_same_rows, run_pre_check},
    leader::request_pre_check,
};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the definition of `shop.k` with these defaults, so that the target can have other defaults than
/// the source. The automatic timestamp must also come from the source.
fn create_table_sql(defaults: [&str; 3]) -> String {
    let [a, n, d] = defaults;
    format!(
        "CREATE TABLE shop.k (id INT PRIMARY KEY AUTO_INCREMENT, u INT UNIQUE, a VARCHAR(20) DEFAULT {a}, \
         n INT NOT NULL DEFAULT {n}, d DECIMAL(5,2) DEFAULT {d}, e ENUM('x','y') NOT NULL DEFAULT 'y', b TEXT, \
         at TIMESTAMP(3) NOT NULL DEFAULT CURRENT_TIMESTAMP(3) ON UPDATE CURRENT_TIMESTAMP(3), g INT AS (n + 1) STORED, \
         UNIQUE KEY pre (b(5)), UNIQUE KEY na (n, a)) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4"
    )
}

async fn start_fixture(flavor: Flavor, image: &str, gtid: bool) -> Result<WorkerFixture> {
    let options = DatabaseOptions { gtid, ..DatabaseOptions::default() };
    let options = options.line(format!("binlog-row-image={image}"));
    let mut fixture = WorkerFixture::start_with(flavor, options, Flavor::MariaDb).await?;
    let keyless = "CREATE TABLE shop.n (w INT, v INT DEFAULT 3, b TEXT)";
    fixture.source.run(&["CREATE DATABASE shop", &create_table_sql(["'x'", "7", "1.50"]), keyless]).await?;
    let other = "CREATE TABLE shop.n (w INT, v INT DEFAULT 9, b TEXT)";
    fixture
        .target
        .run(&["CREATE DATABASE shop", &create_table_sql(["'other'", "99", "NULL"]), other])
        .await?;
    fixture.mark_start().await?;
    Ok(fixture)
}

async fn replicate_partial_images(flavor: Flavor, image: &str, gtid: bool) -> Result<()> {
    let fixture = start_fixture(flavor, image, gtid).await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    let big = "x".repeat(3000);
    fixture
        .source
        .run(&[
            "INSERT INTO shop.k (u, n) VALUES (1, 11), (2, 12), (3, 13)",
            "INSERT INTO shop.k (u) VALUES (4)",
            &format!("INSERT INTO shop.k (u, a, b) VALUES (5, 'five', '5{big}')"),
            "INSERT INTO shop.k (b, d, n) VALUES ('only b', 2, 0)",
            "UPDATE shop.k SET n = 100 WHERE u = 1",
            "UPDATE shop.k SET a = NULL, b = 'changed' WHERE u = 5",
            // Unique values move between rows, within a transaction and across transactions.
            "UPDATE shop.k SET u = CASE u WHEN 1 THEN -2 ELSE -1 END WHERE u IN (1, 2)",
            "UPDATE shop.k SET u = -u WHERE u < 0",
            "DELETE FROM shop.k WHERE u = 3",
            "INSERT INTO shop.k (u, n, a) VALUES (3, 13, 'X')",
            "UPDATE shop.k SET id = id + 100 WHERE u = 4",
            "INSERT INTO shop.n (w) VALUES (1), (1), (2)",
            "INSERT INTO shop.n (w, b) VALUES (1, 'text')",
            "UPDATE shop.n SET v = 4 WHERE w = 1 LIMIT 1",
            "DELETE FROM shop.n WHERE w = 1 AND v = 3 LIMIT 1",
        ])
        .await?;
    for round in 0..100 {
        let (old, new) = (round + 1000, round + 1001);
        fixture
            .source
            .run(&[
                &format!("INSERT INTO shop.k (u, n, b) VALUES (77, {old}, 'mine {round}')"),
                &format!("UPDATE shop.k SET n = {new} + 5000 WHERE u = 77"),
                "DELETE FROM shop.k WHERE u = 77",
            ])
            .await?;
    }
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.k", "SELECT * FROM shop.k").await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.n", "SELECT * FROM shop.n").await?;
    let report = leader.reports.borrow().clone();
    assert_eq!(report.sources[0].subtasks[0].sync.as_ref().unwrap().rows_missed, 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_minimal() -> Result<()> {
    replicate_partial_images(Flavor::MySql, "MINIMAL", true).await
}

/// Runs the statements and asserts that the task stops because the row image lacks `column`.
async fn assert_image_rejected(fixture: WorkerFixture, statements: &[&str], column: &str) -> Result<()> {
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(statements).await?;
    let seen =
        leader.wait_for_subtask("the row image to be rejected", TIMEOUT, |s| !s.errors.is_empty()).await?;
    let error = &seen.errors[0];
    assert_eq!(error.code, 11126, "{error:?}");
    assert!(error.raw_cause.contains(&format!("lacks column {column}")), "{error:?}");
    Ok(())
}

/// The source used a default whose text in the definition may mean another value on the target.
#[tokio::test(flavor = "multi_thread")]
async fn an_omitted_column_with_an_ambiguous_default_stops_the_task() -> Result<()> {
    let fixture = start_fixture(Flavor::MySql, "MINIMAL", true).await?;
    for (database, year) in [(&fixture.source, 2020), (&fixture.target, 2021)] {
        let create = format!(
            "CREATE TABLE shop.f (id INT PRIMARY KEY, e TIMESTAMP NOT NULL DEFAULT '{year}-01-01 00:00:00')"
        );
        database.run(&[&create]).await?;
    }
    let mut fixture = fixture;
    fixture.mark_start().await?;
    assert_image_rejected(fixture, &["INSERT INTO shop.f (id) VALUES (1)"], "e").await
}

/// The pre-check warns about partial row images, and fails if tables are routed to another name.
#[tokio::test(flavor = "multi_thread")]
async fn the_pre_check_reports_partial_row_images() -> Result<()> {
    let mut fixture = start_fixture(Flavor::MariaDb, "NOBLOB", true).await?;
    let route = "routes:\n  r:\n    schema-pattern: shop\n    target-schema: other\n";
    for (instance, sections, state) in [("", "", "warning"), ("    route-rules: [r]\n", route, "failure")] {
        fixture.set_rules(instance, sections);
        let response = run_pre_check(&fixture).await?;
        let item = response.items.iter().find(|i| i.name == "binlog_row_image").unwrap();
        assert_eq!(item.state, state, "{item:?}");
        assert!(item.message.contains("NOBLOB"), "{item:?}");
    }
    // Without a task, the routes are not known yet.
    let source = CheckRequest {
        source_id: "s1".to_owned(),
        source_config: fixture.source_config(),
        ..CheckRequest::default()
    };
    let items = request_pre_check(&fixture.address, source).await?.items;
    assert!(items.iter().all(|i| i.state != "failure"), "{items:?}");
    assert!(items.iter().any(|i| i.name == "binlog_row_image" && i.state == "warning"), "{items:?}");
    Ok(())
}

/// Only a full row image identifies the shard to which a row belongs.
#[tokio::test(flavor = "multi_thread")]
async fn merged_tables_need_full_row_images() -> Result<()> {
    let mut fixture = start_fixture(Flavor::MariaDb, "MINIMAL", true).await?;
    fixture.set_rules(
        "    route-rules: [merge]\n",
        "routes:\n  merge:\n    schema-pattern: shop\n    table-pattern: s*\n    target-schema: shop\n    target-table: m\n",
    );
    fixture.source.run(&["CREATE TABLE shop.s1 (id INT PRIMARY KEY, v INT)"]).await?;
    fixture.target.run(&["CREATE TABLE shop.m (id INT PRIMARY KEY, v INT)"]).await?;
    fixture.mark_start().await?;
    assert_image_rejected(fixture, &["INSERT INTO shop.s1 VALUES (1, 1)", "DELETE FROM shop.s1"], "v").await
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_minimal() -> Result<()> {
        replicate_partial_images(Flavor::MariaDb, "MINIMAL", false).await
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_noblob() -> Result<()> {
        replicate_partial_images(Flavor::MySql, "NOBLOB", true).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_noblob() -> Result<()> {
        replicate_partial_images(Flavor::MariaDb, "NOBLOB", false).await
    }
}
