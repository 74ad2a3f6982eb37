//! Tasks that read the binlog through a relay log.
use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use dm_proto::worker::{CheckRequest, MetaStage, RelayReport, Stage, SubtaskReport};
use dm_tests::{Database, DatabaseOptions, Disk, Flavor, wait_until, wait_until_value};
use mysql_async::prelude::Queryable;

use crate::{
    faults::crash::kill_repeatedly_during_writes,
    harness::{
        fixture::{CATCH_UP_TIMEOUT, WorkerFixture, assert_same_rows},
        leader::Leader,
    },
    stream::source_changes::rotate_and_purge,
};

pub(crate) const RELAY: &str = "enable-relay: true\n";
/// The log line of a stream that starts in the relay log.
const STARTED_IN_RELAY: &str = "reading the binlog from the relay log";
/// The log line of a stream that switches from the source to the relay log.
const SWITCHED_TO_RELAY: &str = "switching from the source to the relay log";

async fn relay_fixture(source: Flavor, gtid: bool) -> Result<WorkerFixture> {
    let mut fixture = WorkerFixture::start(source, Flavor::MariaDb, gtid).await?;
    fixture.source_lines = RELAY;
    Ok(fixture)
}

fn count_in_log(log: &Path, text: &str) -> usize {
    std::fs::read_to_string(log).unwrap_or_default().matches(text).count()
}

/// Waits until `wanted` streams have started in the relay log or switched to it.
pub(crate) async fn wait_for_relayed_streams(log: &Path, wanted: usize) -> Result<()> {
    wait_until(CATCH_UP_TIMEOUT, "a relayed stream", || async {
        Ok(count_in_log(log, STARTED_IN_RELAY) + count_in_log(log, SWITCHED_TO_RELAY) >= wanted)
    })
    .await
    .with_context(|| std::fs::read_to_string(log).unwrap_or_default())
}

/// Asserts that the stream's log lines name their subtask, even when a spawned Tokio task writes them.
fn assert_lines_name_subtask(log: &Path) -> Result<()> {
    for line in std::fs::read_to_string(log)?
        .lines()
        .filter(|l| l.contains(STARTED_IN_RELAY) || l.contains(SWITCHED_TO_RELAY))
    {
        ensure!(line.contains(" [task=t1] [source=s1]"), "{line}");
    }
    Ok(())
}

/// Waits until the relay log reaches the end of the source's binlog. The end is polled, because a server
/// writes further events after a flush.
pub(crate) async fn wait_for_relay_caught_up(
    fixture: &WorkerFixture,
    leader: &Leader,
) -> Result<RelayReport> {
    let reports = leader.reports.clone();
    wait_until_value(CATCH_UP_TIMEOUT, "the relay log at the source's end", || async {
        let (file, pos) = fixture.binlog_end().await?;
        let relay = reports.borrow().sources.first().and_then(|s| s.relay.clone());
        Ok(relay.filter(|r| r.relay_binlog == format!("({file}, {pos})") && r.stage() == Stage::Running))
    })
    .await
    .with_context(|| {
        format!(
            "{:?}\n{}",
            *reports.borrow(),
            std::fs::read_to_string(fixture.log_path()).unwrap_or_default()
        )
    })
}

fn relay_dir(fixture: &WorkerFixture, relay: &RelayReport) -> PathBuf {
    fixture.scratch.path().join("data-w1/relay/s1").join(&relay.folder)
}

/// Rotates the binlog and asserts that every closed relay file is identical to the source's file.
async fn assert_relay_files_identical(fixture: &WorkerFixture, leader: &Leader) -> Result<()> {
    fixture.source.run(&["FLUSH BINARY LOGS"]).await?;
    let relay = wait_for_relay_caught_up(fixture, leader).await?;
    let mut compared = 0;
    for entry in std::fs::read_dir(relay_dir(fixture, &relay))? {
        let entry = entry?;
        let name = entry.file_name().into_string().unwrap();
        if name.starts_with("binlog.") && !relay.relay_binlog.contains(&name) {
            let original = std::fs::read(fixture.source.dir().join("data").join(&name))?;
            assert!(std::fs::read(entry.path())? == original, "{name}");
            compared += 1;
        }
    }
    assert!(compared > 0);
    Ok(())
}

