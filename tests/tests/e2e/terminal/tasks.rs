//! The tasks that the terminal tests display, all from source `s1`.

use anyhow::Result;
use dm_tests::Fixture;

use super::tmux::WAIT_TIMEOUT;

/// Creates source `s1`, starts task `shop` and waits until it replicates the binlog.
pub(super) async fn start_shop(fixture: &Fixture) -> Result<()> {
    fixture
        .source
        .run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY, v VARCHAR(60))"])
        .await?;
    fixture.create_source("s1").await?;
    fixture.start_task("shop", "s1", &["shop"]).await?;
    fixture.wait_replicating(WAIT_TIMEOUT, "shop", "s1").await
}

/// Starts a load of `big`.`t` that is throttled so that it outlasts the test. About 5,000 rows arrive at once.
pub(super) async fn start_slow_load(fixture: &Fixture, task: &str, rows: u32) -> Result<()> {
    fixture
        .source
        .run(&[
            "CREATE DATABASE big",
            &format!("CREATE TABLE big.t (id INT PRIMARY KEY) SELECT seq AS id FROM big.seq_1_to_{rows}"),
            "ANALYZE TABLE big.t",
        ])
        .await?;
    let mut file = fixture.task_file(task, "s1", &["big"]);
    file.instance.push("loader: {max-rows-per-second: 10}".to_owned());
    fixture.cluster.start_task(&file).await
}

/// Makes task `shop` fail with a duplicate-key error that contains `text`.
pub(super) async fn break_shop(fixture: &Fixture, text: &str) -> Result<()> {
    fixture
        .target
        .run(&["ALTER TABLE shop.t ADD UNIQUE (v)", &format!("INSERT INTO shop.t VALUES (-1, '{text}')")])
        .await?;
    fixture.source.run(&[&format!("INSERT INTO shop.t VALUES (-2, '{text}')")]).await
}
