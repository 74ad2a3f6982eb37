//! Resuming an interrupted load never deletes or overwrites rows of other writers, and never omits data.
use anyhow::Result;
use dm_tests::{Flavor, wait_until};

use crate::{
    fixture::{WorkerFixture, assert_same_rows, query_rows},
    load_resume::{
        KEYED, KEYLESS, TIMEOUT, assign_task, interrupt_load, interrupt_load_before_table, load_fixture,
        start_blocked_load, wait_for_sync_unit,
    },
};

/// Starts the worker, asserts that the task fails with `code`, and kills the worker. Returns the message and
/// the workaround.
async fn expect_resume_error(fixture: &mut WorkerFixture, epoch: u64, code: u32) -> Result<String> {
    fixture.start_worker()?;
    let leader = assign_task(fixture, epoch).await?;
    let seen =
        leader.wait_for_subtask("the task reports an error", TIMEOUT, |s| !s.errors.is_empty()).await?;
    let error = &seen.errors[0];
    assert_eq!(i64::from(error.code), i64::from(code), "{seen:?}");
    fixture.worker().kill9()?;
    Ok(format!("{} {}", error.message, error.workaround))
}

/// Covers rules that change the set of tables, and a new source that may write to the same tables.
#[tokio::test(flavor = "multi_thread")]
async fn changed_rules_and_new_sources_stop_an_interrupted_load() -> Result<()> {
    const ANY: (&str, &str) = ("  - source-id: s2\n", "");
    const APART: (&str, &str) = (
        "  - source-id: s2\n    block-allow-list: theirs\n",
        "block-allow-list:\n  theirs:\n    do-dbs: [other]\n",
    );
    let mut fixture = load_fixture(Flavor::MariaDb, true, 33000, 100).await?;
    interrupt_load(&mut fixture).await?;
    fixture.source.run(&["UPDATE shop.k SET v = 'between' WHERE id IN (2, 66000)"]).await?;
    let before = query_rows(&fixture.target, "SELECT id FROM shop.k").await?.len();
    assert!(before > 0, "nothing was copied");

    fixture.set_rules("    block-allow-list: b\n", "block-allow-list:\n  b:\n    do-dbs: [shop, more]\n");
    let text = expect_resume_error(&mut fixture, 2, 51007).await?;
    assert!(text.contains("block-allow-list") && text.contains("--remove-meta"), "{text}");
    fixture.set_rules(ANY.0, ANY.1);
    let text = expect_resume_error(&mut fixture, 3, 51007).await?;
    assert!(text.contains("`shop`.`k`") && text.contains("may write to it"), "{text}");
    assert_eq!(query_rows(&fixture.target, "SELECT id FROM shop.k").await?.len(), before);

    // A source whose rules exclude the tables is accepted.
    fixture.set_rules(APART.0, APART.1);
    fixture.hold("after_begin")?;
    fixture.start_worker()?;
    let leader = assign_task(&fixture, 4).await?;
    fixture.wait_until_held("after_begin").await?;
    fixture.worker().kill9()?;
    fixture.release("after_begin")?;
    drop(leader);
    // The sync would still overwrite rows of the table.
    fixture.set_rules(ANY.0, ANY.1);
    let text = expect_resume_error(&mut fixture, 5, 51023).await?;
    assert!(text.contains("`shop`.`k`") && text.contains("other sources"), "{text}");
    fixture.set_rules(APART.0, APART.1);
    fixture.start_worker()?;
    let leader = assign_task(&fixture, 6).await?;
    wait_for_sync_unit(&leader).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, KEYED, KEYED).await?;
    assert_same_rows(&fixture, KEYLESS, KEYLESS).await
}

