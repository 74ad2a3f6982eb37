//! Validation of merged tables, of partial row images, and of columns whose types differ.
use anyhow::Result;
use dm_proto::worker::{MetaStage, RowErrorKind};
use dm_tests::{DatabaseOptions, Flavor};

use crate::{
    harness::fixture::WorkerFixture,
    validator::validation::{configure_validator, wait_for_row_errors, wait_until_validated},
};

const ROUTES: &str = "routes:\n  told:\n    schema-pattern: shop\n    table-pattern: t_*\n    target-schema: all\n    target-table: t\n    \
     extract-table: {table-regexp: 't_(.*)', target-column: tbl}\n  \
     mixed:\n    schema-pattern: shop\n    table-pattern: m_*\n    target-schema: all\n    target-table: m\n";

#[tokio::test(flavor = "multi_thread")]
async fn rows_of_merged_tables_are_distinguished() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MySql, true).await?;
    configure_validator(&mut fixture, "full");
    fixture.add_rules("    route-rules: [told, mixed]\n", ROUTES);
    fixture
        .target
        .run(&[
            "CREATE DATABASE `all`",
            "CREATE TABLE `all`.t (id INT, v INT, w INT, tbl VARCHAR(9), PRIMARY KEY (id, tbl)) CHARSET=utf8mb4",
            "CREATE TABLE `all`.m (id INT PRIMARY KEY, v INT)",
        ])
        .await?;
    let mut tables = vec!["CREATE DATABASE shop".to_owned()];
    for n in ["a", "b"] {
        tables.push(format!("CREATE TABLE shop.t_{n} (id INT PRIMARY KEY, v INT, w INT) CHARSET=utf8mb4"));
        tables.push(format!("CREATE TABLE shop.m_{n} (id INT PRIMARY KEY, v INT)"));
    }
    fixture.source.run(&tables.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    fixture.mark_start().await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "INSERT INTO shop.t_a VALUES (1, 1, 1), (2, 2, 2)",
            "INSERT INTO shop.t_b VALUES (1, 1, 1), (2, 2, 2)",
            "DELETE FROM shop.t_a WHERE id = 1",
            "INSERT INTO shop.m_a VALUES (1, 1)",
            // The row moves to the other table.
            "DELETE FROM shop.m_a WHERE id = 1",
            "INSERT INTO shop.m_b VALUES (1, 1)",
        ])
        .await?;
    let done = wait_until_validated(&fixture, &leader).await?;
    assert_eq!(done.errors_new, 0, "{done:?}");
    let message = |name: &str| done.tables.iter().find(|t| t.source == name).map(|t| t.message.clone());
    assert_eq!(message("`shop`.`t_a`").as_deref(), Some(""), "{done:?}");
    assert!(message("`shop`.`m_a`").is_some_and(|m| m.contains("other tables")), "{done:?}");

    // The other table's row of this key is still there.
    fixture.target.run(&["DELETE FROM `all`.t WHERE id = 2 AND tbl = 'b'"]).await?;
    fixture.source.run(&["UPDATE shop.t_b SET w = 9 WHERE id = 2"]).await?;
    let found = wait_for_row_errors(&leader, 1).await?;
    assert_eq!(
        (found.rows[0].source.as_str(), found.rows[0].kind()),
        ("`shop`.`t_b`", RowErrorKind::RowErrorMissing)
    );
    assert_eq!(found.rows[0].source_data, "[2, 2, 9]");
    Ok(())
}

async fn validate_minimal_images(flavor: Flavor) -> Result<()> {
    let options = DatabaseOptions { gtid: true, ..DatabaseOptions::default() };
    let options = options.line("binlog-row-image=MINIMAL");
    let mut fixture = WorkerFixture::start_with(flavor, options, Flavor::MariaDb).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (k VARCHAR(20), n INT, v INT DEFAULT 3, w INT, PRIMARY KEY (k, n)) CHARSET=utf8mb4",
            "INSERT INTO shop.t VALUES ('loaded', 1, 1, 1), ('loaded', 2, 2, 2), ('it''s', 3, 3, 3)",
        ])
        .await?;
    configure_validator(&mut fixture, "full");
    fixture.load_first();
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "UPDATE shop.t SET v = 5 WHERE n = 1",
            "UPDATE shop.t SET k = 'Loaded' WHERE n = 2",
            "DELETE FROM shop.t WHERE n = 3",
            "INSERT INTO shop.t (k, n) VALUES ('é', 4)",
        ])
        .await?;
    assert_eq!(wait_until_validated(&fixture, &leader).await?.errors_new, 0);
    fixture.target.run(&["UPDATE shop.t SET v = 9 WHERE n = 2"]).await?;
    fixture.source.run(&["UPDATE shop.t SET w = 7"]).await?;
    let found = wait_for_row_errors(&leader, 1).await?;
    assert_eq!(found.rows[0].source_data, "[Loaded, 2, 2, 7]");
    assert_eq!(found.rows[0].target_data, "[Loaded, 2, 9, 7]");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn minimal_row_images_are_validated_by_key() -> Result<()> {
    validate_minimal_images(Flavor::MariaDb).await
}

