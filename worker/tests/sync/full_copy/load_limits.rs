//! Throttling and other limits of the load.
use std::time::Duration;

use anyhow::Result;
use dm_proto::worker::{LoadLimit, MetaStage, Stage, SubtaskReport};
use dm_tests::{Flavor, wait_until};
use mysql_async::prelude::Queryable as _;

use crate::{
    full_copy::load_resume::{KEYED, KEYLESS, TIMEOUT, assign_task, load_fixture, wait_for_sync_unit},
    harness::fixture::{WorkerFixture, assert_same_rows},
};

const ROWS: u32 = 6000;
/// More than a copy reads without a pause in order to end its snapshot.
const MANY_ROWS: u32 = 160_000;

fn set_load_limits(fixture: &mut WorkerFixture, limits: &str) {
    let section = format!("loaders:\n  slow: {{{limits}}}\n");
    fixture.set_rules("    loader-config-name: slow\n", &section);
}

/// Sets `max-history-length` for a slow load, and grants the privilege that the manual requires for this key.
async fn limit_history_length(fixture: &mut WorkerFixture) -> Result<()> {
    set_load_limits(fixture, "max-history-length: 300, max-rows-per-second: 1");
    fixture.source.run(&["SET sql_log_bin = 0", "GRANT PROCESS ON *.* TO dm_source"]).await
}

/// Open connections survive a password change, so a load that only throttled itself would never report the
/// error.
#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_login_is_not_mistaken_for_a_slow_target() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MariaDb, true, ROWS, 10).await?;
    set_load_limits(&mut fixture, "max-target-latency: 10s, max-rows-per-second: 1");
    let leader = assign_task(&fixture, 1).await?;
    let begun = |s: &SubtaskReport| s.load.as_ref().is_some_and(|l| l.rows_done > 0);
    leader.wait_for_subtask("rows are loaded", TIMEOUT, begun).await?;
    fixture.target.run(&["ALTER USER dm_target IDENTIFIED BY 'another one'"]).await?;
    let refused = |s: &SubtaskReport| s.stage() == Stage::Paused && !s.errors.is_empty();
    let seen = leader.wait_for_subtask("the load stops", TIMEOUT, refused).await?;
    assert!(seen.errors[0].raw_cause.contains("Access denied"), "{seen:?}");
    Ok(())
}

/// A copy from one snapshot waits for `change-password`, because a failure would make it start again.
#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_probe_does_not_end_a_copy_from_one_snapshot() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MariaDb, true, ROWS, 10).await?;
    fixture.load_only();
    set_load_limits(&mut fixture, "max-target-latency: 10s, max-rows-per-second: 1");
    let leader = assign_task(&fixture, 1).await?;
    let begun = |s: &SubtaskReport| s.load.as_ref().is_some_and(|l| l.rows_done > 0);
    leader.wait_for_subtask("rows are loaded", TIMEOUT, begun).await?;

    fixture.target.run(&["ALTER USER dm_target IDENTIFIED BY 'another one'"]).await?;
    wait_until(TIMEOUT, "the rejected probe", || async {
        Ok(std::fs::read_to_string(fixture.log_path())?.contains("max-target-latency no longer throttles"))
    })
    .await?;
    let running = |s: &SubtaskReport| s.stage() == Stage::Running && s.errors.is_empty();
    leader.wait_for_subtask("the copy continues", TIMEOUT, running).await?;
    Ok(())
}

/// Updates more rows than `max-history-length` allows, and waits until the load has noticed. A snapshot must be open.
async fn exceed_history_length(fixture: &WorkerFixture) -> Result<()> {
    let updates: Vec<String> =
        (1..=500).map(|n| format!("UPDATE shop.k SET v = 'changed {n}' WHERE id = {}", n * 2)).collect();
    fixture.source.run(&updates.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    wait_until(TIMEOUT, "the load to pause", || async {
        Ok(std::fs::read_to_string(fixture.log_path())?.contains("is above max-history-length"))
    })
    .await
}

/// Lets the source purge its history, which needs every snapshot to be closed, until the load opens a snapshot after
/// it has logged `event`.
async fn wait_for_snapshot_after(fixture: &WorkerFixture, event: &str) -> Result<()> {
    // By default, the server shortens its history list only after every 128th purge.
    fixture.source.run(&["SET GLOBAL innodb_purge_rseg_truncate_frequency = 1"]).await?;
    wait_until(TIMEOUT, "a snapshot after the pause", || async {
        // The server purges its history only after further transactions.
        fixture.source.run(&["UPDATE shop.k SET v = CONCAT(MD5(v), '.') WHERE id = 2"]).await?;
        let log = std::fs::read_to_string(fixture.log_path())?;
        Ok(log.split_once(event).is_some_and(|(_, later)| later.contains("snapshot opened")))
    })
    .await
}

async fn load_with_a_long_history(source: Flavor) -> Result<()> {
    let mut fixture = load_fixture(source, true, ROWS, 10).await?;
    limit_history_length(&mut fixture).await?;
    let leader = assign_task(&fixture, 1).await?;
    let begun = |s: &SubtaskReport| s.load.as_ref().is_some_and(|l| l.rows_done > 0);
    leader.wait_for_subtask("rows are loaded", TIMEOUT, begun).await?;
    // The rate limit ends the round early. Without another snapshot, the source could purge before any probe.
    let mut application = fixture.source.conn().await?;
    application.query_drop("START TRANSACTION WITH CONSISTENT SNAPSHOT").await?;
    exceed_history_length(&fixture).await?;
    leader.update_subtask(|s| s.load_limit = Some(LoadLimit::default())).await?;
    application.disconnect().await?;
    wait_for_snapshot_after(&fixture, "[throttled=false]").await?;
    wait_for_sync_unit(&leader).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, KEYED, KEYED).await?;
    fixture.worker().kill9()?;
    Ok(())
}

