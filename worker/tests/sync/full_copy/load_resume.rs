//! An interrupted load resumes on any worker, and every change is applied exactly once.
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, Result};
use dm_proto::worker::{MetaStage, OperatorKind, Stage, StopPoint};
use dm_tests::{Flavor, Pair, Server, ServerChoice, pairs, wait_until, wait_until_value};
use mysql_async::prelude::Queryable;
use tokio::task::JoinHandle;

use crate::{
    harness::{
        fixture::{CLUSTER, WorkerFixture, assert_same_rows},
        leader::Leader,
    },
    repair::operators::binlog_operator,
};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);
pub(crate) const KEYED: &str = "SELECT id, u, v FROM shop.k";
/// A query for the IDs of the worker's connections.
const WORKER_CONNECTIONS: &str =
    "SELECT ID FROM information_schema.PROCESSLIST WHERE USER IN ('dm_source', 'dm_target')";
pub(crate) const KEYLESS: &str = "SELECT a, v, COUNT(*) FROM shop.n GROUP BY 1, 2";

/// Creates `shop.k`, with two unique keys, and the keyless `shop.n`, with the given numbers of 500-byte rows.
async fn fill_source(fixture: &WorkerFixture, keyed: u32, keyless: u32) -> Result<()> {
    // MySQL 5.7 has no recursive queries.
    let digits = (0..10).map(|digit| format!("SELECT {digit} AS d")).collect::<Vec<_>>().join(" UNION ALL ");
    let numbers = |rows: u32| {
        let places = 0..=rows.max(1).ilog10();
        let sum: String = places.clone().map(|n| format!(" + {} * t{n}.d", 10_u32.pow(n))).collect();
        let tables = places.map(|n| format!("({digits}) AS t{n}")).collect::<Vec<_>>().join(", ");
        format!("(SELECT 1{sum} AS i FROM {tables}) AS n WHERE i <= {rows} ORDER BY i")
    };
    let mut conn = fixture.source.conn().await?;
    for sql in [
        "CREATE DATABASE shop".to_owned(),
        "CREATE TABLE shop.k (id INT PRIMARY KEY, u INT UNIQUE, v VARCHAR(600) NOT NULL)".to_owned(),
        "CREATE TABLE shop.n (a INT, v VARCHAR(600))".to_owned(),
        format!("INSERT INTO shop.k SELECT i * 2, i, CONCAT(REPEAT('x', 500), i) FROM {}", numbers(keyed)),
        format!("INSERT INTO shop.n SELECT i DIV 3, REPEAT('y', 500) FROM {}", numbers(keyless)),
        // Chunk boundaries depend on the server's estimate of the row length.
        "ANALYZE TABLE shop.k, shop.n".to_owned(),
    ] {
        conn.query_drop(&sql).await.with_context(|| sql.clone())?;
    }
    Ok(conn.disconnect().await?)
}

/// A background workload that inserts, updates and deletes rows, changes primary keys and moves unique values
/// between rows.
struct Writer {
    stop: Arc<AtomicBool>,
    task: JoinHandle<Result<u32>>,
}

