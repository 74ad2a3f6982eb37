//! Tests of changes whose real effect differs from what the source's version or a printed value suggests.
use anyhow::Result;
use dm_proto::worker::MetaStage;
use dm_tests::{Database, DatabaseOptions, Server, Switch};

use crate::{
    full_copy::load_resume::wait_for_sync_unit,
    harness::fixture::{WorkerFixture, assert_no_rows, assert_same_rows},
    rows::value_edge_cases::{assert_same, tidb_fixture},
};

const FAMILY: [&str; 5] = [
    "CREATE DATABASE shop",
    "CREATE TABLE shop.p (id INT PRIMARY KEY)",
    "CREATE TABLE shop.c (p INT, FOREIGN KEY (p) REFERENCES shop.p (id) ON DELETE CASCADE ON UPDATE CASCADE)",
    "INSERT INTO shop.p VALUES (1), (2), (3), (4), (5)",
    "INSERT INTO shop.c VALUES (1), (2), (3), (4), (5)",
];

/// The replica logs the cascades of its own statements, but not those of its primary's.
#[tokio::test(flavor = "multi_thread")]
async fn one_binlog_has_events_with_and_without_their_cascades() -> Result<()> {
    let fixture = WorkerFixture::start(Server::MySql97, Server::MySql84, true).await?;
    let primary = Database::start(Server::MySql84, DatabaseOptions::default()).await?;
    primary.run(&[Server::MySql84.reset_binlog()]).await?;
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.wait_caught_up().await?;
    fixture.source.replicate_from(&primary).await?;
    primary.run(&FAMILY).await?;
    primary.run(&["DELETE FROM shop.p WHERE id = 1", "UPDATE shop.p SET id = 20 WHERE id = 2"]).await?;
    fixture.source.catch_up_with(&primary).await?;
    fixture
        .source
        .run(&["DELETE FROM shop.p WHERE id = 3", "UPDATE shop.p SET id = 40 WHERE id = 4"])
        .await?;
    fixture.wait_caught_up().await?;
    assert_eq!(fixture.target.rows("SELECT p FROM shop.c").await?, ["'20'", "'40'", "'5'"]);
    Ok(())
}

