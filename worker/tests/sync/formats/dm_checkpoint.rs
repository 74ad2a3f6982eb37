//! A task resumes from DM's checkpoint, and keeps a checkpoint from which DM can resume.
use std::time::Duration;

use anyhow::Result;
use dm_proto::worker::{MetaStage, Stage, SubtaskReport};
use dm_tests::Flavor;

use crate::harness::fixture::{WorkerFixture, assert_same_rows};

const TIMEOUT: Duration = Duration::from_secs(60);

const TABLES: &[&str] = &[
    "CREATE DATABASE shop",
    "CREATE TABLE shop.t (id INT PRIMARY KEY, u INT UNIQUE, v VARCHAR(20))",
    "CREATE TABLE shop.nokey (v INT)",
];

/// The checkpoint table as DM creates it.
const CREATE_DM_CHECKPOINT: &[&str] = &[
    "CREATE DATABASE IF NOT EXISTS dm_meta",
    "CREATE TABLE dm_meta.t1_syncer_checkpoint (id VARCHAR(32) NOT NULL, cp_schema VARCHAR(128) NOT NULL, \
     cp_table VARCHAR(128) NOT NULL, binlog_name VARCHAR(128), binlog_pos INT UNSIGNED, binlog_gtid TEXT, \
     exit_safe_binlog_name VARCHAR(128) DEFAULT '', exit_safe_binlog_pos INT UNSIGNED DEFAULT 0, \
     exit_safe_binlog_gtid TEXT, table_info JSON NOT NULL, is_global BOOLEAN, \
     create_time timestamp NOT NULL DEFAULT CURRENT_TIMESTAMP, \
     update_time timestamp NOT NULL DEFAULT CURRENT_TIMESTAMP ON UPDATE CURRENT_TIMESTAMP, \
     UNIQUE KEY uk_id_schema_table (id, cp_schema, cp_table))",
];

/// A binlog file, a position and a GTID set.
type Location = (String, u64, String);

async fn current_location(fixture: &WorkerFixture) -> Result<Location> {
    let (file, pos) = fixture.binlog_end().await?;
    Ok((file, pos, fixture.gtids().await?))
}

/// Writes DM's checkpoint row for `table`, or the global row if `table` is empty. `exit` is the safe mode
/// exit point.
async fn write_dm_checkpoint(
    fixture: &WorkerFixture,
    id: &str,
    table: &str,
    at: &Location,
    exit: &Location,
) -> Result<()> {
    let schema = if table.is_empty() { "" } else { "shop" };
    let values = format!(
        "binlog_name = '{}', binlog_pos = {}, binlog_gtid = '{}', exit_safe_binlog_name = '{}', \
         exit_safe_binlog_pos = {}, exit_safe_binlog_gtid = '{}', table_info = 'null', is_global = {}",
        at.0,
        at.1,
        at.2,
        exit.0,
        exit.1,
        exit.2,
        table.is_empty()
    );
    // DM lets the server set `update_time`. Unlike this test, it never updates a row in the second of its
    // creation.
    let sql = format!(
        "INSERT INTO dm_meta.t1_syncer_checkpoint SET id = '{id}', cp_schema = '{schema}', cp_table = '{table}', \
         {values} ON DUPLICATE KEY UPDATE {values}, update_time = CURRENT_TIMESTAMP + INTERVAL 1 SECOND"
    );
    fixture.target.run(&[sql.as_str()]).await
}

fn empty_location() -> Location {
    (String::new(), 0, String::new())
}

/// Creates the tables on both servers, and DM's checkpoint table. The task file's start position precedes the
/// tables, so the task has to ignore it.
async fn start_fixture(flavor: Flavor, target: Flavor) -> Result<WorkerFixture> {
    let fixture = WorkerFixture::start(flavor, target, true).await?;
    fixture.source.run(TABLES).await?;
    fixture.target.run(TABLES).await?;
    fixture.target.run(CREATE_DM_CHECKPOINT).await?;
    Ok(fixture)
}

async fn assert_replicated(fixture: &WorkerFixture) -> Result<()> {
    fixture.wait_caught_up().await?;
    for table in ["SELECT * FROM shop.t", "SELECT * FROM shop.nokey"] {
        assert_same_rows(fixture, table, table).await?;
    }
    Ok(())
}