impl Writer {
    fn start(fixture: &WorkerFixture) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let (stopped, opts) = (Arc::clone(&stop), fixture.source.opts());
        let task = tokio::spawn(async move {
            let mut conn = mysql_async::Conn::new(opts).await?;
            let mut n = 0;
            let mut pace = crate::harness::pace::per_second(80);
            while !stopped.load(Ordering::Relaxed) {
                pace.tick().await;
                n += 1;
                // Odd keys are unused. Rows whose ID ends in 00 are never changed.
                let (row, other, free) = (n * 14 % 4000 + 2, n * 38 % 6000 + 6, n * 2 + 1);
                for sql in [
                    "BEGIN".to_owned(),
                    format!("UPDATE shop.k SET v = 'changed {n}' WHERE id = {row} AND id % 100 <> 0"),
                    format!("INSERT INTO shop.k VALUES ({free}, -{n}, 'new')"),
                    "COMMIT".to_owned(),
                    format!(
                        "UPDATE shop.k SET id = id + 1000000, u = NULL WHERE id = {other} AND id % 100 <> 0"
                    ),
                    format!(
                        "UPDATE shop.k SET u = {other} DIV 2 WHERE id = {free} AND NOT EXISTS (SELECT 1 FROM (SELECT u FROM shop.k WHERE u = {other} DIV 2 LIMIT 1) AS t)"
                    ),
                    format!("DELETE FROM shop.k WHERE id = {} AND id % 100 <> 0", row + 2),
                    format!("INSERT INTO shop.n VALUES ({n}, 'new'), ({n}, 'new')"),
                    format!("UPDATE shop.n SET v = 'changed' WHERE a = {n} LIMIT 1"),
                    format!("DELETE FROM shop.n WHERE a = {} LIMIT 1", n + 5),
                ] {
                    conn.query_drop(&sql).await.with_context(|| sql.clone())?;
                }
            }
            conn.disconnect().await?;
            anyhow::Ok(n)
        });
        Self { stop, task }
    }

    async fn stop(self) -> Result<()> {
        self.stop.store(true, Ordering::Relaxed);
        let written =
            tokio::time::timeout(TIMEOUT, self.task).await.context("the writer does not end")???;
        assert!(written > 0);
        Ok(())
    }
}

/// Creates a fixture for a load, with filled source tables and failpoints enabled.
pub(crate) async fn load_fixture(
    source: Flavor,
    gtid: bool,
    keyed: u32,
    keyless: u32,
) -> Result<WorkerFixture> {
    load_fixture_between((source.as_source(), Server::MariaDb), gtid, keyed, keyless).await
}

pub(crate) async fn load_fixture_between(
    (source, target): Pair,
    gtid: bool,
    keyed: u32,
    keyless: u32,
) -> Result<WorkerFixture> {
    let mut fixture = WorkerFixture::start(source, target, gtid).await?;
    fill_source(&fixture, keyed, keyless).await?;
    fixture.load_first();
    fixture.worker().kill9()?;
    fixture.enable_failpoints = true;
    fixture.start_worker()?;
    Ok(fixture)
}

/// Opens a session and assigns the task. Epoch 1 is the task's first start.
pub(crate) async fn assign_task(fixture: &WorkerFixture, epoch: u64) -> Result<Leader> {
    let leader = fixture.leader(epoch).await?;
    let meta = if epoch == 1 { MetaStage::MetaNone } else { MetaStage::MetaCreated };
    leader.assign(fixture.bound_sources(epoch, meta)).await?;
    Ok(leader)
}

pub(crate) async fn wait_for_sync_unit(leader: &Leader) -> Result<()> {
    leader
        .wait_for_subtask("the sync unit runs", TIMEOUT, |s| s.unit == "Sync" && s.stage() == Stage::Running)
        .await?;
    Ok(())
}

async fn killed_at_every_step(pair: Pair, gtid: bool) -> Result<()> {
    // Several batches of `shop.k` lie beyond the writer's keys, so part of its chunk remains at every step.
    kill_at_every_step(load_fixture_between(pair, gtid, 9000, 2000).await?).await
}

/// Kills the worker at every durable step of the load, under concurrent writes.
pub(super) async fn kill_at_every_step(mut fixture: WorkerFixture) -> Result<()> {
    let writer = Writer::start(&fixture);
    let steps = [
        "before_plan",
        "half_plan",
        "after_plan",
        "before_begin",
        "after_begin",
        "after_chunk",
        "half_plan",
        "before_chunk",
        "after_plan",
        "after_chunk",
    ];
    for (epoch, step) in (1..).zip(steps) {
        fixture.hold_all(step)?;
        let leader = assign_task(&fixture, epoch).await?;
        fixture.kill_at(step).await?;
        drop(leader);
    }
    let leader = assign_task(&fixture, 20).await?;
    wait_for_sync_unit(&leader).await?;
    writer.stop().await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, KEYED, KEYED).await?;
    assert_same_rows(&fixture, KEYLESS, KEYLESS).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_80_to_84_gtid_killed_at_every_step() -> Result<()> {
    killed_at_every_step(pairs::MYSQL_80_TO_84, true).await
}

