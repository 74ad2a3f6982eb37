//! A batch that starts before the batch that it depends on.
use anyhow::Result;
use dm_proto::worker::MetaStage;
use dm_tests::{pairs, wait_until};
use mysql_async::prelude::Queryable;

use super::{assert_applied_at_once, start_strict};
use crate::harness::{
    fixture::{CATCH_UP_TIMEOUT, WorkerFixture},
    leader::Leader,
};

pub(super) const TABLE: &str = "CREATE TABLE shop.t (id INT PRIMARY KEY, v INT, pad VARCHAR(500))";

/// Waits until the target has this many rows with `v > 0`, including those of open transactions.
pub(super) async fn wait_for_changed_rows(fixture: &WorkerFixture, rows: u32) -> Result<()> {
    wait_until(CATCH_UP_TIMEOUT, &format!("{rows} changed rows"), async || {
        let mut conn = fixture.target.conn().await?;
        conn.query_drop("SET SESSION TRANSACTION ISOLATION LEVEL READ UNCOMMITTED").await?;
        Ok(conn.query_first("SELECT COUNT(*) FROM shop.t WHERE v > 0").await? == Some(rows))
    })
    .await
}

/// Holds a batch that changes row 0, until the next batch has changed all its other rows.
async fn start_overlap() -> Result<(WorkerFixture, Leader)> {
    let (fixture, leader) = start_strict(pairs::MYSQL_80_TO_84).await?;
    fixture.source.run(&[TABLE, "INSERT INTO shop.t SELECT i, 0, '' FROM tools.digits"]).await?;
    fixture.wait_caught_up().await?;
    fixture.hold_task("before_send")?;
    fixture.source.run(&["UPDATE shop.t SET v = 1 WHERE id = 0"]).await?;
    fixture.wait_until_held("before_send").await?;
    fixture.source.run(&["UPDATE shop.t SET v = v + 10"]).await?;
    wait_for_changed_rows(&fixture, 199).await?;
    assert_eq!(fixture.target.rows("SELECT SUM(v) FROM shop.t").await?, ["'0'"]);
    Ok((fixture, leader))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_starts_early_and_commits_in_order() -> Result<()> {
    let (fixture, _leader) = start_overlap().await?;
    fixture.release("before_send")?;
    assert_applied_at_once(&fixture, "shop").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_batch_releases_its_locks_when_another_is_blocked() -> Result<()> {
    let (fixture, _leader) = start_overlap().await?;
    let mut blocker = fixture.target.conn().await?;
    blocker.query_drop("BEGIN; SELECT * FROM shop.t WHERE id = 0 FOR UPDATE").await?;
    fixture.release("before_send")?;
    // This closes a cycle that the server cannot see.
    blocker.query_drop("SELECT * FROM shop.t WHERE id = 1 FOR UPDATE").await?;
    blocker.query_drop("ROLLBACK").await?;
    assert_applied_at_once(&fixture, "shop").await
}

/// `shop.t` has no foreign key. Its rows come last, so they show when the early statements have run.
#[tokio::test(flavor = "multi_thread")]
async fn only_a_cascading_change_keeps_connected_tables_from_starting_early() -> Result<()> {
    let (fixture, _leader) = start_strict(pairs::MYSQL_80_TO_84).await?;
    let setup = [
        TABLE,
        "CREATE TABLE shop.parent (id INT PRIMARY KEY)",
        "CREATE TABLE shop.child (id INT PRIMARY KEY, v INT, FOREIGN KEY (id) REFERENCES shop.parent (id) ON DELETE CASCADE)",
        "INSERT INTO shop.parent SELECT i FROM tools.digits",
        "INSERT INTO shop.child SELECT i, 0 FROM tools.digits",
    ];
    fixture.source.run(&setup).await?;
    let mut reader = fixture.target.conn().await?;
    reader.query_drop("SET SESSION TRANSACTION ISOLATION LEVEL READ UNCOMMITTED").await?;
    let cases =
        [("UPDATE shop.child SET v = -1 WHERE id = 0", 199), ("DELETE FROM shop.parent WHERE id = 0", 0)];
    for (round, (in_flight, early_children)) in (1..).zip(cases) {
        fixture.wait_caught_up().await?;
        fixture.hold_task("before_send")?;
        fixture.source.run(&[in_flight]).await?;
        fixture.wait_until_held("before_send").await?;
        let children = format!("UPDATE shop.child SET v = {round}");
        let others = format!("INSERT INTO shop.t SELECT i + 200 * {round}, 1, '' FROM tools.digits");
        fixture.source.run(&["BEGIN", &children, &others, "COMMIT"]).await?;
        wait_for_changed_rows(&fixture, 200 * round).await?;
        let changed =
            reader.query_first(format!("SELECT COUNT(*) FROM shop.child WHERE v = {round}")).await?;
        assert_eq!(changed, Some(early_children), "{in_flight}");
        fixture.release("before_send")?;
    }
    assert_applied_at_once(&fixture, "shop").await
}

#[tokio::test(flavor = "multi_thread")]
async fn overlapping_parts_resume_after_the_last_committed_part() -> Result<()> {
    let (mut fixture, leader) = start_strict(pairs::MYSQL_80_TO_84).await?;
    fixture.source.run(&[TABLE]).await?;
    fixture.wait_caught_up().await?;
    fixture.hold_task("after_part")?;
    fixture.hold_task("after_early_statements")?;
    fixture.source.run(&["INSERT INTO shop.t SELECT i, 1, REPEAT('x', 500) FROM tools.numbers"]).await?;
    fixture.wait_until_held("after_part").await?;
    fixture.wait_until_held("after_early_statements").await?;
    fixture.release("after_part")?;
    // The second part commits on another lane, and the worker dies before it has noticed.
    fixture.hold_task("after_send")?;
    fixture.release("after_early_statements")?;
    fixture.kill_at("after_send").await?;
    drop(leader);
    assert_ne!(fixture.target.rows("SELECT COUNT(*) FROM shop.t").await?, ["'40000'"]);
    let _leader = fixture.start_sync(2, 2, MetaStage::MetaCreated).await?;
    assert_applied_at_once(&fixture, "shop").await
}
