//! Resuming an interrupted load never deletes or overwrites rows of other writers, and never omits data.
use anyhow::Result;
use dm_tests::Flavor;

use crate::{
    full_copy::load_resume::{
        KEYED, TIMEOUT, assign_task, interrupt_load, interrupt_load_before_table, load_fixture,
        start_blocked_load, wait_for_sync_unit,
    },
    harness::fixture::{WorkerFixture, assert_same_rows},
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
async fn an_interrupted_load_follows_changed_rules_and_protects_the_rows_of_new_sources() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MariaDb, true, 33000, 100).await?;
    fixture
        .source
        .run(&["CREATE DATABASE more", "CREATE TABLE more.t (id INT PRIMARY KEY) SELECT 1 AS id"])
        .await?;
    let select = |databases: &str| format!("block-allow-list: {{b: {{do-dbs: [marker, {databases}]}}}}\n");
    fixture.set_rules("    block-allow-list: b\n", &select("shop"));
    interrupt_load(&mut fixture).await?;
    let before = fixture.target.rows("SELECT id FROM shop.k").await?.len();
    assert!(before > 0, "nothing was copied");

    fixture.set_rules("    block-allow-list: b\n    mydumper: {where: 'TRUE'}\n", &select("shop"));
    let text = expect_resume_error(&mut fixture, 2, 51007).await?;
    assert!(text.contains("previous rules") && text.contains("--remove-meta"), "{text}");

    // The new key resets the table, to which another source may now write.
    fixture.source.run(&["ALTER TABLE shop.k MODIFY id DECIMAL(12)"]).await?;
    fixture.set_rules("    block-allow-list: b\n  - source-id: s2\n", &select("shop"));
    let text = expect_resume_error(&mut fixture, 3, 51007).await?;
    assert!(text.contains("`shop`.`k`") && text.contains("may write to it"), "{text}");
    assert_eq!(fixture.target.rows("SELECT id FROM shop.k").await?.len(), before);

    fixture.target.run(&["TRUNCATE shop.k"]).await?;
    fixture.set_rules("    block-allow-list: b\n", &select("shop, more"));
    resume_and_compare(&mut fixture, 4).await?;
    assert_same_rows(&fixture, "SELECT * FROM more.t", "SELECT * FROM more.t").await
}

async fn resume_and_compare(fixture: &mut WorkerFixture, epoch: u64) -> Result<()> {
    fixture.start_worker()?;
    let leader = assign_task(fixture, epoch).await?;
    wait_for_sync_unit(&leader).await?;
    fixture.wait_caught_up().await?;
    let diff = fixture.compare(&["shop"]).await?;
    assert!(diff.is_equal(), "{diff}");
    Ok(())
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
    fixture.start_worker()?;
    let leader = assign_task(&fixture, 2).await?;
    leader
        .wait_for_subtask("the duplicate key", TIMEOUT, |s| {
            s.errors.iter().any(|e| e.raw_cause.contains("Duplicate entry '-1'"))
        })
        .await?;
    assert_eq!(fixture.target.rows(foreign).await?.len(), 1, "the pre-existing row");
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

/// The stream alters a target table that the load has not created.
#[tokio::test(flavor = "multi_thread")]
async fn an_alter_between_two_snapshots_is_not_lost() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MariaDb, true, 33000, 100).await?;
    fixture.target.run(&["CREATE DATABASE shop", "CREATE TABLE shop.n (a INT, v VARCHAR(600))"]).await?;
    interrupt_load_before_table(&mut fixture, "n").await?;
    fixture.source.run(&["ALTER TABLE shop.n ADD KEY by_a (a)"]).await?;
    resume_and_compare(&mut fixture, 2).await?;
    assert_eq!(fixture.target.rows("SHOW INDEX FROM shop.n WHERE Key_name = 'by_a'").await?.len(), 1);
    Ok(())
}

/// The child table waits for its parent. Cascaded deletes are not in the binlog, and the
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
    assert!(fixture.target.rows(child).await?.is_empty());
    fixture.worker().kill9()?;
    half.lock.disconnect().await?;
    fixture.source.run(&["DELETE FROM shop.k WHERE id = 2"]).await?;
    assert_eq!(fixture.source.rows(child).await?.len(), 2);
    fixture.start_worker()?;
    let leader = assign_task(&fixture, 2).await?;
    wait_for_sync_unit(&leader).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, child, child).await?;
    assert_same_rows(&fixture, KEYED, KEYED).await
}