/// DM was killed or stopped uncleanly. Applying the changes after its checkpoint again has no effect.
#[tokio::test(flavor = "multi_thread")]
async fn changes_after_the_checkpoint_of_dm_are_replayed_safely() -> Result<()> {
    for (source, lines, killed) in [
        (Flavor::MySql, "enable-gtid: true\n", true),
        (Flavor::MariaDb, "", false),
        (Flavor::MySql, "", false),
    ] {
        let mut fixture = start_fixture(source, Flavor::MariaDb).await?;
        fixture.source_lines = lines;
        let at = current_location(&fixture).await?;
        let applied = &[
            "INSERT INTO shop.t VALUES (1, 10, 'a'), (2, 20, 'b')",
            "UPDATE shop.t SET id = 3 WHERE id = 1",
            "INSERT INTO shop.t VALUES (1, 30, 'c')",
            "DELETE FROM shop.t WHERE id = 2",
        ];
        fixture.source.run(applied).await?;
        fixture.target.run(applied).await?;
        let exit = if killed { empty_location() } else { current_location(&fixture).await? };
        write_dm_checkpoint(&fixture, "s1", "", &at, &exit).await?;
        fixture.source.run(&["UPDATE shop.t SET v = 'd', u = u + 1"]).await?;
        let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
        fixture.wait_caught_up().await?;
        assert_same_rows(&fixture, "SELECT * FROM shop.t", "SELECT * FROM shop.t").await?;
        // Afterwards tables without a key are accepted again, also after a restart.
        fixture.source.run(&["INSERT INTO shop.nokey VALUES (1), (1)"]).await?;
        assert_replicated(&fixture).await?;
        fixture.pause(&leader).await?;
        fixture.source.run(&["INSERT INTO shop.nokey VALUES (2)"]).await?;
        fixture.resume(&leader).await?;
        assert_replicated(&fixture).await?;
    }
    Ok(())
}

/// Starts the task and asserts that it fails with `code` and an error that contains `text`.
async fn assert_start_rejected(fixture: &WorkerFixture, epoch: u64, code: i32, text: &str) -> Result<()> {
    let leader = fixture.leader(epoch).await?;
    fixture.recreate_task(&leader, epoch, |_| {}).await?;
    let wanted = |s: &SubtaskReport| !s.errors.is_empty() && format!("{s:?}").contains(text);
    let seen = leader.wait_for_subtask("the start is rejected", TIMEOUT, wanted).await?;
    assert_eq!(seen.errors[0].code, code, "{seen:?}");
    Ok(())
}

/// DM may already have inserted the row, and without a key that cannot be detected.
#[tokio::test(flavor = "multi_thread")]
async fn a_table_without_a_key_needs_a_clean_stop_of_dm() -> Result<()> {
    let fixture = start_fixture(Flavor::MySql, Flavor::MariaDb).await?;
    let at = current_location(&fixture).await?;
    fixture.source.run(&["INSERT INTO shop.nokey VALUES (1)"]).await?;
    write_dm_checkpoint(&fixture, "s1", "", &at, &current_location(&fixture).await?).await?;
    assert_start_rejected(&fixture, 1, 51023, "nokey").await?;
    assert!(fixture.target.rows("SELECT * FROM shop.nokey").await?.is_empty());
    Ok(())
}

/// The task must never silently start from another position.
#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_without_a_usable_position_stops_the_task() -> Result<()> {
    let mut fixture = start_fixture(Flavor::MariaDb, Flavor::MariaDb).await?;
    let at = current_location(&fixture).await?;
    write_dm_checkpoint(&fixture, "other", "", &at, &at).await?;
    assert_start_rejected(&fixture, 1, 51024, "belongs to source other").await?;
    fixture.target.run(&["DELETE FROM dm_meta.t1_syncer_checkpoint"]).await?;
    write_dm_checkpoint(&fixture, "s1", "t", &at, &empty_location()).await?;
    assert_start_rejected(&fixture, 2, 51024, "no global position").await?;
    fixture
        .target
        .run(&[
            "DELETE FROM dm_meta.t1_syncer_checkpoint",
            "CREATE TABLE dm_meta.t1_lightning_checkpoint_list (task_name VARCHAR(255), source_name VARCHAR(255), \
             status VARCHAR(10) DEFAULT 'init', PRIMARY KEY (task_name, source_name))",
            "INSERT INTO dm_meta.t1_lightning_checkpoint_list VALUES ('t1', 's1', 'running')",
        ])
        .await?;
    fixture.load_first();
    assert_start_rejected(&fixture, 3, 51024, "has not started to sync").await
}

