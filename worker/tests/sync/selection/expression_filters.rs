//! Expression filters skip row changes by their values.
use std::time::Duration;

use anyhow::Result;
use dm_proto::worker::{MetaStage, Stage, SubtaskReport};
use dm_tests::Flavor;

use crate::harness::fixture::{WorkerFixture, run_pre_check};

const TIMEOUT: Duration = Duration::from_secs(60);

async fn filter_by_patterns(flavor: Flavor) -> Result<()> {
    let mut fixture = WorkerFixture::start(flavor, Flavor::MySql, true).await?;
    fixture.set_rules(
        "    expression-filters: [like, sum, both, del]\n",
        "expression-filter:\n  like: {schema: d, table: t, insert-value-expr: \"name LIKE 'tmp\\\\_%'\"}\n  sum: {schema: d, \
         table: t, insert-value-expr: 'n * 2 + 1 > 100 AND CHAR_LENGTH(name) <= 3'}\n  both: {schema: d, table: t, \
         update-old-value-expr: 'MOD(n, 10) = 7', update-new-value-expr: \"LOWER(LEFT(name, 3)) = 'old'\"}\n  del: {schema: d, \
         table: t, delete-value-expr: 'YEAR(at) < 2000 OR IFNULL(n, 0) - 5 < 0'}\n",
    );
    fixture.load_first();
    fixture
        .source
        .run(&[
            "CREATE DATABASE d CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci",
            "CREATE TABLE d.t (id INT PRIMARY KEY, n BIGINT, name VARCHAR(20), at DATE)",
            "INSERT INTO d.t VALUES (1, 7, 'tmp_loaded', '2020-01-01'), (2, 8, 'two', '2020-01-01'), (3, 60, 'abc', \
             '1999-01-01'), (4, NULL, 'four', NULL), (5, 5, 'five', '2020-01-01')",
        ])
        .await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.wait_caught_up().await?;
    assert_eq!(fixture.target.rows("SELECT id FROM d.t").await?, ["'2'", "'4'", "'5'"]);
    fixture
        .source
        .run(&[
            // `like` skips 10, and `sum` skips 12.
            "INSERT INTO d.t VALUES (10, 1, 'tmp_x', NULL), (11, 1, 'tmpx', NULL), (12, 50, 'abc', NULL), (13, 50, 'abcd', \
             NULL), (14, 49, 'abc', NULL)",
            // `both` skips 1, whose `n` was 7, but not 2.
            "UPDATE d.t SET name = 'OLDER', n = 9 WHERE id IN (1, 2)",
            // `del` skips 3 and 4.
            "DELETE FROM d.t WHERE id IN (3, 4, 5)",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    let skipped = |s: &SubtaskReport| s.sync.as_ref().is_some_and(|s| s.rows_filtered == 5);
    leader.wait_for_subtask("five rows are skipped", TIMEOUT, skipped).await?;
    assert_eq!(
        fixture.target.rows("SELECT id, n, name FROM d.t ORDER BY id").await?,
        [
            "'11', '1', 'tmpx'",
            "'13', '50', 'abcd'",
            "'14', '49', 'abc'",
            "'2', '9', 'OLDER'",
            "'4', Null, 'four'",
        ]
    );
    // An overflow is an error on the source too, so the task stops.
    fixture.source.run(&["INSERT INTO d.t VALUES (20, 9223372036854775807, 'abc', NULL)"]).await?;
    let seen = leader.wait_for_stage(Stage::Paused).await?;
    assert_eq!(seen.errors[0].code, 51034, "{seen:?}");
    for fragment in ["`sum`", "`n * 2`", "out of the range of BIGINT", "the event that ends at ("] {
        assert!(seen.errors[0].message.contains(fragment), "{fragment}: {seen:?}");
    }
    Ok(())
}

/// Filters can use patterns, functions and arithmetic. The load omits the rows whose INSERT would have been
/// skipped.
#[tokio::test(flavor = "multi_thread")]
async fn rows_are_skipped_by_patterns_and_computed_values() -> Result<()> {
    filter_by_patterns(Flavor::MariaDb).await
}

/// A large transaction is split at the same rows before and after a kill, although some rows are skipped.
#[tokio::test(flavor = "multi_thread")]
async fn a_large_transaction_with_skipped_rows_survives_kills() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MySql, Flavor::MySql, true).await?;
    fixture.set_rules(
        "    expression-filters: [odd]\n",
        "expression-filter:\n  odd: {schema: d, table: t, insert-value-expr: 'odd = 1'}\n",
    );
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT, odd INT, filler VARCHAR(2000))",
            "CREATE TABLE d.n (n INT PRIMARY KEY)",
            "INSERT INTO d.n VALUES (0), (1), (2), (3), (4), (5), (6), (7), (8), (9)",
            "INSERT INTO d.t SELECT a.n + 10 * b.n + 100 * c.n + 1000 * d.n, a.n % 2, REPEAT('x', 2000) FROM d.n a, d.n b, d.n c, d.n d \
             WHERE d.n < 5",
        ])
        .await?;
    for round in 0..3u64 {
        fixture.worker().kill9()?;
        fixture.start_worker()?;
        fixture.start_sync(2 + round, 2 + round, MetaStage::MetaCreated).await?;
    }
    drop(leader);
    fixture.wait_caught_up().await?;
    let counted = fixture.target.rows("SELECT COUNT(*), COUNT(DISTINCT id), SUM(odd) FROM d.t").await?;
    assert_eq!(counted, ["'2500', '2500', '0'"]);
    Ok(())
}

