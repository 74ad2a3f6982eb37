//! Leaders, epochs and sources that a worker rejects, and the errors that it reports.
use std::time::Duration;

use anyhow::Result;
use dm_proto::worker::{CheckRequest, MetaStage, Stage};
use dm_tests::{Database, DatabaseOptions, Flavor, SOURCE_USER};

use crate::harness::{
    fixture::{CLUSTER, WorkerFixture, run_pre_check},
    leader::{Leader, assign_to_wrong_incarnation, request_pre_check},
};

#[tokio::test(flavor = "multi_thread")]
async fn stale_and_foreign_leaders_are_rejected() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    let leader = fixture.start_sync(5, 1, MetaStage::MetaNone).await?;
    let old = fixture.leader(4).await?;
    old.assign(Vec::new()).await.ok();
    assert!(old.wait_for_rejection().await?.contains("stale authority"));
    let foreign = Leader::open(&fixture.address, "w1", "another", 9).await?;
    assert!(foreign.wait_for_rejection().await?.contains(CLUSTER));
    leader.wait_for_stage(Stage::Running).await?;
    drop(leader);
    // The authority outlives the process.
    fixture.worker().kill9()?;
    fixture.start_worker()?;
    let old = fixture.leader(4).await?;
    assert!(old.wait_for_rejection().await?.contains("stale authority"));
    Ok(())
}

/// Another cluster still connects to an address that has been reused for a new worker, and connects first.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_worker_does_not_join_a_leader_that_addresses_another_process() -> Result<()> {
    let fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    let refusal = assign_to_wrong_incarnation(&fixture.address, "w1", "another").await?;
    assert!(refusal.contains("for incarnation 1"), "{refusal}");
    let leader = fixture.leader(1).await?;
    leader.assign(Vec::new()).await?;
    let mut reports = leader.reports.clone();
    let obeys = reports.wait_for(|r| r.obeyed.as_ref().is_some_and(|a| a.cluster_id == CLUSTER));
    tokio::time::timeout(Duration::from_secs(20), obeys).await??;
    Ok(())
}

/// The configurations of many tasks are sent in one message, which can exceed gRPC's default size limit.
#[tokio::test(flavor = "multi_thread")]
async fn a_large_assignment_is_accepted() -> Result<()> {
    let fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    let leader = fixture.leader(1).await?;
    let mut sources = fixture.bound_sources(1, MetaStage::MetaNone);
    sources[0].subtasks.clear();
    sources[0].config.push_str(&format!("\n# {}\n", "x".repeat(5 << 20)));
    leader.assign(sources).await?;
    let mut reports = leader.reports.clone();
    let taken = reports.wait_for(|r| r.sources.iter().any(|s| s.epoch == 1));
    tokio::time::timeout(Duration::from_secs(20), taken).await??;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stale_epoch_is_reported_with_the_targets_epoch() -> Result<()> {
    let fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    let leader = fixture.start_sync(1, 7, MetaStage::MetaNone).await?;
    leader.assign(fixture.bound_sources(3, MetaStage::MetaCreated)).await?;
    let seen =
        leader.wait_for_subtask("the epoch found", Duration::from_secs(30), |s| s.epoch_found > 0).await?;
    assert_eq!(seen.epoch_found, 7);
    assert_eq!(seen.errors[0].code, 51001, "{seen:?}");
    leader.assign(fixture.bound_sources(8, MetaStage::MetaCreated)).await?;
    leader
        .wait_for_subtask("the task runs again", Duration::from_secs(30), |s| {
            s.unit == "Sync" && s.errors.is_empty()
        })
        .await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_without_binlog_fails_the_check_and_the_task() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture.source =
        Database::start(Flavor::MariaDb, DatabaseOptions { binlog: false, ..DatabaseOptions::default() })
            .await?;
    let answer = run_pre_check(&fixture).await?;
    let failed: Vec<_> = answer.items.iter().filter(|i| i.state == "failure").collect();
    assert_eq!(failed.len(), 1, "{failed:?}");
    assert_eq!(failed[0].name, "binlog_enable");
    assert_eq!(failed[0].error.as_ref().unwrap().code, 26005);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_privileges_are_named() -> Result<()> {
    let fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture.source.create_user("poor", "secret-word", "SELECT").await?;
    let config = fixture
        .source_config()
        .replace(SOURCE_USER, "poor")
        .replace(fixture.source.password(), "secret-word");
    let request =
        CheckRequest { source_id: "s1".to_owned(), source_config: config.clone(), ..CheckRequest::default() };
    let answer = request_pre_check(&fixture.address, request).await?;
    assert!(answer.items.iter().all(|i| i.state != "failure"), "SELECT is enough for a copy: {answer:?}");
    let lacking =
        answer.items.iter().find(|i| i.state == "warning" && i.message.contains("REPLICATION SLAVE"));
    assert!(lacking.is_some_and(|i| i.name == "replication_privilege"), "{answer:?}");
    let with_relay = CheckRequest {
        source_id: "s1".to_owned(),
        source_config: format!("{config}enable-relay: true\n"),
        ..CheckRequest::default()
    };
    let answer = request_pre_check(&fixture.address, with_relay).await?;
    assert!(answer.items.iter().any(|i| i.state == "failure" && i.message.contains("REPLICATION SLAVE")));
    let wrong = CheckRequest {
        source_id: "s1".to_owned(),
        source_config: config.replace("secret-word", "wrong-word"),
        ..CheckRequest::default()
    };
    let answer = request_pre_check(&fixture.address, wrong).await?;
    assert_eq!(answer.items[0].error.as_ref().unwrap().code, 10001, "{answer:?}");
    assert!(!format!("{answer:?}").contains("wrong-word"));
    assert!(!std::fs::read_to_string(fixture.log_path())?.contains("secret-word"));
    Ok(())
}
