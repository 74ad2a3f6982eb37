//! Checks real responses against the OpenAPI document, with thousands of valid and invalid requests from
//! schemathesis.
use std::{
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use serde_json::json;
use tokio::process::Command;

use crate::{cluster::Cluster, fake_worker::FakeWorker, http};

/// Timeout of the run. schemathesis is configured to finish well before it.
const RUN_TIMEOUT: Duration = Duration::from_secs(500);

/// Installs schemathesis if necessary and returns its path.
async fn install_schemathesis(root: &Path) -> String {
    let installer = root.join("deploy/test-tools/python-tool.sh");
    let output = Command::new(installer).arg("schemathesis").stderr(Stdio::inherit()).output().await.unwrap();
    assert!(output.status.success(), "cannot install schemathesis");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn every_response_conforms_to_the_openapi_document() {
        let here = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR").unwrap());
        let program = install_schemathesis(&here.join("..")).await;
        let cluster = Cluster::start_with(3, &["--openapi"]).await;
        let worker = FakeWorker::join(&cluster, "w1", 101).await;
        // Requests with `wait_ms` would wait for a diff that never ends.
        worker.with(|s| s.diff.finished_up_to = u64::MAX);
        let leader = &cluster.masters[cluster.leader().await];
        for name in ["s1", "s2"] {
            assert_eq!(leader.api("POST", "/sources", json!({ "source": http::source(name) })).await.0, 201);
        }
        for name in ["t1", "t2"] {
            let task = http::task(name, &["s1", "s2"]);
            assert_eq!(leader.api("POST", "/tasks", json!({ "task": task })).await.0, 201);
        }
        let address = &cluster.masters[cluster.follower().await].client;
        let dir = tempfile::tempdir().unwrap();
        let run = Command::new(program)
            .arg("--config-file")
            .arg(here.join("tests/masters/schemathesis.toml"))
            .args(["run", &format!("http://{address}/api/v1/dm.json"), "--no-color"])
            .current_dir(dir.path())
            .kill_on_drop(true)
            .output();
        let run = tokio::time::timeout(RUN_TIMEOUT, run).await.expect("schemathesis ends").unwrap();
        let stdout = String::from_utf8_lossy(&run.stdout);
        println!("{stdout}");
        assert!(run.status.success(), "{}", String::from_utf8_lossy(&run.stderr));
        assert!(!stdout.contains("hunter2") && !cluster.logs().contains("panicked"));
        cluster.leader().await;
    }
}
