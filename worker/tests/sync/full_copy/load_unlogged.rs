//! A load with `no-target-binlog`, whose lanes alternate between copied rows and logged changes.
use anyhow::Result;
use dm_tests::{TARGET_USER, pairs};

use super::load_resume::{kill_at_every_step, load_fixture_between};

#[tokio::test(flavor = "multi_thread")]
async fn an_unlogged_and_compressed_load_survives_a_kill_at_every_step() -> Result<()> {
    let mut fixture = load_fixture_between(pairs::MYSQL_57_TO_80, true, 9000, 2000).await?;
    fixture.target.run(&[&format!("GRANT PROCESS, SESSION_VARIABLES_ADMIN ON *.* TO {TARGET_USER}")]).await?;
    fixture.set_rules("    loader: {no-target-binlog: true}\n", "");
    fixture.compress = true;
    kill_at_every_step(fixture).await
}
