//! When several source tables are routed to one target table, a DROP or TRUNCATE of one never removes the
//! others' rows.
use std::time::Duration;

use anyhow::Result;
use dm_proto::worker::{MetaStage, OperatorKind, SubtaskReport};
use dm_tests::{Database, DatabaseOptions, Flavor, wait_until};

use crate::{
    harness::{
        fixture::{CLUSTER, WorkerFixture},
        leader::Leader,
    },
    repair::operators::{binlog_operator, set_operator, wait_for_operator_consumed, wait_for_stop_point},
};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Asserts that the task stops at `statement`, and that `kept_rows_query` still returns two rows on the
/// target.
async fn assert_statement_rejected(
    fixture: &WorkerFixture,
    statement: &str,
    kept_rows_query: &str,
) -> Result<()> {
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&[statement]).await?;
    let seen =
        leader.wait_for_subtask("the statement to be rejected", TIMEOUT, |s| !s.errors.is_empty()).await?;
    let message = &seen.errors[0].message;
    assert!(message.contains("would remove or move a target table that also"), "{message}");
    assert!(message.contains(&format!("origin SQL: [{statement}]")), "{message}");
    assert!(message.contains("endLocation: [position: ("), "{message}");
    assert_eq!(fixture.target.rows(kept_rows_query).await?.len(), 2, "rows of the other table");
    Ok(())
}

/// The other table has not changed since the task started, so only the source's catalog reveals it.
#[tokio::test(flavor = "multi_thread")]
async fn a_sibling_that_was_never_written_to_keeps_its_rows() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t_1 (id INT PRIMARY KEY)",
            "CREATE TABLE shop.t_2 (id INT PRIMARY KEY)",
            "INSERT INTO shop.t_2 VALUES (1), (2)",
        ])
        .await?;
    fixture
        .target
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY)",
            "INSERT INTO shop.t VALUES (1), (2)",
        ])
        .await?;
    fixture.mark_start().await?;
    fixture.set_rules(
        "    route-rules: [merge]\n",
        "routes:\n  merge:\n    schema-pattern: shop\n    table-pattern: t_*\n    target-schema: shop\n    target-table: t\n",
    );
    assert_statement_rejected(&fixture, "TRUNCATE TABLE shop.t_1", "SELECT id FROM shop.t").await
}

/// The other source has not started, so only its rules are known.
#[tokio::test(flavor = "multi_thread")]
async fn another_source_keeps_its_rows() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MySql, Flavor::MySql, true).await?;
    for database in [&fixture.source, &fixture.target] {
        database
            .run(&[
                "CREATE DATABASE shop",
                "CREATE TABLE shop.t (id INT PRIMARY KEY)",
                "INSERT INTO shop.t VALUES (1), (2)",
            ])
            .await?;
    }
    fixture.mark_start().await?;
    fixture.set_rules("  - source-id: s2\n", "");
    assert_statement_rejected(&fixture, "DROP DATABASE shop", "SELECT id FROM shop.t").await
}

/// Only the operator knows that no other source has the table. A replacement statement is executed without
/// the check.
#[tokio::test(flavor = "multi_thread")]
async fn replacing_a_drop_with_itself_overrides_the_check() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, false).await?;
    fixture.set_rules("  - source-id: s2\n", "");
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    let create = ["CREATE DATABASE shop", "USE shop", "CREATE TABLE t (id INT PRIMARY KEY)"];
    fixture.source.run(&[&create[..], &["DROP TABLE t"]].concat()).await?;
    let at = wait_for_stop_point(&leader, 36067).await?;
    let report = leader.wait_for_subtask("the error", TIMEOUT, |s| !s.errors.is_empty()).await?;
    let error = &report.errors[0];
    assert!(error.message.contains("sources that have not started yet (s2)"), "{error:?}");
    assert!(error.workaround.contains("replace the statement with itself"), "{error:?}");
    assert_eq!(fixture.target.rows("SHOW TABLES FROM shop").await?, ["'t'"]);
    // Copy the statement from the error, as a user would. It relies on the session's default database.
    let origin_sql = error.message.split_once("origin SQL: [").and_then(|(_, rest)| rest.split_once("]: "));
    let drop = origin_sql.map(|(sql, _)| sql).unwrap_or_default();
    assert!(drop.starts_with("DROP TABLE") && !drop.contains("shop"), "{error:?}");
    set_operator(&leader, binlog_operator(1, OperatorKind::OperatorReplace, &at, &[drop])).await?;
    wait_for_operator_consumed(&leader, 1).await?;
    fixture.wait_caught_up().await?;
    assert!(fixture.target.rows("SHOW TABLES FROM shop").await?.is_empty());
    Ok(())
}

