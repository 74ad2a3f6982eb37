//! Loads that were cut and can't simply go on: rows of others are neither removed nor written over, and nothing is left out.
use anyhow::Result;
use dm_tests::{Flavor, wait_until};

use crate::{
    fixture::{WorkerFixture, rows, same},
    load_resume::{DEADLINE, KEYED, KEYLESS, assign, cut, cut_without, fixture, half_way, until_sync},
};

/// The next attempt stops with this code; gives what it says.
async fn refused(fixture: &mut WorkerFixture, epoch: u64, code: u32) -> Result<String> {
    fixture.start_worker()?;
    let leader = assign(fixture, epoch).await?;
    let seen = leader.until("it is refused", DEADLINE, |s| !s.errors.is_empty()).await?;
    let error = &seen.errors[0];
    assert_eq!(i64::from(error.code), i64::from(code), "{seen:?}");
    fixture.worker().kill9()?;
    Ok(format!("{} {}", error.message, error.workaround))
}

/// Rules that leave tables out, or add some, and a source that may write to the same tables by now.
#[tokio::test(flavor = "multi_thread")]
async fn other_rules_and_new_sources_stop_a_cut_load() -> Result<()> {
    const ANY: (&str, &str) = ("  - source-id: s2\n", "");
    const APART: (&str, &str) = (
        "  - source-id: s2\n    block-allow-list: theirs\n",
        "block-allow-list:\n  theirs:\n    do-dbs: [other]\n",
    );
    let mut fixture = fixture(Flavor::MariaDb, true, 33000, 100).await?;
    cut(&mut fixture).await?;
    fixture.source.run(&["UPDATE shop.k SET v = 'between' WHERE id IN (2, 66000)"]).await?;
    let before = rows(&fixture.target, "SELECT id FROM shop.k").await?.len();
    assert!(before > 0, "nothing was copied");

    fixture.with_rules("    block-allow-list: b\n", "block-allow-list:\n  b:\n    do-dbs: [shop, more]\n");
    let why = refused(&mut fixture, 2, 51007).await?;
    assert!(why.contains("block-allow-list") && why.contains("--remove-meta"), "{why}");
    fixture.with_rules(ANY.0, ANY.1);
    let why = refused(&mut fixture, 3, 51007).await?;
    assert!(why.contains("`shop`.`k`") && why.contains("may write to it"), "{why}");
    assert_eq!(rows(&fixture.target, "SELECT id FROM shop.k").await?.len(), before);

    // A source that is kept away from the tables does not matter.
    fixture.with_rules(APART.0, APART.1);
    fixture.hold("after_begin")?;
    fixture.start_worker()?;
    let leader = assign(&fixture, 4).await?;
    fixture.held("after_begin").await?;
    fixture.worker().kill9()?;
    fixture.release("after_begin")?;
    drop(leader);
    // The stream would still write over rows of the table.
    fixture.with_rules(ANY.0, ANY.1);
    let why = refused(&mut fixture, 5, 51023).await?;
    assert!(why.contains("`shop`.`k`") && why.contains("other sources"), "{why}");
    fixture.with_rules(APART.0, APART.1);
    fixture.start_worker()?;
    let leader = assign(&fixture, 6).await?;
    until_sync(&leader).await?;
    fixture.caught_up().await?;
    same(&fixture, KEYED, KEYED).await?;
    same(&fixture, KEYLESS, KEYLESS).await
}

