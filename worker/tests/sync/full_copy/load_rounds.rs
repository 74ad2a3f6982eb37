//! The application does not notice a load, and the load stays exact without a lock.
use anyhow::{Result, ensure};
use dm_proto::worker::{LoadLimit, MetaStage, Stage, SubtaskReport};
use dm_tests::{Database, Flavor, Pair, pairs, wait_until};
use mysql_async::{Conn, Row, prelude::Queryable};

use crate::{
    full_copy::{
        load_resume::{TIMEOUT, assign_task, load_fixture, load_fixture_between, wait_for_sync_unit},
        load_source::use_account_without_reload,
    },
    harness::{
        fixture::{WorkerFixture, assert_same_rows, run_pre_check},
        leader::Leader,
    },
};

/// The server enforces the longest wait that a load may cause.
const SHORT_WAITS: &str = "SET SESSION lock_wait_timeout = 2";

/// Starts a load that stalls after its first batch.
pub(super) async fn start_slow_load(fixture: &WorkerFixture) -> Result<Leader> {
    start_limited_load(fixture, 1).await
}

async fn start_limited_load(fixture: &WorkerFixture, rows_per_second: u64) -> Result<Leader> {
    let leader = fixture.leader(1).await?;
    let mut sources = fixture.bound_sources(1, MetaStage::MetaNone);
    sources[0].subtasks[0].load_limit = Some(LoadLimit { rows_per_second, bytes_per_second: 0 });
    leader.assign(sources).await?;
    leader
        .wait_for_subtask("rows are loaded", TIMEOUT, |s| {
            s.load.as_ref().is_some_and(|load| load.rows_done > 0)
        })
        .await?;
    Ok(leader)
}

pub(super) async fn finish_and_compare(fixture: &WorkerFixture, leader: &Leader) -> Result<()> {
    leader.update_subtask(|s| s.load_limit = Some(LoadLimit::default())).await?;
    let report = leader
        .wait_for_subtask("the end of the load", TIMEOUT, |s| s.unit == "Sync" || !s.errors.is_empty())
        .await?;
    ensure!(report.errors.is_empty(), "{:?}", report.errors);
    fixture.wait_caught_up().await?;
    let diff = fixture.compare(&["shop"]).await?;
    ensure!(diff.is_equal(), "{diff}");
    Ok(())
}

pub(super) fn log_count(fixture: &WorkerFixture, text: &str) -> Result<usize> {
    Ok(std::fs::read_to_string(fixture.log_path())?.matches(text).count())
}

/// Lets the worker pass an asynchronous hold point.
fn pass(fixture: &WorkerFixture, point: &str) -> Result<()> {
    std::fs::remove_file(fixture.hold_file(point)?)?;
    fixture.release(point)
}