/// The pre-check rejects an unsupported expression and names the offset. If a column is dropped later, the
/// task stops at the next row.
#[tokio::test(flavor = "multi_thread")]
async fn expressions_that_cannot_be_evaluated_are_rejected() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MySql, Flavor::MySql, true).await?;
    fixture
        .source
        .run(&["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY, a INT, j JSON)"])
        .await?;
    for (expression, fragment) in [
        ("a / 2 = 2", "at byte 2: `/` is not supported"),
        ("a < RAND()", "at byte 4: `RAND` is nondeterministic"),
        ("a = 1 AND nobody = 2", "at byte 10: d.t has no column `nobody`"),
        ("j = 'x'", "at byte 0: column j of type Json is not supported"),
    ] {
        fixture.set_rules(
            "    expression-filters: [f]\n",
            &format!(
                "expression-filter:\n  f: {{schema: d, table: t, insert-value-expr: \"{expression}\"}}\n"
            ),
        );
        let response = run_pre_check(&fixture).await?;
        let failed: Vec<_> = response.items.iter().filter(|i| i.state == "failure").collect();
        assert_eq!(failed.len(), 1, "{failed:?}");
        assert_eq!(failed[0].error.as_ref().unwrap().code, 20041);
        let message = failed[0].message.replace('`', "");
        assert!(
            message.contains(&fragment.replace('`', "")) && message.contains(expression),
            "{fragment}: {failed:?}"
        );
        assert!(failed[0].instruction.contains("IS [NOT] NULL"), "{failed:?}");
    }
    fixture.set_rules(
        "    expression-filters: [f, idle]\n",
        "expression-filter:\n  f: {schema: d, table: t, insert-value-expr: 'a = 1'}\n  idle: {schema: d, table: gone, \
         delete-value-expr: 'a = 1'}\n",
    );
    let response = run_pre_check(&fixture).await?;
    assert!(response.items.iter().all(|i| i.state != "failure"), "{response:?}");
    let warned = response.items.iter().any(|i| i.state == "warning" && i.message.contains("`idle`"));
    assert!(warned, "{response:?}");
    fixture.source.run(&["DROP DATABASE d"]).await?;
    fixture.mark_start().await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY, a INT, b INT)",
            "INSERT INTO d.t VALUES (1, 1, 1), (2, 2, 2)",
            "ALTER TABLE d.t DROP COLUMN a",
            "INSERT INTO d.t VALUES (3, 3)",
        ])
        .await?;
    let seen = leader.wait_for_stage(Stage::Paused).await?;
    assert_eq!(seen.errors[0].code, 20041, "{seen:?}");
    for fragment in ["no column `a`", "`a = 1`", "filter `f`"] {
        assert!(seen.errors[0].message.contains(fragment), "{fragment}: {seen:?}");
    }
    assert_eq!(fixture.target.rows("SELECT id FROM d.t").await?, ["'2'"]);
    Ok(())
}

/// NOW() is the time of the change in the source's time zone, and text is compared in the column's character
/// set.
#[tokio::test(flavor = "multi_thread")]
async fn now_is_when_the_row_was_changed() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MySql, Flavor::MariaDb, true).await?;
    fixture.source.run(&["SET GLOBAL time_zone = '+09:00'"]).await?;
    fixture.set_rules(
        "    expression-filters: [old, name]\n",
        "expression-filter:\n  old: {schema: d, table: t, insert-value-expr: 'at < NOW() - INTERVAL 1 HOUR OR ts < NOW() - INTERVAL 1 DAY'}\n  \
         name: {schema: d, table: t, insert-value-expr: \"name = 'Müller'\"}\n",
    );
    let insert = |first: u32| {
        format!(
            "INSERT INTO d.t VALUES ({}, NOW(), NOW(), 'a'), ({}, NOW() - INTERVAL 2 HOUR, NOW(), 'b'), ({}, NOW(), NOW() - INTERVAL 2 DAY, \
             'c'), ({}, NOW(), NOW(), 'Müller'), ({}, NOW(), NOW(), 'é')",
            first,
            first + 1,
            first + 2,
            first + 3,
            first + 4
        )
    };
    fixture.load_first();
    let create = "CREATE TABLE d.t (id INT PRIMARY KEY, at DATETIME, ts TIMESTAMP, name VARCHAR(9)) CHARSET latin1 COLLATE latin1_bin";
    fixture.source.run(&["CREATE DATABASE d", create, &insert(10)]).await?;
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&[&insert(20)]).await?;
    fixture.wait_caught_up().await?;
    assert_eq!(fixture.target.rows("SELECT id FROM d.t").await?, ["'10'", "'14'", "'20'", "'24'"]);
    Ok(())
}