/// A load in which the first chunk of `shop.k` is blocked and another chunk has finished.
pub(crate) struct BlockedLoad {
    leader: Leader,
    /// Holds a lock on the first chunk's record.
    pub lock: mysql_async::Conn,
    /// The WHERE clause for the rows up to the end of the finished chunk.
    condition: String,
}

/// Starts a load, blocks the first chunk of `shop.k`, and waits until another chunk has finished.
pub(crate) async fn start_blocked_load(fixture: &WorkerFixture) -> Result<BlockedLoad> {
    start_load_blocking_table(fixture, "").await
}

/// Starts a load, blocks the first chunk of `shop.k` and all chunks of `table`, and waits until another chunk
/// has finished.
async fn start_load_blocking_table(fixture: &WorkerFixture, table: &str) -> Result<BlockedLoad> {
    fixture.hold("after_split")?;
    let leader = assign_task(fixture, 1).await?;
    fixture.wait_until_held("after_split").await?;
    let mut lock = fixture.target.conn().await?;
    lock.query_drop("BEGIN").await?;
    let first: Option<u64> =
        lock.query_first("SELECT MIN(chunk) FROM dm_meta.t1_load WHERE table_name = 'k'").await?;
    let first = first.context("no chunk")?;
    let sql = format!("SELECT 1 FROM dm_meta.t1_load WHERE source_id = 's1' AND chunk = {first} FOR UPDATE");
    assert_eq!(lock.query_first::<u8, _>(sql).await?, Some(1));
    let of_table = format!("SELECT chunk FROM dm_meta.t1_load WHERE table_name = '{table}' AND chunk >= 0");
    for chunk in lock.query::<u64, _>(of_table).await? {
        // Lock by primary key, because a scan would lock the other rows too.
        lock.query_drop(format!(
            "SELECT 1 FROM dm_meta.t1_load WHERE source_id = 's1' AND chunk = {chunk} FOR UPDATE"
        ))
        .await?;
    }
    fixture.release("after_split")?;
    let condition = wait_until_value(TIMEOUT, "a chunk that is done", || async {
        let mut conn = fixture.target.conn().await?;
        let sql = "SELECT CONCAT(' WHERE id <= ', IFNULL(JSON_VALUE(CONVERT(bounds USING utf8mb4), '$.upper[0]'), 66000)) \
                   FROM dm_meta.t1_load WHERE table_name = 'k' AND state = 'done'";
        let found: Option<String> = conn.query_first(sql).await?;
        conn.disconnect().await?;
        Ok(found)
    })
    .await?;
    Ok(BlockedLoad { leader, lock, condition })
}

/// Starts a load and kills the worker when `shop.k` is partially copied.
pub(crate) async fn interrupt_load(fixture: &mut WorkerFixture) -> Result<()> {
    interrupt_load_before_table(fixture, "").await
}

