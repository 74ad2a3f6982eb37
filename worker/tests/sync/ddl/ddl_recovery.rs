//! DDL whose outcome the definitions do not show runs exactly once, after a crash and after a rejection.
use anyhow::Result;
use dm_proto::worker::{DefinitionOp, DefinitionRequest, MetaStage, OperatorKind};
use dm_tests::{Pair, pairs};

use crate::{
    harness::{
        fixture::{TASK, WorkerFixture, assert_same_rows},
        leader::Leader,
    },
    repair::operators::{binlog_operator, set_operator, wait_for_stop_point},
};

const SELECT_ALL: &str = "SELECT * FROM shop.t";

/// Kills the worker after the target has executed `sql`, and assigns the task to its successor in `epoch`.
async fn crash_after(fixture: &mut WorkerFixture, sql: &str, epoch: u64) -> Result<Leader> {
    fixture.hold("after_statement")?;
    fixture.source.run(&[sql]).await?;
    fixture.kill_at("after_statement").await?;

    let leader = fixture.leader(epoch).await?;
    leader.assign(fixture.bound_sources(epoch, MetaStage::MetaCreated)).await?;
    Ok(leader)
}

async fn crash_after_unchanged_definitions((source, target): Pair) -> Result<()> {
    let mut fixture = WorkerFixture::start(source, target, true).await?;
    fixture.worker().kill9()?;
    fixture.enable_failpoints = true;
    fixture.start_worker()?;
    let mut leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY, note INT, spare INT, yesterday INT, today INT)",
            "INSERT INTO shop.t VALUES (1, 2, 3, 4, 5), (6, 7, 8, 9, 10)",
        ])
        .await?;
    fixture.wait_caught_up().await?;

    // The first statement may run twice, and the definition shows the second one.
    for (epoch, sql) in [
        (2, "ALTER TABLE shop.t DROP note, ADD note INT AFTER id"),
        (3, "ALTER TABLE shop.t DROP note, CHANGE spare note INT"),
    ] {
        drop(std::mem::replace(&mut leader, crash_after(&mut fixture, sql, epoch).await?));
        fixture.wait_caught_up().await?;
        assert_same_rows(&fixture, SELECT_ALL, SELECT_ALL).await?;
    }

    let rotation = "ALTER TABLE shop.t DROP yesterday, CHANGE today yesterday INT, ADD today INT";
    let leader = crash_after(&mut fixture, rotation, 4).await?;
    let at = wait_for_stop_point(&leader, 51011).await?;

    // A reload could not empty the table before the statement is decided.
    let reload = DefinitionRequest {
        source_id: "s1".to_owned(),
        task: TASK.to_owned(),
        task_revision: 1,
        op: DefinitionOp::DefinitionReload.into(),
        tables: vec!["shop.t".to_owned()],
        ..DefinitionRequest::default()
    };
    let refusal = leader.request_definition(&fixture.address, reload).await?.error.unwrap();
    assert!(refusal.message.contains("is not recorded yet"), "{refusal:?}");

    set_operator(&leader, binlog_operator(1, OperatorKind::OperatorSkip, &at, &[])).await?;
    fixture.wait_caught_up().await?;
    assert_eq!(
        fixture.target.rows("SELECT yesterday, today FROM shop.t").await?,
        ["'10', Null", "'5', Null"]
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn values_are_not_moved_twice_from_57_to_80() -> Result<()> {
    crash_after_unchanged_definitions(pairs::MYSQL_57_TO_80).await
}