async fn filter_by_values(flavor: Flavor) -> Result<()> {
    let mut fixture = WorkerFixture::start(flavor, Flavor::MySql, true).await?;
    fixture.set_rules(
        "    expression-filters: [even, test, del, both, old]\n",
        "expression-filter:\n  even: {schema: d, table: t, insert-value-expr: 'n IN (2, 4, 6)'}\n  test: {schema: d, table: \
         t, insert-value-expr: \"name = 'TEST' or at < '2000-01-01'\"}\n  del: {schema: d, table: t, \
         delete-value-expr: 'price > 9.99'}\n  both: {schema: d, table: t, update-old-value-expr: 'n = 1', \
         update-new-value-expr: 'n > 100'}\n  old: {schema: d, table: t, update-old-value-expr: 'name IS NULL'}\n",
    );
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE d CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci",
            "CREATE TABLE d.t (id INT PRIMARY KEY, n INT, name VARCHAR(20), price DECIMAL(8,2), at DATE)",
            "CREATE TABLE d.other (id INT PRIMARY KEY, n INT)",
            // `even` skips 2, 4 and 6, and `test` skips 3 and 5.
            "INSERT INTO d.t VALUES (1, 1, 'one', 1, '2020-01-01'), (2, 2, 'two', 2, NULL), (3, 3, 'test', 3, NULL), \
             (4, 4, NULL, 4, NULL), (5, 5, 'five', 5, '1999-12-31'), (6, 6, 'six', 6, NULL), (7, 7, NULL, 7, NULL)",
            "INSERT INTO d.t VALUES (8, 1, 'eight', 10, NULL), (9, 1, 'nine', 9.99, NULL)",
            "INSERT INTO d.other VALUES (2, 2), (4, 4)",
            // `both` skips 1 but not 8.
            "UPDATE d.t SET n = 101 WHERE id = 1",
            "UPDATE d.t SET n = 50 WHERE id = 8",
            "UPDATE d.t SET n = 102 WHERE id = 8",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    let skipped = |n: u64| {
        move |s: &SubtaskReport| s.sync.as_ref().is_some_and(|s| s.rows_filtered == n && s.rows_missed == 0)
    };
    leader.wait_for_subtask("six rows are skipped", TIMEOUT, skipped(6)).await?;
    fixture.worker().kill9()?;
    drop(leader);
    fixture.start_worker()?;
    let leader = fixture.start_sync(2, 2, MetaStage::MetaCreated).await?;
    fixture
        .source
        .run(&[
            // `old` skips 7; `del` skips 8, whose price is 10, and not 9.
            "UPDATE d.t SET name = 'seven' WHERE id = 7",
            "DELETE FROM d.t WHERE id IN (8, 9)",
            "INSERT INTO d.t VALUES (10, 4, 'ten', 1, NULL), (11, 11, 'eleven', 1, NULL)",
            "UPDATE d.other SET n = 5",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    leader.wait_for_subtask("three rows are skipped", TIMEOUT, skipped(3)).await?;
    assert_eq!(
        fixture.target.rows("SELECT id, n, name, price FROM d.t").await?,
        [
            "'1', '1', 'one', '1.00'",
            "'11', '11', 'eleven', '1.00'",
            "'7', '7', Null, '7.00'",
            "'8', '102', 'eight', '10.00'",
        ]
    );
    assert_eq!(fixture.target.rows("SELECT id, n FROM d.other").await?, ["'2', '5'", "'4', '5'"]);
    // The filter must agree with the source, so it does not guess how the collation sorts 'é' or whether
    // it equals 'e'.
    fixture.source.run(&["INSERT INTO d.t VALUES (12, 12, 'tést', 1, NULL)"]).await?;
    let seen = leader.wait_for_stage(Stage::Paused).await?;
    assert_eq!(seen.errors[0].code, 51034, "{seen:?}");
    for fragment in ["`test`", "`name = 'TEST'`", "`d`.`t`", "collation", "the event that ends at ("] {
        assert!(
            seen.errors[0].message.replace("d.t:", "`d`.`t`:").contains(fragment),
            "{fragment}: {seen:?}"
        );
    }
    Ok(())
}

mod smoke {
    use super::*;

    /// Inserts, updates and deletes are filtered row by row, before and after a restart.
    #[tokio::test(flavor = "multi_thread")]
    async fn rows_are_skipped_by_their_values() -> Result<()> {
        filter_by_values(Flavor::MySql).await
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn filter_by_patterns_on_mysql() -> Result<()> {
        filter_by_patterns(Flavor::MySql).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn filter_by_values_on_mariadb() -> Result<()> {
        filter_by_values(Flavor::MariaDb).await
    }
}
