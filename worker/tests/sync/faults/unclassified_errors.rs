//! An error that names no cause is retried through a new takeover, for a limited time.
use std::time::Duration;

use anyhow::Result;
use dm_proto::worker::Stage;
use dm_tests::{Server, wait_until};

use crate::{
    harness::fixture::CATCH_UP_TIMEOUT,
    rows::value_edge_cases::{assert_same, tidb_fixture},
};

#[tokio::test(flavor = "multi_thread")]
async fn error_1105_is_retried_whether_or_not_the_commit_took_effect() -> Result<()> {
    let (fixture, tidb) = tidb_fixture(Server::MariaDb, &[]).await?;
    let _leader = fixture.replicate_keyless_table().await?;
    for (statement, executes) in
        [("`shop` . `n`", false), ("`shop` . `n`", true), ("COMMIT", false), ("COMMIT", true)]
    {
        // The row's transaction is the next one to commit once it has reached the target.
        tidb.hold_statement("`shop` . `n`");
        fixture.source.run(&["INSERT INTO shop.n VALUES (2)"]).await?;
        wait_until(CATCH_UP_TIMEOUT, "the row", async || Ok(tidb.is_holding())).await?;
        tidb.fail_statement(statement, executes);
        tidb.release();
        fixture.wait_caught_up().await?;
        assert!(tidb.has_failed_statement());
        assert_same(&fixture, "SELECT * FROM shop.n").await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lasting_error_1105_pauses_the_task_and_offers_no_skip() -> Result<()> {
    let (fixture, tidb) = tidb_fixture(Server::MariaDb, &[]).await?;
    let leader = fixture.replicate_keyless_table().await?;
    tidb.keep_failing(Some("INTO `shop` . `n`"));
    fixture.source.run(&["INSERT INTO shop.n VALUES (2)"]).await?;
    leader.wait_for_subtask("a retry", CATCH_UP_TIMEOUT, |report| report.waits_for_server).await?;
    let paused = leader.wait_for_subtask("the end of the retries", Duration::from_secs(150), |report| {
        report.stage() == Stage::Paused && !report.waits_for_server
    });
    let report = paused.await?;
    let error = &report.errors[0];
    assert!(error.raw_cause.contains("1105") && error.workaround.contains("resume-task"), "{error:?}");
    assert!(error.workaround.contains("its log") && !error.workaround.contains("skip"), "{error:?}");

    tidb.keep_failing(None);
    fixture.resume(&leader).await?;
    fixture.wait_caught_up().await?;
    assert_same(&fixture, "SELECT * FROM shop.n").await
}
