//! `synced` is false while the last event of the binlog is not applied.
use anyhow::Result;
use dm_tests::{ClusterOptions, Fixture, FixtureOptions, Server, SourceFile};

use super::migration::{
    SOURCE, TABLES, TASK, assert_equal_when_synced, pause, prepare, replicate, run, wait_for_status,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_task_that_is_paused_at_a_shard_lock_is_not_synced() -> Result<()> {
    let cluster = ClusterOptions { masters: 1, workers: 2, ..ClusterOptions::default() };
    let mut options = FixtureOptions::new(cluster);
    options.extra_sources.push(options.source.clone());
    let f = Box::pin(Fixture::start_with(options)).await?;
    for (id, server) in [SOURCE, "s2"].into_iter().zip(f.sources()) {
        run(server, &format!("{TABLES}; DROP TABLE shop.log")).await?;
        f.cluster.create_source(&SourceFile::new(id, server)).await?;
    }
    let mut task = f.task_file(TASK, SOURCE, &["shop"]);
    task.sources.push("s2".to_owned());
    task.extra.push("shard-mode: pessimistic".to_owned());
    f.cluster.start_task(&task).await?;
    assert_equal_when_synced(&f).await?;
    run(&f.source, "ALTER TABLE shop.t CHANGE v w INT").await?;
    wait_for_status(&f, "the lock", |status| {
        status["sync"]["conflictMsg"].as_str().is_some_and(|text| !text.is_empty())
    })
    .await?;
    pause(&f).await?;
    assert_eq!(f.sync_status(TASK, SOURCE).await?["synced"], false);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_that_is_paused_before_an_anonymous_transaction_is_not_synced() -> Result<()> {
    let f = prepare(Server::MySql57, true).await?;
    f.cluster.create_source(&SourceFile { gtid: true, ..SourceFile::new(SOURCE, &f.source) }).await?;
    replicate(&f).await?;
    pause(&f).await?;
    run(&f.source, "SET GLOBAL gtid_mode = ON_PERMISSIVE; SET GLOBAL gtid_mode = OFF_PERMISSIVE").await?;
    run(&f.source, "INSERT INTO shop.log VALUES (1)").await?;
    assert_eq!(f.sync_status(TASK, SOURCE).await?["synced"], false);
    Ok(())
}