/// What is left says that everything is copied.
#[tokio::test(flavor = "multi_thread")]
async fn a_table_whose_records_are_gone_does_not_pass_for_whole() -> Result<()> {
    let mut fixture = fixture(Flavor::MariaDb, true, 33000, 100).await?;
    cut(&mut fixture).await?;
    fixture.target.run(&["DELETE FROM dm_meta.t1_load WHERE table_name = 'k' AND state <> 'done'"]).await?;
    let why = refused(&mut fixture, 2, 24002).await?;
    assert!(why.contains("`shop`.`k`") && why.contains("--remove-meta"), "{why}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_that_were_there_before_the_load_are_never_replaced() -> Result<()> {
    let mut fixture = fixture(Flavor::MariaDb, true, 33000, 100).await?;
    let foreign = "SELECT id, u, v FROM shop.k WHERE id = -1";
    fixture
        .target
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.k (id INT PRIMARY KEY, u INT UNIQUE, v VARCHAR(600) NOT NULL)",
            "INSERT INTO shop.k VALUES (-1, -1, 'somebody else''s')",
        ])
        .await?;
    cut(&mut fixture).await?;
    // With REPLACE it would take the place of the foreign row.
    fixture.source.run(&["UPDATE shop.k SET u = -1 WHERE id = 2"]).await?;
    let why = refused(&mut fixture, 2, 51007).await?;
    assert!(why.contains("`shop`.`k`") && why.contains("--remove-meta"), "{why}");
    assert_eq!(rows(&fixture.target, foreign).await?.len(), 1, "the row that was there before");
    Ok(())
}

/// Where a person has given them up, a cut load goes on over them.
#[tokio::test(flavor = "multi_thread")]
async fn rows_that_may_be_replaced_do_not_stop_a_cut_load() -> Result<()> {
    let mut fixture = fixture(Flavor::MariaDb, true, 33000, 100).await?;
    fixture
        .target
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.k (id INT PRIMARY KEY, u INT UNIQUE, v VARCHAR(600) NOT NULL)",
            "INSERT INTO shop.k VALUES (2, NULL, 'older'), (66000, 7, 'older')",
        ])
        .await?;
    fixture.with_more_rules("    loader: {on-duplicate-logical: replace}\n", "");
    cut(&mut fixture).await?;
    fixture.source.run(&["UPDATE shop.k SET v = 'between' WHERE id IN (2, 66000)"]).await?;
    fixture.start_worker()?;
    let leader = assign(&fixture, 2).await?;
    until_sync(&leader).await?;
    fixture.caught_up().await?;
    same(&fixture, KEYED, KEYED).await
}

/// The stream passes over the ALTER, since the copy comes after it; only a table that the load has made is made anew.
#[tokio::test(flavor = "multi_thread")]
async fn an_alter_between_two_snapshots_is_not_lost() -> Result<()> {
    let mut fixture = fixture(Flavor::MariaDb, true, 33000, 100).await?;
    fixture.target.run(&["CREATE DATABASE shop", "CREATE TABLE shop.n (a INT, v VARCHAR(600))"]).await?;
    cut_without(&mut fixture, "n").await?;
    fixture.source.run(&["ALTER TABLE shop.n ADD KEY by_a (a)"]).await?;
    let why = refused(&mut fixture, 2, 51007).await?;
    assert!(why.contains("`shop`.`n`") && why.contains("KEY `by_a` (`a`)"), "{why}");
    Ok(())
}

/// A child was copied whole, and its parent not yet: what a cascade removed since is in no binlog, and the target can't do it
/// again without the parent's row.
#[tokio::test(flavor = "multi_thread")]
async fn a_cascade_between_two_snapshots_is_not_lost() -> Result<()> {
    let child = "SELECT id, k FROM shop.c";
    let mut fixture = fixture(Flavor::MariaDb, true, 33000, 100).await?;
    fixture
        .source
        .run(&[
            "CREATE TABLE shop.c (id INT PRIMARY KEY, k INT, FOREIGN KEY (k) REFERENCES shop.k (id) ON DELETE CASCADE)",
            "INSERT INTO shop.c VALUES (1, 2), (2, 66000), (3, 4)",
        ])
        .await?;
    let half = half_way(&fixture).await?;
    wait_until(DEADLINE, "the child's rows", || async {
        Ok(rows(&fixture.target, child).await.is_ok_and(|r| r.len() == 3))
    })
    .await?;
    fixture.worker().kill9()?;
    half.lock.disconnect().await?;
    fixture.source.run(&["DELETE FROM shop.k WHERE id = 2"]).await?;
    assert_eq!(rows(&fixture.source, child).await?.len(), 2);
    fixture.start_worker()?;
    let leader = assign(&fixture, 2).await?;
    until_sync(&leader).await?;
    fixture.caught_up().await?;
    same(&fixture, child, child).await?;
    same(&fixture, KEYED, KEYED).await
}
