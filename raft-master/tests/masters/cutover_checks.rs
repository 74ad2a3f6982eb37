//! Tests what prevents a switch: the checklist, invalid requests, earlier workers and missing roles.
use dm_net::Security;
use dm_proto::{
    config::{TlsConfig, TlsKeys},
    error::Code,
    pb::{CutoverOp::*, master_client::MasterClient, *},
};
use dm_tests::{Authority, ClusterOptions, replace_file};

use crate::{
    cluster::Cluster,
    fake_cutover::{request, request_with},
    fake_worker::FakeWorker,
    files,
    wait::until,
};

/// Waits until exactly these lines of the checklist have not passed. `!` marks a blocker.
async fn wait_for_lines(cluster: &Cluster, expected: &[&str]) -> Vec<CutoverCheck> {
    until(expected, || async {
        let mut response = cluster.operate_cutover(request(Check)).await;
        assert!(response.result, "{response:?}");
        response.checks.retain(|line| line.state() != CutoverCheckState::CutoverCheckPassed);
        let names =
            response.checks.iter().map(|line| line.name.clone() + if line.is_blocker() { "!" } else { "" });
        names.eq(expected.iter().copied()).then_some(response.checks)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_checklist_separates_blockers_from_warnings() {
    let cluster = Cluster::start(1).await;
    let worker = FakeWorker::join(&cluster, "w1", 101).await;
    cluster.run_task().await;
    wait_for_lines(&cluster, &["diff"]).await;
    let tables =
        |outdated, different| Some(Verification { verified: 1, outdated, different, ..Default::default() });
    worker.with(|s| (s.diff.verification, s.lag_seconds) = (tables(0, 1), 31));
    assert!(
        wait_for_lines(&cluster, &["lag!", "diff!"]).await[1].advice.contains("`dmctl diff t1 --repair`")
    );
    let confirmed = OperateCutoverRequest { plan_digest: "seen".into(), ..request(Start) };
    assert!(cluster.operate_cutover(confirmed.clone()).await.msg.contains("51122"));

    let hazard = vec![Code::TargetAutomation.error("a trigger").into()];
    worker.with(|s| (s.diff.verification, s.lag_seconds, s.findings) = (tables(1, 0), 30, hazard));
    wait_for_lines(&cluster, &["errors!", "diff"]).await;
    worker.with(|s| s.diff.verification = tables(0, 0));
    wait_for_lines(&cluster, &["errors"]).await;
    worker.with(|s| (s.findings, s.fail) = (Vec::new(), Some(Code::RowMissed.error("no row").into())));
    wait_for_lines(&cluster, &["task!", "errors!"]).await;
    worker.with(|s| s.fail = None);

    assert!(cluster.operate(TaskOp::Pause, "t1").await.result);
    assert!(wait_for_lines(&cluster, &["task!"]).await[0].advice.contains("`dmctl resume-task t1`"));
    assert!(cluster.operate(TaskOp::Resume, "t1").await.result);
    for (op, expected) in [(ErrorOp::Skip, &["task!"][..]), (ErrorOp::Revert, &[])] {
        let request = HandleErrorRequest {
            op: op.into(),
            task: "t1".into(),
            binlog_pos: "b.1:4".into(),
            ..Default::default()
        };
        assert!(cluster.via_follower().await.handle_error(request).await.unwrap().into_inner().result);
        wait_for_lines(&cluster, expected).await;
    }

    worker.with(|s| s.cutover.checks = vec![CutoverCheck::blocker("hook", "No hook is set.", "Set one.")]);
    let blocked = cluster.operate_cutover(request(Start)).await;
    assert!(!blocked.result && blocked.msg.contains("`dmctl cutover t1 --reverse --dry-run`"), "{blocked:?}");
    assert!(blocked.checks.iter().map(|line| &line.name).eq(["task", "lag", "errors", "diff", "hook"]));
    let proposed = worker.with(|s| s.cutover.check_requests.pop().unwrap());
    assert_eq!(proposed.record.unwrap().cutover.unwrap().reverse_tasks, ["t1_reverse"]);
    assert_eq!(
        cluster.operate_cutover(confirmed).await.plan_digest,
        "seen",
        "the coordinator repeats its lines"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_requests_and_earlier_workers_are_rejected_before_anything_is_stored() {
    let cluster = Cluster::start(1).await;
    let _worker = FakeWorker::join(&cluster, "w1", 101).await;
    cluster.run_task().await;
    assert!(
        cluster.start_task(files::task("copy", &["s1"]).replace("mode: all", "mode: full"), &[]).await.result
    );
    for (request, expected) in [
        (request(Invalid), "operation is unknown"),
        (request(Undo), "no switch to undo"),
        (request(Finish), "has not been switched"),
        (request_with(Start, |o| o.back = true), "has not been switched"),
        (request_with(Start, |o| o.stop_writes = 9), "--stop-writes"),
        (request_with(Start, |o| o.timeout_ms = u64::MAX), "at most 3600 s"),
        (request_with(Start, |o| o.admins = vec!["a\nb".into()]), r#""a\nb""#),
        (request_with(Start, |o| o.admins = vec!["dba".into(); 2000]), "4096 bytes"),
        (OperateCutoverRequest { force: true, ..request(Start) }, "--force"),
        (OperateCutoverRequest { task: "absent".into(), ..request(Start) }, "does not exist"),
        (OperateCutoverRequest { task: "copy".into(), ..request(Start) }, "task-mode: full"),
    ] {
        let response = cluster.operate_cutover(request).await;
        assert!(!response.result && response.msg.contains(expected), "{expected}: {response:?}");
    }
    let earlier = FakeWorker::start("w2", None, 102);
    earlier.with(|s| s.earlier_version = true);
    assert!(earlier.register(&cluster).await.result);
    until("the worker's session", || async { earlier.with(|s| (s.pings > 1).then_some(())) }).await;
    let with_objects = cluster.start_task(files::task("t2", &["s1"]) + "objects: [views]\n", &[]).await.msg;
    for message in [with_objects, cluster.operate_cutover(request(Start)).await.msg] {
        assert!(message.contains("w2 runs an earlier version"), "{message}");
    }
    for (task, exists) in [("t1", true), ("t2", false)] {
        let request = GetCutoverRequest { task: task.into(), wait_ms: 1, known_events: 0 };
        let response = cluster.via_follower().await.get_cutover(request).await.unwrap().into_inner();
        assert_eq!((response.result, response.cutover), (exists, None));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_checklist_needs_an_operator_and_every_change_an_admin() {
    let (ca, dir) = (Authority::new("ca").unwrap(), tempfile::tempdir().unwrap());
    let (dir, roles) = (dir.path(), "[roles]\nviewer = ['eve']\noperator = ['olga']\nadmin = ['ada']\n");
    replace_file(&dir.join("ca.pem"), &ca.pem).unwrap();
    replace_file(&dir.join("master.toml"), &format!("cert-allowed-cn = ['dm']\n{roles}")).unwrap();
    ca.write_node_certificate(dir, "node", "dm").unwrap();
    let master_args = vec![format!("--config={}", dir.join("master.toml").display())];
    let options = ClusterOptions {
        masters: 1,
        workers: 0,
        certificates: Some(dir.into()),
        master_args,
        ..Default::default()
    };
    let cluster = dm_tests::Cluster::start_with(options).await.unwrap();
    let endpoint: tonic::transport::Endpoint =
        format!("http://{}", cluster.member("m1").unwrap().addr()).parse().unwrap();
    let operations = [Check, Start, Undo, Finish];
    for (name, allowed) in [("eve", &[][..]), ("olga", &[Check]), ("ada", &operations)] {
        ca.write_client_certificate(dir, name).unwrap();
        let [ca, cert, key] = ["ca.pem".into(), format!("{name}.pem"), format!("{name}.key")]
            .map(|f| Some(dir.join(f).display().to_string()));
        let tls = TlsConfig::from_keys(TlsKeys { ca, cert, key, ..TlsKeys::default() }).unwrap();
        let channel = Security::for_client(tls.as_ref()).unwrap().connect(endpoint.clone()).await.unwrap();
        let mut client = MasterClient::new(channel);
        client.get_cutover(GetCutoverRequest::default()).await.unwrap();
        for op in operations {
            let code = client.operate_cutover(request(op)).await.err().map(|status| status.code());
            assert_eq!(
                code,
                (!allowed.contains(&op)).then_some(tonic::Code::PermissionDenied),
                "{name}: {op:?}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cleanup_waits_for_a_restarting_worker() {
    let cluster = Cluster::start(1).await;
    let mut worker = FakeWorker::join(&cluster, "w1", 101).await;
    cluster.run_task().await;
    cluster
        .run_cutover(request_with(Start, |options| options.reverse = false), CutoverStage::CutoverSwitched)
        .await;
    worker.kill();
    cluster.wait_stage("w1", "offline").await;
    let response = cluster.operate_cutover(request(CheckFinish)).await;
    assert!(response.msg.contains("no worker is connected"), "{response:?}");

    let worker = FakeWorker::start("w1", Some(worker.address.clone()), 102);
    let cleanup = vec![CutoverCheck::passed(dm_proto::cutover::CLEANUP_CHECK, "revoke")];
    worker.with(|script| script.cutover.checks.clone_from(&cleanup));
    // The request arrives before the two commits that register the worker and bind the source.
    let (response, _) =
        tokio::join!(cluster.operate_cutover(request(CheckFinish)), worker.register(&cluster));
    assert_eq!(response.checks, cleanup, "{response:?}");
}