/// MariaDB 12.1 names an unnamed key `1`. Here, the unlogged statements give it that name.
#[tokio::test(flavor = "multi_thread")]
async fn a_foreign_key_is_dropped_by_its_number() -> Result<()> {
    let fixture = WorkerFixture::start(Server::MariaDb, Server::MariaDb, true).await?;
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&FAMILY).await?;
    fixture.wait_caught_up().await?;
    fixture
        .source
        .run(&[
            "SET sql_log_bin = 0",
            "ALTER TABLE shop.c DROP FOREIGN KEY c_ibfk_1",
            "ALTER TABLE shop.c ADD CONSTRAINT `1` FOREIGN KEY (p) REFERENCES shop.p (id) ON DELETE CASCADE",
            "SET sql_log_bin = 1",
            "ALTER TABLE shop.c DROP FOREIGN KEY `1`",
            "DELETE FROM shop.p WHERE id = 1",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    assert_same(&fixture, "SELECT * FROM shop.c").await
}

/// Before MariaDB 12.1, only a route can bring two such keys into one database.
#[tokio::test(flavor = "multi_thread")]
async fn two_tables_with_the_same_numbered_key_are_loaded() -> Result<()> {
    let mut fixture = WorkerFixture::start(Server::MariaDb, Server::MySql80, true).await?;
    fixture.load_first();
    fixture
        .set_rules("    route-rules: [r]\n", "routes: {r: {schema-pattern: 'shop?', target-schema: shop}}\n");
    for n in 1..=2 {
        let sql = format!(
            "CREATE DATABASE shop{n}; USE shop{n}; CREATE TABLE p{n} (id INT PRIMARY KEY) SELECT 1 AS id; \
             CREATE TABLE c{n} (p INT, CONSTRAINT `1` FOREIGN KEY (p) REFERENCES p{n} (id) ON DELETE CASCADE) SELECT 1 AS p"
        );
        fixture.source.run(&[&sql]).await?;
    }
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    wait_for_sync_unit(&leader).await?;
    let changes =
        ["ALTER TABLE shop2.c2 DROP FOREIGN KEY `1`", "DELETE FROM shop1.p1", "DELETE FROM shop2.p2"];
    fixture.source.run(&changes).await?;
    fixture.wait_caught_up().await?;
    assert_no_rows(&fixture, "SELECT * FROM shop1.c1", "SELECT * FROM shop.c1").await?;
    assert_same_rows(&fixture, "SELECT * FROM shop2.c2", "SELECT * FROM shop.c2").await
}

/// Loads rows whose number the binlog has as 1.1400000000000001, and changes them.
async fn change_rounded_doubles(fixture: &mut WorkerFixture, target_schema: &str) -> Result<()> {
    fixture.load_first();
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.keyless (price DOUBLE(10,2), v INT)",
            "CREATE TABLE shop.keyed (price DOUBLE(10,2) PRIMARY KEY, v INT)",
            "INSERT INTO shop.keyless VALUES (1.14, 1), (1.14, 2)",
            "INSERT INTO shop.keyed VALUES (1.14, 1)",
        ])
        .await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    wait_for_sync_unit(&leader).await?;
    fixture
        .source
        .run(&[
            "INSERT INTO shop.keyless VALUES (1.14, 3), (1.14, 4)",
            "DELETE FROM shop.keyless WHERE v IN (1, 3)",
            "UPDATE shop.keyed SET v = 2",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    for table in ["keyless", "keyed"] {
        let query = |schema| format!("SELECT price, v FROM {schema}.{table}");
        assert_same_rows(fixture, &query("shop"), &query(target_schema)).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rounded_double_finds_its_row_in_a_plain_double_column() -> Result<()> {
    let mut fixture = WorkerFixture::start(Server::MySql80, Server::MariaDb, true).await?;
    fixture
        .set_rules("    route-rules: [r]\n", "routes: {r: {schema-pattern: shop, target-schema: routed}}\n");
    fixture
        .target
        .run(&[
            "CREATE DATABASE routed",
            "CREATE TABLE routed.keyless (price DOUBLE, v INT)",
            "CREATE TABLE routed.keyed (price DOUBLE PRIMARY KEY, v INT)",
        ])
        .await?;
    change_rounded_doubles(&mut fixture, "routed").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rounded_double_finds_its_row_on_tidb() -> Result<()> {
    let (mut fixture, tidb) = tidb_fixture(Server::MySql80, &[Switch::NearestDoubles]).await?;
    change_rounded_doubles(&mut fixture, "shop").await?;
    assert!(tidb.hits(Switch::NearestDoubles) > 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn negative_zero_and_a_required_generated_column_replicate_to_tidb() -> Result<()> {
    let (fixture, tidb) = tidb_fixture(Server::MySql80, &[Switch::UnsignedZeros]).await?;
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.zeros (f DOUBLE, v INT)",
            "CREATE TABLE shop.g (id INT PRIMARY KEY, a INT, g INT AS (a / 3) STORED NOT NULL)",
            "INSERT INTO shop.zeros VALUES (-0e0, 1), (-0e0, 2)",
            "INSERT INTO shop.g (id, a) VALUES (1, 1)",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    fixture.source.run(&["DELETE FROM shop.zeros WHERE v = 1", "UPDATE shop.g SET a = 9"]).await?;
    fixture.wait_caught_up().await?;
    assert!(tidb.hits(Switch::UnsignedZeros) > 0);
    assert_same(&fixture, "SELECT v FROM shop.zeros").await?;
    assert_same(&fixture, "SELECT * FROM shop.g").await
}