/// Waits until the source has one dump thread. The source detects a closed connection at its next heartbeat.
async fn wait_for_single_dump_thread(fixture: &WorkerFixture) -> Result<()> {
    let sql = "SELECT ID FROM information_schema.PROCESSLIST WHERE COMMAND LIKE 'Binlog Dump%'";
    let one = || async { Ok(fixture.source.rows(sql).await?.len() == 1) };
    wait_until(CATCH_UP_TIMEOUT, "one stream of the source", one).await
}

/// Waits until the task reports that it reads the relay log or, if `relay` is false, the source.
async fn wait_for_stream_origin(leader: &Leader, relay: bool) -> Result<()> {
    let reported = |report: &SubtaskReport| report.sync.as_ref().is_some_and(|sync| sync.from_relay == relay);
    leader.wait_for_subtask("where the stream comes from", CATCH_UP_TIMEOUT, reported).await.map(drop)
}

async fn assert_relay_feeds_task(source: Flavor, gtid: bool) -> Result<()> {
    let fixture = relay_fixture(source, gtid).await?;
    let leader = fixture.replicate_keyless_table().await?;
    // The task starts without waiting for the relay log.
    wait_for_relayed_streams(&fixture.log_path(), 1).await?;
    wait_for_single_dump_thread(&fixture).await?;
    wait_for_stream_origin(&leader, true).await?;
    fixture.source.run(&["INSERT INTO shop.n VALUES (2), (2)", "FLUSH BINARY LOGS"]).await?;
    fixture.wait_caught_up().await?;
    fixture.pause(&leader).await?;
    fixture
        .source
        .run(&["INSERT INTO shop.n VALUES (3), (3)", "DELETE FROM shop.n WHERE v = 1 LIMIT 1"])
        .await?;
    let before = count_in_log(&fixture.log_path(), STARTED_IN_RELAY);
    fixture.resume(&leader).await?;
    fixture.wait_caught_up().await?;
    assert_eq!(count_in_log(&fixture.log_path(), STARTED_IN_RELAY), before + 1);
    wait_for_single_dump_thread(&fixture).await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.n", "SELECT * FROM shop.n").await?;
    assert_relay_files_identical(&fixture, &leader).await?;

    leader.set_relay_stage(Stage::Stopped).await?;
    leader.wait_for_relay("no relay log", |relay| relay.is_none()).await?;
    fixture.source.run(&["INSERT INTO shop.n VALUES (4), (4)"]).await?;
    fixture.wait_caught_up().await?;
    wait_for_stream_origin(&leader, false).await?;
    leader.set_relay_stage(Stage::Running).await?;
    wait_for_relayed_streams(&fixture.log_path(), 3).await?;
    assert_lines_name_subtask(&fixture.log_path())?;
    fixture.source.run(&["INSERT INTO shop.n VALUES (5), (5)"]).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.n", "SELECT * FROM shop.n").await?;
    assert_relay_files_identical(&fixture, &leader).await
}

/// MariaDB omits the transactions before the start GTID. If the relay log returned them after a switch, they would
/// look like GTIDs that are out of order.
#[tokio::test(flavor = "multi_thread")]
async fn a_relay_log_starts_while_a_mariadb_gtid_task_is_idle() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture.source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.n (v INT)"]).await?;
    fixture.source.run(&["SET gtid_domain_id = 7", "INSERT INTO shop.n VALUES (2), (2)"]).await?;
    // The stream starts by GTID after a load, whereas a resumed task reads from its last position.
    fixture.load_first();
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    wait_for_heartbeats(&fixture).await?;
    leader.set_relay_stage(Stage::Running).await?;
    wait_for_relay_caught_up(&fixture, &leader).await?;
    wait_for_heartbeats(&fixture).await?;

    fixture.source.run(&["INSERT INTO shop.n VALUES (3), (3)"]).await?;
    wait_for_stream_origin(&leader, true).await?;
    fixture.source.run(&["SET gtid_domain_id = 7", "INSERT INTO shop.n VALUES (4), (4)"]).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.n", "SELECT * FROM shop.n").await
}

