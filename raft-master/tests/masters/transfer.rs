//! Tests `transfer-source`, and the automatic transfer of sources that their worker cannot reach.
use dm_proto::{
    pb::{CutoverOp, CutoverStage, TransferSourceRequest, TransferSourceResponse},
    worker::{CheckItem, ProcessError},
};

use crate::{
    bad_input::failing_check, balance::wait_for_pings, cluster::Cluster, fake_cutover::request,
    fake_worker::FakeWorker, files, wait::until,
};

pub(crate) async fn transfer(cluster: &Cluster, source: &str, worker: &str) -> TransferSourceResponse {
    let request = TransferSourceRequest { source: source.into(), worker: worker.into() };
    cluster.via_follower().await.transfer_source(request).await.unwrap().into_inner()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_new_worker_starts_only_after_the_previous_one_has_released_the_source() {
    let cluster = Cluster::start(3).await;
    let one = FakeWorker::join(&cluster, "w1", 101).await;
    cluster.run_task().await;
    let two = FakeWorker::join(&cluster, "w2", 102).await;
    let epoch = one.epoch("s1").unwrap();
    one.with(|s| s.drains = true);
    let (moved, ()) = tokio::join!(transfer(&cluster, "s1", "w2"), async {
        one.wait_unassigned("s1").await;
        // Give the scheduler time to act: it runs on every report, and at least every 50 ms.
        let pings = one.with(|s| s.pings);
        until("two more pings", || async { one.with(|s| (s.pings > pings + 1).then_some(())) }).await;
        assert_eq!((one.epoch("s1"), two.epoch("s1")), (None, None), "nobody may write while it drains");
        one.with(|s| s.drains = false);
    });
    assert!(moved.result && moved.msg.is_empty(), "{moved:?}");
    assert!(two.epoch("s1") > Some(epoch));
    let again = transfer(&cluster, "s1", "w2").await;
    assert!(again.result && two.with(|s| s.epochs.len()) == 1, "it is there already: {again:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_is_created_on_the_requested_worker() {
    let cluster = Cluster::start(3).await;
    let one = FakeWorker::join(&cluster, "w1", 101).await;
    let two = FakeWorker::join(&cluster, "w2", 102).await;
    for source in ["s1", "s2", "s3"] {
        let (result, msg, rows) = cluster.create_source_at(files::source(source), "w2").await;
        assert!(result && rows[0].worker == "w2" && rows[0].msg.is_empty(), "{msg}: {rows:?}");
    }
    assert_eq!((one.with(|s| s.epochs.len()), two.with(|s| s.epochs.len())), (0, 3), "none was elsewhere");
    let (result, msg, _) = cluster.create_source_at(files::source("s4"), "w9").await;
    assert!(!result && msg.contains("code=46004"), "{msg}");
    assert!(cluster.create_source(files::source("s4")).await.0, "the rejected source was not created");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_transfer_changes_nothing() {
    let cluster = Cluster::start(1).await;
    let one = FakeWorker::join(&cluster, "w1", 101).await;
    assert!(cluster.create_source(files::source("s1")).await.0);
    let mut two = FakeWorker::join(&cluster, "w2", 102).await;
    let epoch = one.epoch("s1");
    let refused = [("s2", "w2", "code=46008"), ("s1", "w3", "code=46004"), ("s1", "", "code=46004")];
    for (source, worker, code) in refused {
        let response = transfer(&cluster, source, worker).await;
        assert!(!response.result && response.msg.contains(code), "{response:?}");
    }
    // An account may have different privileges when it connects from another host.
    for name in ["source_connection", "replication_privilege", "select_privilege"] {
        two.with(|s| s.check = vec![CheckItem { name: name.into(), ..failing_check() }]);
        let blind = transfer(&cluster, "s1", "w2").await;
        assert!(!blind.result && blind.msg.contains("code=10001"), "{name}: {blind:?}");
    }
    two.kill();
    cluster.wait_stage("w2", "offline").await;
    let offline = transfer(&cluster, "s1", "w2").await;
    assert!(!offline.result && offline.msg.contains("code=51060"), "{offline:?}");
    assert_eq!(one.epoch("s1"), epoch, "nothing was touched");
}

/// The server's settings affect every worker equally.
#[tokio::test(flavor = "multi_thread")]
async fn server_settings_do_not_prevent_a_transfer() {
    let cluster = Cluster::start(1).await;
    let _one = FakeWorker::join(&cluster, "w1", 101).await;
    assert!(cluster.create_source(files::source("s1")).await.0);
    let two = FakeWorker::join(&cluster, "w2", 102).await;
    two.with(|s| s.check = vec![CheckItem { name: "binlog_format".into(), ..failing_check() }]);
    let moved = transfer(&cluster, "s1", "w2").await;
    assert!(moved.result, "{moved:?}");
    two.wait_epoch_above("s1", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_stays_if_it_becomes_reachable_during_the_search_for_a_worker() {
    let cluster = Cluster::start(3).await;
    let one = FakeWorker::join(&cluster, "w1", 101).await;
    cluster.run_task().await;
    let epoch = one.epoch("s1");
    let two = FakeWorker::join(&cluster, "w2", 102).await;
    two.with(|s| s.holds_checks = true);
    one.with(|s| s.source_error = failing_check().error);
    until("w2 to be asked", || async { two.with(|s| (!s.checks.is_empty()).then_some(())) }).await;
    one.with(|s| s.source_error = None);
    until("the leader to hear that w1 reaches it", || async {
        let response = cluster.status("t1").await.sources.remove(0);
        (!response.msg.contains("code=10001")).then_some(())
    })
    .await;
    two.with(|s| s.holds_checks = false);
    // Wait longer than a move takes.
    let pings = two.with(|s| s.pings);
    until("many pings", || async { two.with(|s| (s.pings > pings + 30).then_some(())) }).await;
    assert_eq!((one.epoch("s1"), two.epoch("s1")), (epoch, None));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_and_a_failover_do_not_wait_for_a_probe() {
    let ends: [fn(&mut FakeWorker); 2] = [|owner| owner.with(|s| s.leaving = true), FakeWorker::kill];
    for end_owner in ends {
        let cluster = Cluster::start(1).await;
        let mut one = FakeWorker::join(&cluster, "w1", 101).await;
        cluster.run_task().await;
        let two = FakeWorker::join(&cluster, "w2", 102).await;
        two.with(|s| s.holds_checks = true);

        let taking_over = async {
            until("w2 to be asked", || async { two.with(|s| (!s.checks.is_empty()).then_some(())) }).await;
            end_owner(&mut one);
            two.wait_epoch_above("s1", 0).await;
        };
        tokio::select! {
            response = transfer(&cluster, "s1", "w2") => panic!("the probe has ended first: {response:?}"),
            () = taking_over => {}
        }
    }
}

fn target_failure(server_error: u32) -> Vec<CheckItem> {
    vec![CheckItem { name: "target_connection".into(), server_error, ..failing_check() }]
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_target_that_the_owner_uses_prevents_a_transfer() {
    let cluster = Cluster::start(1).await;
    let one = FakeWorker::join(&cluster, "w1", 101).await;
    cluster.run_task().await;
    let two = FakeWorker::join(&cluster, "w2", 102).await;

    // The password has changed, and only the owner's open connections still work.
    for worker in [&one, &two] {
        worker.with(|s| s.target_check = target_failure(1045));
    }
    let refused = transfer(&cluster, "s1", "w2").await;
    assert!(!refused.result && refused.msg.contains("code=51182"), "{refused:?}");

    // A worker of an earlier version cannot check the target.
    two.with(|s| s.earlier_version = true);
    assert!(transfer(&cluster, "s1", "w2").await.result);
    two.with(|s| s.earlier_version = false);

    // The target is down for both.
    two.with(|s| s.fail = failing_check().error);
    until("the transfer", || async { transfer(&cluster, "s1", "w1").await.result.then_some(()) }).await;
    one.wait_epoch_above("s1", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_search_for_a_worker_stops_before_a_wrong_password_locks_the_account() {
    let cluster = Cluster::start(1).await;
    let owner = FakeWorker::join(&cluster, "w1", 101).await;
    cluster.run_task().await;
    let mut others = Vec::new();
    for (name, incarnation) in [("w2", 102), ("w3", 103), ("w4", 104)] {
        others.push(FakeWorker::join(&cluster, name, incarnation).await);
    }
    others.iter().for_each(|worker| worker.with(|s| s.target_check = target_failure(1045)));

    let denied = failing_check().error.map(|error| ProcessError { scope: "downstream".into(), ..error });
    owner.with(|s| s.fail = denied);
    let wait_for_search_with = async |worker: &str| {
        until(worker, || async {
            let message = cluster.status("t1").await.sources.remove(0).msg;
            (message.contains("cannot use target") && message.contains(worker)).then_some(())
        })
        .await;
    };
    wait_for_search_with("w2").await;

    // A new worker causes another search at once.
    others.push(FakeWorker::join(&cluster, "w5", 105).await);
    wait_for_search_with("w5").await;
    let logins: usize = others.iter().chain([&owner]).map(|worker| worker.with(|s| s.target_checks)).sum();
    assert_eq!(logins, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_target_moves_no_source_during_a_switch() {
    let cluster = Cluster::start(1).await;
    let one = FakeWorker::join(&cluster, "w1", 101).await;
    cluster.run_task().await;
    one.with(|s| s.cutover.holds_at = CutoverStage::CutoverSealing);
    cluster.run_cutover(request(CutoverOp::Start), CutoverStage::CutoverSealing).await;

    // The source of a task without a switch fails at the same time, and shows that the leader has had the time to react.
    assert!(cluster.create_source(files::source("s2")).await.0);
    assert!(cluster.start_task(files::task("t2", &["s2"]), &[]).await.result);
    let two = FakeWorker::join(&cluster, "w2", 102).await;
    one.with(|s| {
        s.target_check = target_failure(0);
        s.fail = failing_check().error.map(|error| ProcessError { scope: "downstream".into(), ..error });
    });
    two.wait_epoch_above("s2", 0).await;
    wait_for_pings(&two).await;
    assert_eq!(two.epoch("s1"), None);
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn an_unreachable_source_moves_once_and_then_reports_why_it_stays() {
        let cluster = Cluster::start(3).await;
        let one = FakeWorker::join(&cluster, "w1", 101).await;
        cluster.run_task().await;
        let two = FakeWorker::join(&cluster, "w2", 102).await;
        two.with(|s| s.check = vec![failing_check()]);
        let error = failing_check().error;
        one.with(|s| s.source_error.clone_from(&error));
        let wait_for_message = async |fragment: &str| {
            until(fragment, || async {
                let response = cluster.status("t1").await.sources.remove(0);
                (response.msg.contains("code=10001") && response.msg.contains(fragment)).then_some(())
            })
            .await;
        };
        wait_for_message("dm-worker w2 cannot use it either").await;
        assert!(one.epoch("s1").is_some() && two.epoch("s1").is_none(), "nobody can do better");

        let three = FakeWorker::join(&cluster, "w3", 103).await;
        three.with(|s| s.source_error = error);
        three.wait_epoch_above("s1", 0).await;
        wait_for_message("the source was moved to this worker because dm-worker w1 could not connect to it")
            .await;
        one.with(|s| s.source_error = None);
        // Wait longer than the first move took.
        let pings = three.with(|s| s.pings);
        until("many pings", || async { three.with(|s| (s.pings > pings + 30).then_some(())) }).await;
        assert!(three.epoch("s1").is_some());
    }
}
