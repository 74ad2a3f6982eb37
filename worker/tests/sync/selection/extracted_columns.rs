//! A route can fill columns from the source, database and table names, which keeps the rows of merged shards
//! apart.
use std::time::Duration;

use anyhow::{Context, Result};
use dm_proto::worker::{BoundSource, MetaStage, Stage};
use dm_tests::{Database, DatabaseOptions, Flavor, SOURCE_USER, wait_until};

use crate::harness::fixture::{WorkerFixture, run_pre_check};

const TIMEOUT: Duration = Duration::from_secs(90);
const ROUTES: &str = "routes:\n  merge:\n    schema-pattern: shop_*\n    table-pattern: t_*\n    target-schema: all\n    target-table: t\n    \
     extract-table: {table-regexp: 't_(\\d+)', target-column: tbl}\n    \
     extract-schema: {schema-regexp: 'shop_(.*)', target-column: db}\n    \
     extract-source: {source-regexp: '(.*)', target-column: src}\n  \
     log:\n    schema-pattern: shop_*\n    table-pattern: log\n    target-schema: all\n    target-table: log\n    \
     extract-source: {source-regexp: '(.*)', target-column: src}\n";
const TARGET: [&str; 3] = [
    "CREATE DATABASE `all`",
    "CREATE TABLE `all`.t (id INT NOT NULL, v VARCHAR(20), src VARCHAR(32) NOT NULL, db VARCHAR(8) NOT NULL, tbl SMALLINT \
     UNSIGNED NOT NULL, PRIMARY KEY (id, tbl, db, src)) CHARSET=utf8mb4",
    "CREATE TABLE `all`.log (a VARCHAR(20), src VARCHAR(32)) CHARSET=utf8mb4",
];

async fn create_shards(source: &Database) -> Result<()> {
    for schema in ["shop_a", "shop_b"] {
        let statements = [
            format!("CREATE DATABASE {schema}"),
            format!("CREATE TABLE {schema}.t_1 (id INT PRIMARY KEY, v VARCHAR(20)) CHARSET=utf8mb4"),
            format!("CREATE TABLE {schema}.t_12 LIKE {schema}.t_1"),
            format!("INSERT INTO {schema}.t_1 VALUES (1, 'loaded'), (2, 'loaded'), (3, NULL)"),
            format!("INSERT INTO {schema}.t_12 VALUES (1, 'loaded'), (2, 'loaded'), (3, NULL)"),
        ];
        source.run(&statements.each_ref().map(String::as_str)).await?;
    }
    source.run(&["CREATE TABLE shop_a.log (a VARCHAR(20)) CHARSET=utf8mb4"]).await?;
    source.run(&["INSERT INTO shop_a.log VALUES ('x'), ('x'), (NULL)"]).await
}

/// Returns the rows that the target tables `t` and `log` should have from the source `id`.
async fn expected_rows(source: &Database, id: &str) -> Result<(Vec<String>, Vec<String>)> {
    let mut all = Vec::new();
    for (schema, table) in [("a", 1), ("a", 12), ("b", 1), ("b", 12)] {
        let sql = format!("SELECT id, v, '{id}', '{schema}', '{table}' FROM shop_{schema}.t_{table}");
        all.extend(source.rows(&sql).await?);
    }
    Ok((all, source.rows(&format!("SELECT a, '{id}' FROM shop_a.log")).await?))
}

async fn wait_for_merged_rows(fixture: &WorkerFixture, second: &Database) -> Result<()> {
    let (mut t, mut log) = expected_rows(&fixture.source, "s1").await?;
    let other = expected_rows(second, "s2").await?;
    t.extend(other.0);
    log.extend(other.1);
    t.sort();
    log.sort();
    let seen = wait_until(TIMEOUT, "the rows of all shards", || async {
        let actual = fixture.target.rows("SELECT id, v, src, db, CAST(tbl AS CHAR) FROM `all`.t").await?;
        Ok(actual == t && fixture.target.rows("SELECT a, src FROM `all`.log").await? == log)
    });
    let logged = || std::fs::read_to_string(fixture.log_path()).unwrap_or_default();
    seen.await.with_context(logged)
}

fn bind_both_sources(
    fixture: &WorkerFixture,
    second: &Database,
    epoch: u64,
    meta: MetaStage,
) -> Vec<BoundSource> {
    let mut sources = fixture.bound_sources(epoch, meta);
    let mut other = sources[0].clone();
    other.source_id = "s2".to_owned();
    other.config = format!(
        "source-id: s2\nfrom:\n  host: 127.0.0.1\n  port: {}\n  user: {SOURCE_USER}\n  password: {}\n",
        second.port(),
        second.password()
    );
    sources.push(other);
    sources
}

