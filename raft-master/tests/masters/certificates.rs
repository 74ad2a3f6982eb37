//! Tests unusable certificates, and the caller's identity in the audit log without certificates.
use std::process::Command;

use dm_proto::pb::{ShowAuditRequest, TaskOp};
use dm_tests::{Authority, free_port, replace_file};

use crate::{cluster::Cluster, fake_worker::FakeWorker};

#[test]
fn unusable_certificates_are_named_before_a_port_is_opened() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new("ca").unwrap();
    replace_file(&dir.path().join("ca.pem"), &ca.pem).unwrap();
    ca.write_expired_certificate(dir.path(), "late", "dm").unwrap();
    let file = |name: &str| dir.path().join(name).display().to_string();
    let start = |args: &[&str]| {
        let address = format!("127.0.0.1:{}", free_port());
        let mut master = Command::new(dm_tests::program_path!("dm-master"));
        master.args(["--name", "m1", "--master-addr", &address, "--data-dir", &file("data")]).args(args);
        let output = master.output().unwrap();
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    };
    let (ca, cert, key) = (file("ca.pem"), file("late.pem"), file("late.key"));
    let stderr = start(&["--ssl-ca", &ca, "--ssl-cert", &cert]);
    assert!(stderr.contains("code=11112") && stderr.contains("`ssl-key` is missing"), "{stderr}");
    let stderr = start(&["--ssl-ca", &ca, "--ssl-cert", &cert, "--ssl-key", &key]);
    assert!(
        stderr.contains(&format!("`ssl-cert` {cert}: cannot be used: its certificate has expired")),
        "{stderr}"
    );
    assert!(!dir.path().join("data").exists());
}

/// The address is also recorded when a follower forwards the command, and survives a leader change.
#[tokio::test(flavor = "multi_thread")]
async fn without_certificates_the_address_is_in_the_audit_log() {
    let mut cluster = Cluster::start(3).await;
    let _worker = FakeWorker::join(&cluster, "w1", 101).await;
    cluster.run_task().await;
    let answer = cluster.operate(TaskOp::Pause, "t1").await;
    assert!(answer.result, "{answer:?}");
    let leader = cluster.leader().await;
    cluster.masters[leader].kill9();
    let request = ShowAuditRequest { limit: 2 };
    let answer = cluster.via_follower().await.show_audit(request).await.unwrap().into_inner();
    let commands: Vec<&str> = answer.commands.iter().map(|c| c.command.as_str()).collect();
    assert_eq!(commands, ["start-task t1 on s1", "pause-task t1 on s1"]);
    assert!(
        answer.commands.iter().all(|c| c.who.starts_with("127.0.0.1:") && c.outcome == "done"),
        "{answer:?}"
    );
}