/// A source whose rules exclude the table does not block the statement.
#[tokio::test(flavor = "multi_thread")]
async fn a_source_that_excludes_the_table_does_not_block_a_drop() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture.set_rules(
        "    block-allow-list: ours\n  - source-id: s2\n    block-allow-list: theirs\n",
        "block-allow-list:\n  ours:\n    do-dbs: [shop, marker]\n  theirs:\n    do-dbs: [other]\n",
    );
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY)",
            "INSERT INTO shop.t VALUES (1)",
            "TRUNCATE TABLE shop.t",
            "INSERT INTO shop.t VALUES (2)",
            "CREATE TABLE shop.u (id INT PRIMARY KEY)",
            "DROP TABLE shop.u",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    crate::harness::fixture::assert_same_rows(&fixture, "SELECT id FROM shop.t", "SELECT id FROM shop.t")
        .await?;
    drop(leader);
    Ok(())
}

/// Starts the task with a second source on a second worker. Both sources run the statements `tables` first.
async fn start_with_second_source(
    fixture: &mut WorkerFixture,
    tables: &[&str],
) -> Result<(Database, [Leader; 2])> {
    let second = Database::start(fixture.source.flavor(), DatabaseOptions::default()).await?;
    for source in [&fixture.source, &second] {
        source.run(tables).await?;
    }
    let sources = fixture.bound_sources(1, MetaStage::MetaNone);
    let mut other = sources[0].clone();
    other.source_id = "s2".to_owned();
    other.config = fixture.source_config().replace("source-id: s1", "source-id: s2");
    other.config = other.config.replace(&fixture.source.port().to_string(), &second.port().to_string());
    let address = fixture.start_second()?;
    let leaders = [fixture.leader(1).await?, Leader::open(&address, "w2", CLUSTER, 1).await?];
    leaders[0].assign(sources).await?;
    leaders[1].assign(vec![other]).await?;
    for leader in &leaders {
        // The unit reports `Running` before it has queried the end of the binlog.
        let begun = |s: &SubtaskReport| s.sync.as_ref().is_some_and(|p| p.total_events > 0);
        leader.wait_for_subtask("the stream to begin", TIMEOUT, begun).await?;
    }
    Ok((second, leaders))
}

