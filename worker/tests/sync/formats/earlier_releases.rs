//! The worker resumes from the state that the worker of an earlier release left when it was killed.
//!
//! Task `t1` has loaded `shop`, replicates it with validation, and is blocked at a DDL that is recorded but
//! not executed. Task `t2` is in the middle of loading `big`. The source has a relay log. `make_fixtures`
//! creates the files.
use anyhow::{Context, Result};
use dm_proto::worker::{BoundSource, LoadLimit, MetaStage, Stage, SubtaskReport};
use dm_tests::{DatabaseOptions, Flavor, wait_until};
use mysql_async::prelude::Queryable;

use crate::{
    full_copy::{dump::TYPES, load_resume::TIMEOUT},
    harness::{
        fixture::{WorkerFixture, assert_same_rows},
        leader::Leader,
        saved_files::SavedFiles,
    },
    validator::validation::{configure_validator, validation_report, wait_for_row_errors},
};

/// The fixture's name, the servers, and whether the source has GTIDs.
type Case = (&'static str, Flavor, bool);

const MARIADB: Case = ("mariadb", Flavor::MariaDb, true);
const MYSQL: Case = ("mysql", Flavor::MySql, true);
const POSITIONS: Case = ("mysql-positions", Flavor::MySql, false);

const RELEASES: [&str; 5] = ["9d37e4f", "d56c9fa", "91dfd19", "f0aa9b84", "9848eaf5"];

/// The term of the last leader that the saved worker accepted.
const TERM: u64 = 3;

/// Statements that ran before the binlog starts. The rows of `big.k` are long enough for three chunks.
const BEFORE_BINLOG: [&str; 10] = [
    "CREATE DATABASE shop",
    "CREATE TABLE shop.a (id INT PRIMARY KEY, x VARCHAR(10), y VARCHAR(10))",
    "CREATE TABLE shop.b (id INT PRIMARY KEY, v INT)",
    "CREATE TABLE shop.n (v INT)",
    "CREATE DATABASE big",
    "CREATE TABLE big.a (v INT)",
    "INSERT INTO big.a VALUES (1), (1), (2)",
    "CREATE TABLE big.k (id INT PRIMARY KEY, v TEXT)",
    "INSERT INTO big.k WITH RECURSIVE n AS (SELECT 0 AS i UNION ALL SELECT i + 1 FROM n WHERE i < 49) \
     SELECT a.i * 50 + b.i, REPEAT('x', 8500) FROM n a, n b",
    "ANALYZE TABLE big.k",
];

/// Rows that `t1` has loaded.
const LOADED: [&str; 2] = ["INSERT INTO shop.a VALUES (1, 'x1', 'y1')", "INSERT INTO shop.n VALUES (1), (1)"];

/// Changes that `t1` has applied.
const APPLIED: [&str; 6] = [
    "ALTER TABLE shop.a ADD COLUMN n INT AFTER id",
    "INSERT INTO shop.a VALUES (2, 20, 'x2', 'y2')",
    "CREATE TABLE shop.e (id INT PRIMARY KEY, v ENUM('no', 'yes'))",
    "INSERT INTO shop.e VALUES (1, 'yes')",
    "INSERT INTO shop.n VALUES (2), (2)",
    "INSERT INTO shop.b VALUES (1, 1)",
];

/// A DDL that was waiting for a lock on the target, and later rows that are in the relay log.
const PENDING: [&str; 3] = [
    "ALTER TABLE shop.b ADD COLUMN w INT FIRST",
    "INSERT INTO shop.n VALUES (3), (3)",
    "INSERT INTO shop.b VALUES (7, 2, 2)",
];

/// Changes after the kill. They touch every chunk, and the resulting definitions no longer fit the earlier
/// rows.
const AFTER_KILL: [&str; 9] = [
    "INSERT INTO shop.a VALUES (3, 30, 'x3', 'y3')",
    "ALTER TABLE shop.a CHANGE x z VARCHAR(10) AFTER y, DROP COLUMN n",
    "INSERT INTO shop.a VALUES (4, 'y4', 'z4')",
    "INSERT INTO shop.e VALUES (2, 'no')",
    "ALTER TABLE shop.e MODIFY v ENUM('yes', 'no')",
    "INSERT INTO shop.n VALUES (4), (4)",
    "INSERT INTO big.a VALUES (2)",
    "UPDATE big.k SET v = 'changed' WHERE id % 300 = 5",
    "DELETE FROM big.k WHERE id % 300 = 6",
];

/// Selects a row of a finished chunk. The test changes it on the target to detect whether the chunk is copied
/// again.
const COPIED_ROW: &str = "id = 0";

const VALIDATED_TABLE: [&str; 2] =
    ["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY, v VARCHAR(10))"];
const VALIDATED_ROW: &str = "INSERT INTO shop.t VALUES (1, 'intact')";

/// Starts the servers without a worker, runs the statements on the source, and resets its binlog.
async fn start_servers((_, flavor, gtid): Case, statements: &[&str]) -> Result<WorkerFixture> {
    let options = DatabaseOptions { gtid, server_id: Some(77), ..DatabaseOptions::default() };
    let mut fixture = WorkerFixture::start_with(flavor, options, flavor).await?;
    fixture.worker().kill9()?;
    fixture.source_lines = "enable-relay: true\n";
    fixture.load_first();
    let reset = fixture.source.server().reset_binlog();
    fixture.source.run(&[&["SET sql_log_bin = 0"], statements, &[reset]].concat()).await?;
    Ok(fixture)
}

/// Returns the assignment of the source with the tasks `t1` and `t2`.
fn bind_both_tasks(fixture: &mut WorkerFixture, epoch: u64, meta: MetaStage) -> Vec<BoundSource> {
    let only = |schema: &str| format!("block-allow-list:\n  only: {{do-dbs: [{schema}]}}\n");
    fixture.set_rules("    block-allow-list: only\n", &only("big"));
    fixture.add_rules("    mydumper-config-name: one\n", "mydumpers:\n  one: {threads: 1}\n");
    let mut second = fixture.bound_sources(epoch, meta).remove(0).subtasks.remove(0);
    (second.task, second.config) = ("t2".into(), second.config.replacen("name: t1", "name: t2", 1));
    fixture.set_rules("    block-allow-list: only\n", &only("shop"));
    configure_validator(fixture, "full");
    let mut sources = fixture.bound_sources(epoch, meta);
    sources[0].subtasks.push(second);
    sources
}

async fn wait_for_sync_unit(leader: &Leader, task: &str) -> Result<()> {
    let syncs = |s: &SubtaskReport| {
        assert!(s.errors.is_empty(), "{s:?}");
        s.task == task && s.unit == "Sync" && s.stage() == Stage::Running
    };
    leader.wait_for_subtask("the sync unit runs", TIMEOUT, syncs).await.map(drop)
}

/// Runs the worker in `DM_BIN_DIR` up to the state described above, kills it, and saves its files.
async fn record_fixture(release: &str, case: Case) -> Result<()> {
    let mut fixture = start_servers(case, &BEFORE_BINLOG).await?;
    fixture.source.run(&LOADED).await?;
    fixture.start_worker()?;
    let leader = fixture.leader(TERM).await?;
    let mut sources = bind_both_tasks(&mut fixture, 1, MetaStage::MetaNone);
    sources[0].subtasks[1].load_limit = Some(LoadLimit { rows_per_second: 100, bytes_per_second: 0 });
    leader.assign(sources).await?;
    wait_for_sync_unit(&leader, "t1").await?;
    fixture.source.run(&APPLIED).await?;
    leader
        .wait_for_subtask("a validated row", TIMEOUT, |s| {
            validation_report(s).processed.is_some_and(|p| p.inserted > 0)
        })
        .await?;
    fixture.target.wait_for_row("SELECT 1 FROM shop.b").await?;
    fixture.target.wait_for_row("SELECT 1 FROM dm_meta.t1_validation WHERE inserted > 0").await?;
    let half = "SELECT 1 FROM dm_meta.t2_load a, dm_meta.t2_load b WHERE a.table_name = 'k' AND a.state = 'done' \
                AND b.state = 'loading'";
    fixture.target.wait_for_row(half).await?;

    let mut reader = fixture.target.conn().await?;
    reader.query_drop("BEGIN; SELECT * FROM shop.b").await?;
    fixture.source.run(&PENDING).await?;
    let waits = "SELECT ID FROM information_schema.PROCESSLIST WHERE INFO LIKE 'ALTER TABLE%'";
    fixture.target.wait_for_row(waits).await?;
    let (file, pos) = fixture.binlog_end().await?;
    let end = format!("({file}, {pos})");
    leader.wait_for_relay("the whole relay log", |r| r.is_some_and(|r| r.relay_binlog == end)).await?;
    fixture.worker().kill9()?;
    let others = "SELECT ID FROM information_schema.PROCESSLIST WHERE USER = 'dm_target'";
    wait_until(TIMEOUT, "the end of the worker's connections", || async {
        Ok(fixture.target.rows(others).await?.is_empty())
    })
    .await?;
    reader.disconnect().await?;

    let saved = SavedFiles::named(release, case.0)?;
    saved.clear()?;
    saved.save_target(&fixture.target, &["dm_meta", "shop", "big"]).await?;
    saved.save_worker(&fixture.scratch.path().join("data-w1"))?;
    fixture.source.save_binlog(&saved.binlog_dir()).await
}

/// Saves a dump of the worker in `DM_BIN_DIR`, and the binlog that its position refers to.
async fn record_dump(release: &str) -> Result<()> {
    let mut fixture = start_servers(MARIADB, &[]).await?;
    fixture.source.run(&TYPES).await?;
    let dir = fixture.scratch.path().join("files");
    fixture.dump_into(&dir);
    fixture.start_worker()?;
    let leader = fixture.leader(TERM).await?;
    leader.assign(fixture.bound_sources(1, MetaStage::MetaNone)).await?;
    leader.wait_for_stage(Stage::Finished).await?;
    let saved = SavedFiles::named(release, "dump")?;
    saved.clear()?;
    saved.save_worker(&dir)?;
    fixture.source.save_binlog(&saved.binlog_dir()).await
}

/// Saves a task of the worker in `DM_BIN_DIR` whose validation has found a row that differs.
async fn record_row_error(release: &str) -> Result<()> {
    let mut fixture = start_servers(MARIADB, &VALIDATED_TABLE).await?;
    configure_validator(&mut fixture, "full");
    fixture.add_rules("", "ignore-checking-items: [target_triggers]\n");
    fixture.start_worker()?;
    let leader = fixture.leader(TERM).await?;
    leader.assign(fixture.bound_sources(1, MetaStage::MetaNone)).await?;
    wait_for_sync_unit(&leader, "t1").await?;

    let damage = "CREATE TRIGGER shop.damage BEFORE INSERT ON shop.t FOR EACH ROW SET NEW.v = 'damaged'";
    fixture.target.run(&[damage]).await?;
    fixture.source.run(&[VALIDATED_ROW]).await?;
    wait_for_row_errors(&leader, 1).await?;
    fixture.target.wait_for_row("SELECT 1 FROM dm_meta.t1_validation_error").await?;
    fixture.worker().kill9()?;

    let saved = SavedFiles::named(release, "row-error")?;
    saved.clear()?;
    saved.save_target(&fixture.target, &["dm_meta", "shop"]).await?;
    fixture.source.save_binlog(&saved.binlog_dir()).await
}

/// `docs/internals/changing-formats.md` has the command.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "regenerates the fixtures with the programs of an earlier release"]
async fn make_fixtures() -> Result<()> {
    let release = std::env::var("RAFT_DM_RELEASE").context("set RAFT_DM_RELEASE to the release's commit")?;
    std::env::var("DM_BIN_DIR").context("set DM_BIN_DIR to the directory of the release's programs")?;
    for case in [MARIADB, MYSQL, POSITIONS] {
        record_fixture(&release, case).await.context(case.0)?;
    }
    record_row_error(&release).await?;
    record_dump(&release).await
}

async fn resume_from_each_release(case: Case) -> Result<()> {
    for release in RELEASES {
        resume_from_fixture(release, case).await.context(release)?;
    }
    Ok(())
}

async fn resume_from_fixture(release: &str, case: Case) -> Result<()> {
    let mut fixture =
        start_servers(case, &[&BEFORE_BINLOG[..], &LOADED, &APPLIED, &PENDING].concat()).await?;
    let saved = SavedFiles::named(release, case.0)?;
    let binlog = saved.binlog_dir();
    tokio::try_join!(fixture.source.restore_binlog(&binlog), saved.restore_target(&fixture.target))?;
    let data = fixture.scratch.path().join("data-w1");
    saved.restore_worker(&data)?;
    fixture.source.run(&AFTER_KILL).await?;
    assert_eq!(
        fixture.target.rows("SELECT state FROM dm_meta.t1_ddl WHERE state <> 'done'").await?,
        ["'intent'"]
    );
    let chunks = fixture.target.rows("SELECT state FROM dm_meta.t2_load WHERE table_name = 'k'").await?;
    assert_eq!(chunks, ["'done'", "'loading'", "'planned'"]);
    fixture.target.run(&[&format!("UPDATE big.k SET v = 'copied once' WHERE {COPIED_ROW}")]).await?;
    // A validation that started from scratch could not reach this count.
    fixture.target.run(&["UPDATE dm_meta.t1_validation SET inserted = 1000"]).await?;

    fixture.start_worker()?;
    let stale = fixture.leader(TERM - 1).await?.wait_for_rejection().await?;
    assert!(stale.contains(&format!("already accepted term {TERM}")), "{stale}");
    let leader = fixture.leader(TERM + 1).await?;
    leader.assign(bind_both_tasks(&mut fixture, 2, MetaStage::MetaCreated)).await?;
    for task in ["t1", "t2"] {
        wait_for_sync_unit(&leader, task).await?;
    }
    // A statement on a whole database waits for all rows before it.
    for schema in ["shop", "big"] {
        let (barrier, last) = (
            format!("ALTER DATABASE {schema} COLLATE utf8mb4_bin"),
            format!("CREATE TABLE {schema}.last (v INT)"),
        );
        fixture.source.run(&[&barrier, &last]).await?;
        fixture.target.wait_for_row(&format!("SHOW TABLES FROM {schema} LIKE 'last'")).await?;
    }
    for table in ["shop.a", "shop.b", "shop.e", "shop.n", "big.a"] {
        let all = format!("SELECT * FROM {table}");
        assert_same_rows(&fixture, &all, &all).await?;
    }
    let others = format!("SELECT id, LENGTH(v), CRC32(v) FROM big.k WHERE NOT {COPIED_ROW}");
    assert_same_rows(&fixture, &others, &others).await?;
    assert_eq!(
        fixture.target.rows(&format!("SELECT v FROM big.k WHERE {COPIED_ROW}")).await?,
        ["'copied once'"]
    );
    let keeps_counting =
        |s: &SubtaskReport| validation_report(s).processed.is_some_and(|p| p.inserted > 1000);
    assert_eq!(
        validation_report(&leader.wait_for_subtask("the validation resumes", TIMEOUT, keeps_counting).await?)
            .errors_new,
        0
    );

    let (file, _) = fixture.binlog_end().await?;
    let relay =
        leader.wait_for_relay("the relay log", |r| r.is_some_and(|r| r.relay_binlog.contains(&file))).await?;
    // MariaDB is identified by host and port, so the saved relay log may count as another server's and be
    // restarted.
    if case.1 == Flavor::MySql {
        let directory = relay.context("no relay log")?.folder;
        assert!(directory.ends_with(".000001"), "{directory}");
        let kept = std::fs::read(data.join("relay/s1").join(directory).join("binlog.000001"))?;
        assert!(kept == std::fs::read(fixture.source.dir().join("data/binlog.000001"))?);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_resumes_by_gtid() -> Result<()> {
    resume_from_each_release(MYSQL).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_resumes_by_position() -> Result<()> {
    resume_from_each_release(POSITIONS).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_error_of_the_validation_is_still_reported() -> Result<()> {
    let mut fixture = start_servers(MARIADB, &[&VALIDATED_TABLE[..], &[VALIDATED_ROW]].concat()).await?;
    let saved = SavedFiles::named("9848eaf5", "row-error")?;
    fixture.source.restore_binlog(&saved.binlog_dir()).await?;
    saved.restore_target(&fixture.target).await?;
    // The validation could not find the repaired row again, so the error must come from its record.
    fixture.target.run(&["UPDATE shop.t SET v = 'intact'"]).await?;

    configure_validator(&mut fixture, "full");
    fixture.start_worker()?;
    let leader = fixture.leader(TERM + 1).await?;
    leader.assign(fixture.bound_sources(2, MetaStage::MetaCreated)).await?;

    let report = wait_for_row_errors(&leader, 1).await?;
    assert_eq!(report.rows[0].source_data, "[1, intact]");
    assert_eq!(report.rows[0].target_data, "[1, damaged]");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dump_is_loaded_and_followed_from_its_position() -> Result<()> {
    for release in ["f0aa9b84", "9848eaf5"] {
        load_dump(release).await.context(release)?;
    }
    Ok(())
}

async fn load_dump(release: &str) -> Result<()> {
    let mut fixture = start_servers(MARIADB, &TYPES).await?;
    let saved = SavedFiles::named(release, "dump")?;
    fixture.source.restore_binlog(&saved.binlog_dir()).await?;
    fixture.source.run(&["INSERT INTO `odd names`._old_old (s) VALUES ('later')"]).await?;
    let dir = fixture.scratch.path().join("files");
    saved.restore_worker(&dir)?;
    fixture.load_from("load&sync", &dir);
    fixture.start_worker()?;
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.wait_caught_up().await?;
    let diff = fixture.compare(&["odd names"]).await?;
    assert!(diff.is_equal(), "{diff}");
    Ok(())
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_resumes_by_gtid() -> Result<()> {
        resume_from_each_release(MARIADB).await
    }
}