/// Starts a load and kills the worker when `shop.k` is partially copied and `table` has no rows on the
/// target.
pub(crate) async fn interrupt_load_before_table(fixture: &mut WorkerFixture, table: &str) -> Result<()> {
    let mut half = start_load_blocking_table(fixture, table).await?;
    fixture.worker().kill9()?;
    if !table.is_empty() {
        // Transactions that wait for the lock would commit as soon as it is released.
        for id in half.lock.query::<u64, _>(WORKER_CONNECTIONS).await? {
            // The connection may have closed already.
            drop(half.lock.query_drop(format!("KILL {id}")).await);
        }
        let lock = tokio::sync::Mutex::new(&mut half.lock);
        wait_until(TIMEOUT, "the dead worker's transactions to be rolled back", || async {
            Ok(lock.lock().await.query::<u64, _>(WORKER_CONNECTIONS).await?.is_empty())
        })
        .await?;
    }
    half.lock.disconnect().await?;
    // The server may still be executing the last commit that it received.
    wait_until(TIMEOUT, "the target to close the killed worker's connections", || async {
        Ok(fixture.target.rows(WORKER_CONNECTIONS).await?.is_empty())
    })
    .await
}

/// Deletes a row of a finished chunk from the target and returns a query for it. The source never changes
/// this row, so it only reappears if the chunk is copied again.
async fn delete_sentinel_row(fixture: &WorkerFixture, condition: &str) -> Result<String> {
    let mut conn = fixture.target.conn().await?;
    let sentinel: Option<i32> =
        conn.query_first(format!("SELECT MAX(id) FROM shop.k{condition} AND id % 100 = 0")).await?;
    let sentinel = sentinel.context("no row")?;
    conn.query_drop(format!("DELETE FROM shop.k WHERE id = {sentinel}")).await?;
    conn.disconnect().await?;
    Ok(format!("SELECT id, u, v FROM shop.k WHERE id = {sentinel}"))
}

async fn assert_finished_chunk_not_recopied(fixture: &WorkerFixture, sentinel: &str) -> Result<()> {
    fixture.wait_caught_up().await?;
    assert_eq!(fixture.target.rows(sentinel).await?.len(), 0, "a finished chunk was copied again");
    let row = fixture.source.rows(sentinel).await?;
    assert_eq!(row.len(), 1);
    let source: Vec<String> =
        fixture.source.rows(KEYED).await?.into_iter().filter(|r| *r != row[0]).collect();
    assert!(source == fixture.target.rows(KEYED).await?, "the tables differ in more than the sentinel row");
    assert_same_rows(fixture, KEYLESS, KEYLESS).await
}

/// A second worker takes over while the first worker is still loading.
#[tokio::test(flavor = "multi_thread")]
async fn another_worker_resumes_and_skips_the_finished_chunks() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MariaDb, true, 33000, 2000).await?;
    let writer = Writer::start(&fixture);
    let half = start_blocked_load(&fixture).await?;
    let sentinel = delete_sentinel_row(&fixture, &half.condition).await?;
    let address = fixture.start_second()?;
    let leader = Leader::open(&address, "w2", CLUSTER, 2).await?;
    leader.assign(fixture.bound_sources(2, MetaStage::MetaCreated)).await?;
    leader.wait_for_subtask("the second worker has taken over", TIMEOUT, |s| s.unit == "Load").await?;
    half.lock.disconnect().await?;
    wait_for_sync_unit(&leader).await?;
    drop(half.leader);
    writer.stop().await?;
    assert_finished_chunk_not_recopied(&fixture, &sentinel).await
}

/// The source connections are killed while most of the keyless table's only chunk is unread: a failpoint
/// blocks the writes, and the queue to the target is bounded.
#[tokio::test(flavor = "multi_thread")]
async fn a_lost_snapshot_does_not_end_the_load() -> Result<()> {
    assert_load_survives_lost_connections(false).await
}

