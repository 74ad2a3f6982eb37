//! Tests how the masters run, guard and report cutovers.
use dm_proto::{
    FindingKind,
    error::Code,
    metadata::REQUEST_ID,
    pb::{CutoverOp::*, CutoverStage::*, *},
};
use serde_json::json;

use crate::{
    balance::wait_for_pings,
    cluster::Cluster,
    diff::{start_cluster, table},
    fake_cutover::{request, request_with},
    fake_worker::FakeWorker,
    files,
    secrets::contains_password,
    wait::until,
};

/// Waits until the overview has exactly these findings about tasks, worst first.
async fn wait_for_findings(cluster: &Cluster, expected: &[FindingKind]) -> GetOverviewResponse {
    until(expected, || async {
        let overview =
            cluster.via_follower().await.get_overview(GetOverviewRequest::default()).await.ok()?.into_inner();
        let kinds =
            overview.findings.iter().filter(|finding| !finding.task.is_empty()).filter_map(Finding::kind);
        kinds.eq(expected.iter().copied()).then_some(overview)
    })
    .await
}

async fn assert_metric(cluster: &Cluster, name: &str, value: u32) {
    let line = format!("dm_master_cutover_{name}{{task=\"t1\"}} {value}\n");
    until(&line, || async { cluster.masters[cluster.leader().await].get("/metrics").await?.find(&line) })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switch_survives_the_leader_runs_once_is_audited_and_stores_no_password() {
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(key.path(), "1".repeat(64)).unwrap();
    let mut cluster = Cluster::start_with(3, &["--secret-key-path", key.path().to_str().unwrap()]).await;
    let worker = FakeWorker::join(&cluster, "w1", 101).await;
    cluster.run_task().await;
    let change = format!("ALTER USER {} ACCOUNT LOCK", ["app"; 200].join(", "));
    worker.with(|s| (s.cutover.holds_at, s.cutover.changes) = (CutoverSealing, vec![change.clone()]));
    let start =
        request_with(Start, |o| (o.admins, o.timeout_ms, o.stop_writes) = (vec!["d ba".into()], 1500, 1));
    let same_call = async |cluster: &Cluster| {
        let mut call = tonic::Request::new(start.clone());
        call.metadata_mut().insert(REQUEST_ID, "one".parse().unwrap());
        cluster.via_follower().await.operate_cutover(call).await.unwrap().into_inner()
    };
    let started = same_call(&cluster).await;
    assert!(started.result && !started.attached && started.plan_digest == "digest", "{started:?}");
    let known_events = cluster.wait_cutover(CutoverSealing).await.cutover.unwrap().timeline.len() as u32;
    wait_for_findings(&cluster, &[FindingKind::Cutover]).await;

    let leader = cluster.leader().await;
    cluster.masters[leader].kill9();
    assert!(cluster.operate_cutover(start.clone()).await.attached);
    assert!(cluster.operate_cutover(request(Start)).await.msg.contains("`dmctl cutover t1 --undo`"));
    let mut client = cluster.via_follower().await;
    let poll = client.get_cutover(GetCutoverRequest { task: "t1".into(), wait_ms: u32::MAX, known_events });
    let (polled, ()) = tokio::join!(poll, async { worker.with(|s| s.cutover.holds_at = CutoverNone) });
    assert!(polled.unwrap().into_inner().cutover.unwrap().has_switched());
    cluster.wait_cutover(CutoverSwitched).await;
    let retried = same_call(&cluster).await;
    assert!(retried.result && retried.id == started.id, "{retried:?}");

    worker.wait_epoch_above("t1_target", 0).await;
    let [source, target] = <[_; 2]>::try_from(worker.with(|s| s.assignment.sources.clone())).unwrap();
    assert!(source.subtasks[0].switched && !target.subtasks[0].switched && target.cutovers.is_empty());
    assert_eq!(target.subtasks[0].start_position.as_ref().unwrap().pos, 77);
    let (forward, reverse) = (&source.cutovers[0].forward["s1"], &source.cutovers[0].reverse["s1"]);
    assert!(
        [&forward.source_config, &reverse.source_config, &reverse.task_config]
            .iter()
            .all(|f| f.contains("hunter2"))
    );
    let audit = client.show_audit(ShowAuditRequest { limit: 2 }).await.unwrap().into_inner().commands;
    assert_eq!(audit[0].command, "cutover t1 --reverse --admin 'd ba' --stop-writes hook --timeout 1500ms");
    assert_eq!((&*audit[1].who, &audit[1].command), ("dm-worker w1", &format!("cutover t1: {change}")));
    assert!(
        !cluster.masters.iter().any(|master| contains_password(&master.data))
            && !cluster.logs().contains("hunter2")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switched_task_rejects_commands_with_advice_that_works() {
    let (cluster, workers) = start_cluster("").await;
    cluster.run_cutover(request(Start), CutoverSwitched).await;
    let (file, task) = (|| files::task("t1", &["s1", "s2"]), || "t1".to_owned());
    let pre_checks = workers[0].with(|s| s.checks.len());
    let mut client = cluster.via_follower().await;
    let update = UpdateTaskRequest { task: file(), ..Default::default() };
    let skip = HandleErrorRequest { op: ErrorOp::Skip.into(), task: task(), ..Default::default() };
    let (op, mode) = (DiffOp::Start.into(), DiffMode::DiffRepair.into());
    let repair = OperateDiffRequest { op, mode, task: task(), ..Default::default() };
    let stop = OperateSourceRequest {
        op: SourceOp::StopSource.into(),
        source_id: vec!["s2".into()],
        ..Default::default()
    };
    let started = cluster.start_task(file(), &[]).await.msg;
    assert!(started.contains("t1 --finish`") && started.contains("--remove-meta t1.yaml`"), "{started}");
    for (code, message) in [
        ("51124", started),
        ("51124", cluster.operate(TaskOp::Resume, "t1").await.msg),
        ("51124", client.update_task(update).await.unwrap().into_inner().msg),
        ("51124", client.handle_error(skip).await.unwrap().into_inner().msg),
        ("51124", client.operate_diff(repair).await.unwrap().into_inner().msg),
        ("51124", client.operate_source(stop).await.unwrap().into_inner().msg),
        ("51121", cluster.operate_cutover(request(Undo)).await.msg),
        ("51122", cluster.operate_cutover(request(Start)).await.msg),
        (
            "51121",
            cluster
                .operate_cutover(OperateCutoverRequest { task: "t1_reverse".into(), ..request(Finish) })
                .await
                .msg,
        ),
    ] {
        assert!(message.contains(code) && message.contains("`dmctl cutover t1 --back`"), "{message}");
    }
    assert_eq!(workers[0].with(|s| s.checks.len()), pre_checks);
    assert!(cluster.start_task(files::task("other", &["s1"]), &[]).await.result);
    let loop_candidates = workers[0].with(|s| s.checks.pop().unwrap().running);
    assert!(loop_candidates.iter().map(|subtask| &subtask.source_id).eq(["t1_target"; 2]));

    cluster.run_cutover(request_with(Start, |o| o.back = true), CutoverSwitched).await;
    assert!(cluster.operate(TaskOp::Resume, "t1_reverse").await.msg.contains("`dmctl cutover t1 --reverse`"));
    cluster.run_cutover(request(Start), CutoverSwitched).await;
    cluster.run_cutover(request(Finish), CutoverFinished).await;
    assert!(
        cluster.start_task(file(), &[]).await.msg.contains("run `dmctl start-task --remove-meta t1.yaml`")
    );
    let from_scratch = StartTaskRequest { task: file(), remove_meta: true, ..Default::default() };
    assert!(client.start_task(from_scratch).await.unwrap().into_inner().result);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switch_pins_its_sources_and_is_undone_by_a_failover_or_an_oversized_step() {
    let cluster = Cluster::start_with(1, &["--balance-after", "300ms"]).await;
    let mut first = FakeWorker::join(&cluster, "w1", 101).await;
    cluster.run_task().await;
    assert!(cluster.create_source(files::source("s2")).await.0);
    first.with(|s| s.cutover.changes = vec!["x".repeat(5 << 20)]);
    let failure = |undone: GetCutoverResponse| undone.cutover.unwrap().failure.unwrap().message;
    assert!(failure(cluster.run_cutover(request(Start), CutoverUndone).await).contains("cannot store"));

    first.with(|s| (s.cutover.holds_at, s.cutover.changes) = (CutoverSealing, Vec::new()));
    cluster.run_cutover(request(Start), CutoverSealing).await;
    assert!(cluster.operate(TaskOp::Stop, "t1").await.msg.contains("`dmctl cutover t1 --undo`"));
    assert!(
        failure(cluster.run_cutover(request(Undo), CutoverUndone).await).contains("cancelled by 127.0.0.1")
    );

    cluster.run_cutover(request(Start), CutoverSealing).await;
    let second = FakeWorker::join(&cluster, "w2", 102).await;
    wait_for_pings(&second).await;
    assert!(second.with(|s| s.epochs.is_empty()));
    first.kill();
    assert!(failure(cluster.wait_cutover(CutoverUndone).await).contains("lost or replaced"));
    wait_for_findings(&cluster, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stalls_and_foreign_writes_are_critical_until_they_are_resolved() {
    let cluster = Cluster::start(1).await;
    let mut worker = FakeWorker::join(&cluster, "w1", 101).await;
    cluster.run_task().await;
    let error = Some(ProcessError::from(Code::CutoverHookFailed.error("the hook failed")));
    worker.with(|s| (s.cutover.holds_at, s.cutover.error) = (CutoverOpening, error.clone()));
    assert_eq!(cluster.run_cutover(request(Start), CutoverOpening).await.error, error);
    let stalled = wait_for_findings(&cluster, &[FindingKind::CutoverStalled, FindingKind::Cutover]).await;
    assert_eq!((stalled.findings[0].severity(), stalled.findings[0].code), (Severity::Critical, 51126));
    assert_metric(&cluster, "stalled", 1).await;

    let write = Some(ForeignWrite { tables: vec!["shop.orders".into()], ..Default::default() });
    worker.with(|s| {
        (s.cutover.holds_at, s.cutover.error, s.cutover.foreign_write) = (CutoverNone, None, write)
    });
    let overview = wait_for_findings(&cluster, &[FindingKind::ForeignWrite, FindingKind::Cutover]).await;
    let found = overview.findings.iter().find(|finding| finding.code == 51125).unwrap();
    assert!(found.cause.contains("shop.orders") && found.advice.contains("`dmctl diff t1_reverse --repair`"));
    assert!(
        overview.subtasks[0].state() == SubtaskState::Switched && overview.cutovers[0].servers.is_empty()
    );
    assert_metric(&cluster, "foreign_writes", 1).await;
    let checks = cluster.operate_cutover(request_with(Check, |o| o.back = true)).await.checks;
    assert!(
        checks.iter().any(|line| line.message.contains("shop.orders") && line.is_blocker()),
        "{checks:?}"
    );

    let equal = vec![table("shop.orders", DiffTableState::DiffTableEqual, "")];
    worker.with(|s| (s.diff.tables, s.diff.finished_up_to) = (equal, u64::MAX));
    let (op, mode) = (DiffOp::Start.into(), DiffMode::DiffRepair.into());
    let repair = OperateDiffRequest { op, mode, task: "t1_reverse".into(), ..Default::default() };
    assert!(cluster.via_follower().await.operate_diff(repair).await.unwrap().into_inner().result);
    wait_for_findings(&cluster, &[FindingKind::Cutover]).await;
    assert_metric(&cluster, "foreign_writes", 0).await;

    worker.kill();
    cluster.wait_stage("w1", "offline").await;
    assert!(
        cluster
            .run_cutover(request(Finish), CutoverFinishing)
            .await
            .error
            .unwrap()
            .message
            .contains("no worker")
    );
    cluster.run_cutover(OperateCutoverRequest { force: true, ..request(Finish) }, CutoverFinished).await;
    assert!(wait_for_findings(&cluster, &[]).await.cutovers.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_http_api_waits_for_events_and_passes_the_options_of_a_finish() {
    const WAIT_MS: u128 = 300;
    let cluster = Cluster::start_with(1, &["--openapi"]).await;
    let mut worker = FakeWorker::join(&cluster, "w1", 101).await;
    cluster.run_task().await;
    worker.with(|s| s.cutover.holds_at = CutoverSealing);
    let events = cluster.run_cutover(request(Start), CutoverSealing).await.cutover.unwrap().timeline.len();
    let started = std::time::Instant::now();
    let path = format!("/tasks/t1/cutover?wait_ms={WAIT_MS}&known_events={events}");
    assert_eq!(cluster.masters[0].api("GET", &path, json!(null)).await.0, 200);
    assert!(started.elapsed().as_millis() >= WAIT_MS);

    let write = Some(ForeignWrite { tables: vec!["shop.orders".into()], ..Default::default() });
    worker.with(|s| (s.cutover.holds_at, s.cutover.foreign_write) = (CutoverNone, write));
    wait_for_findings(&cluster, &[FindingKind::ForeignWrite, FindingKind::Cutover]).await;
    worker.kill();
    cluster.wait_stage("w1", "offline").await;
    for (body, status, stage) in [
        (json!({}), 400, CutoverSwitched),
        (json!({"allow": ["foreign-writes"]}), 202, CutoverFinishing),
        (json!({"force": true}), 202, CutoverFinished),
    ] {
        assert_eq!(cluster.masters[0].api("POST", "/tasks/t1/cutover/finish", body).await.0, status);
        cluster.wait_cutover(stage).await;
    }
}
