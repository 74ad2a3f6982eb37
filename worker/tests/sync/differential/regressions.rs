//! The minimised findings of long runs. `script.rs` describes the scripts.
use anyhow::{Result, ensure};
use dm_tests::{Pair, pairs};

use super::script::{Outcome, Servers};

/// Runs each script after `USE d1`, and requires the outcome with this label.
async fn assert_outcomes(pair: Pair, cases: &[(&str, &str)]) -> Result<()> {
    let mut servers = Servers::start(pair, true).await?;
    for (expected, script) in cases {
        let outcome = servers.replay(&format!("CREATE DATABASE d1 ;; USE d1\n{script}")).await?;
        ensure!(outcome.label() == *expected, "expected {expected}, got {outcome}\n{script}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_57_to_80_inserts_a_row_whose_minimal_image_is_empty() -> Result<()> {
    // The source rejects the last statement. If it did not, the binlog would not record the number of rows.
    let script = "SET binlog_row_image = 'MINIMAL' ;; CREATE TABLE t (a INT DEFAULT 5)
        start
        INSERT INTO t () VALUES ()
        INSERT INTO t () VALUES (), ()";
    assert_outcomes(pairs::MYSQL_57_TO_80, &[(&Outcome::Equal.label(), script)]).await
}