/// All remaining chunk records of the table are marked as done.
#[tokio::test(flavor = "multi_thread")]
async fn a_table_with_missing_chunk_records_is_not_considered_complete() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MariaDb, true, 33000, 100).await?;
    interrupt_load(&mut fixture).await?;
    fixture.target.run(&["DELETE FROM dm_meta.t1_load WHERE table_name = 'k' AND state <> 'done'"]).await?;
    let text = expect_resume_error(&mut fixture, 2, 24002).await?;
    assert!(text.contains("`shop`.`k`") && text.contains("--remove-meta"), "{text}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn preexisting_rows_are_never_replaced() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MariaDb, true, 33000, 100).await?;
    let foreign = "SELECT id, u, v FROM shop.k WHERE id = -1";
    fixture
        .target
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.k (id INT PRIMARY KEY, u INT UNIQUE, v VARCHAR(600) NOT NULL)",
            "INSERT INTO shop.k VALUES (-1, -1, 'somebody else''s')",
        ])
        .await?;
    interrupt_load(&mut fixture).await?;
    // With REPLACE, this change would delete the pre-existing row.
    fixture.source.run(&["UPDATE shop.k SET u = -1 WHERE id = 2"]).await?;
    let text = expect_resume_error(&mut fixture, 2, 51007).await?;
    assert!(text.contains("`shop`.`k`") && text.contains("--remove-meta"), "{text}");
    assert_eq!(query_rows(&fixture.target, foreign).await?.len(), 1, "the pre-existing row");
    Ok(())
}

/// With `on-duplicate-logical: replace`, the resumed load overwrites pre-existing rows.
#[tokio::test(flavor = "multi_thread")]
async fn replaceable_rows_do_not_stop_an_interrupted_load() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MariaDb, true, 33000, 100).await?;
    fixture
        .target
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.k (id INT PRIMARY KEY, u INT UNIQUE, v VARCHAR(600) NOT NULL)",
            "INSERT INTO shop.k VALUES (2, NULL, 'older'), (66000, 7, 'older')",
        ])
        .await?;
    fixture.add_rules("    loader: {on-duplicate-logical: replace}\n", "");
    interrupt_load(&mut fixture).await?;
    fixture.source.run(&["UPDATE shop.k SET v = 'between' WHERE id IN (2, 66000)"]).await?;
    fixture.start_worker()?;
    let leader = assign_task(&fixture, 2).await?;
    wait_for_sync_unit(&leader).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, KEYED, KEYED).await
}

/// The sync skips the ALTER because it precedes the copy, and the load only recreates tables that it has
/// created itself.
#[tokio::test(flavor = "multi_thread")]
async fn an_alter_between_two_snapshots_is_not_lost() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MariaDb, true, 33000, 100).await?;
    fixture.target.run(&["CREATE DATABASE shop", "CREATE TABLE shop.n (a INT, v VARCHAR(600))"]).await?;
    interrupt_load_before_table(&mut fixture, "n").await?;
    fixture.source.run(&["ALTER TABLE shop.n ADD KEY by_a (a)"]).await?;
    let text = expect_resume_error(&mut fixture, 2, 51007).await?;
    assert!(text.contains("`shop`.`n`") && text.contains("KEY `by_a` (`a`)"), "{text}");
    Ok(())
}

/// The child table is copied completely before its parent. Cascaded deletes are not in the binlog, and the
/// target cannot repeat them without the parent row.
#[tokio::test(flavor = "multi_thread")]
async fn a_cascade_between_two_snapshots_is_not_lost() -> Result<()> {
    let child = "SELECT id, k FROM shop.c";
    let mut fixture = load_fixture(Flavor::MariaDb, true, 33000, 100).await?;
    fixture
        .source
        .run(&[
            "CREATE TABLE shop.c (id INT PRIMARY KEY, k INT, FOREIGN KEY (k) REFERENCES shop.k (id) ON DELETE CASCADE)",
            "INSERT INTO shop.c VALUES (1, 2), (2, 66000), (3, 4)",
        ])
        .await?;
    let half = start_blocked_load(&fixture).await?;
    wait_until(TIMEOUT, "the child's rows", || async {
        Ok(query_rows(&fixture.target, child).await.is_ok_and(|r| r.len() == 3))
    })
    .await?;
    fixture.worker().kill9()?;
    half.lock.disconnect().await?;
    fixture.source.run(&["DELETE FROM shop.k WHERE id = 2"]).await?;
    assert_eq!(query_rows(&fixture.source, child).await?.len(), 2);
    fixture.start_worker()?;
    let leader = assign_task(&fixture, 2).await?;
    wait_for_sync_unit(&leader).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, child, child).await?;
    assert_same_rows(&fixture, KEYED, KEYED).await
}