/// DM has copied the tables without the rules. The refusal must store nothing, or its advice would not work.
#[tokio::test(flavor = "multi_thread")]
async fn rules_are_refused_for_tables_that_dm_has_copied() -> Result<()> {
    let mut fixture = start_fixture(Flavor::MariaDb, Flavor::MariaDb).await?;
    let at = current_location(&fixture).await?;
    write_dm_checkpoint(&fixture, "s1", "", &at, &at).await?;
    fixture
        .source
        .run(&["INSERT INTO shop.t VALUES (1, 10, 'a')", "INSERT INTO shop.nokey VALUES (1)"])
        .await?;
    fixture.load_first();

    fixture.set_rules("", "transform: {tables: [{schema: shop, table: t, exclude-columns: [v]}]}\n");
    assert_start_rejected(&fixture, 1, 51261, "DM has already copied").await?;
    assert!(fixture.target.rows("SELECT * FROM shop.t").await?.is_empty());

    fixture.set_rules("", "");
    let leader = fixture.leader(2).await?;
    fixture.recreate_task(&leader, 2, |_| {}).await?;
    leader.wait_for_stage(Stage::Running).await?;
    assert_replicated(&fixture).await
}

/// The worker writes the row from which DM resumes, and later resumes from DM's update without repeating a
/// change.
#[tokio::test(flavor = "multi_thread")]
async fn a_task_moves_to_dm_and_back() -> Result<()> {
    for (source, target, gtid, by_gtid) in [
        (Flavor::MySql, Flavor::MariaDb, true, true),
        (Flavor::MariaDb, Flavor::MySql, true, true),
        (Flavor::MySql, Flavor::MySql, false, false),
        // DM uses file positions for a source that the worker reads by GTID.
        (Flavor::MySql, Flavor::MariaDb, true, false),
    ] {
        let mut fixture = WorkerFixture::start(source, target, gtid).await?;
        fixture.source_lines = if by_gtid { "enable-gtid: true\n" } else { "" };
        let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
        fixture.source.run(TABLES).await?;
        fixture
            .source
            .run(&["INSERT INTO shop.nokey VALUES (1), (1)", "INSERT INTO shop.t VALUES (1, 1, 'a')"])
            .await?;
        assert_replicated(&fixture).await?;
        fixture.pause(&leader).await?;
        let (file, pos, gtids) = current_location(&fixture).await?;
        let gtids = if gtid { gtids } else { String::new() };
        let columns = "id, cp_schema, cp_table, binlog_name, CAST(binlog_pos AS CHAR), binlog_gtid, exit_safe_binlog_name, \
                       CAST(exit_safe_binlog_pos AS CHAR), exit_safe_binlog_gtid, CAST(table_info AS CHAR), CAST(is_global AS CHAR)";
        let row = fixture.target.rows(&format!("SELECT {columns} FROM dm_meta.t1_syncer_checkpoint")).await?;
        let gtids_text = gtids.replace('\n', "");
        assert_eq!(
            row,
            [format!(
                "'s1', '', '', '{file}', '{pos}', '{gtids_text}', '{file}', '{pos}', '{gtids_text}', 'null', '1'"
            )]
        );
        // Simulate that DM resumes, applies changes and stops.
        let by_dm = &["INSERT INTO shop.nokey VALUES (2)", "UPDATE shop.t SET v = 'by DM'"];
        fixture.source.run(by_dm).await?;
        fixture.target.run(by_dm).await?;
        let mut at = current_location(&fixture).await?;
        if !by_gtid {
            at.2 = String::new();
        }
        write_dm_checkpoint(&fixture, "s1", "", &at, &at).await?;
        fixture.source.run(&["INSERT INTO shop.nokey VALUES (2), (3)"]).await?;
        fixture.recreate_task(&leader, 2, |_| {}).await?;
        leader.wait_for_stage(Stage::Running).await?;
        assert_replicated(&fixture).await?;
        // No change is repeated after a crash either.
        fixture.worker().kill9()?;
        fixture.source.run(&["INSERT INTO shop.nokey VALUES (4)"]).await?;
        fixture.start_worker()?;
        let _leader = fixture.start_sync(3, 3, MetaStage::MetaCreated).await?;
        assert_replicated(&fixture).await?;
    }
    Ok(())
}

