//! Tests how the masters start, stop, schedule and report diffs.
use dm_proto::{
    pb::{
        DiffColumn, DiffMode, DiffOp, DiffRow,
        DiffStage::{DiffFinished, DiffNone, DiffRunning, DiffStopped},
        DiffTable,
        DiffTableState::{self, DiffTableDifferent, DiffTableEqual, DiffTableNotCompared, DiffTableRunning},
        DiffValue, GetDiffRequest, GetDiffResponse, GetOverviewRequest, OperateDiffRequest,
        OperateDiffResponse, OperateTaskRequest, ShowAuditRequest, StartTaskRequest, TaskOp, Verification,
    },
    worker::Subtask,
};

use crate::{
    balance::wait_for_pings,
    cluster::Cluster,
    fake_worker::FakeWorker,
    files,
    wait::{WAIT_TIMEOUT, until},
};

/// Starts the task `t1` on the sources `s1` and `s2`, each with its own worker. `settings` extends the task file.
pub(crate) async fn start_cluster(settings: &str) -> (Cluster, [FakeWorker; 2]) {
    let cluster = Cluster::start_with(3, &["--openapi"]).await;
    let workers = [FakeWorker::join(&cluster, "w1", 101).await, FakeWorker::join(&cluster, "w2", 102).await];
    for (source, worker) in [("s1", "w1"), ("s2", "w2")] {
        assert!(cluster.create_source_at(files::source(source), worker).await.0);
    }
    let started = cluster.start_task(files::task("t1", &["s1", "s2"]) + settings, &[]).await;
    assert!(started.result, "{started:?}");
    (cluster, workers)
}

/// Returns a table of five rows. If it is different, one row has the value `text` on the source.
pub(crate) fn table(name: &str, state: DiffTableState, text: &str) -> DiffTable {
    let source = Some(DiffValue { text: text.into(), ..Default::default() });
    let row = DiffRow { columns: vec![DiffColumn { source, ..Default::default() }], ..Default::default() };
    let samples = Vec::from_iter((state == DiffTableDifferent).then_some(row));
    DiffTable {
        table: name.into(),
        state: state.into(),
        rows: 5,
        different: samples.len() as u64,
        samples,
        ..Default::default()
    }
}

fn request(op: DiffOp, tables: &[&str]) -> OperateDiffRequest {
    let tables = tables.iter().map(|table| (*table).to_owned()).collect();
    OperateDiffRequest { op: op.into(), task: "t1".into(), tables, ..Default::default() }
}

impl Cluster {
    async fn operate_diff(&self, request: OperateDiffRequest) -> OperateDiffResponse {
        self.via_follower().await.operate_diff(request).await.unwrap().into_inner()
    }

    async fn start_diff(&self, tables: &[&str]) -> u64 {
        let started = self.operate_diff(request(DiffOp::Start, tables)).await;
        assert!(started.result && !started.attached, "{started:?}");
        started.id
    }

    /// Returns the diff of `t1`. With `wait`, the master must respond before the wait expires.
    async fn diff(&self, wait: bool) -> GetDiffResponse {
        let wait_ms = if wait { u32::MAX } else { 0 };
        let request =
            GetDiffRequest { task: "t1".into(), tables: true, samples: true, wait_ms, sources: vec![] };
        let mut client = self.via_follower().await.max_decoding_message_size(usize::MAX);
        tokio::time::timeout(WAIT_TIMEOUT, client.get_diff(request)).await.unwrap().unwrap().into_inner()
    }

    async fn wait_diff_after(&self, id: u64) -> u64 {
        until("the next diff", || async { Some(self.diff(false).await.id).filter(|next| *next > id) }).await
    }
}

async fn wait_assigned(worker: &FakeWorker, stopped: bool) -> Subtask {
    until("the assignment of the diff", || async {
        let subtask = worker.with(|s| s.assignment.sources[0].subtasks[0].clone());
        (subtask.diff.as_ref()?.stopped == stopped).then_some(subtask)
    })
    .await
}

fn finish(workers: &[FakeWorker], id: u64) {
    workers.iter().for_each(|worker| worker.with(|s| s.diff.finished_up_to = id));
}

