//! Plain keys of loaded tables come after their rows.
use anyhow::Result;
use dm_proto::worker::{LoadLimit, MetaStage};
use dm_tests::{DatabaseOptions, Flavor};
use mysql_async::prelude::Queryable;

use crate::{
    fixture::{WorkerFixture, same},
    load_resume::{DEADLINE, KEYED, assign, fixture, until_sync},
};

const KEYS: &str = "SELECT TABLE_NAME, INDEX_NAME, SEQ_IN_INDEX, COLUMN_NAME, SUB_PART, NON_UNIQUE, INDEX_TYPE \
                    FROM information_schema.STATISTICS WHERE TABLE_SCHEMA = 'shop' ORDER BY 1, 2, 3";
const GETS: &str = "the table gets its keys";

/// How often the worker has said so.
fn said(fixture: &WorkerFixture, what: &str) -> Result<usize> {
    Ok(std::fs::read_to_string(fixture.log())?.matches(what).count())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_loaded_table_has_the_keys_of_its_source() -> Result<()> {
    for source in Flavor::ALL {
        let mut fixture = WorkerFixture::start(source, Flavor::MariaDb, true).await?;
        fixture
            .source
            .run(&[
                "CREATE DATABASE shop",
                "CREATE TABLE shop.a (id INT PRIMARY KEY, v INT, w VARCHAR(20), t TEXT, KEY v (v), UNIQUE u (w, id), \
                 FULLTEXT f (t), KEY w (w(5), v DESC))",
                "CREATE TABLE shop.counted (c INT AUTO_INCREMENT, v INT, KEY c (c), KEY v (v))",
                "CREATE TABLE shop.empty (v INT, KEY v (v))",
                // A foreign key needs one on both sides.
                "CREATE TABLE shop.parent (id INT PRIMARY KEY, v INT, KEY v (v))",
                "CREATE TABLE shop.child (p INT, KEY p (p), FOREIGN KEY (p) REFERENCES parent (id))",
                "INSERT INTO shop.counted (v) SELECT 1 FROM information_schema.COLLATIONS a, information_schema.COLLATIONS b LIMIT 5000",
                "INSERT INTO shop.a SELECT -c, c, 'a', 'b' FROM shop.counted",
                "INSERT INTO shop.parent SELECT c, 1 FROM shop.counted",
                "INSERT INTO shop.child SELECT NULLIF(c, 1) FROM shop.counted",
                "ANALYZE TABLE shop.a, shop.counted, shop.parent, shop.child",
            ])
            .await?;
        fixture.load_first();
        let _leader = fixture.sync(1, 1, MetaStage::MetaNone).await?;
        same(&fixture, KEYS, KEYS).await?;
        assert_eq!(said(&fixture, GETS)?, 2, "a and counted; an empty table has its keys at once");
        fixture
            .source
            .run(&["ALTER TABLE shop.a DROP KEY v", "INSERT INTO shop.a VALUES (3, 3, 'e', 'f')"])
            .await?;
        fixture.caught_up().await?;
        same(&fixture, KEYS, KEYS).await?;
        same(&fixture, "SELECT * FROM shop.a", "SELECT * FROM shop.a").await?;
    }
    Ok(())
}

/// Killed before the target makes them, and when it has and nobody knows.
#[tokio::test(flavor = "multi_thread")]
async fn keys_come_once_though_the_worker_dies() -> Result<()> {
    for failpoint in ["before_ddl", "after_statement"] {
        let mut fixture = fixture(Flavor::MariaDb, true, 6000, 10).await?;
        fixture.source.run(&["ALTER TABLE shop.k ADD KEY v (v(20)), ADD KEY uv (u, v(9))"]).await?;
        fixture.with_rules("    loader-config-name: slow\n", "loaders:\n  slow: {max-rows-per-second: 1}\n");
        let leader = assign(&fixture, 1).await?;
        leader
            .until("rows are loaded", DEADLINE, |s| s.load.as_ref().is_some_and(|l| l.rows_done > 0))
            .await?;
        // The tables are there: the next statement is about their keys.
        fixture.hold(failpoint)?;
        leader.change(|s| s.load_limit = Some(LoadLimit::default())).await?;
        fixture.kill_at(failpoint).await?;
        drop(leader);
        let leader = assign(&fixture, 2).await?;
        leader.change(|s| s.load_limit = Some(LoadLimit::default())).await?;
        until_sync(&leader).await?;
        same(&fixture, KEYS, KEYS).await?;
        same(&fixture, KEYED, KEYED).await?;
    }
    Ok(())
}

/// Its `tmpdir` is too small, or gone: the keys come all the same.
#[tokio::test(flavor = "multi_thread")]
async fn a_target_that_can_not_sort_copies_the_table() -> Result<()> {
    let small = DatabaseOptions::default().line("innodb_sort_buffer_size = 65536");
    let own = DatabaseOptions::default();
    let mut fixture = WorkerFixture::start_between((Flavor::MariaDb, own), (Flavor::MariaDb, small)).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.k (id INT PRIMARY KEY, u INT, v VARCHAR(200), KEY v (v))",
            "INSERT INTO shop.k SELECT seq, seq, CONCAT(REPEAT('v', 100), seq) FROM shop.seq_1_to_20000",
        ])
        .await?;
    let folder = fixture.scratch.path().join("sorted");
    std::fs::create_dir(&folder)?;
    let mut conn = fixture.target.conn().await?;
    conn.query_drop(format!("SET GLOBAL innodb_tmpdir = '{}'", folder.display())).await?;
    conn.disconnect().await?;
    std::fs::remove_dir(&folder)?;
    fixture.load_first();
    let leader = fixture.leader(1).await?;
    leader.assign(fixture.bound(1, MetaStage::MetaNone)).await?;
    until_sync(&leader).await?;
    assert_eq!(said(&fixture, "makes them with a copy of the table")?, 1);
    same(&fixture, KEYS, KEYS).await?;
    same(&fixture, KEYED, KEYED).await
}