/// Kills the worker's connections to the target or to the source during a load, and asserts that the load
/// resumes.
async fn assert_load_survives_lost_connections(of_target: bool) -> Result<()> {
    for source in [Flavor::MariaDb, Flavor::MySql] {
        let mut fixture = load_fixture(source, true, 100, 70000).await?;
        fixture.source.run(&["RENAME TABLE shop.n TO shop.b"]).await?;
        fixture.hold("before_chunk")?;
        let leader = assign_task(&fixture, 1).await?;
        fixture.wait_until_held("before_chunk").await?;
        let mut conn = if of_target { &fixture.target } else { &fixture.source }.conn().await?;
        let ids: Vec<u64> = conn.query(WORKER_CONNECTIONS).await?;
        assert!(!ids.is_empty(), "the load has no connection");
        for id in ids {
            match conn.query_drop(format!("KILL {id}")).await {
                // The connection has closed already.
                Err(mysql_async::Error::Server(e)) if e.code == 1094 => {}
                other => other?,
            }
        }
        conn.disconnect().await?;
        fixture.release("before_chunk")?;
        wait_for_sync_unit(&leader).await?;
        fixture.wait_caught_up().await?;
        assert_same_rows(&fixture, KEYED, KEYED).await?;
        let keyless = "SELECT a, v, COUNT(*) FROM shop.b GROUP BY 1, 2";
        assert_same_rows(&fixture, keyless, keyless).await?;
        let log = std::fs::read_to_string(fixture.log_path())?;
        assert!(log.matches("snapshot opened").count() > 1, "the load did not open a second snapshot");
        fixture.worker().kill9()?;
    }
    Ok(())
}

async fn alter_between_snapshots(source: Flavor) -> Result<()> {
    let mut fixture = load_fixture(source, true, 33000, 2000).await?;
    fixture
        .source
        .run(&[
            "CREATE TABLE shop.y (id INT PRIMARY KEY)",
            "INSERT INTO shop.y VALUES (1)",
            "CREATE TABLE shop.z (id INT PRIMARY KEY, v INT)",
            "INSERT INTO shop.z VALUES (1, 1), (2, 2)",
        ])
        .await?;
    interrupt_load(&mut fixture).await?;
    fixture
        .source
        .run(&[
            "UPDATE shop.k SET v = 'before' WHERE id < 1000",
            // These statements imitate gh-ost.
            "CREATE TABLE shop._k_gho LIKE shop.k",
            "ALTER TABLE shop._k_gho ADD COLUMN more INT NOT NULL DEFAULT 7 AFTER id",
            "INSERT INTO shop._k_gho SELECT id, 7, u, v FROM shop.k",
            "RENAME TABLE shop.k TO shop._k_del, shop._k_gho TO shop.k",
            "DROP TABLE shop._k_del",
            "UPDATE shop.k SET more = id WHERE id < 2000",
            "ALTER TABLE shop.z ADD COLUMN w INT DEFAULT 5",
            "INSERT INTO shop.z VALUES (3, 3, 3)",
            "DROP TABLE shop.y",
            "CREATE TABLE shop.made (id INT PRIMARY KEY)",
            "INSERT INTO shop.made VALUES (1), (2)",
        ])
        .await?;
    fixture.start_worker()?;
    let leader = assign_task(&fixture, 2).await?;
    wait_for_sync_unit(&leader).await?;
    fixture.source.run(&["UPDATE shop.k SET more = 1 WHERE id > 60000"]).await?;
    fixture.wait_caught_up().await?;
    for sql in ["SELECT * FROM shop.k", KEYLESS, "SELECT * FROM shop.z", "SELECT * FROM shop.made"] {
        assert_same_rows(&fixture, sql, sql).await?;
    }
    let names = "SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_SCHEMA = 'shop'";
    assert_same_rows(&fixture, names, names).await?;
    // The online schema change leaves no state behind.
    fixture.source.run(&["DROP TABLE shop.k"]).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, names, names).await?;
    fixture.worker().kill9()?;
    Ok(())
}

/// Tables are altered, dropped and created while no snapshot is open.
#[tokio::test(flavor = "multi_thread")]
async fn definitions_change_between_two_snapshots() -> Result<()> {
    alter_between_snapshots(Flavor::MariaDb).await
}