/// Checks that a table of a single source can be dropped, while a table of both sources cannot be truncated.
async fn drop_unshared_tables(incremental: bool) -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    let tables = ["CREATE DATABASE shop", "CREATE TABLE shop.both (id INT PRIMARY KEY)"];
    if incremental {
        // The binlog does not name the tables that existed before the task.
        fixture.target.run(&tables).await?;
        fixture.target.run(&["INSERT INTO shop.both VALUES (1)"]).await?;
        fixture.start.clear();
    } else {
        fixture.load_first();
    }
    fixture.set_rules("  - source-id: s2\n", "");
    let (second, leaders) = start_with_second_source(&mut fixture, &tables).await?;
    let own = [
        "CREATE DATABASE own",
        "CREATE TABLE own.a (id INT PRIMARY KEY)",
        "CREATE TABLE shop.one (id INT PRIMARY KEY)",
        "INSERT INTO shop.one VALUES (1)",
        "TRUNCATE TABLE shop.one",
        "INSERT INTO shop.one VALUES (2)",
        "CREATE TABLE shop.gone (id INT PRIMARY KEY)",
        "DROP TABLE shop.gone",
        "RENAME TABLE shop.one TO shop.renamed",
        "DROP DATABASE own",
    ];
    fixture.source.run(&own).await?;
    fixture.wait_caught_up().await?;
    assert_eq!(fixture.target.rows("SHOW TABLES FROM shop").await?, ["'both'", "'renamed'"]);
    assert_eq!(fixture.target.rows("SELECT id FROM shop.renamed").await?.len(), 1);
    assert!(fixture.target.rows("SHOW DATABASES LIKE 'own'").await?.is_empty());
    // A table that both sources have keeps its rows.
    second.run(&["TRUNCATE TABLE shop.both"]).await?;
    let seen = leaders[1].wait_for_subtask("the rejection", TIMEOUT, |s| !s.errors.is_empty()).await?;
    let error = &seen.errors[0];
    assert!(error.code == 36067 && error.message.contains("`shop`.`both` of source s1"), "{error:?}");
    assert!(error.workaround.contains("binlog skip t1") && error.workaround.contains("-s s2"), "{error:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_of_only_one_source_is_dropped() -> Result<()> {
    drop_unshared_tables(false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn sources_without_a_load_record_their_tables() -> Result<()> {
    drop_unshared_tables(true).await
}

/// Drops a table on one source and concurrently creates it on the other.
async fn table_moves_between_sources(wait_for_error: bool) -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture.worker().kill9()?;
    fixture.enable_failpoints = true;
    fixture.start_worker()?;
    fixture.load_first();
    fixture.set_rules("  - source-id: s2\n", "");
    let (second, leaders) = start_with_second_source(&mut fixture, &["CREATE DATABASE shop"]).await?;
    let create = "CREATE TABLE shop.moved (id INT PRIMARY KEY)";
    fixture.source.run(&[create, "INSERT INTO shop.moved VALUES (1)"]).await?;
    fixture.wait_caught_up().await?;
    fixture.hold("before_intent")?;
    fixture.source.run(&["DROP TABLE shop.moved"]).await?;
    fixture.wait_until_held("before_intent").await?;
    second.run(&[create, "INSERT INTO shop.moved VALUES (2)"]).await?;
    wait_until(TIMEOUT, "the second source to reach the table", async || {
        let sql = "SELECT definition FROM dm_meta.t1_definition WHERE source_id = 's2' AND definition LIKE '%moved%'";
        Ok(!fixture.target.rows( sql).await?.is_empty())
    })
    .await?;
    if wait_for_error {
        let report = leaders[1]
            .wait_for_subtask("the second source's wait to time out", TIMEOUT, |s| !s.errors.is_empty())
            .await?;
        let advice = &report.errors[0].workaround;
        assert!(advice.contains("continues by itself") && !advice.contains("binlog skip"), "{advice}");
    }
    fixture.release("before_intent")?;
    if wait_for_error {
        // The target has closed the idle connections of the held worker. Its next attempt finds the second source's table,
        // so it refuses the DROP, and the rows of both sources stay.
        let refused =
            |s: &SubtaskReport| s.errors.iter().any(|e| e.message.contains("`shop`.`moved` of source s2"));
        leaders[0].wait_for_subtask("the rejection of the DROP", TIMEOUT, refused).await?;
    }
    let expected: &[&str] = if wait_for_error { &["'1'", "'2'"] } else { &["'2'"] };
    wait_until(TIMEOUT, "the row of the second source", async || {
        Ok(fixture.target.rows("SELECT id FROM shop.moved").await.unwrap_or_default() == expected)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_another_source_creates_concurrently_keeps_its_rows() -> Result<()> {
    table_moves_between_sources(false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_that_waits_for_the_drop_of_another_does_not_advise_a_skip() -> Result<()> {
    table_moves_between_sources(true).await
}