async fn merge_two_sources(first: Flavor, second: Flavor, target: Flavor) -> Result<()> {
    let mut fixture = WorkerFixture::start(first, target, true).await?;
    let second =
        Database::start(second, DatabaseOptions { gtid: true, ..DatabaseOptions::default() }).await?;
    create_shards(&fixture.source).await?;
    create_shards(&second).await?;
    fixture.target.run(&TARGET).await?;
    fixture.load_first();
    fixture.set_rules(
        "    route-rules: [merge, log]\n  - source-id: s2\n    route-rules: [merge, log]\n",
        ROUTES,
    );
    let leader = fixture.leader(1).await?;
    leader.assign(bind_both_sources(&fixture, &second, 1, MetaStage::MetaNone)).await?;
    wait_for_merged_rows(&fixture, &second).await?;
    for (number, source) in [&fixture.source, &second].into_iter().enumerate() {
        source
            .run(&[
                "INSERT INTO shop_a.t_1 VALUES (4, 'new')",
                &format!("UPDATE shop_a.t_1 SET v = 'changed {number}' WHERE id = 1"),
                "UPDATE shop_a.t_12 SET id = 9 WHERE id = 1",
                "DELETE FROM shop_b.t_12 WHERE id = 2",
                "UPDATE shop_b.t_1 SET v = CONCAT('all ', id)",
                "DELETE FROM shop_a.log WHERE a = 'x' LIMIT 1",
                "UPDATE shop_a.log SET a = 'not null' WHERE a IS NULL",
            ])
            .await?;
    }
    wait_for_merged_rows(&fixture, &second).await?;
    // After a crash the worker uses the stored definitions.
    fixture.worker().kill9()?;
    drop(leader);
    fixture.start_worker()?;
    let leader = fixture.leader(2).await?;
    leader.assign(bind_both_sources(&fixture, &second, 2, MetaStage::MetaCreated)).await?;
    for source in [&fixture.source, &second] {
        source
            .run(&[
                "ALTER TABLE shop_a.t_1 COMMENT 'same columns'",
                "INSERT INTO shop_a.t_1 VALUES (5, 'a'), (6, 'b')",
                "UPDATE shop_a.t_1 SET v = 'twice' WHERE id IN (5, 6)",
                "DELETE FROM shop_a.t_1 WHERE id < 3",
            ])
            .await?;
    }
    wait_for_merged_rows(&fixture, &second).await
}