#[tokio::test(flavor = "multi_thread")]
async fn results_are_merged_and_nothing_missing_counts_as_equal() {
    let (mut cluster, mut workers) = start_cluster("").await;
    let tables =
        |states: [_; 3]| ["d.a", "d.b", "d.c"].into_iter().zip(states).map(|(n, s)| table(n, s, "x"));
    let expected = [DiffTableEqual, DiffTableDifferent, DiffTableNotCompared];
    workers[0].with(|s| s.diff.tables = tables([DiffTableEqual; 3]).collect());
    workers[1].with(|s| s.diff.tables = tables(expected).collect());
    let first = cluster.start_diff(&[]).await;
    let others = wait_assigned(&workers[0], false).await.other_sources;
    assert!(others.len() == 1 && others["s2"].contains("hunter2"), "{others:?}");

    let leader = cluster.leader().await;
    cluster.masters[leader].kill9();
    finish(&workers, first);
    let diff = cluster.diff(true).await;
    assert_eq!((diff.id, diff.stage()), (first, DiffFinished));
    assert!(diff.tables.iter().map(DiffTable::state).eq(expected), "{diff:?}");
    let merged = &diff.tables[1];
    assert_eq!((merged.rows, merged.different, merged.sources.len(), merged.samples.len()), (10, 1, 2, 1));
    assert!(wait_assigned(&workers[0], true).await.other_sources.is_empty());

    workers[1].with(|s| s.diff.outdated_id = Some(first));
    finish(&workers, cluster.start_diff(&[]).await);
    let diff = until("the first source", || async {
        Some(cluster.diff(false).await).filter(|diff| diff.sources[0].stage() == DiffFinished)
    })
    .await;
    assert_eq!((diff.stage(), diff.tables[0].state()), (DiffRunning, DiffTableRunning));
    assert!(diff.sources[1].waiting.contains("w2"), "{diff:?}");

    workers[1].with(|s| (s.diff.outdated_id, s.diff.loses_tables) = (None, true));
    let diff = cluster.diff(true).await;
    assert!(!diff.result && diff.msg.contains("incomplete result"), "{diff:?}");

    workers.iter_mut().for_each(FakeWorker::kill);
    cluster.wait_stage("w1", "offline").await;
    let diff = until("the sources to lose their workers", || async {
        Some(cluster.diff(false).await).filter(|diff| diff.result)
    })
    .await;
    assert!(diff.stage() == DiffRunning && diff.tables.is_empty(), "{diff:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_diff_is_attached_to_stopped_or_dropped() {
    let (cluster, workers) = start_cluster("").await;
    let id = cluster.start_diff(&["`shop`.`orders`", "d.*"]).await;
    let same = request(DiffOp::Start, &["d.*", "shop.orders", "d.*"]);
    let attached = cluster.operate_diff(same.clone()).await;
    assert_eq!((attached.id, attached.attached), (id, true));
    let other = cluster.operate_diff(OperateDiffRequest { mode: DiffMode::DiffRepair.into(), ..same }).await;
    assert!(!other.result && other.msg.contains("`dmctl diff t1 --tables 'd.*,shop.orders'`"), "{other:?}");
    let stop = request(DiffOp::Stop, &[]);
    assert!(
        !cluster.operate_diff(OperateDiffRequest { sources: vec!["s1".into()], ..stop.clone() }).await.result
    );
    assert!(cluster.operate_diff(stop.clone()).await.result);
    assert_eq!(cluster.diff(false).await.stage(), DiffStopped);

    finish(&workers, cluster.start_diff(&[]).await);
    let finished = cluster.diff(true).await;
    assert!(cluster.operate_diff(stop).await.result);
    assert_eq!(cluster.diff(false).await, finished);
    let mut client = cluster.via_follower().await;
    let audit = format!("{:?}", client.show_audit(ShowAuditRequest::default()).await.unwrap());
    assert!(audit.contains("diff t1 --tables d.*,shop.orders"), "{audit}");
    assert_eq!(audit.matches("diff t1 --stop").count(), 1, "{audit}");

    let second_source = OperateDiffRequest { sources: vec!["s2".into()], ..request(DiffOp::Start, &[]) };
    let id = cluster.operate_diff(second_source).await.id;
    let views = client.get_overview(GetOverviewRequest::default()).await.unwrap().into_inner().subtasks;
    assert!(views.iter().map(|view| Some(view.diff.as_ref()?.id)).eq([None, Some(id)]), "{views:?}");
    let remove =
        OperateTaskRequest { op: TaskOp::Stop.into(), name: "t1".into(), sources: vec!["s2".into()] };
    let (diff, removed) = tokio::join!(cluster.diff(true), client.operate_task(remove));
    assert!(removed.unwrap().into_inner().result && diff.result && diff.stage() == DiffNone, "{diff:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_diff_that_cannot_run_is_rejected_before_it_is_stored() {
    let (cluster, _workers) = start_cluster("").await;
    let earlier = FakeWorker::start("w3", None, 103);
    earlier.with(|s| s.earlier_version = true);
    assert!(earlier.register(&cluster).await.result);
    cluster.wait_stage("w3", "free").await;
    assert!(cluster.create_source_at(files::source("s3"), "w3").await.0);
    assert!(cluster.start_task(files::task("old", &["s3"]), &[]).await.result);
    let dump = files::task("dump", &["s1"]).replace("task-mode: all", "task-mode: dump");
    assert!(cluster.start_task(dump, &[]).await.result);
    let stored =
        StartTaskRequest { task: files::task("stored", &["s1"]), stopped: true, ..Default::default() };
    assert!(cluster.via_follower().await.start_task(stored).await.unwrap().into_inner().result);

    let of_task = |task: &str| OperateDiffRequest { task: task.into(), ..request(DiffOp::Start, &[]) };
    for (request, expected) in [
        (of_task("absent"), "not exist"),
        (of_task("old"), "earlier version"),
        (of_task("dump"), "task-mode: dump"),
        (of_task("stored"), "is stopped"),
        (OperateDiffRequest { sources: vec!["s3".into()], ..of_task("t1") }, "no source s3"),
        (OperateDiffRequest { mode: 9, ..of_task("t1") }, "unknown operation or mode"),
        (request(DiffOp::Invalid, &[]), "unknown operation or mode"),
        (request(DiffOp::Start, &["orders"]), "not a qualified table name"),
        (request(DiffOp::Start, &["d.orders"; 1001]), "limit is 1000"),
        (request(DiffOp::Start, &["d.orders", "shop.Orders"]), "matches \"shop.Orders\" from"),
    ] {
        let response = cluster.operate_diff(request).await;
        assert!(!response.result && response.msg.contains(expected), "{expected}: {response:?}");
    }
    assert_eq!(cluster.diff(false).await.stage(), DiffNone);
    assert!(cluster.operate(TaskOp::Resume, "stored").await.result);
    assert!(cluster.operate_diff(of_task("stored")).await.result, "the advice works");
}

#[tokio::test(flavor = "multi_thread")]
async fn ten_thousand_tables_with_large_samples_fit_into_a_forwarded_response() {
    let (cluster, workers) = start_cluster("").await;
    let text = "x".repeat(3500);
    for worker in &workers {
        let tables = (0..10_000).map(|n| table(&format!("d.t{n}"), DiffTableDifferent, &text)).collect();
        worker.with(|s| s.diff.tables = tables);
    }
    finish(&workers, cluster.start_diff(&[]).await);
    let diff = cluster.diff(true).await;
    assert_eq!(diff.tables.len(), 10_000, "{}", diff.msg);
    assert!(diff.tables.iter().all(|t| t.different == 2 && (t.samples.len() == 2 || t.notes.len() == 1)));
    assert!(!diff.tables[0].samples.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn after_load_starts_one_diff_when_all_sources_are_ready() {
    let (mut cluster, workers) = start_cluster("diff: {after-load: true}\n").await;
    workers[1].with(|s| s.hold = true);
    until("the second source to be held", || async {
        (cluster.status("t1").await.sources[1].sub_task_status[0].stage() == dm_proto::pb::Stage::New)
            .then_some(())
    })
    .await;
    workers[0].with(|s| s.diff.verification = Some(Verification { never_verified: 1, ..Default::default() }));
    wait_for_pings(&workers[0]).await;
    assert_eq!(cluster.diff(false).await.stage(), DiffNone);
    workers[1].with(|s| s.hold = false);
    let id = cluster.wait_diff_after(0).await;
    finish(&workers, id);
    let leader = cluster.leader().await;
    cluster.masters[leader].kill9();
    wait_assigned(&workers[0], true).await;
    wait_for_pings(&workers[0]).await;
    assert_eq!(cluster.diff(true).await.id, id);
}

#[tokio::test(flavor = "multi_thread")]
async fn periodic_diffs_survive_the_leader_and_yield_to_pauses_and_users() {
    let (mut cluster, workers) = start_cluster("diff: {interval: 1s}\n").await;
    let first = cluster.wait_diff_after(0).await;
    assert!(cluster.operate(TaskOp::Pause, "t1").await.result);
    finish(&workers, first);
    wait_assigned(&workers[0], true).await;
    wait_for_pings(&workers[0]).await;
    assert_eq!(cluster.diff(false).await.id, first);
    let leader = cluster.leader().await;
    cluster.masters[leader].kill9();
    assert!(cluster.operate(TaskOp::Resume, "t1").await.result);
    let second = cluster.wait_diff_after(first).await;
    assert!(cluster.start_diff(&["d.orders"]).await > second);
}

#[tokio::test(flavor = "multi_thread")]
async fn sources_are_not_rebalanced_during_a_diff() {
    let cluster = Cluster::start_with(1, &["--balance-after", "300ms"]).await;
    let busy = [FakeWorker::join(&cluster, "w1", 101).await];
    for source in ["s1", "s2"] {
        assert!(cluster.create_source(files::source(source)).await.0);
    }
    assert!(cluster.start_task(files::task("t1", &["s1", "s2"]), &[]).await.result);
    let id = cluster.start_diff(&[]).await;
    let idle = FakeWorker::join(&cluster, "w2", 102).await;
    wait_for_pings(&idle).await;
    assert!(idle.with(|s| s.epochs.is_empty()));
    finish(&busy, id);
    idle.wait_epoch_above("s2", 0).await;
}