async fn ddl_runs_at_once_and_keeps_the_copied_ranges(pair: Pair, gtid: bool) -> Result<()> {
    let mut fixture = load_fixture_between(pair, gtid, 20_000, 0).await?;
    fixture.source.run(&["DROP TABLE shop.n", "ALTER TABLE shop.k ADD KEY deferred (u, id)"]).await?;
    use_account_without_reload(&mut fixture).await?;
    let leader = start_limited_load(&fixture, 200).await?;
    for ddl in [
        "ALTER TABLE shop.k ADD note INT DEFAULT 7 AFTER id, DROP KEY deferred",
        "CREATE TABLE shop.empty LIKE shop.k; RENAME TABLE shop.k TO shop.moved, shop.empty TO shop.k",
        "UPDATE shop.moved SET id = 40003 - id WHERE id IN (2, 40000); INSERT INTO shop.k VALUES (40000, 1, 1, '')",
        "ALTER TABLE shop.moved MODIFY id BIGINT",
    ] {
        fixture.source.run(&[SHORT_WAITS, ddl]).await?;
    }
    finish_and_compare(&fixture, &leader).await?;
    assert!(log_count(&fixture, "to give way")? > 0, "no statement has met an open snapshot");
    assert_eq!(log_count(&fixture, "copying a table again")? + log_count(&fixture, "subtask failed")?, 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn ddl_runs_at_once_on_mysql_80() -> Result<()> {
    ddl_runs_at_once_and_keeps_the_copied_ranges(pairs::MYSQL_80_TO_84, true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_keyless_table_is_named_and_gives_way_too() -> Result<()> {
    let fixture = load_fixture(Flavor::MariaDb, true, 0, 0).await?;
    fixture
        .source
        .run(&[
            "INSERT INTO shop.n SELECT seq, 'some text' FROM shop.seq_1_to_150000",
            "ANALYZE TABLE shop.n",
        ])
        .await?;
    let item = run_pre_check(&fixture).await?.items.into_iter().find(|item| item.name == "long_snapshot");
    assert!(item.is_some_and(|item| item.message.ends_with(": `shop`.`n` (it has no primary key)")));
    let leader = start_slow_load(&fixture).await?;
    fixture
        .source
        .run(&[SHORT_WAITS, "ALTER TABLE shop.n ADD w INT DEFAULT 7 FIRST, ALGORITHM=INSTANT"])
        .await?;
    finish_and_compare(&fixture, &leader).await
}

/// One keyless table exhausts the rate limit for minutes, and the other cannot be interrupted.
#[tokio::test(flavor = "multi_thread")]
async fn the_last_batch_of_a_keyless_table_does_not_keep_a_throttled_round_open() -> Result<()> {
    let fixture = load_fixture(Flavor::MariaDb, true, 6000, 0).await?;
    for table in ["first", "second"] {
        fixture.source.run(&[&format!("CREATE TABLE shop.{table} SELECT u FROM shop.k LIMIT 500")]).await?;
    }
    let leader = start_slow_load(&fixture).await?;
    // The stream passes a change of a round's table only when the round has ended.
    fixture.source.run(&["DELETE FROM shop.k WHERE id = 2", "CREATE TABLE shop.later (id INT)"]).await?;
    fixture.target.wait_for_row("SHOW TABLES FROM shop LIKE 'later'").await?;
    finish_and_compare(&fixture, &leader).await
}

/// Starts a query that keeps `table` open until the test ends.
async fn start_report(fixture: &WorkerFixture, table: &'static str) -> Result<()> {
    let mut conn = fixture.source.conn().await?;
    tokio::spawn(async move { conn.query_drop(format!("SELECT SLEEP(600) FROM {table}")).await });
    fixture
        .source
        .wait_for_row("SELECT 1 FROM information_schema.PROCESSLIST WHERE STATE = 'User sleep'")
        .await
}

/// A flush would block the table until the report ends, even after its own timeout.
#[tokio::test(flavor = "multi_thread")]
async fn no_task_mode_flushes_behind_a_long_query() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MySql, false, 100, 100).await?;
    fixture.source.run(&["GRANT RELOAD, LOCK TABLES ON *.* TO dm_source"]).await?;
    start_report(&fixture, "shop.k").await?;
    let flushes = "SHOW GLOBAL STATUS LIKE 'Com_flush'";
    let before = fixture.source.rows(flushes).await?;
    let leader = assign_task(&fixture, 1).await?;
    finish_and_compare(&fixture, &leader).await?;
    fixture.stop_task(&leader).await?;
    fixture.target.run(&["DROP DATABASE shop", "DROP DATABASE marker", "DROP DATABASE dm_meta"]).await?;
    fixture.load_only();
    leader.assign(fixture.bound_sources(2, MetaStage::MetaNone)).await?;
    leader.wait_for_stage(Stage::Finished).await?;
    assert_eq!(fixture.source.rows(flushes).await?, before);
    assert!(fixture.compare(&["shop"]).await?.is_equal());
    Ok(())
}

/// The documented account has RELOAD, but sees neither the tables nor the sessions of other applications.
#[tokio::test(flavor = "multi_thread")]
async fn a_full_task_does_not_flush_behind_a_query_on_a_hidden_table() -> Result<()> {
    for privilege in ["USAGE", "PROCESS"] {
        let mut fixture = load_fixture(Flavor::MySql, true, 100, 100).await?;
        let grant = format!("GRANT {privilege} ON *.* TO dm_source");
        fixture.source.run(&[&grant, "CREATE TABLE sys.hidden SELECT 1 AS id"]).await?;
        start_report(&fixture, "sys.hidden").await?;
        fixture.load_only();
        let leader = assign_task(&fixture, 1).await?;
        leader.wait_for_stage(Stage::Finished).await?;
        fixture.source.run(&[SHORT_WAITS, "SELECT * FROM sys.hidden"]).await?;
        assert!(fixture.compare(&["shop"]).await?.is_equal());
    }
    Ok(())
}

/// The source must release the global read lock if the worker that holds it hangs.
#[tokio::test(flavor = "multi_thread")]
async fn the_source_releases_an_abandoned_read_lock() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MySql, true, 10, 10).await?;
    fixture.load_only();
    fixture.hold("write_lock")?;
    let _leader = assign_task(&fixture, 1).await?;
    fixture.wait_until_held("write_lock").await?;
    fixture.source.run(&["SET SESSION lock_wait_timeout = 60", "INSERT INTO shop.n VALUES (1, 'late')"]).await
}

