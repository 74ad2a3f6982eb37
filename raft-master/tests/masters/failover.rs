//! Tests failures of masters and workers, and which sources move as a result.
use std::time::{Duration, Instant};

use dm_proto::{
    pb::TaskOp,
    worker::{ProcessError, ShardReport, ShardTable},
};

use crate::{
    cluster::{Cluster, ENDLESS_LEASE},
    fake_worker::FakeWorker,
    files,
    wait::until,
};

#[tokio::test(flavor = "multi_thread")]
async fn killing_the_leader_moves_no_source() {
    let mut cluster = Cluster::start(3).await;
    let worker = FakeWorker::join(&cluster, "w1", 101).await;
    let _idle = FakeWorker::join(&cluster, "w2", 102).await;
    cluster.run_task().await;
    let owner = if worker.epoch("s1").is_some() { &worker } else { &_idle };
    let (term, epoch) = owner.with(|s| (s.seen.term, s.assignment.sources[0].epoch));
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let mut rpc = cluster.masters[follower].rpc().await.unwrap();
    cluster.masters[leader].kill9();
    let killed = Instant::now();
    // A request sent during the election waits for the new leader.
    let response =
        rpc.query_status(dm_proto::pb::QueryStatusListRequest::default()).await.unwrap().into_inner();
    println!("a follower answered {} ms after the leader was killed", killed.elapsed().as_millis());
    assert!(response.result && response.sources[0].result, "{response:?}");
    until("the new leader to contact the worker", || async {
        owner.with(|s| s.seen.term > term).then_some(())
    })
    .await;
    let paused = cluster.operate(TaskOp::Pause, "t1").await;
    assert!(paused.sources[0].result, "{paused:?}");
    assert_eq!(owner.epoch("s1"), Some(epoch), "a leader change moves no source");
    assert!(owner.with(|s| s.stale.is_empty()));
    cluster.masters[leader].restart();
    until("the killed master to rejoin", || async {
        cluster.masters[leader].get("/health").await.filter(|t| t.contains("\"true\""))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn start_task_succeeds_if_the_leader_is_killed_while_it_waits() {
    let mut cluster = Cluster::start(3).await;
    let worker = FakeWorker::join(&cluster, "w1", 101).await;
    assert!(cluster.create_source(files::source("s1")).await.0);
    worker.with(|s| s.hold = true);
    let leader = cluster.leader().await;
    let mut rpc = cluster.via_follower().await;
    let request = dm_proto::pb::StartTaskRequest { task: files::task("t1", &["s1"]), ..Default::default() };
    let call = tokio::spawn({
        let request = request.clone();
        let mut rpc = rpc.clone();
        async move { rpc.start_task(request).await.unwrap().into_inner() }
    });
    until("the task to be committed", || async {
        worker.with(|s| s.assignment.sources.first().is_some_and(|x| !x.subtasks.is_empty())).then_some(())
    })
    .await;
    cluster.masters[leader].kill9();
    let new = cluster.leader().await;
    assert_ne!(new, leader);
    worker.with(|s| s.hold = false);
    let response = call.await.unwrap();
    assert!(response.result && response.sources[0].result, "{response:?}");
    let revision = worker.with(|s| s.assignment.sources[0].subtasks[0].task_revision);
    assert_eq!(revision, 1, "started once");
    let twice = rpc.start_task(request).await.unwrap().into_inner();
    assert!(!twice.result && twice.msg.contains("code=46014"), "it has been answered now: {twice:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_worker_is_replaced_at_once_and_a_restarted_one_keeps_its_source() {
    let cluster = Cluster::start_with_lease(3, ENDLESS_LEASE).await;
    let mut one = FakeWorker::join(&cluster, "w1", 101).await;
    cluster.run_task().await;
    let two = FakeWorker::join(&cluster, "w2", 102).await;
    let first = one.epoch("s1").unwrap();
    one.kill();
    let second = two.wait_epoch_above("s1", first).await;
    // A worker that restarts immediately with the same name and address keeps its source under a new epoch.
    let (address, mut two) = (two.address.clone(), two);
    two.kill();
    let again = until("the port to be free", || async {
        std::net::TcpListener::bind(&address).ok().map(drop)?;
        Some(FakeWorker::start("w2", Some(address.clone()), 202))
    })
    .await;
    assert!(again.register(&cluster).await.result);
    let third = again.wait_epoch_above("s1", second).await;
    assert!(third > second);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_leader_is_replaced_and_sends_nothing_after_it_thaws() {
    let cluster = Cluster::start(3).await;
    let worker = FakeWorker::join(&cluster, "w1", 101).await;
    cluster.run_task().await;
    let term = worker.with(|s| s.seen.term);
    let old = cluster.leader().await;
    let follower = cluster.follower().await;
    cluster.masters[old].signal("-STOP");
    until("another leader", || async {
        for (i, master) in cluster.masters.iter().enumerate().filter(|(i, _)| *i != old) {
            if master.is_leader().await {
                return Some(i);
            }
        }
        None
    })
    .await;
    until("its assignment", || async { worker.with(|s| s.seen.term > term).then_some(()) }).await;
    let mut rpc = cluster.masters[follower].rpc().await.unwrap();
    let pause =
        dm_proto::pb::OperateTaskRequest { op: TaskOp::Pause.into(), name: "t1".into(), sources: vec![] };
    let paused = rpc.operate_task(pause).await.unwrap().into_inner();
    assert!(paused.sources[0].result, "{paused:?}");
    let seen = worker.with(|s| s.seen.clone());
    cluster.masters[old].signal("-CONT");
    until("the old leader to follow", || async { (!cluster.masters[old].is_leader().await).then_some(()) })
        .await;
    let mut old_rpc = cluster.masters[old].rpc().await.unwrap();
    let resume =
        dm_proto::pb::OperateTaskRequest { op: TaskOp::Resume.into(), name: "t1".into(), sources: vec![] };
    let resumed = old_rpc.operate_task(resume).await.unwrap().into_inner();
    assert!(resumed.sources[0].result, "the old leader forwards now: {resumed:?}");
    worker.with(|s| {
        assert!((s.seen.term, s.seen.revision) > (seen.term, seen.revision));
        assert!(s.stale.is_empty(), "a leader without a quorum says nothing: {:?}", s.stale);
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn stop_task_warns_if_the_previous_worker_was_not_notified() {
    let cluster = Cluster::start(1).await;
    let one = FakeWorker::join(&cluster, "w1", 101).await;
    cluster.run_task().await;
    let two = FakeWorker::join(&cluster, "w2", 102).await;
    let first = one.epoch("s1").unwrap();
    // The worker is partitioned from the masters, which must assume that it is still writing.
    one.with(|s| s.silent = true);
    let stopped = cluster.operate(TaskOp::Delete, "t1").await;
    let row = &stopped.sources[0];
    assert!(stopped.result && row.result && row.worker == "w2", "{stopped:?}");
    assert!(row.msg.contains("the previous worker w1 of this source could not be notified"), "{stopped:?}");
    two.wait_epoch_above("s1", first).await;
    // Only the new owner has run the next task, so there is no warning.
    one.with(|s| s.silent = false);
    let response = cluster.start_task(files::task("t2", &["s1"]), &[]).await;
    assert!(response.result && response.sources[0].result, "{response:?}");
    let stopped = cluster.operate(TaskOp::Delete, "t2").await;
    assert!(stopped.sources[0].result && stopped.sources[0].msg.is_empty(), "{stopped:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn stop_task_warns_of_a_commit_in_flight_to_an_unreachable_target() {
    let cluster = Cluster::start(1).await;
    let worker = FakeWorker::join(&cluster, "w1", 101).await;
    cluster.run_task().await;
    let error =
        ProcessError { code: 10001, message: "connection refused".to_owned(), ..ProcessError::default() };
    worker.with(|s| s.lingers = Some(error));
    let stopped = cluster.operate(TaskOp::Delete, "t1").await;
    let row = &stopped.sources[0];
    assert!(stopped.result && row.result, "{stopped:?}");
    assert!(
        row.msg.contains("may still be applied") && row.msg.contains("connection refused"),
        "{stopped:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_reserves_worker_names_for_one_lease() {
    let mut cluster = Cluster::start_with_lease(1, ENDLESS_LEASE).await;
    let frozen = FakeWorker::join(&cluster, "w1", 101).await;
    frozen.with(|s| s.silent = true);
    cluster.masters[0].kill9();
    cluster.masters[0].restart();
    cluster.leader().await;
    let other = FakeWorker::start("w1", None, 999);
    let refused = other.register(&cluster).await;
    assert!(!refused.result && refused.msg.contains("code=51021"), "{refused:?}");

    cluster.masters[0].kill9();
    cluster.set_lease(Duration::from_secs(1));
    cluster.masters[0].restart();
    cluster.leader().await;
    until("the name to be free", || async {
        let response = other.register(&cluster).await;
        assert!(
            response.result || response.msg.contains("code=51021"),
            "the worker has to try again: {response:?}"
        );
        response.result.then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_oversized_assignment_moves_no_source() {
    let mut cluster = Cluster::start(1).await;
    let one = FakeWorker::join(&cluster, "w1", 101).await;
    let names: Vec<String> = (0..75).map(|i| format!("s{i:02}")).collect();
    for name in &names {
        assert!(cluster.create_source(files::source(name)).await.0);
    }
    until("all sources", || async { one.with(|s| s.assignment.sources.len() == 75).then_some(()) }).await;
    let two = FakeWorker::join(&cluster, "w2", 102).await;
    // 75 times 950 kB: more than the 64 MiB of a message.
    let all: Vec<&str> = names.iter().map(String::as_str).collect();
    let task = format!("{}# {}\n", files::task("t1", &all), "x".repeat(950_000));
    let mut rpc = cluster.masters[0].rpc().await.unwrap();
    let starting = tokio::spawn(async move {
        let request = dm_proto::pb::StartTaskRequest { task, ..Default::default() };
        rpc.start_task(request).await.map(|response| response.into_inner().result)
    });
    until("the log to say it", || async { cluster.logs().contains("code=51022").then_some(()) }).await;
    assert_no_failover(&one, &two).await;
    // A new leader, whose first assignment is too large.
    cluster.masters[0].kill9();
    let _ = starting.await.unwrap();
    cluster.masters[0].restart();
    cluster.leader().await;
    assert_no_failover(&one, &two).await;
    // Stopping the task fixes the problem.
    let stopped = cluster.operate(TaskOp::Delete, "t1").await;
    assert!(stopped.result && stopped.sources.iter().all(|row| row.result), "{stopped:?}");
    assert!(one.with(|s| s.assignment.sources.len() == 75 && s.assignment.sources[0].subtasks.is_empty()));
}

/// Asserts that `two` gets no source while `one` receives pings for more than two leases.
async fn assert_no_failover(one: &FakeWorker, two: &FakeWorker) {
    let pings = one.with(|s| s.pings);
    until("pings", || async { one.with(|s| s.pings >= pings + 32).then_some(()) }).await;
    assert!(two.with(|s| s.epochs.is_empty()), "{:?}", two.with(|s| s.epochs.clone()));
}

/// The master that forwarded the request may already have retried it on another master.
#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_request_is_not_retried() {
    let mut cluster = Cluster::start(3).await;
    let left = cluster.follower().await;
    let mut rpc = cluster.masters[left].rpc().await.unwrap();
    for other in (0..3).filter(|i| *i != left) {
        cluster.masters[other].kill9();
    }
    let message = dm_proto::pb::QueryStatusListRequest::default();
    let mut forwarded = tonic::Request::new(message.clone());
    forwarded.metadata_mut().insert("raftdm-hops", "1".parse().unwrap());
    let once = rpc.query_status(forwarded).await.unwrap_err();
    assert_eq!(once.code(), tonic::Code::Unavailable, "{once:?}");
    assert!(!cluster.logs().contains("no leader yet"), "it was tried again");
    // A request from a client is retried until it times out.
    let given_up = rpc.query_status(message).await.unwrap_err();
    assert!(given_up.message().contains("code=38043"), "{given_up:?}");
    assert!(cluster.logs().contains("no leader yet"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_a_majority_does_not_report_itself_as_leader() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let shown = async || {
        let master = &cluster.masters[leader];
        let metrics = master.get("/metrics").await?;
        let status = master.get("/status").await?;
        let healthy = master.get("/health").await?.contains("\"true\"");
        let gauge = metrics.lines().any(|line| line == "dm_master_is_leader 1");
        Some((gauge, status.contains("\"is_leader\":true"), !status.contains("\"leader\":null"), healthy))
    };
    until("the leader to say so", || async { (shown().await? == (true, true, true, true)).then_some(()) })
        .await;
    let others: Vec<usize> = (0..3).filter(|i| *i != leader).collect();
    others.iter().for_each(|i| cluster.masters[*i].signal("-STOP"));
    until("it to know that it is cut off", || async {
        (shown().await? == (false, false, false, false)).then_some(())
    })
    .await;
    others.iter().for_each(|i| cluster.masters[*i].signal("-CONT"));
    cluster.leader().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_oversized_shard_report_does_not_block_failover() {
    let cluster = Cluster::start(1).await;
    let many = FakeWorker::join(&cluster, "w1", 101).await;
    cluster.run_task().await;
    let long = "x".repeat(60);
    let table = |n| ShardTable {
        schema: long.clone(),
        table: format!("{long}{n}"),
        target_schema: long.clone(),
        target_table: long.clone(),
        ..Default::default()
    };
    let tables = (0..18_000).map(table).collect();
    many.with(|s| s.shards = Some(ShardReport { digest: 1, whole: true, tables, ..Default::default() }));
    until("the reason", || async {
        let response = cluster.status("t1").await;
        response.sources[0].msg.contains("the 18000 sharded tables of this source").then_some(())
    })
    .await;
    let mut other = FakeWorker::join(&cluster, "w2", 102).await;
    assert!(cluster.create_source(files::source("s2")).await.0);
    let epoch = other.wait_epoch_above("s2", 0).await;
    other.kill();
    many.wait_epoch_above("s2", epoch).await;
    assert!(!cluster.logs().contains(&long), "the log has the tables");
}
