//! Sources that crash while they commit a transaction.
use anyhow::Result;
use dm_proto::worker::{MetaStage, SubtaskReport};
use dm_tests::{DatabaseOptions, Flush, Server};

use crate::{
    harness::{
        fixture::{CATCH_UP_TIMEOUT, WorkerFixture, assert_same_rows},
        leader::Leader,
    },
    stream::relay::{RELAY, wait_for_relay_caught_up},
};

const XID_EVENT_BYTES: usize = 31;
const TRANSACTION: [&str; 4] =
    ["BEGIN", "INSERT INTO shop.n VALUES (7)", "UPDATE shop.n SET v = v + 1", "COMMIT"];
/// How much of a transaction is logged: a part of the first header, of the GTID event, of a row event and of the commit,
/// and everything but the commit.
const WRITTEN_BYTES: [fn(usize) -> usize; 5] =
    [|_| 5, |_| 25, |size| size - XID_EVENT_BYTES - 5, |size| size - 1, |size| size - XID_EVENT_BYTES];

fn reports_crash(report: &SubtaskReport) -> bool {
    report.findings.iter().any(|finding| finding.code == 51113 && finding.message.contains("has crashed"))
}

/// Waits until the task has caught up and has reported so, and asserts that it has not reported a crash.
async fn assert_no_crash_reported(fixture: &WorkerFixture, leader: &Leader) -> Result<()> {
    fixture.wait_caught_up().await?;
    let (file, pos) = fixture.binlog_end().await?;
    let end = format!("({file}, {pos})");
    let is_at_end =
        |report: &SubtaskReport| report.sync.as_ref().is_some_and(|sync| sync.applied_binlog == end);
    let report = leader.wait_for_subtask("the end of the binlog", CATCH_UP_TIMEOUT, is_at_end).await?;
    assert!(!reports_crash(&report), "{report:?}");
    Ok(())
}

async fn assert_incomplete_transactions_are_discarded(server: Server, gtid: bool, relay: bool) -> Result<()> {
    let options = DatabaseOptions { gtid, flush: Flush::Durable, ..DatabaseOptions::default() };
    let mut fixture = WorkerFixture::start_with(server, options, Server::MariaDb).await?;
    fixture.source_lines = match (relay, gtid) {
        (true, _) => RELAY,
        (false, true) => "enable-gtid: true\n",
        (false, false) => "enable-gtid: false\n",
    };
    let mut leader = fixture.replicate_keyless_table().await?;
    for (epoch, written) in (2..).zip(WRITTEN_BYTES) {
        // A real crash would not let the worker read the transaction either.
        fixture.worker().kill9()?;
        fixture.source.run(&["INSERT INTO shop.n VALUES (100)"]).await?;
        fixture.source.crash_while_logging(&TRANSACTION, written).await?;
        // This transaction reuses the GTID of the incomplete one.
        fixture.source.run(&["INSERT INTO shop.n VALUES (200)"]).await?;
        fixture.start_worker()?;
        leader = fixture.start_sync(epoch, epoch, MetaStage::MetaCreated).await?;
        fixture.wait_caught_up().await?;
        assert_same_rows(&fixture, "SELECT v FROM shop.n", "SELECT v FROM shop.n").await?;
        if relay {
            wait_for_relay_caught_up(&fixture, &leader).await?;
        }
    }
    // The settings at the time of the crash are unknown, whatever they are now.
    leader.wait_for_subtask("the crash", CATCH_UP_TIMEOUT, reports_crash).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_continues_after_an_incomplete_transaction() -> Result<()> {
    assert_incomplete_transactions_are_discarded(Server::MariaDb, true, false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_continues_with_a_relay_log() -> Result<()> {
    assert_incomplete_transactions_are_discarded(Server::MariaDb, true, true).await
}

async fn assert_only_a_crash_is_reported(server: Server, gtid: bool) -> Result<()> {
    let mut fixture = WorkerFixture::start(server, Server::MariaDb, gtid).await?;
    let leader = fixture.replicate_keyless_table().await?;
    fixture.source.run(&["FLUSH BINARY LOGS"]).await?;
    fixture.source.stop().await?;
    fixture.source.restart().await?;
    assert_no_crash_reported(&fixture, &leader).await?;
    fixture.source.kill9()?;
    fixture.source.restart().await?;
    leader.wait_for_subtask("the finding", CATCH_UP_TIMEOUT, reports_crash).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_57_without_durable_commits_needs_a_diff_only_after_a_crash() -> Result<()> {
    assert_only_a_crash_is_reported(Server::MySql57, true).await
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn other_sources_continue_after_an_incomplete_transaction() -> Result<()> {
        assert_incomplete_transactions_are_discarded(Server::MariaDb118, false, false).await?;
        assert_incomplete_transactions_are_discarded(Server::MySql80, true, false).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn other_sources_need_a_diff_only_after_a_crash() -> Result<()> {
        assert_only_a_crash_is_reported(Server::MariaDb, true).await?;
        assert_only_a_crash_is_reported(Server::MySql80, true).await?;
        assert_only_a_crash_is_reported(Server::MySql84, false).await
    }
}
