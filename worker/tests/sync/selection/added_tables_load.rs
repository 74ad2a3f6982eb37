//! Tables that are added to a task are loaded and then replicated.
use anyhow::Result;
use dm_proto::worker::MetaStage;
use dm_tests::Flavor;
use mysql_async::prelude::Queryable;

use crate::{
    harness::{
        fixture::{WorkerFixture, assert_same_rows},
        leader::Leader,
    },
    selection::added_tables::{
        added_tables_check, assert_rules_accepted, assert_rules_rejected, select_databases, start_paused_task,
    },
};

/// Asserts that the pre-check names `table`, then restarts the task and waits until it has caught up.
async fn assert_table_is_loaded(
    fixture: &WorkerFixture,
    leader: &Leader,
    epoch: u64,
    table: &str,
) -> Result<()> {
    let check = added_tables_check(fixture).await?;
    assert!(check.state == "success" && check.message.contains(table), "{check:?}");
    leader.assign(fixture.bound_sources(epoch, MetaStage::MetaCreated)).await?;
    fixture.wait_caught_up().await
}

async fn assert_tables_equal(fixture: &WorkerFixture, tables: &[&str]) -> Result<()> {
    for table in tables {
        let all = format!("SELECT * FROM {table}");
        assert_same_rows(fixture, &all, &all).await?;
    }
    Ok(())
}

