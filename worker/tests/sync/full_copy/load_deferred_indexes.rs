//! The load creates secondary indexes after it has copied the rows.
use anyhow::Result;
use dm_proto::worker::{LoadLimit, MetaStage};
use dm_tests::{DatabaseOptions, Flavor};
use mysql_async::prelude::Queryable;

use crate::{
    full_copy::load_resume::{KEYED, TIMEOUT, assign_task, load_fixture, wait_for_sync_unit},
    harness::fixture::{WorkerFixture, assert_same_rows},
};

const INDEXES: &str = "SELECT TABLE_NAME, INDEX_NAME, SEQ_IN_INDEX, COLUMN_NAME, SUB_PART, NON_UNIQUE, INDEX_TYPE \
                    FROM information_schema.STATISTICS WHERE TABLE_SCHEMA = 'shop' ORDER BY 1, 2, 3";
const CREATING_INDEXES_LOG: &str = "adding the deferred secondary indexes";

/// Counts the occurrences of `what` in the worker's log.
fn count_in_log(fixture: &WorkerFixture, what: &str) -> Result<usize> {
    Ok(std::fs::read_to_string(fixture.log_path())?.matches(what).count())
}

/// Kills the worker before the target creates the indexes, and after it has created them but before that is
/// recorded.
#[tokio::test(flavor = "multi_thread")]
async fn indexes_are_created_once_despite_a_crash() -> Result<()> {
    for failpoint in ["before_ddl", "after_statement"] {
        let mut fixture = load_fixture(Flavor::MariaDb, true, 6000, 10).await?;
        fixture.source.run(&["ALTER TABLE shop.k ADD KEY v (v(20)), ADD KEY uv (u, v(9))"]).await?;
        fixture.set_rules("    loader-config-name: slow\n", "loaders:\n  slow: {max-rows-per-second: 1}\n");
        let leader = assign_task(&fixture, 1).await?;
        leader
            .wait_for_subtask("rows are loaded", TIMEOUT, |s| {
                s.load.as_ref().is_some_and(|l| l.rows_done > 0)
            })
            .await?;
        // The tables exist, so the next DDL statement creates their indexes.
        fixture.hold(failpoint)?;
        leader.update_subtask(|s| s.load_limit = Some(LoadLimit::default())).await?;
        fixture.kill_at(failpoint).await?;
        drop(leader);
        let leader = assign_task(&fixture, 2).await?;
        leader.update_subtask(|s| s.load_limit = Some(LoadLimit::default())).await?;
        wait_for_sync_unit(&leader).await?;
        assert_same_rows(&fixture, INDEXES, INDEXES).await?;
        assert_same_rows(&fixture, KEYED, KEYED).await?;
    }
    Ok(())
}

/// The indexes are created even if the target's `tmpdir` is too small or missing.
#[tokio::test(flavor = "multi_thread")]
async fn a_target_that_cannot_sort_copies_the_table() -> Result<()> {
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
    let sort_dir = fixture.scratch.path().join("sorted");
    std::fs::create_dir(&sort_dir)?;
    let mut conn = fixture.target.conn().await?;
    conn.query_drop(format!("SET GLOBAL innodb_tmpdir = '{}'", sort_dir.display())).await?;
    conn.disconnect().await?;
    std::fs::remove_dir(&sort_dir)?;
    fixture.load_first();
    let leader = fixture.leader(1).await?;
    leader.assign(fixture.bound_sources(1, MetaStage::MetaNone)).await?;
    wait_for_sync_unit(&leader).await?;
    assert_eq!(count_in_log(&fixture, "retrying with ALGORITHM=COPY")?, 1);
    assert_same_rows(&fixture, INDEXES, INDEXES).await?;
    assert_same_rows(&fixture, KEYED, KEYED).await
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_loaded_table_has_the_indexes_of_its_source() -> Result<()> {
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
                    // A foreign key needs an index on both tables.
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
            let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
            assert_same_rows(&fixture, INDEXES, INDEXES).await?;
            assert_eq!(
                count_in_log(&fixture, CREATING_INDEXES_LOG)?,
                2,
                "only `a` and `counted` have deferred indexes; an empty table is created with its indexes"
            );
            fixture
                .source
                .run(&["ALTER TABLE shop.a DROP KEY v", "INSERT INTO shop.a VALUES (3, 3, 'e', 'f')"])
                .await?;
            fixture.wait_caught_up().await?;
            assert_same_rows(&fixture, INDEXES, INDEXES).await?;
            assert_same_rows(&fixture, "SELECT * FROM shop.a", "SELECT * FROM shop.a").await?;
        }
        Ok(())
    }
}