/// The source keeps every old row version while the load's snapshot is open.
#[tokio::test(flavor = "multi_thread")]
async fn a_long_history_makes_the_load_take_another_snapshot() -> Result<()> {
    load_with_a_long_history(Flavor::MySql).await
}

/// A task without replication keeps its one snapshot while it waits for the rate limit, so only the limit on the
/// history can close it.
#[tokio::test(flavor = "multi_thread")]
async fn a_long_history_closes_the_snapshot_of_a_full_task() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MariaDb, true, MANY_ROWS, 0).await?;
    fixture.load_only();
    limit_history_length(&mut fixture).await?;
    let leader = assign_task(&fixture, 1).await?;
    let begun = |s: &SubtaskReport| s.load.as_ref().is_some_and(|l| l.rows_done > 0);
    leader.wait_for_subtask("rows are loaded", TIMEOUT, begun).await?;
    exceed_history_length(&fixture).await?;
    wait_until(TIMEOUT, "the snapshot to be closed", || async {
        Ok(std::fs::read_to_string(fixture.log_path())?.contains("continuing the copy in rounds"))
    })
    .await?;
    leader.update_subtask(|s| s.load_limit = Some(LoadLimit::default())).await?;
    wait_for_snapshot_after(&fixture, "continuing the copy in rounds").await?;
    leader.wait_for_stage(Stage::Finished).await?;
    // The writes that let the source purge may have continued after the copy.
    let unchanged = format!("{KEYED} WHERE id <> 2");
    assert_same_rows(&fixture, &unchanged, &unchanged).await
}

/// A keyless table restarts with each snapshot, so the load would never finish.
#[tokio::test(flavor = "multi_thread")]
async fn a_load_without_progress_advises_a_longer_history() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MariaDb, true, 10, MANY_ROWS).await?;
    limit_history_length(&mut fixture).await?;
    let leader = assign_task(&fixture, 1).await?;
    let updates: Vec<String> =
        (1..=200).map(|n| format!("UPDATE shop.k SET v = 'n {n}' WHERE id = 2")).collect();
    let updates: Vec<&str> = updates.iter().map(String::as_str).collect();
    let writing = async {
        loop {
            let log = std::fs::read_to_string(fixture.log_path())?;
            let open = log.rfind("snapshot opened") > log.rfind("is above max-history-length");
            // The server needs a few transactions to purge its history.
            fixture.source.run(if open { &updates } else { &updates[..1] }).await?;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let asks = |s: &SubtaskReport| {
        s.stage() == Stage::Paused
            && s.errors.iter().any(|e| e.workaround.contains("raise `max-history-length`"))
    };
    let asked = tokio::select! {
        asked = leader.wait_for_subtask("the load pauses with the advice", TIMEOUT, asks) => asked,
        failed = writing => failed,
    };
    asked?;
    let snapshots = std::fs::read_to_string(fixture.log_path())?.matches("snapshot opened").count();
    assert_eq!(snapshots, 2, "each table has one snapshot, because another would not last longer");
    Ok(())
}

/// The rate limit would keep the snapshot open for more than an hour.
#[tokio::test(flavor = "multi_thread")]
async fn a_long_history_does_not_stop_a_small_keyless_table() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MariaDb, true, 10, ROWS).await?;
    limit_history_length(&mut fixture).await?;
    let leader = assign_task(&fixture, 1).await?;
    let begun = |s: &SubtaskReport| s.load.as_ref().is_some_and(|l| l.rows_done > 10);
    leader.wait_for_subtask("rows are loaded", TIMEOUT, begun).await?;
    fixture.source.run(&["UPDATE shop.k SET v = MD5(v) WHERE id = 2"; 500]).await?;
    let is_copied = |s: &SubtaskReport| s.load.as_ref().is_some_and(|l| l.rows_done >= u64::from(ROWS));
    let report = leader
        .wait_for_subtask("the table", TIMEOUT, |s| is_copied(s) || s.unit == "Sync" || !s.errors.is_empty())
        .await?;
    assert!(report.errors.is_empty(), "{report:?}");
    fixture.target.wait_for_row(&format!("SELECT 1 FROM shop.n HAVING COUNT(*) = {ROWS}")).await?;
    assert_same_rows(&fixture, KEYLESS, KEYLESS).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dump_obeys_the_rate_limit_and_its_threads() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MariaDb, true, MANY_ROWS, ROWS).await?;
    let dir = fixture.scratch.path().join("files");
    fixture.dump_into(&dir);
    fixture.add_rules("    mydumper-thread: 2\n", "");
    let leader = crate::full_copy::load_rounds::start_slow_load(&fixture).await?;
    let readers = "SELECT 1 FROM information_schema.INNODB_TRX HAVING COUNT(*) = 2";
    fixture.source.wait_for_row(readers).await?;
    let report = leader.wait_for_subtask("a report", TIMEOUT, |_| true).await?;
    assert!(report.load.is_some_and(|load| load.rows_done < u64::from(MANY_ROWS)));
    leader.update_subtask(|s| s.load_limit = Some(LoadLimit::default())).await?;
    leader.wait_for_stage(Stage::Finished).await.map(drop)
}

