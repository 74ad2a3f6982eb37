//! Sources and targets of different versions.
use anyhow::{Context, Result};
use dm_proto::worker::MetaStage;
use dm_tests::{Flavor, Server};

use crate::harness::fixture::{WorkerFixture, assert_same_rows, run_pre_check};

/// Application-time periods, which only MariaDB supports.
const PERIODS: [&str; 2] = [
    "CREATE TABLE shop.stay (room INT, since DATE, until DATE, PERIOD FOR p (since, until), PRIMARY KEY (room, p WITHOUT OVERLAPS))",
    "INSERT INTO shop.stay VALUES (1, '2026-01-01', '2026-02-01'), (1, '2026-02-01', '2026-03-01'), (2, '2026-01-01', '2026-03-01')",
];
const PORTIONS: [&str; 3] = [
    "DELETE FROM shop.stay FOR PORTION OF p FROM '2026-01-10' TO '2026-01-20' WHERE room = 1",
    "UPDATE shop.stay FOR PORTION OF p FROM '2026-01-25' TO '2026-02-10' SET room = 3 WHERE room = 1",
    "UPDATE shop.stay FOR PORTION OF p FROM '2026-02-01' TO '2026-02-02' SET room = 1 WHERE room = 2",
];

/// Migrates to a target that does not support the source's default collations.
async fn migrate_with_unknown_collations(source: Server, target: Server) -> Result<()> {
    let mut fixture = WorkerFixture::start(source, target, true).await?;
    let periods = source.flavor() == Flavor::MariaDb && target.flavor() == Flavor::MariaDb;
    let create = [
        "CREATE DATABASE shop",
        "CREATE TABLE shop.t (id INT PRIMARY KEY, v VARCHAR(20), w VARCHAR(20) CHARACTER SET latin1, UNIQUE (v))",
        "INSERT INTO shop.t VALUES (1, 'Straße 😀', 'é'), (2, 'other', NULL)",
    ];
    fixture.source.run(&create).await?;
    if periods {
        fixture.source.run(&PERIODS).await?;
    }
    fixture.load_first();
    let items = run_pre_check(&fixture).await?.items;
    let item =
        items.iter().find(|i| i.name == "collations").context("the pre-check has no collations item")?;
    assert_eq!(item.state, "warning", "{item:?}");
    assert!(item.message.contains("utf8mb4_") && item.message.contains(" becomes utf8mb4_"), "{item:?}");
    assert!(items.iter().all(|i| i.state != "failure"), "{items:?}");
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE later",
            "CREATE TABLE later.t (id INT PRIMARY KEY, v VARCHAR(20))",
            "INSERT INTO later.t VALUES (1, 'é 😀')",
            "ALTER TABLE shop.t ADD COLUMN x VARCHAR(9) CHARACTER SET utf8mb4 DEFAULT 'ü', CONVERT TO CHARACTER SET utf8mb4",
            "INSERT INTO shop.t VALUES (3, 'third', 'ö', 'ä 😀')",
        ])
        .await?;
    if periods {
        fixture.source.run(&PORTIONS).await?;
    }
    fixture.wait_caught_up().await?;
    for table in ["shop.t", "later.t"].into_iter().chain(periods.then_some("shop.stay")) {
        let all = format!("SELECT * FROM {table}");
        assert_same_rows(&fixture, &all, &all).await?;
    }
    let charsets = "SELECT TABLE_SCHEMA, COLUMN_NAME, CHARACTER_SET_NAME FROM information_schema.COLUMNS \
                    WHERE TABLE_SCHEMA IN ('shop', 'later') AND CHARACTER_SET_NAME IS NOT NULL";
    assert_same_rows(&fixture, charsets, charsets).await?;
    let database =
        "SELECT DEFAULT_CHARACTER_SET_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME = 'later'";
    assert_eq!(fixture.target.rows(database).await?, ["'utf8mb4'"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_80_into_mariadb_10_5() -> Result<()> {
    migrate_with_unknown_collations(Server::MySql80, Server::MariaDb105).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_11_8_into_10_5() -> Result<()> {
    migrate_with_unknown_collations(Server::MariaDb118, Server::MariaDb105).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_11_8_into_mysql_84() -> Result<()> {
    migrate_with_unknown_collations(Server::MariaDb118, Server::MySql84).await
}
