//! Passwords are sent only to the workers.
use std::path::Path;

use dm_proto::{
    metadata::WITH_PASSWORDS,
    pb::{EncryptRequest, OperateSourceRequest, SourceOp},
};

use crate::{cluster::Cluster, fake_worker::FakeWorker, files, wait::until};

const PASSWORD: &str = "hunter2";

/// Returns whether any file under the directory contains the password in plaintext.
pub(crate) fn contains_password(dir: &Path) -> bool {
    std::fs::read_dir(dir).unwrap().any(|entry| {
        let path = entry.unwrap().path();
        match path.is_dir() {
            true => contains_password(&path),
            false => std::fs::read(&path).unwrap().windows(PASSWORD.len()).any(|w| w == PASSWORD.as_bytes()),
        }
    })
}

fn received_password(worker: &FakeWorker) -> bool {
    worker.with(|s| s.assignment.sources.iter().any(|s| s.source_id == "s1" && s.config.contains(PASSWORD)))
}

/// This is also the negative control for the previous test: it shows that a stored password is detected.
#[tokio::test(flavor = "multi_thread")]
async fn without_a_key_exports_hide_passwords_and_disks_have_them() {
    let mut cluster = Cluster::start(1).await;
    let _worker = FakeWorker::join(&cluster, "w1", 101).await;
    cluster.run_task().await;
    let mut rpc = cluster.via_follower().await;
    let exported = rpc.list_source_configs(()).await.unwrap().into_inner().source_configs["s1"].clone();
    assert!(exported.contains("******") && !exported.contains(PASSWORD), "{exported}");
    let (result, msg, _) = cluster.create_source(exported.replace("s1", "s2")).await;
    assert!(!result && msg.contains("Replace the placeholder with the password"), "{msg}");
    // An existing source is left unchanged, whatever the file contains.
    let (result, msg, _) = cluster.create_source(exported).await;
    assert!(!result && msg.contains("already exist"), "{msg}");
    let mut asked = tonic::Request::new(());
    asked.metadata_mut().insert(WITH_PASSWORDS, "true".parse().unwrap());
    let whole = rpc.list_source_configs(asked).await.unwrap().into_inner().source_configs["s1"].clone();
    assert!(whole.contains(PASSWORD), "{whole}");
    let answer = rpc.encrypt(EncryptRequest { plaintext: "x".into() }).await.unwrap().into_inner();
    assert!(!answer.result && answer.msg.contains("secret key not initialized"), "{answer:?}");
    assert!(!cluster.create_source(files::source("s1")).await.0, "another file for the same source");
    cluster.masters[0].kill9();
    assert!(contains_password(&cluster.masters[0].data));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_key_is_rejected_at_start_up() {
    let mut cluster = Cluster::start(1).await;
    cluster.masters[0].kill9();
    cluster.masters[0].add_args(&["--secret-key-path", "/nowhere/key"]);
    cluster.masters[0].restart();
    assert_eq!(cluster.masters[0].wait_for_exit().await.code(), Some(2));
    until("the reason", || async { cluster.logs().contains("/nowhere/key").then_some(()) }).await;
}

/// DM's dmctl reads the certificate files for `start-task` and `operate-source`, but sends only their paths
/// for `check-task`.
#[tokio::test(flavor = "multi_thread")]
async fn certificates_that_dmctl_has_not_read_are_read_by_the_master() {
    let cluster = Cluster::start(1).await;
    let worker = FakeWorker::join(&cluster, "w1", 101).await;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("ca.pem");
    let file = files::source("s1") + &format!("  security:\n    ssl-ca: {}\n", path.display());
    let (result, msg, _) = cluster.create_source(file.clone()).await;
    assert!(
        !result && msg.contains("code=11112") && msg.contains(&format!("cannot read {}", path.display())),
        "{msg}"
    );
    std::fs::write(&path, dm_tests::Authority::new("the authority").unwrap().pem).unwrap();
    assert!(cluster.create_source(file).await.0);
    worker.wait_epoch_above("s1", 0).await;
    assert!(worker.with(|s| s.assignment.sources[0].config.contains("ssl-ca-base64: ")));
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn with_a_key_no_disk_or_export_contains_a_password() {
        let keys = tempfile::tempdir().unwrap();
        let key = |name: &str, digit: &str| {
            let path = keys.path().join(name);
            std::fs::write(&path, digit.repeat(64)).unwrap();
            path.display().to_string()
        };
        let (right, wrong) = (key("right", "1"), key("wrong", "2"));
        let mut cluster = Cluster::start_with(3, &["--secret-key-path", &right]).await;
        let worker = FakeWorker::join(&cluster, "w1", 101).await;
        cluster.run_task().await;
        assert!(received_password(&worker));

        let mut rpc = cluster.via_follower().await;
        let exported = rpc.list_source_configs(()).await.unwrap().into_inner();
        let file = exported.source_configs["s1"].clone();
        assert!(exported.result && !file.contains(PASSWORD), "{exported:?}");
        assert!(rpc.list_task_configs(()).await.unwrap().into_inner().task_configs.contains_key("t1"));
        let request = EncryptRequest { plaintext: PASSWORD.into() };
        let secret = rpc.encrypt(request).await.unwrap().into_inner();
        assert!(secret.result && file.contains(&secret.ciphertext), "{secret:?} {file}");

        // The exported file can be imported unchanged.
        cluster.operate(dm_proto::pb::TaskOp::Delete, "t1").await;
        let stop = OperateSourceRequest {
            op: SourceOp::StopSource.into(),
            source_id: vec!["s1".into()],
            ..Default::default()
        };
        assert!(rpc.operate_source(stop).await.unwrap().into_inner().result);
        worker.wait_unassigned("s1").await;
        assert!(cluster.create_source(file).await.0);
        worker.wait_epoch_above("s1", 0).await;
        assert!(received_password(&worker));

        // A master with the wrong key does not act as the leader.
        let odd = cluster.leader().await;
        cluster.masters[odd].kill9();
        cluster.masters[odd].replace_arg(&right, &wrong);
        cluster.masters[odd].restart();
        for _ in 0..2 {
            let leader = cluster.leader().await;
            assert_ne!(leader, odd);
            cluster.masters[leader].kill9();
            cluster.masters[leader].restart();
        }
        assert!(cluster.leader().await != odd);
        for master in &mut cluster.masters {
            master.kill9();
            assert!(!contains_password(&master.data), "{}", master.data.display());
        }
    }
}
