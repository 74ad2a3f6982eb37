//! An error that names no cause is retried through a new takeover, for a limited time.
use anyhow::Result;
use dm_tests::Server;

use crate::{
    fixture::CATCH_UP_TIMEOUT,
    value_edge_cases::{assert_same, tidb_fixture},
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
        dm_tests::wait_until(CATCH_UP_TIMEOUT, "the row", async || Ok(tidb.is_holding())).await?;
        tidb.fail_statement(statement, executes);
        tidb.release();
        fixture.wait_caught_up().await?;
        assert!(tidb.has_failed_statement());
        assert_same(&fixture, "SELECT * FROM shop.n").await?;
    }
    Ok(())
}