/// Binlog operators apply while the load is unfinished.
#[tokio::test(flavor = "multi_thread")]
async fn a_statement_is_injected_during_the_load() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MariaDb, true, 33000, 2000).await?;
    interrupt_load_before_table(&mut fixture, "n").await?;
    let (file, pos) = fixture.binlog_end().await?;
    fixture.source.run(&["TRUNCATE TABLE shop.n", "INSERT INTO shop.n VALUES (1, 'kept')"]).await?;
    fixture.start_worker()?;
    let leader = fixture.leader(2).await?;
    let mut sources = fixture.bound_sources(2, MetaStage::MetaCreated);
    let at = StopPoint { file, pos, ..StopPoint::default() };
    let injected = ["CREATE TABLE shop.injected (v INT)"];
    sources[0].subtasks[0].operators = vec![binlog_operator(1, OperatorKind::OperatorInject, &at, &injected)];
    leader.assign(sources).await?;
    wait_for_sync_unit(&leader).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, KEYLESS, KEYLESS).await?;
    assert!(fixture.target.rows("SELECT * FROM shop.injected").await?.is_empty());
    assert_same_rows(&fixture, KEYED, KEYED).await
}

/// A partial row image cannot supply a row that enters a copied range.
#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_load_resumes_without_full_row_images() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MariaDb, true, 33000, 2000).await?;
    fixture.source.run(&["SET GLOBAL binlog_row_image = MINIMAL"]).await?;
    // Partial images in its windows could narrow the first round to one reader, which the blocked chunk would occupy.
    interrupt_load(&mut fixture).await?;
    let writer = Writer::start(&fixture);
    fixture.source.wait_for_row("SELECT 1 FROM shop.k WHERE id > 1000000").await?;
    fixture.start_worker()?;
    let leader = assign_task(&fixture, 2).await?;
    wait_for_sync_unit(&leader).await?;
    writer.stop().await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, KEYED, KEYED).await?;
    assert_same_rows(&fixture, KEYLESS, KEYLESS).await
}

/// Two keyless tables are merged. Their rows are indistinguishable, so the load must not delete any.
#[tokio::test(flavor = "multi_thread")]
async fn a_merged_table_is_never_emptied() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MariaDb, true, 10, 3000).await?;
    fixture.source.run(&["DROP TABLE shop.k", "CREATE TABLE shop.o AS SELECT * FROM shop.n"]).await?;
    fixture.set_rules(
        "    route-rules: [r]\n",
        "routes:\n  r:\n    schema-pattern: shop\n    table-pattern: '?'\n    target-schema: shop\n    target-table: both\n",
    );
    fixture.hold_all("after_chunk")?;
    let leader = assign_task(&fixture, 1).await?;
    fixture.kill_at("after_chunk").await?;
    drop(leader);
    let leader = assign_task(&fixture, 2).await?;
    let seen = leader.wait_for_subtask("the load is rejected", TIMEOUT, |s| !s.errors.is_empty()).await?;
    assert_eq!(seen.errors[0].code, 51007, "{seen:?}");
    assert!(seen.errors[0].message.contains("`shop`.`both`"), "{seen:?}");
    leader.wait_for_stage(Stage::Paused).await?;
    assert!(!fixture.target.rows("SELECT 1 FROM shop.both").await?.is_empty());
    Ok(())
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_lost_target_does_not_end_the_load() -> Result<()> {
        assert_load_survives_lost_connections(true).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_57_to_80_position_killed_at_every_step() -> Result<()> {
        killed_at_every_step(pairs::MYSQL_57_TO_80, false).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_to_80_position_killed_at_every_step() -> Result<()> {
        killed_at_every_step(pairs::MARIADB_TO_80, false).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_to_mariadb_gtid_killed_at_every_step() -> Result<()> {
        killed_at_every_step(pairs::MARIADB_TO_MARIADB, true).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn alter_between_snapshots_on_mysql() -> Result<()> {
        alter_between_snapshots(Flavor::MySql).await
    }
}
