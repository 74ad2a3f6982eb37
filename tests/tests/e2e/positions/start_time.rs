//! Every `--start-time` flag with a time that the source's binlog does not cover.
use anyhow::Result;
use dm_tests::{Server, TaskFile};

use super::migration::{SOURCE, TASK, assert_equal_when_synced, dmctl, prepare, run, wait_validated};

async fn start_before_the_oldest_binlog(server: Server) -> Result<()> {
    let f = prepare(server, true).await?;
    run(&f.source, "INSERT INTO shop.t VALUES (1, 1); FLUSH BINARY LOGS; INSERT INTO shop.t VALUES (2, 2)")
        .await?;
    f.create_source(SOURCE).await?;
    let mut task = f.task_file(TASK, SOURCE, &["shop"]);
    task.instance.push("validator-config-name: quick".to_owned());
    task.extra
        .push("validators: {quick: {mode: none, row-error-delay: 1s, validate-interval: 1s}}".to_owned());
    f.cluster.start_task(&task).await?;
    assert_equal_when_synced(&f).await?;
    run(&f.target, "UPDATE shop.t SET v = 9 WHERE id = 1").await?;
    let early = f.source.value::<String>("SELECT CAST(NOW() - INTERVAL 10 YEAR AS CHAR)").await?;

    let other = TaskFile { mode: "incremental".to_owned(), ..f.task_file("other", SOURCE, &["shop"]) };
    let file = f.cluster.write("other.yaml", &other.yaml())?.display().to_string();
    for command in ["check-task", "start-task"] {
        let output = f.cluster.dmctl(&[command, &file, "--start-time", &early]).await?;
        assert!(output.success().is_err() && output.stdout.contains("oldest binlog"), "{}", output.stdout);
    }
    let invalid =
        f.cluster.dmctl(&["validation", "start", TASK, "--start-time", "2020-13-45 00:00:00"]).await?;
    assert!(invalid.success().is_err() && invalid.stdout.contains("51025"), "{}", invalid.stdout);

    let started = dmctl(&f, &["validation", "start", TASK, "--start-time", &early]).await?;
    assert!(
        started["sources"][0]["msg"].to_string().contains("earlier changes are not compared"),
        "{started}"
    );
    wait_validated(&f, 2, 1).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_validation_starts_before_the_oldest_binlog() -> Result<()> {
    start_before_the_oldest_binlog(Server::MariaDb).await
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn start_before_the_oldest_binlog_on_mysql80() -> Result<()> {
        start_before_the_oldest_binlog(Server::MySql80).await
    }
}