/// Adds tables to a task that lags. Between the checkpoint and the snapshot, the stream must apply the
/// changes of the existing tables and skip those of the added tables.
async fn add_tables_to_lagging_task(flavor: Flavor, gtid: bool) -> Result<()> {
    let (mut fixture, leader) = start_paused_task(flavor, gtid).await?;
    fixture
        .source
        .run(&[
            "CREATE TABLE late.keyless (v INT)",
            "BEGIN",
            "INSERT INTO late.keyless VALUES (1), (1)",
            "INSERT INTO shop.t VALUES (3)",
            "INSERT INTO late.t VALUES (3)",
            "COMMIT",
            "ALTER TABLE late.t ADD v INT NOT NULL DEFAULT 7 FIRST",
            "ALTER TABLE shop.t ADD w INT",
            "CREATE TABLE late.gone (v INT)",
            "INSERT INTO late.gone VALUES (1)",
            "DROP TABLE late.gone",
            "CREATE DATABASE twice",
            "DROP DATABASE twice",
            "CREATE DATABASE twice",
            "CREATE TABLE twice.t SELECT 1 AS v",
        ])
        .await?;
    select_databases(&mut fixture, "shop, late, twice", "");
    assert_table_is_loaded(&fixture, &leader, 2, "`late`.`t`").await?;
    let later =
        ["INSERT INTO late.keyless VALUES (1)", "UPDATE late.t SET v = id", "ALTER TABLE late.t ADD x INT"];
    fixture.source.run(&later).await?;
    fixture.pause(&leader).await?;
    assert_rules_accepted(&fixture, &leader, 3).await?;
    assert_tables_equal(&fixture, &["shop.t", "late.t", "late.keyless", "twice.t"]).await?;

    // Remove a database, add it again, and follow the advice of the error.
    select_databases(&mut fixture, "shop, late", "");
    fixture.source.run(&["ALTER TABLE twice.t ADD w INT", "INSERT INTO twice.t VALUES (2, 2)"]).await?;
    assert_rules_accepted(&fixture, &leader, 4).await?;
    select_databases(&mut fixture, "shop, late, twice", "");
    let (error, sql) = (assert_rules_rejected(&fixture, &leader, 5).await?, "DROP TABLE `twice`.`t`");
    assert!(error.contains(sql), "{error}");
    fixture.target.run(&[sql]).await?;
    assert_table_is_loaded(&fixture, &leader, 6, "`twice`.`t`").await?;
    fixture.source.run(&["INSERT INTO twice.t VALUES (3, 3)"]).await?;
    fixture.wait_caught_up().await?;
    assert_tables_equal(&fixture, &["late.keyless", "twice.t"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_worker_is_killed_at_each_step_while_rows_change() -> Result<()> {
    let (mut fixture, _) = start_paused_task(Flavor::MariaDb, true).await?;
    fixture.source.run(&["CREATE TABLE late.keyless (v INT)", "CREATE TABLE shop.keyless (v INT)"]).await?;
    select_databases(&mut fixture, "shop, late", "");
    fixture.worker().kill9()?;
    fixture.enable_failpoints = true;
    fixture.start_worker()?;
    let tables = ["shop.t", "shop.keyless", "late.t", "late.keyless"];
    for (epoch, failpoint) in
        (3..).zip(["half_plan", "after_plan", "after_intent", "before_begin", "after_begin", "after_chunk"])
    {
        fixture.hold(failpoint)?;
        let leader = fixture.leader(epoch).await?;
        leader.assign(fixture.bound_sources(epoch, MetaStage::MetaCreated)).await?;
        fixture.kill_at(failpoint).await?;
        if failpoint == "before_begin" {
            // The load has created this table.
            fixture.target.run(&["DROP TABLE late.t"]).await?;
        }
        for table in tables {
            fixture.source.run(&[&format!("INSERT INTO {table} VALUES ({epoch})")]).await?;
        }
    }
    let _leader = fixture.start_sync(9, 9, MetaStage::MetaCreated).await?;
    fixture.wait_caught_up().await?;
    assert_tables_equal(&fixture, &tables).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_abandoned_while_adding_indexes_does_not_stop_the_stream() -> Result<()> {
    let (mut fixture, _) = start_paused_task(Flavor::MariaDb, true).await?;
    let keyed = "CREATE TABLE late.k (id INT PRIMARY KEY, v INT, KEY (v)) SELECT seq id, seq v FROM late.seq_1_to_5000";
    fixture.source.run(&[keyed, "ANALYZE TABLE late.k"]).await?;
    select_databases(&mut fixture, "shop, late", "");
    fixture.worker().kill9()?;
    fixture.enable_failpoints = true;
    fixture.start_worker()?;
    fixture.hold("after_intent")?;
    let leader = fixture.leader(3).await?;
    leader.assign(fixture.bound_sources(3, MetaStage::MetaCreated)).await?;
    fixture.wait_until_held("after_intent").await?;
    // Only a build that gets no connection of its own leaves an intent.
    let mut holder = fixture.target.conn().await?;
    holder.exec_drop("DO GET_LOCK(?, 0)", (dm_target::ddl_pool_lock_name("dm_meta", "t1", "s1", 0),)).await?;
    // The intents that create the tables come before the intent that adds the index.
    let index_intents = "SELECT 1 FROM dm_meta.t1_ddl WHERE sql_text LIKE '%ADD KEY%'";
    while fixture.target.rows(index_intents).await?.is_empty() {
        fixture.hold("after_intent")?;
        fixture.release("after_intent")?;
        fixture.wait_until_held("after_intent").await?;
    }
    fixture.kill_at("after_intent").await?;
    holder.disconnect().await?;
    select_databases(&mut fixture, "shop", "");
    fixture.source.run(&["INSERT INTO shop.t VALUES (7)"]).await?;
    let _leader = fixture.start_sync(4, 4, MetaStage::MetaCreated).await?;
    fixture.wait_caught_up().await?;
    assert_tables_equal(&fixture, &["shop.t"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_shard_is_loaded_only_after_pending_ddl_on_its_target_table() -> Result<()> {
    let (mut fixture, leader) = start_paused_task(Flavor::MariaDb, true).await?;
    let changes =
        ["UPDATE late.t SET id = id + 10", "TRUNCATE TABLE shop.t", "INSERT INTO shop.t VALUES (5)"];
    fixture.source.run(&changes).await?;
    let route = "{schema-pattern: late, target-schema: shop}";
    select_databases(&mut fixture, "shop, late", route);
    let error = assert_rules_rejected(&fixture, &leader, 2).await?;
    assert!(error.contains("TRUNCATE") && error.contains("previous block-allow-list"), "{error}");
    select_databases(&mut fixture, "shop", "");
    assert_rules_accepted(&fixture, &leader, 3).await?;
    select_databases(&mut fixture, "shop, late", route);
    assert_table_is_loaded(&fixture, &leader, 4, "`late`.`t`").await?;
    assert_same_rows(
        &fixture,
        "SELECT id FROM shop.t UNION ALL SELECT id FROM late.t",
        "SELECT id FROM shop.t",
    )
    .await
}

/// The child would miss the cascades of the parent rows that are not copied yet.
#[tokio::test(flavor = "multi_thread")]
async fn the_cascading_parent_of_a_replicated_table_is_rejected() -> Result<()> {
    let (mut fixture, leader) = start_paused_task(Flavor::MariaDb, true).await?;
    fixture
        .source
        .run(&[
            "SET foreign_key_checks = 0",
            "ALTER TABLE shop.t ADD FOREIGN KEY (id) REFERENCES late.t (id) ON DELETE CASCADE",
        ])
        .await?;
    select_databases(&mut fixture, "shop, late", "");
    let error = assert_rules_rejected(&fixture, &leader, 2).await?;
    assert!(error.contains("foreign key of `shop`.`t` to `late`.`t`"), "{error}");
    assert!(fixture.target.rows("SHOW DATABASES LIKE 'late'").await?.is_empty(), "the target was changed");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn earlier_changes_of_a_recreated_added_table_are_skipped() -> Result<()> {
    let (mut fixture, leader) = start_paused_task(Flavor::MariaDb, true).await?;
    fixture
        .source
        .run(&["INSERT INTO late.t VALUES (3)", "DROP TABLE late.t", "CREATE TABLE late.t SELECT 4 AS v"])
        .await?;
    select_databases(&mut fixture, "shop, late", "");
    assert_table_is_loaded(&fixture, &leader, 2, "`late`.`t`").await?;
    assert_tables_equal(&fixture, &["late.t"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_that_would_lose_or_duplicate_copied_rows_are_rejected() -> Result<()> {
    let (mut fixture, leader) = start_paused_task(Flavor::MariaDb, true).await?;
    fixture.target.run(&["ALTER TABLE shop.t DROP PRIMARY KEY"]).await?;
    for (epoch, setting, words) in [
        (2, "    mydumper: {extra-args: '-B shop'}\n", "`extra-args` excludes `late`.`t` from the copy"),
        (4, "", "may contain an earlier copy of `late`.`t`"),
    ] {
        select_databases(&mut fixture, "shop, late", "{schema-pattern: late, target-schema: shop}");
        fixture.add_rules(setting, "");
        let check = added_tables_check(&fixture).await?;
        assert!(check.state == "failure" && check.message.contains(words), "{check:?}");
        leader.assign(fixture.bound_sources(epoch, MetaStage::MetaCreated)).await?;
        leader
            .wait_for_subtask(words, crate::harness::fixture::CATCH_UP_TIMEOUT, |s| {
                s.errors.iter().any(|e| e.message.contains(words))
            })
            .await?;
    }
    Ok(())
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn added_tables_join_a_stream_by_gtid() -> Result<()> {
        add_tables_to_lagging_task(Flavor::MySql, true).await
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn added_tables_join_a_stream_by_position() -> Result<()> {
        add_tables_to_lagging_task(Flavor::MariaDb, false).await
    }
}
