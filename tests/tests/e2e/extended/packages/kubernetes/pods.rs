//! The pods' user and addresses, and what protects the healthy pods while others are broken.

use anyhow::Result;

use super::{installation::guide, lose_volumes, node::Node, wait_for_log};
use crate::install::command::assert_contains_all;

#[tokio::test(flavor = "multi_thread")]
async fn pods_run_as_any_user_and_listen_on_ipv6() -> Result<()> {
    let node = Node::start_idle().await?;
    node.run(&guide("Secrets", 0)).await?;

    // OpenShift adds settings like these to a pod that has no user.
    let context = r#"{"runAsNonRoot": true, "runAsUser": 1000680000, "fsGroup": 1000680000,
        "seccompProfile": {"type": "RuntimeDefault"}}"#;
    node.run(&format!(
        "helm install raft-dm ./helm/raft-dm --wait --set-json 'podSecurityContext={context}'"
    ))
    .await?;
    let users = node.run("ps -C dm-master,dm-worker -o uid:10=").await?;
    assert_eq!(users, "1000680000\n".repeat(5));

    let probes = r#"address() { kubectl get pod $1 -o 'jsonpath={.status.podIPs[1].ip}'; }
        curl -fsS "http://[$(address dm-master-0)]:8261/readyz" "http://[$(address dm-worker-0)]:8262/readyz"
        socat /dev/null "TCP6:[$(address dm-master-0)]:8291""#;
    node.run(probes).await?;

    // The job that removes the worker has the same user.
    node.run("helm upgrade raft-dm ./helm/raft-dm --wait --reuse-values --set worker.replicas=1")
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broken_pod_stops_the_guides_rollout_but_no_drain() -> Result<()> {
    let node = Node::start_idle().await?;
    node.run(&format!("{}\n{}", guide("Secrets", 0), guide("Install", 0))).await?;
    node.run(&lose_volumes("dm-master-0")).await?;
    node.run(&wait_for_log("dm-master-0", "offline-member")).await?;

    let status = "kubectl exec service/raft-dm -- dmctl cluster status --wait=0s";
    node.retry(&format!("{{ {status} || true; }} 2>&1 | grep 'dm-master-0 is offline'")).await?;

    let generations = "kubectl get statefulsets -o 'jsonpath={..metadata.generation}'";
    let before = node.run(generations).await?;
    let restart = guide("Restart", 0).replace("--wait", "--wait=5s");
    assert_contains_all(&node.run(&format!("! {{ {restart}; }}")).await?, &["master dm-master-0 is offline"]);
    assert_eq!(node.run(generations).await?, before);

    // Without the check, Kubernetes replaces one of the two masters that form the quorum.
    let healthy_pod = "kubectl get pod dm-master-2 -o 'jsonpath={.metadata.uid}'";
    let original = node.run(healthy_pod).await?;
    node.run("kubectl rollout restart statefulset/dm-master").await?;
    node.retry(&format!("uid=$({healthy_pod}) && [ $uid != {original} ]")).await?;

    // With two broken masters, the default policy would evict neither.
    node.run(&lose_volumes("dm-master-1")).await?;
    node.run("kubectl wait pdb/dm-master --timeout 3m --for 'jsonpath={.status.currentHealthy}=0'").await?;
    let evict = r#"echo '{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "dm-master-0"}}' |
        kubectl create --raw '/api/v1/namespaces/default/pods/dm-master-0/eviction?dryRun=All' -f -"#;
    node.run("kubectl wait pod/dm-master-0 --timeout 3m --for 'jsonpath={.status.phase}=Running'").await?;
    node.run(evict).await?;
    node.run(r#"kubectl patch pdb dm-master --patch '{"spec": {"unhealthyPodEvictionPolicy": null}}'"#)
        .await?;
    node.retry(&format!("{{ {evict} || true; }} 2>&1 | grep 'disruption budget'")).await.map(drop)
}