/// Changes rows after the snapshots are open, and before their upper bound is read.
async fn change_rows_in_the_window(switches: &'static str) -> Result<()> {
    let mut fixture = load_fixture(Flavor::MySql, true, 6, 3).await?;
    let keys = [
        ("CHAR(9) COLLATE utf8mb4_czech_ci", "CONCAT('ch', i, ' ')"),
        ("CHAR(9) CHARACTER SET utf16", "CONCAT('ж', i)"),
        ("BINARY(9)", "i"),
        ("INT(6) ZEROFILL", "i"),
        ("DECIMAL(9,3)", "(i - 4) / 8"),
        ("TIME(2)", "SEC_TO_TIME(i - 4.5)"),
        ("TIMESTAMP(3)", "FROM_UNIXTIME(i * 1000.5)"),
        ("YEAR", "(i > 1) * (2000 + i)"),
    ];
    let mut changes = "DELETE FROM shop.k WHERE id = 2; UPDATE shop.k SET id = 1, u = \
        1 WHERE id = 12; DELETE FROM shop.n LIMIT 1"
        .to_owned();
    for (n, (column, value)) in keys.iter().enumerate() {
        let table = format!(
            "CREATE TABLE shop.t{n} (k {column} PRIMARY KEY, i INT) SELECT \
             {value} AS k, i FROM (SELECT u AS i FROM shop.k) AS n"
        );
        fixture.source.run(&[&table]).await?;
        changes += &format!("; DELETE FROM shop.t{n} WHERE i = 1; UPDATE shop.t{n} SET i = -i WHERE i > 2");
    }
    fixture.worker().kill9()?;
    fixture.broken = switches;
    fixture.start_worker()?;
    fixture.hold("load_window")?;
    let leader = assign_task(&fixture, 1).await?;
    fixture.wait_until_held("load_window").await?;
    fixture.source.run(&[&changes]).await?;
    pass(&fixture, "load_window")?;
    finish_and_compare(&fixture, &leader).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_binlog_supplies_the_rows_that_change_in_the_window() -> Result<()> {
    change_rows_in_the_window("").await?;
    let error =
        change_rows_in_the_window("windows_ignored").await.expect_err("the negative control has passed");
    assert!(error.to_string().contains("t7"), "{error:#}");
    Ok(())
}

/// The tables have equal definitions, so only the binlog shows that a snapshot would read the wrong one.
#[tokio::test(flavor = "multi_thread")]
async fn tables_that_are_swapped_before_they_are_locked_leave_the_round() -> Result<()> {
    let fixture = load_fixture(Flavor::MariaDb, true, 10, 0).await?;
    fixture.source.run(&["CREATE TABLE shop.other LIKE shop.k"]).await?;
    fixture.hold("load_snapshots")?;
    let leader = assign_task(&fixture, 1).await?;
    fixture.wait_until_held("load_snapshots").await?;
    fixture
        .source
        .run(&["RENAME TABLE shop.k TO shop.x, shop.other TO shop.k, shop.x TO shop.other"])
        .await?;
    pass(&fixture, "load_snapshots")?;
    finish_and_compare(&fixture, &leader).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renamed_table_keeps_its_ranges_wherever_the_worker_is_killed() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MariaDb, true, 20_000, 0).await?;
    let mut leader = start_slow_load(&fixture).await?;
    let mut name = "k".to_owned();
    for (epoch, step) in (2..).zip(["before_intent", "after_statement", "after_done"]) {
        fixture.hold(step)?;
        let change = format!("UPDATE shop.{name} SET v = '{step}' WHERE id IN (2, 20000, 40000)");
        fixture.source.run(&[&change, &format!("RENAME TABLE shop.{name} TO shop.{step}")]).await?;
        fixture.kill_at(step).await?;
        leader = fixture.leader(epoch).await?;
        let mut sources = fixture.bound_sources(epoch, MetaStage::MetaCreated);
        sources[0].subtasks[0].load_limit = Some(LoadLimit { rows_per_second: 1, bytes_per_second: 0 });
        leader.assign(sources).await?;
        let is_listed =
            |s: &SubtaskReport| s.load.iter().flat_map(|load| &load.tables).any(|table| table.table == step);
        leader.wait_for_subtask("the new name", TIMEOUT, is_listed).await?;
        name = step.to_owned();
    }
    finish_and_compare(&fixture, &leader).await?;
    assert_eq!(log_count(&fixture, "copying a table again")?, 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn merged_shards_and_child_tables_resume_without_writing_a_row_twice() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MariaDb, true, 6000, 0).await?;
    fixture
        .source
        .run(&[
            "CREATE TABLE shop.s1 (id INT PRIMARY KEY) SELECT id, v FROM shop.k",
            "CREATE TABLE shop.s2 (id INT PRIMARY KEY) SELECT id + 1 AS id, v FROM shop.k",
            "CREATE TABLE shop.c (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES \
             shop.k (id) ON DELETE CASCADE) SELECT id, v FROM shop.k",
        ])
        .await?;
    fixture.set_rules(
        "    route-rules: [r]\n",
        "routes: {r: {schema-pattern: shop, table-pattern: 's?', target-schema: shop, target-table: s}}\n",
    );
    let mut epoch = 0;
    while !fixture.target.rows("SELECT 1 FROM shop.c LIMIT 1").await.is_ok_and(|rows| !rows.is_empty()) {
        epoch += 1;
        fixture.hold_all("after_chunk")?;
        let _leader = assign_task(&fixture, epoch).await?;
        fixture.kill_at("after_chunk").await?;
        fixture
            .source
            .run(&[&format!(
                "DELETE FROM shop.k WHERE id % 500 = {epoch} * 2; UPDATE \
                 shop.s2 SET v = '' WHERE id % 500 = {epoch}"
            )])
            .await?;
    }
    let leader = assign_task(&fixture, epoch + 1).await?;
    wait_for_sync_unit(&leader).await?;
    assert_same_rows(
        &fixture,
        "SELECT * FROM shop.s1 UNION ALL SELECT * FROM shop.s2",
        "SELECT * FROM shop.s",
    )
    .await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.c", "SELECT * FROM shop.c").await?;
    assert_eq!(log_count(&fixture, "copying a table again")?, 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_keyless_table_that_changes_in_every_window_needs_no_global_lock() -> Result<()> {
    let fixture = load_fixture(Flavor::MySql, true, 10, 10).await?;
    fixture.source.run(&["GRANT RELOAD, LOCK TABLES ON *.* TO dm_source"]).await?;
    fixture.hold("load_window")?;
    let leader = assign_task(&fixture, 1).await?;
    wait_until(TIMEOUT, "a round under a table lock", async || {
        if fixture.hold_file("load_window.held")?.exists() {
            fixture.source.run(&["INSERT INTO shop.n VALUES (1, 'in the window')"]).await?;
            fixture.release("load_window")?;
        }
        Ok(log_count(&fixture, "while the snapshot was opened")? > 0)
    })
    .await?;
    std::fs::remove_file(fixture.hold_file("load_window")?)?;
    finish_and_compare(&fixture, &leader).await?;
    assert_eq!(log_count(&fixture, "FLUSH TABLES WITH READ LOCK")?, 0);
    Ok(())
}

/// No pass of the stream is ever short, as with a target whose commits wait for a distant replica.
#[tokio::test(flavor = "multi_thread")]
async fn rounds_continue_although_each_commit_on_the_target_is_slow() -> Result<()> {
    let fixture = load_fixture_between(pairs::MYSQL_80_TO_84, true, 10, 0).await?;
    fixture.hold("load_snapshots")?;
    let leader = assign_task(&fixture, 1).await?;
    fixture.wait_until_held("load_snapshots").await?;
    fixture.target.run(&["SET GLOBAL binlog_group_commit_sync_delay = 1000000"]).await?;
    // The statement postpones its table to a second round.
    fixture.source.run(&["ALTER TABLE shop.k ADD w INT"]).await?;
    pass(&fixture, "load_snapshots")?;
    wait_until(TIMEOUT, "the second round", async || {
        fixture.source.run(&["UPDATE shop.k SET w = IFNULL(w, 0) + 1"]).await?;
        Ok(!fixture.target.rows("SELECT id FROM shop.k").await?.is_empty())
    })
    .await?;
    fixture.target.run(&["SET GLOBAL binlog_group_commit_sync_delay = 0"]).await?;
    finish_and_compare(&fixture, &leader).await
}

/// Makes a replica lag by ten minutes, until the returned connection is closed.
async fn delay_replica(primary: &Database, replica: &Database) -> Result<Conn> {
    primary.run(&["CREATE DATABASE other", "CREATE TABLE other.t (id INT)"]).await?;
    replica.catch_up_with(primary).await?;
    let mut blocker = replica.conn().await?;
    blocker.query_drop("LOCK TABLES other.t READ").await?;
    primary.run(&["SET timestamp = UNIX_TIMESTAMP() - 600", "INSERT INTO other.t VALUES (1)"]).await?;
    // MySQL's coordinator updates the lag periodically, but not while it waits with a later transaction.
    let column = match replica.flavor() {
        Flavor::MySql => "Seconds_Behind_Source",
        Flavor::MariaDb => "Seconds_Behind_Master",
    };
    wait_until(TIMEOUT, "the replica's lag", async || {
        let status: Option<Row> = replica.conn().await?.query_first("SHOW REPLICA STATUS").await?;
        Ok(status.and_then(|row| row.get::<Option<u64>, _>(column)?).is_some_and(|lag| lag >= 600))
    })
    .await?;
    Ok(blocker)
}

async fn wait_for_throttle(leader: &Leader, key: &str) -> Result<()> {
    let report = leader
        .wait_for_subtask(key, TIMEOUT, |s| s.load.as_ref().is_some_and(|load| load.throttled.contains(key)))
        .await?;
    assert_eq!(report.load.map(|load| load.rows_done), Some(0));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_source_and_a_discovered_replica_throttle_the_load() -> Result<()> {
    for pair in [pairs::MARIADB_TO_MARIADB, pairs::MYSQL_80_TO_84] {
        let mut fixture = load_fixture_between(pair, true, 10, 10).await?;
        let replica = fixture.target.start_replica().await?;
        fixture.target.run(&["GRANT ALL ON *.* TO dm_target"]).await?;
        let blocker = delay_replica(&fixture.target, &replica).await?;
        let mut owner = fixture.source.conn().await?;
        owner.query_drop("DO GET_LOCK('busy', 0)").await?;
        for _ in 0..12 {
            let mut client: Conn = fixture.source.conn().await?;
            tokio::spawn(
                async move { client.query_drop("DO GET_LOCK('busy', 600), RELEASE_LOCK('busy')").await },
            );
        }
        fixture.add_rules("    loader: {max-source-threads-running: 5, max-replica-lag: 60s}\n", "");
        let leader = assign_task(&fixture, 1).await?;
        wait_for_throttle(&leader, "max-source-threads-running").await?;
        owner.disconnect().await?;
        wait_for_throttle(&leader, &format!("{} is above max-replica-lag", replica.port())).await?;
        blocker.disconnect().await?;
        finish_and_compare(&fixture, &leader).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_discovered_replica_still_throttles_after_it_was_unresponsive() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MariaDb, true, 20_000, 0).await?;
    let replica = fixture.target.start_replica().await?;
    fixture.target.run(&["GRANT ALL ON *.* TO dm_target"]).await?;
    replica.catch_up_with(&fixture.target).await?;
    fixture.add_rules("    loader: {max-replica-lag: 60s}\n", "");
    let leader = start_slow_load(&fixture).await?;
    replica.freeze()?;
    let third_discovery = "SHOW GLOBAL STATUS WHERE Variable_name = 'Com_show_slave_hosts' AND Value >= 3";
    wait_until(TIMEOUT, "a complete discovery", async || {
        Ok(!fixture.target.rows(third_discovery).await?.is_empty())
    })
    .await?;
    replica.thaw()?;
    let _blocker = delay_replica(&fixture.target, &replica).await?;
    let is_throttled =
        |s: &SubtaskReport| s.load.iter().any(|load| load.throttled.contains("max-replica-lag"));
    leader.wait_for_subtask("the throttle", TIMEOUT, is_throttled).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listed_replica_throttles_while_it_is_stopped() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MariaDb, true, 10, 10).await?;
    let replica = fixture.target.start_replica().await?;
    fixture.target.run(&["GRANT SLAVE MONITOR ON *.* TO dm_target"]).await?;
    replica.catch_up_with(&fixture.target).await?;
    replica.run(&["STOP SLAVE"]).await?;
    fixture.add_rules(&format!("    loader: {{target-replicas: ['127.0.0.1:{}']}}\n", replica.port()), "");
    let leader = assign_task(&fixture, 1).await?;
    wait_for_throttle(&leader, "is not replicating").await?;
    replica.run(&["START SLAVE"]).await?;
    finish_and_compare(&fixture, &leader).await
}

/// Without the binlog, rows of two snapshots would not be one state of the source.
#[tokio::test(flavor = "multi_thread")]
async fn a_full_task_that_cannot_read_the_binlog_starts_again_after_ddl() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MariaDb, true, 6000, 0).await?;
    fixture
        .source
        .run(&[&format!("GRANT SELECT ON shop.* TO reader IDENTIFIED BY '{}'", fixture.source.password())])
        .await?;
    fixture.source_user = "reader";
    fixture.load_only();
    let leader = start_slow_load(&fixture).await?;
    fixture
        .source
        .run(&[SHORT_WAITS, "UPDATE shop.k SET v = 'changed'", "ALTER TABLE shop.k ADD w INT"])
        .await?;
    leader.update_subtask(|s| s.load_limit = Some(LoadLimit::default())).await?;
    leader.wait_for_stage(Stage::Finished).await?;
    assert!(fixture.compare(&["shop"]).await?.is_equal());
    Ok(())
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn ddl_runs_at_once_on_mysql_57() -> Result<()> {
        ddl_runs_at_once_and_keeps_the_copied_ranges(pairs::MYSQL_57_TO_80, false).await
    }
}