/// The load backs off because other clients use the target too.
#[tokio::test(flavor = "multi_thread")]
async fn a_slow_target_throttles_the_load() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MariaDb, true, 2 * ROWS, ROWS).await?;
    set_load_limits(&mut fixture, "max-target-latency: 300ms, max-rows-per-second: 3000");
    let leader = assign_task(&fixture, 1).await?;
    let begun = |s: &SubtaskReport| s.load.as_ref().is_some_and(|l| l.rows_done > 0);
    leader.wait_for_subtask("rows are loaded", TIMEOUT, begun).await?;
    fixture.target.freeze()?;
    let logged = |slow: &'static str| {
        let log = fixture.log_path();
        async move {
            wait_until(TIMEOUT, "the load to react to the target's latency", || async {
                let text = std::fs::read_to_string(&log)?;
                Ok(text.lines().any(|l| l.contains("the throttle has changed") && l.contains(slow)))
            })
            .await
        }
    };
    logged("[throttled=true]").await?;
    fixture.target.thaw()?;
    logged("[throttled=false]").await?;
    leader.update_subtask(|s| s.load_limit = Some(LoadLimit::default())).await?;
    wait_for_sync_unit(&leader).await?;
    assert_same_rows(&fixture, KEYED, KEYED).await?;
    assert_same_rows(&fixture, KEYLESS, KEYLESS).await
}

/// All table definitions are stored on the target as one value, which must fit into `max_allowed_packet`.
#[tokio::test(flavor = "multi_thread")]
async fn definitions_of_many_tables_fit_into_a_small_packet() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    let comment = |n: u32, column: u32| format!("{n} {column} ").repeat(120);
    let columns = |n: u32| (1..6).map(move |c| format!("c{c} INT COMMENT '{}'", comment(n, c)));
    let create = |n: u32| {
        format!("CREATE TABLE shop.t{n} (id INT PRIMARY KEY, {})", columns(n).collect::<Vec<_>>().join(", "))
    };
    let tables: Vec<String> = (0..400).map(create).collect();
    assert!(tables.iter().map(String::len).sum::<usize>() > 1 << 20);
    fixture.source.run(&["CREATE DATABASE shop"]).await?;
    fixture.source.run(&tables.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    fixture.source.run(&["INSERT INTO shop.t7 (id) VALUES (1)"]).await?;
    fixture.target.run(&["SET GLOBAL max_allowed_packet = 1048576"]).await?;
    fixture.load_first();
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&["ALTER TABLE shop.t7 ADD v INT", "INSERT INTO shop.t7 (id, v) VALUES (2, 2)"])
        .await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT id, v FROM shop.t7", "SELECT id, v FROM shop.t7").await
}

mod smoke {
    use super::*;

    /// At one row per second the load would take hours.
    #[tokio::test(flavor = "multi_thread")]
    async fn a_limit_is_changed_while_the_load_runs() -> Result<()> {
        let mut fixture = load_fixture(Flavor::MariaDb, true, ROWS, ROWS).await?;
        set_load_limits(&mut fixture, "max-rows-per-second: 1");
        let leader = assign_task(&fixture, 1).await?;
        let begun = |s: &SubtaskReport| s.load.as_ref().is_some_and(|l| l.rows_done > 0);
        let seen = leader.wait_for_subtask("rows are loaded", TIMEOUT, begun).await?;
        assert_eq!(seen.unit, "Load");
        assert!(seen.load.is_some_and(|l| l.rows_done < u64::from(ROWS)));
        leader.update_subtask(|s| s.load_limit = Some(LoadLimit::default())).await?;
        wait_for_sync_unit(&leader).await?;
        let log = std::fs::read_to_string(fixture.log_path())?;
        assert_eq!(log.matches("subtask starts").count(), 1, "the load restarted");
        assert_same_rows(&fixture, KEYED, KEYED).await?;
        assert_same_rows(&fixture, KEYLESS, KEYLESS).await
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn load_with_a_long_history_on_mariadb() -> Result<()> {
        load_with_a_long_history(Flavor::MariaDb).await
    }
}