/// Waits until every stream has been open for two heartbeats. A task polls the relay log after each heartbeat.
async fn wait_for_heartbeats(fixture: &WorkerFixture) -> Result<()> {
    let sql = "SELECT MIN(TIME) age FROM information_schema.PROCESSLIST WHERE COMMAND LIKE 'Binlog Dump%' \
               HAVING age > 2";
    let are_old = || async { Ok(!fixture.source.rows(sql).await?.is_empty()) };
    wait_until(CATCH_UP_TIMEOUT, "two heartbeats on every stream", are_old).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_gtid_relay_feeds_its_tasks() -> Result<()> {
    assert_relay_feeds_task(Flavor::MySql, true).await
}

async fn killed_while_writing(source: Flavor, gtid: bool) -> Result<()> {
    let (fixture, leader) = kill_repeatedly_during_writes(relay_fixture(source, gtid).await?).await?;
    assert!(
        count_in_log(&fixture.log_path(), STARTED_IN_RELAY)
            + count_in_log(&fixture.log_path(), SWITCHED_TO_RELAY)
            > 0
    );
    assert_relay_files_identical(&fixture, &leader).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_gtid_relay_killed_while_writing() -> Result<()> {
    killed_while_writing(Flavor::MariaDb, true).await
}

/// Kills the worker before, during and after a write to the relay log.
#[tokio::test(flavor = "multi_thread")]
async fn killed_at_each_step_of_a_write() -> Result<()> {
    let mut fixture = relay_fixture(Flavor::MariaDb, true).await?;
    fixture.enable_failpoints = true;
    fixture.worker().kill9()?;
    fixture.start_worker()?;
    let mut leader = fixture.replicate_keyless_table().await?;
    for (epoch, at) in (2..).zip(["before_relay", "half_relay", "after_relay"]) {
        wait_for_relay_caught_up(&fixture, &leader).await?;
        fixture.hold(at)?;
        fixture.source.run(&["INSERT INTO shop.n VALUES (2), (2)"]).await?;
        fixture.kill_at(at).await?;
        fixture.source.run(&["INSERT INTO shop.n VALUES (3), (3)"]).await?;
        drop(leader);
        leader = fixture.start_sync(epoch, epoch, MetaStage::MetaCreated).await?;
        fixture.wait_caught_up().await?;
        assert_same_rows(&fixture, "SELECT * FROM shop.n", "SELECT * FROM shop.n").await?;
    }
    let relay = wait_for_relay_caught_up(&fixture, &leader).await?;
    assert!(relay.folder.ends_with(".000001"), "{relay:?}");
    assert_relay_files_identical(&fixture, &leader).await
}

/// Asserts that the relay log keeps the files that a paused task needs after the source has purged them.
async fn outlives_the_sources_binlog(source: Flavor, gtid: bool) -> Result<()> {
    let fixture = relay_fixture(source, gtid).await?;
    let leader = fixture.replicate_keyless_table().await?;
    wait_for_relay_caught_up(&fixture, &leader).await?;
    fixture.pause(&leader).await?;
    fixture.source.run(&["INSERT INTO shop.n VALUES (2), (2)"]).await?;
    fixture.source.run(&["FLUSH BINARY LOGS", "INSERT INTO shop.n VALUES (3), (3)"]).await?;
    wait_for_relay_caught_up(&fixture, &leader).await?;
    rotate_and_purge(&fixture, "binlog.000003").await?;
    let refused = leader.purge_relay(&fixture.address, "binlog.000003").await?;
    assert_eq!((refused.files, &refused.error), (0, &None), "the task needs the first file");
    fixture.resume(&leader).await?;
    leader.wait_for_stage(Stage::Running).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.n", "SELECT * FROM shop.n").await?;

    let absent = leader.purge_relay(&fixture.address, "binlog.000099").await?;
    assert_eq!(absent.error.map(|e| e.code), Some(51062));
    // The task reports its progress within a second.
    wait_until(CATCH_UP_TIMEOUT, "the purge", || async {
        Ok(leader.purge_relay(&fixture.address, "binlog.000003").await?.files > 0)
    })
    .await?;
    fixture.source.run(&["INSERT INTO shop.n VALUES (4), (4)"]).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.n", "SELECT * FROM shop.n").await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_gtid_relay_outlives_the_sources_binlog() -> Result<()> {
    outlives_the_sources_binlog(Flavor::MariaDb, true).await
}

/// A lagging task continues with the events in the relay log.
#[tokio::test(flavor = "multi_thread")]
async fn a_source_that_is_down_is_read_to_its_end() -> Result<()> {
    let mut fixture = relay_fixture(Flavor::MariaDb, true).await?;
    let leader = fixture.replicate_keyless_table().await?;
    wait_for_relayed_streams(&fixture.log_path(), 1).await?;
    let mut holder = fixture.target.conn().await?;
    holder.query_drop("LOCK TABLES shop.n WRITE").await?;
    let insert: Vec<String> = (0..200).map(|n| format!("INSERT INTO shop.n VALUES ({n}), ({n})")).collect();
    fixture.source.run(&insert.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    let wanted = fixture.source.rows("SELECT * FROM shop.n").await?;
    wait_for_relay_caught_up(&fixture, &leader).await?;
    fixture.source.stop().await?;
    holder.query_drop("UNLOCK TABLES").await?;
    holder.disconnect().await?;
    wait_until(CATCH_UP_TIMEOUT, "all rows, without the source", || async {
        Ok(fixture.target.rows("SELECT * FROM shop.n").await? == wanted)
    })
    .await
    .with_context(|| std::fs::read_to_string(fixture.log_path()).unwrap_or_default())?;
    fixture.source.restart().await?;
    fixture.source.run(&["INSERT INTO shop.n VALUES (7), (7)"]).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.n", "SELECT * FROM shop.n").await?;
    let relay = wait_for_relay_caught_up(&fixture, &leader).await?;
    assert!(relay.folder.ends_with(".000001"), "{relay:?}");
    assert_relay_files_identical(&fixture, &leader).await
}

/// A failover does not wait for the relay log of the new owner.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_owner_starts_its_relay_log_at_its_tasks_checkpoint() -> Result<()> {
    let mut fixture = relay_fixture(Flavor::MySql, true).await?;
    let leader = fixture.replicate_keyless_table().await?;
    wait_for_relay_caught_up(&fixture, &leader).await?;
    fixture.worker().kill9()?;
    fixture.source.run(&["INSERT INTO shop.n VALUES (2), (2)", "FLUSH BINARY LOGS"]).await?;
    let address = fixture.start_second()?;
    let second = Leader::open(&address, "w2", crate::harness::fixture::CLUSTER, 2).await?;
    second.assign(fixture.bound_sources(2, MetaStage::MetaCreated)).await?;
    fixture.wait_caught_up().await?;
    wait_for_relayed_streams(&fixture.scratch.path().join("second.log"), 1).await?;
    let relay = second.wait_for_relay("its relay log", |r| r.is_some_and(|r| r.caught_up)).await?.unwrap();
    let first = fixture.scratch.path().join("data-w2/relay/s1").join(&relay.folder).join("binlog.000001");
    assert!(first.exists(), "{relay:?}");
    fixture.source.run(&["INSERT INTO shop.n VALUES (3), (3)"]).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.n", "SELECT * FROM shop.n").await
}

/// Tasks continue from the source, and the relay log resumes when space is available.
#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_pauses_the_relay_log_only() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    let dir = fixture.scratch.path().join("small");
    let disk = Disk::mount(&dir, 16)?;
    fixture.source_lines = format!("{RELAY}relay-dir: {}\n", dir.display()).leak();
    let leader = fixture.replicate_keyless_table().await?;
    wait_for_relayed_streams(&fixture.log_path(), 1).await?;
    disk.fill()?;
    let insert: Vec<String> =
        (0..300).map(|n| format!("INSERT INTO shop.n SELECT {n} FROM shop.seq_1_to_900")).collect();
    fixture.source.run(&insert.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    let full = |r: Option<&RelayReport>| {
        r.is_some_and(|r| r.stage() == Stage::Paused && r.errors.iter().any(|e| e.message.contains("full")))
    };
    leader.wait_for_relay("an error about the disk", full).await?;
    fixture.wait_caught_up().await?;
    disk.free()?;
    wait_for_relay_caught_up(&fixture, &leader).await?;
    fixture.source.run(&["INSERT INTO shop.n VALUES (3), (3)"]).await?;
    fixture.wait_caught_up().await?;
    let counts = "SELECT v, COUNT(*) FROM shop.n GROUP BY v";
    assert_same_rows(&fixture, counts, counts).await
}

/// A different binlog history gets a new relay directory. The task detects the reset independently.
#[tokio::test(flavor = "multi_thread")]
async fn a_reset_source_starts_a_new_relay_directory() -> Result<()> {
    let fixture = relay_fixture(Flavor::MariaDb, true).await?;
    let leader = fixture.replicate_keyless_table().await?;
    wait_for_relayed_streams(&fixture.log_path(), 1).await?;
    fixture.source.run(&["RESET MASTER"]).await?;
    let insert = ["INSERT INTO shop.n VALUES (2), (2)"; 30];
    fixture.source.run(&insert).await?;
    crate::stream::source_changes::wait_for_error_text(&leader, 51008).await?;
    let next = |r: Option<&RelayReport>| r.is_some_and(|r| r.folder.ends_with(".000002") && r.caught_up);
    leader.wait_for_relay("the next relay directory", next).await?;
    assert_relay_files_identical(&fixture, &leader).await
}

/// A MariaDB source may be replaced by a MySQL server.
#[tokio::test(flavor = "multi_thread")]
async fn a_source_of_another_flavor_starts_a_new_relay_directory() -> Result<()> {
    let mut fixture = relay_fixture(Flavor::MariaDb, true).await?;
    let leader = fixture.replicate_keyless_table().await?;
    wait_for_relayed_streams(&fixture.log_path(), 1).await?;
    fixture.source = Database::start(Flavor::MySql, DatabaseOptions::default()).await?;
    leader.assign(fixture.bound_sources(1, MetaStage::MetaCreated)).await?;
    let next = |r: Option<&RelayReport>| r.is_some_and(|r| r.folder.ends_with(".000002") && r.caught_up);
    leader.wait_for_relay("the next relay directory", next).await?;
    assert_relay_files_identical(&fixture, &leader).await
}

/// The metrics that DM's dashboards and alerts read.
#[tokio::test(flavor = "multi_thread")]
async fn metrics_have_dms_names() -> Result<()> {
    let fixture = relay_fixture(Flavor::MariaDb, true).await?;
    let leader = fixture.replicate_keyless_table().await?;
    wait_for_relay_caught_up(&fixture, &leader).await?;
    let text = wait_until_value(Duration::from_secs(60), "metrics of the relay log", || async {
        let text = fixture.metrics().await?;
        Ok(Some(text).filter(|t| {
            t.contains("dm_relay_space{type=\"available\"}")
                && t.contains("dm_relay_binlog_pos{node=\"relay\"")
        }))
    })
    .await?;
    for name in [
        "binlog_file{node=\"master\"",
        "data_corruption{",
        "exit_with_error_count{resumable_err=\"true\"} 0",
        "read_binlog_duration_bucket",
        "read_error_count{",
        "write_duration_bucket",
        "write_error_count{",
        "write_size_bucket",
    ] {
        assert!(text.contains(&format!("dm_relay_{name}")), "{name}");
    }
    Ok(())
}

/// Unless a task needs an earlier position, the source configuration sets the start. The pre-check verifies
/// that it exists.
#[tokio::test(flavor = "multi_thread")]
async fn the_relay_log_starts_at_the_configured_file() -> Result<()> {
    let mut fixture = relay_fixture(Flavor::MariaDb, false).await?;
    fixture.source.run(&["FLUSH BINARY LOGS", "FLUSH BINARY LOGS"]).await?;
    let check = async |lines: &'static str, fixture: &mut WorkerFixture| {
        fixture.source_lines = lines;
        let request = CheckRequest { source_config: fixture.source_config(), ..CheckRequest::default() };
        let items = crate::harness::leader::request_pre_check(&fixture.address, request).await?.items;
        let item = items.into_iter().find(|item| item.name == "relay_position");
        anyhow::Ok(item.context("no such item")?.state)
    };
    let absent = "enable-relay: true\nrelay-binlog-name: binlog.000077\n";
    assert_eq!(check(absent, &mut fixture).await?, "failure");
    let second = "enable-relay: true\nrelay-binlog-name: binlog.000002\n";
    assert_eq!(check(second, &mut fixture).await?, "success");
    let leader = fixture.leader(1).await?;
    let mut sources = fixture.bound_sources(1, MetaStage::MetaNone);
    sources[0].subtasks.clear();
    leader.assign(sources).await?;
    let folder = relay_dir(&fixture, &wait_for_relay_caught_up(&fixture, &leader).await?);
    assert!(folder.join("binlog.000002").exists() && !folder.join("binlog.000001").exists());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_source_file_sets_the_directory_the_first_gtid_and_the_purges() -> Result<()> {
    let fixture = relay_fixture(Flavor::MariaDb, true).await?;
    fixture.source.run(&["CREATE DATABASE a", "FLUSH BINARY LOGS", "CREATE DATABASE b"]).await?;
    let gtids = fixture.gtids().await?;
    fixture.source.run(&["CREATE DATABASE c", "FLUSH BINARY LOGS", "FLUSH BINARY LOGS"]).await?;
    let dir = fixture.scratch.path().join("elsewhere");
    let leader = fixture.leader(1).await?;
    let configure = async |purge: &str| {
        let mut sources = fixture.bound_sources(1, MetaStage::MetaNone);
        sources[0].subtasks.clear();
        let lines = format!(
            "enable-gtid: true\nrelay-binlog-gtid: {gtids}\nrelay-dir: {}\npurge: {purge}\n",
            dir.display()
        );
        sources[0].config.push_str(&lines);
        leader.assign(sources).await
    };
    configure("{interval: 1, expires: 1, remain-space: 0}").await?;
    let subdir = dir.join("w1/s1").join(wait_for_relay_caught_up(&fixture, &leader).await?.folder);
    let file = |number: u32| subdir.join(format!("binlog.{number:06}"));
    let existing = || Vec::from_iter((1..=4).filter(|number| file(*number).exists()));
    assert_eq!(existing(), [2, 3, 4]);
    std::fs::File::open(file(2))?.set_modified(std::time::SystemTime::now() - Duration::from_secs(7200))?;
    wait_until(CATCH_UP_TIMEOUT, "the expiry", async || Ok(existing() == [3, 4])).await?;
    configure("{remain-space: 1000000}").await?;
    wait_until(CATCH_UP_TIMEOUT, "the purge for space", async || Ok(existing() == [4])).await
}

/// Shortens a closed relay file in a backlog to `length` bytes, or removes it.
async fn assert_damaged_file_is_read_from_the_source(length: Option<u64>, gtid: bool) -> Result<()> {
    let fixture = relay_fixture(Flavor::MariaDb, gtid).await?;
    let leader = fixture.replicate_keyless_table().await?;
    wait_for_relayed_streams(&fixture.log_path(), 1).await?;
    fixture.pause(&leader).await?;
    fixture.source.run(&["FLUSH BINARY LOGS", "INSERT INTO shop.n VALUES (2)"]).await?;
    let (middle_file, _) = fixture.binlog_end().await?;
    fixture.source.run(&["FLUSH BINARY LOGS", "INSERT INTO shop.n VALUES (3)"]).await?;

    let relay = wait_for_relay_caught_up(&fixture, &leader).await?;
    let path = relay_dir(&fixture, &relay).join(middle_file);
    match length {
        Some(length) => std::fs::File::options().write(true).open(path)?.set_len(length)?,
        None => std::fs::remove_file(path)?,
    }
    fixture.resume(&leader).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.n", "SELECT * FROM shop.n").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_truncated_or_removed_file_loses_no_transaction() -> Result<()> {
    for (length, gtid) in [(Some(0), false), (Some(300), true), (None, false)] {
        assert_damaged_file_is_read_from_the_source(length, gtid).await?;
    }
    Ok(())
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_gtid_relay_feeds_its_tasks() -> Result<()> {
        assert_relay_feeds_task(Flavor::MariaDb, true).await
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_position_relay_feeds_its_tasks() -> Result<()> {
        assert_relay_feeds_task(Flavor::MariaDb, false).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_position_relay_feeds_its_tasks() -> Result<()> {
        assert_relay_feeds_task(Flavor::MySql, false).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_position_relay_killed_while_writing() -> Result<()> {
        killed_while_writing(Flavor::MySql, false).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_position_relay_outlives_the_sources_binlog() -> Result<()> {
        outlives_the_sources_binlog(Flavor::MySql, false).await
    }
}
