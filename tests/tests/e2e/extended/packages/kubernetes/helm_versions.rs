//! Runs the guide's Helm commands with Helm 3, which applies changes on the client, and with Helm 4, which applies
//! them on the server.

use anyhow::Result;

use super::{
    installation::{CONVERGE, WAIT_FOR_DELETIONS, guide},
    lose_volumes,
    node::Node,
    wait_for_log,
};
use crate::install::command::assert_contains_all;

const SHOW_WORKER: &str = "kubectl get pod dm-worker-0 -o yaml";

#[tokio::test(flavor = "multi_thread")]
async fn helm_3_runs_the_guide() -> Result<()> {
    let node = Node::start_idle().await?;
    assert_contains_all(&node.run("helm version --short").await?, &["v3."]);

    take_over_manifests(&node, &guide("Without Helm", 2)).await?;
    install_and_operate(&node).await
}

#[tokio::test(flavor = "multi_thread")]
async fn helm_4_runs_the_guide() -> Result<()> {
    let node = Node::start_idle().await?;
    node.use_helm_4()?;
    assert_contains_all(&node.run("helm version --short").await?, &["v4."]);

    take_over_manifests(&node, &guide("Without Helm", 3)).await?;
    install_and_operate(&node).await?;

    // After an undo, kubectl owns the fields that it has restored.
    step(&node, &upgrade("--set worker.spoolLimitMb=200")).await?;
    step(&node, &guide("Undo a rollout", 1)).await?;
    let conflicting = upgrade("--set worker.spoolLimitMb=300");
    assert_contains_all(&node.run(&format!("! {{ {conflicting}; }}")).await?, &["conflict with"]);
    step(&node, &format!("{conflicting} --server-side=false")).await?;
    assert_contains_all(&node.run(SHOW_WORKER).await?, &["--spool-limit-mb=300"]);
    Ok(())
}

/// Applies the plain manifests, lets Helm take them over and change them, and removes all but the volumes.
async fn take_over_manifests(node: &Node, takeover: &str) -> Result<()> {
    node.run(&guide("Secrets", 0)).await?;
    step(node, &guide("Without Helm", 0)).await?;
    step(node, &guide("Without Helm", 1)).await?;
    step(node, takeover).await?;

    // With --force-conflicts, the takeover would succeed, but kubectl would still own the field that this changes.
    step(node, &upgrade("--set worker.spoolLimitMb=100")).await?;
    assert_contains_all(&node.run(SHOW_WORKER).await?, &["--spool-limit-mb=100"]);

    node.run("helm uninstall raft-dm --wait --cascade foreground").await?;
    node.run(WAIT_FOR_DELETIONS).await.map(drop)
}

async fn install_and_operate(node: &Node) -> Result<()> {
    step(node, &guide("Install", 0)).await?;
    step(node, &guide("Restart", 0)).await?;

    let wrong_token = [
        "kubectl create secret generic wrong --from-literal join.token=$(openssl rand -hex 32)",
        "helm upgrade raft-dm ./helm/raft-dm --reuse-values --set tokenSecret=wrong",
        &wait_for_log("dm-worker-1", "cannot register.*token"),
        &guide("Undo a rollout", 0),
    ];
    step(node, &wrong_token.join("\n")).await?;

    // These upgrades reuse the values, so they would bring back a token that Helm still remembers.
    for (block, masters) in [(0, "5"), (1, "3")] {
        step(node, &guide("Scale", block)).await?;
        let count = "kubectl exec service/raft-dm -- dmctl cluster status | jq '.masters | length'";
        assert_eq!(node.run(count).await?.trim(), masters);
    }

    let recovery = [lose_volumes("dm-master-1 dm-master-2"), guide("Most volumes are lost", 0)];
    step(node, &recovery.join("\n")).await
}

/// Returns the guide's upgrade with further flags.
fn upgrade(flags: &str) -> String {
    format!("{} {flags}", guide("Upgrade", 0))
}

/// Runs a script, and waits until the cluster is complete.
async fn step(node: &Node, script: &str) -> Result<()> {
    node.run(script).await?;
    node.run(WAIT_FOR_DELETIONS).await?;
    node.retry(CONVERGE).await.map(drop)
}