/// `--remove-meta` discards the checkpoint of the previous run and keeps the rows that it wrote.
#[tokio::test(flavor = "multi_thread")]
async fn remove_meta_discards_the_previous_checkpoint() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MySql, Flavor::MariaDb, true).await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(TABLES).await?;
    fixture
        .source
        .run(&["INSERT INTO shop.t VALUES (1, 10, 'a')", "INSERT INTO shop.nokey VALUES (1), (1)"])
        .await?;
    assert_replicated(&fixture).await?;
    fixture.pause(&leader).await?;
    // Neither run replicates this row.
    fixture.source.run(&["INSERT INTO shop.nokey VALUES (9)"]).await?;
    fixture.target.run(&["INSERT INTO shop.nokey VALUES (9)"]).await?;
    fixture.mark_start().await?;
    fixture.source.run(&["INSERT INTO shop.nokey VALUES (2)"]).await?;
    fixture.recreate_task(&leader, 2, |s| s.remove_meta = true).await?;
    leader.wait_for_stage(Stage::Running).await?;
    assert_replicated(&fixture).await?;
    // A load must not duplicate the rows of the previous run.
    fixture.load_first();
    fixture.recreate_task(&leader, 3, |s| s.remove_meta = true).await?;
    let seen = leader.wait_for_subtask("the load is rejected", TIMEOUT, |s| !s.errors.is_empty()).await?;
    assert!(format!("{seen:?}").contains("nokey`: the target table has rows and no key"), "{seen:?}");
    assert_same_rows(&fixture, "SELECT * FROM shop.nokey", "SELECT * FROM shop.nokey").await
}

/// A restart at the paused position switches between file positions and GTIDs, without a load or duplicate
/// rows.
#[tokio::test(flavor = "multi_thread")]
async fn a_restart_switches_between_positions_and_gtids() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, false).await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(TABLES).await?;
    fixture.source.run(&["INSERT INTO shop.t VALUES (1, 10, 'a')"]).await?;
    for (epoch, mode, kind) in [(2, 1, "mariadb="), (3, 0, "position=")] {
        fixture.source.run(&["INSERT INTO shop.nokey VALUES (1), (1)"]).await?;
        assert_replicated(&fixture).await?;
        fixture.pause(&leader).await?;
        let report =
            leader.wait_for_subtask("the position is reported", TIMEOUT, |s| s.sync.is_some()).await?;
        let applied = report.sync.map(|s| s.applied_binlog).unwrap_or_default();
        fixture.start_at(&applied)?;
        fixture
            .source
            .run(&[&format!("SET GLOBAL gtid_strict_mode = {mode}"), "INSERT INTO shop.nokey VALUES (2)"])
            .await?;
        fixture.recreate_task(&leader, epoch, |s| s.remove_meta = true).await?;
        leader.wait_for_stage(Stage::Running).await?;
        assert_replicated(&fixture).await?;
        let executed =
            fixture.target.rows("SELECT executed FROM dm_meta.t1_checkpoint WHERE stream = 0").await?;
        assert!(executed[0].starts_with(&format!("'{kind}")), "{executed:?}");
    }
    Ok(())
}

mod smoke {
    use super::*;

    /// DM stopped between two transactions. No change is applied twice, even to a table without a key.
    #[tokio::test(flavor = "multi_thread")]
    async fn a_task_resumes_exactly_after_a_clean_stop_of_dm() -> Result<()> {
        for (source, target, lines) in [
            (Flavor::MySql, Flavor::MariaDb, "enable-gtid: true\n"),
            (Flavor::MySql, Flavor::MySql, ""),
            (Flavor::MariaDb, Flavor::MySql, "enable-gtid: true\n"),
        ] {
            let mut fixture = start_fixture(source, target).await?;
            fixture.source_lines = lines;
            let applied =
                &["INSERT INTO shop.t VALUES (1, 1, 'a')", "INSERT INTO shop.nokey VALUES (1), (1)"];
            fixture.source.run(applied).await?;
            fixture.target.run(applied).await?;
            let mut at = current_location(&fixture).await?;
            if lines.is_empty() {
                // Without `enable-gtid`, DM does not know the complete GTID set.
                at.2 = String::new();
            } else {
                at.0 = at.0.replace(".0", "|000001.0");
            }
            write_dm_checkpoint(&fixture, "s1", "", &at, &at).await?;
            write_dm_checkpoint(&fixture, "s1", "t", &at, &empty_location()).await?;
            fixture.source.run(&["INSERT INTO shop.nokey VALUES (1)", "UPDATE shop.t SET v = 'b'"]).await?;
            let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
            assert_replicated(&fixture).await?;
            assert!(!std::fs::read_to_string(fixture.log_path())?.contains("[\"safe mode\"]"));
        }
        Ok(())
    }
}