/// The operator has to create the target table. A rename that would change the extracted values stops the
/// task.
#[tokio::test(flavor = "multi_thread")]
async fn the_stream_stops_at_a_missing_table_and_at_a_rename_that_changes_values() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MySql, Flavor::MariaDb, true).await?;
    fixture.set_rules("    route-rules: [merge, log]\n", ROUTES);
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&["CREATE DATABASE shop_a", "CREATE TABLE shop_a.t_1 (id INT PRIMARY KEY, v VARCHAR(20))"])
        .await?;
    let seen = leader.wait_for_stage(Stage::Paused).await?;
    assert_eq!(seen.errors[0].code, 51039, "{seen:?}");
    assert!(seen.errors[0].message.contains("`all`.`t` does not exist on the target"), "{seen:?}");
    assert!(seen.errors[0].message.contains("tbl, db, src"), "{seen:?}");
    // The stream has already created the database.
    fixture.target.run(&TARGET[1..]).await?;
    fixture.resume(&leader).await?;
    fixture
        .source
        .run(&[
            "INSERT INTO shop_a.t_1 VALUES (1, 'x')",
            "CREATE TABLE shop_a.t_2 LIKE shop_a.t_1",
            "INSERT INTO shop_a.t_2 VALUES (1, 'y')",
            "ALTER TABLE shop_a.t_2 ADD COLUMN w INT DEFAULT 5 AFTER id",
            "INSERT INTO shop_a.t_2 VALUES (2, 6, 'z')",
            "UPDATE shop_a.t_2 SET v = 'yy' WHERE id = 1",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    assert_eq!(
        fixture.target.rows("SELECT id, w, v, tbl, db, src FROM `all`.t").await?,
        ["'1', '5', 'x', '1', 'a', 's1'", "'1', '5', 'yy', '2', 'a', 's1'", "'2', '6', 'z', '2', 'a', 's1'"]
    );
    fixture.source.run(&["RENAME TABLE shop_a.t_2 TO shop_a.t_3"]).await?;
    let seen = leader.wait_for_stage(Stage::Paused).await?;
    assert_eq!(seen.errors[0].code, 51040, "{seen:?}");
    assert!(seen.errors[0].message.contains("from tbl = '2', db = 'a', src = 's1' to"), "{seen:?}");
    assert!(seen.errors[0].message.contains("tbl = '3'"), "{seen:?}");
    Ok(())
}

/// The load does not create the table either, and fails before it reads any rows.
#[tokio::test(flavor = "multi_thread")]
async fn the_load_stops_where_the_table_or_its_column_is_missing() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MySql, true).await?;
    create_shards(&fixture.source).await?;
    fixture.load_only();
    fixture.set_rules("    route-rules: [merge, log]\n", ROUTES);
    let leader = fixture.leader(1).await?;
    leader.assign(fixture.bound_sources(1, MetaStage::MetaNone)).await?;
    let seen = leader.wait_for_stage(Stage::Paused).await?;
    assert_eq!(seen.errors[0].code, 51039, "{seen:?}");
    fixture.target.run(&TARGET).await?;
    fixture.target.run(&["ALTER TABLE `all`.log CHANGE src source VARCHAR(32)"]).await?;
    fixture.resume(&leader).await?;
    let seen = leader
        .wait_for_subtask("the missing column is reported", TIMEOUT, |s| {
            s.errors.iter().any(|e| e.code == 51038)
        })
        .await?;
    assert!(seen.errors[0].raw_cause.contains("column src of target table `all`.`log`"), "{seen:?}");
    assert_eq!(fixture.target.rows("SELECT id FROM `all`.t").await?.len(), 0);
    fixture.target.run(&["ALTER TABLE `all`.log CHANGE source src VARCHAR(32)"]).await?;
    fixture.resume(&leader).await?;
    leader.wait_for_subtask("the load ends", TIMEOUT, |s| s.stage() == Stage::Finished).await?;
    assert_eq!(fixture.target.rows("SELECT id FROM `all`.t").await?.len(), 12);
    Ok(())
}

/// The pre-check reports all problems at once and shows the extracted values.
#[tokio::test(flavor = "multi_thread")]
async fn the_pre_check_shows_values_and_rejects_unsuitable_columns() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MySql, Flavor::MySql, true).await?;
    create_shards(&fixture.source).await?;
    fixture.source.run(&["CREATE TABLE shop_a.t_x (id INT PRIMARY KEY, v VARCHAR(20))"]).await?;
    fixture.source.run(&["CREATE TABLE shop_b.t_70000 (id INT PRIMARY KEY, Src INT)"]).await?;
    fixture.target.run(&TARGET[..2]).await?;
    fixture.set_rules("    route-rules: [merge, log]\n", ROUTES);
    let response = run_pre_check(&fixture).await?;
    let messages = |name: &str, state: &str| {
        let found = response.items.iter().filter(|i| i.name == name && i.state == state);
        found.map(|i| i.message.clone()).collect::<Vec<_>>().join("\n")
    };
    let map = messages("table_map", "success");
    let line = "`shop_b`.`t_12` -> `all`.`t` (route `merge`, tbl = '12', db = 'b', src = 's1')";
    assert!(map.contains(line), "{map}");
    let warned = messages("rules", "warning");
    assert!(
        warned
            .contains("route `merge`: the pattern for column tbl does not match the name of `shop_a`.`t_x`"),
        "{warned}"
    );
    let failed = messages("target_columns", "failure");
    for fragment in [
        "the value '' for source table `shop_a`.`t_x`: the value is not an integer",
        "the value '70000' for source table `shop_b`.`t_70000`: the range of the column is 0 to 65535",
        "source table `shop_b`.`t_70000` already has a column with this name",
        "`all`.`log` does not exist on the target",
    ] {
        assert!(failed.contains(fragment), "{fragment}: {failed}");
    }
    Ok(())
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn shards_of_two_sources_merge_into_one_mariadb_table() -> Result<()> {
        merge_two_sources(Flavor::MariaDb, Flavor::MySql, Flavor::MariaDb).await
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn shards_of_two_sources_merge_into_one_mysql_table() -> Result<()> {
        merge_two_sources(Flavor::MySql, Flavor::MariaDb, Flavor::MySql).await
    }
}