/// The ENUM error value, which non-strict mode stores for an invalid member, reads as `''`. That can also be
/// a real member.
#[tokio::test(flavor = "multi_thread")]
async fn the_enum_error_value_is_distinguished_from_an_empty_member() -> Result<()> {
    // A full row image would overwrite the wrong value.
    let options = DatabaseOptions::default().line("binlog-row-image=MINIMAL");
    let mut fixture = WorkerFixture::start_with(Flavor::MariaDb, options, Flavor::MySql).await?;
    configure_validator(&mut fixture, "full");
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT, e ENUM('x', ''), k ENUM('a') NOT NULL, v INT, PRIMARY KEY (k, id))",
            "SET sql_mode = ''",
            "INSERT INTO shop.t VALUES (1, 'no member', 'no member', 1), (2, '', 'a', 1)",
            "UPDATE shop.t SET v = 2",
        ])
        .await?;
    assert_eq!(wait_until_validated(&fixture, &leader).await?.errors_new, 0);
    fixture.target.run(&["UPDATE shop.t SET e = '' WHERE id = 1"]).await?;
    fixture.source.run(&["UPDATE shop.t SET v = 3"]).await?;
    wait_for_row_errors(&leader, 1).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn values_are_equal_exactly_if_the_diff_finds_them_equal() -> Result<()> {
    let options = DatabaseOptions::default().line("binlog-row-image=MINIMAL");
    let mut fixture = WorkerFixture::start_with(Flavor::MariaDb, options, Flavor::MySql).await?;
    configure_validator(&mut fixture, "full");
    let source = "CREATE TABLE shop.t (id INT PRIMARY KEY, g INT AS (id) VIRTUAL, t VARCHAR(5000), \
                  s SET('', 'x'), v INT) CHARSET=latin1";
    let target = "CREATE TABLE shop.t (v INT, id INT PRIMARY KEY, g INT AS (id) VIRTUAL, t TEXT, \
                  s SET('', 'x')) CHARSET=utf8mb4";
    fixture.source.run(&["CREATE DATABASE shop", source]).await?;
    fixture.target.run(&["CREATE DATABASE shop", target]).await?;
    fixture.mark_start().await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    let rows = "INSERT INTO shop.t (id, t, s, v) SELECT seq, REPEAT('é', 5000), 0, 0 FROM shop.seq_1_to_4";
    fixture.source.run(&[rows]).await?;
    let done = wait_until_validated(&fixture, &leader).await?;
    assert_eq!(done.errors_new, 0, "{done:?}");

    let changes = [
        "UPDATE shop.t SET s = 1 WHERE id = 1",
        "UPDATE shop.t SET t = CONCAT(REPEAT('é', 4999), 'è') WHERE id = 2",
        "ALTER TABLE shop.t MODIFY g INT AS (NULLIF(id, 3)) VIRTUAL",
    ];
    fixture.target.run(&changes).await?;
    fixture.source.run(&["UPDATE shop.t SET v = 1"]).await?;
    let found = wait_for_row_errors(&leader, 3).await?;
    assert!(found.rows.iter().all(|row| !row.source_data.starts_with("[4,")), "{found:?}");
    let table = found.tables.iter().find(|table| table.source == "`shop`.`t`").unwrap();
    assert_eq!(table.columns, ["id", "t", "s", "v", "g"]);
    Ok(())
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn validate_minimal_images_on_mysql() -> Result<()> {
        validate_minimal_images(Flavor::MySql).await
    }
}
