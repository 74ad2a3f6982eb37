//! Runs docs/guides/kubernetes.md on a real Kubernetes, under writes.

mod helm_versions;
mod installation;
mod node;
mod pods;

use anyhow::{Result, ensure};
use dm_tests::{Scratch, cache_dir, compare_databases};
use serde_json::{Value, json};

use self::{
    installation::{Installation, WAIT_FOR_DELETIONS, guide},
    node::PREVIOUS_IMAGE,
};
use crate::install::{
    command::{assert_contains_all, run_shell},
    workspace_dir,
};

/// Evicts every pod as soon as its budget allows it, as a drain of one node after the other does.
const EVICT_ALL: &str = r#"for pod in dm-worker-0 dm-master-0 dm-worker-1 dm-master-1 dm-master-2; do
    echo '{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "'$pod'"}}' > eviction.json
    until kubectl create --raw /api/v1/namespaces/default/pods/$pod/eviction -f eviction.json; do sleep 0.5; done
done"#;

/// Deletes the pods with their volumes, and waits until the new pods run.
fn lose_volumes(pods: &str) -> String {
    format!(
        "for pod in {pods}; do kubectl delete --wait=false pvc/data-$pod pod/$pod; done; {WAIT_FOR_DELETIONS}
         for pod in {pods}; do until kubectl exec $pod -- dmctl -V; do sleep 0.5; done; done"
    )
}

fn wait_for_log(pod: &str, text: &str) -> String {
    format!("until kubectl logs {pod} | grep '{text}'; do sleep 0.5; done")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_manifests_of_0_3_0_are_upgraded_restarted_and_evicted() -> Result<()> {
    // With the original requests, the second worker does not fit into two cores.
    let install = format!(
        r#"git -C '{}' archive f0aa9b84 deploy/kubernetes | tar -x
           sed -i 's|image: .*|image: {PREVIOUS_IMAGE}|; s|cpu: "1"|cpu: 500m|' deploy/kubernetes/*
           kubectl apply -f deploy/kubernetes; kubectl rollout status statefulset/dm-master statefulset/dm-worker
           until [ "$(kubectl exec dm-master-0 -- dmctl list-member | grep -c '"free"')" = 2 ]; do sleep 0.5; done"#,
        workspace_dir().display()
    );
    let cluster = Installation::start(&install).await?;
    let upgrade = guide("Upgrade", 1).replace("cluster status --wait", "list-member");
    cluster.operate("upgrade from 0.3.0", &upgrade).await?;
    cluster.operate("adoption by Helm", &guide("Without Helm", 2)).await?;
    cluster.operate("rolling restart", &guide("Restart", 0)).await?;
    cluster.operate("eviction of each pod", EVICT_ALL).await?;

    let leader_and_owner = r#"dmctl() { kubectl exec dm-master-0 -- dmctl --exit-code "$@"; }
        dmctl cluster transfer-leader dm-master-1; dmctl transfer-source shop-1 dm-worker-1
        kubectl delete --wait=false pod dm-worker-1 dm-master-1"#;
    cluster.operate("drain of the node with the leader and the source", leader_and_owner).await?;

    let wrong_token = format!(
        r#"kubectl create secret generic wrong --from-literal join.token=$(openssl rand -hex 32)
           kubectl patch statefulset dm-worker -p '{{"spec": {{"template": {{"spec": {{"volumes": [{{"name": "token", "secret": {{"secretName": "wrong"}}}}]}}}}}}}}'
           {}
           if kubectl rollout status --timeout 10s statefulset/dm-worker; then exit 1; fi
           kubectl get pod dm-worker-0 -o yaml | grep 'secretName: raft-dm-token'
           {}"#,
        wait_for_log("dm-worker-1", "cannot register.*token"),
        guide("Undo a rollout", 1)
    );
    cluster.operate("wrong token on the workers", &wrong_token).await?;
    cluster.assert_members(3, 2).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_chart_scales_and_survives_lost_volumes_lost_pods_and_an_attack() -> Result<()> {
    let cluster = Installation::start(&guide("Install", 0)).await?;
    let lost = [
        lose_volumes("dm-master-0 dm-worker-0"),
        wait_for_log("dm-master-0", "offline-member --master --name dm-master-0"),
        guide("A volume is lost", 0),
    ];
    cluster.operate("loss of a master's and a worker's volume", &lost.join("\n")).await?;
    cluster.assert_members(3, 2).await?;

    cluster.operate("3 to 5 masters", &guide("Scale", 0)).await?;
    cluster.assert_members(5, 2).await?;
    cluster.node.run("kubectl exec service/raft-dm -- dmctl cluster transfer-leader dm-master-3").await?;
    cluster.operate("5 to 3 masters, with the leader", &guide("Scale", 1)).await?;
    cluster.assert_members(3, 2).await?;
    cluster
        .operate("3 to 5 masters with kubectl", "kubectl scale statefulset dm-master --replicas 5")
        .await?;
    // This operator reads the guide too late.
    let late = format!(
        "kubectl scale statefulset dm-master --replicas 3; while kubectl get pods | grep 'master-[34]'; do sleep 0.5; done\n{}",
        guide("Scale", 2)
    );
    cluster.operate("5 to 3 masters with kubectl", &late).await?;
    cluster.assert_members(3, 2).await?;

    cluster.disturb("deletion of all pods", "kubectl delete pods --all --wait=false").await?;
    let verdict = cluster
        .node
        .run("dm-chaos attack samples/chaos-kubernetes.toml --minutes 2 --each-once --seed 1")
        .await?;
    println!("{verdict}");
    assert_contains_all(&verdict, &["confirmed: ", "are linearizable", "\nOK"]);
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_hooks_the_job_and_a_recovery_work_in_pods() -> Result<()> {
    let hook = r#"printf '#!/bin/sh\r\nexec /usr/share/raft-dm/hooks/$PROXY.sh "$@"\r\n' > hook"#;
    let install = format!("{hook}\n{} --set-file worker.cutoverHook=hook", guide("Install with TLS", 0));
    let cluster = Installation::start(&install).await?;
    cluster.node.run("dmctl --profile cluster/users/admin/profile.toml cluster status --wait").await?;

    // A listener stands in for HAProxy, and the target for the administration interface of ProxySQL.
    cluster
        .target
        .run(&[
            "CREATE DATABASE p",
            "CREATE TABLE p.mysql_servers (hostgroup_id INT, hostname TEXT, port INT)",
        ])
        .await?;
    let hooks = r#"kubectl exec -i dm-worker-0 -- sh -e <<'END'
        export RAFT_DM_SOURCE=s RAFT_DM_OLD_HOST=a RAFT_DM_OLD_PORT=1 RAFT_DM_NEW_HOST=b RAFT_DM_NEW_PORT=1
        echo '1 (initial 1)' > /tmp/response
        socat UNIX-LISTEN:/tmp/haproxy 'SYSTEM:head -n 1 >&2; cat /tmp/response' &
        until [ -S /tmp/haproxy ]; do sleep 0.05; done
        PROXY=haproxy HAPROXY_SOCKETS=/tmp/haproxy /etc/raft-dm-files/cutover-hook resume-writes
        printf '[client]\nhost=target-db\nuser=dm\npassword=PASSWORD\ndatabase=p\n' > /tmp/proxy.cnf
        ! PROXY=proxysql PROXYSQL_OPTION_FILES=/tmp/proxy.cnf PROXYSQL_HOSTGROUP=1 /etc/raft-dm-files/cutover-hook stop-writes
END"#;
    assert_contains_all(
        &cluster.node.run(hooks).await?,
        &["set server s/a:1 state ready", "mysql_servers has no row"],
    );

    let table = "CREATE TABLE billing.invoices (id INT PRIMARY KEY)";
    cluster
        .source
        .run(&["CREATE DATABASE billing", table, "INSERT INTO billing.invoices VALUES (1)"])
        .await?;
    let job = guide("A migration without a cluster", 0);
    cluster
        .node
        .run(&format!("export DM_SOURCE_PASSWORD=PASSWORD DM_TARGET_PASSWORD=PASSWORD\n{job}"))
        .await?;
    let diff = compare_databases(&cluster.source, &cluster.target, &["billing"]).await?;
    ensure!(diff.is_equal() && diff.rows_compared == 1, "{diff}");

    let recovery = [lose_volumes("dm-master-1 dm-master-2"), guide("Most volumes are lost", 0)];
    cluster.disturb("recovery from one master", &recovery.join("\n")).await?;
    let previous = cluster.node.run("kubectl exec dm-master-0 -- dm-master recover --from master").await?;
    assert_contains_all(&previous, &["tasks: chaos"]);

    let shrink = "helm upgrade raft-dm ./helm/raft-dm --wait --reuse-values --set worker.replicas=1";
    cluster.operate("2 workers to 1", shrink).await?;
    cluster.assert_members(3, 1).await?;
    cluster.finish().await
}

#[tokio::test]
async fn the_values_reach_valid_objects() -> Result<()> {
    let scratch = Scratch::new("chart")?;
    let script = format!(
        r#"render() {{ '{helm}' template raft-dm '{deploy}/helm/raft-dm' --kube-version 1.25.0 --namespace 7 --set tls.secret=node "$@"; }}
           render --set image.repository=mine/dm,image.tag=9,master.replicas=1,worker.resources.limits.cpu=4 \
               --set worker.storage.size=1Ti,worker.storage.className=fast,worker.spoolLimitMb=1000000,master.nodeSelector.a=b \
               --set worker.passwordSecret=rotated > chart.yaml
           "$('{deploy}/test-tools/python-tool.sh' kubernetes-validate)" --strict -k 1.25 -k 1.37 \
               chart.yaml '{deploy}'/kubernetes/* '{deploy}/samples/migrate-job.yaml'
           render --set serviceMonitor.enabled=true,serviceMonitor.tlsSecret=viewer -s templates/service-monitor.yaml > monitor.yaml
           cat chart.yaml"#,
        helm = cache_dir().join("conda/helm/bin/helm").display(),
        deploy = workspace_dir().join("deploy").display(),
    );
    let output = run_shell(scratch.path(), &script).await?;
    // Two versions of Kubernetes check eight objects twice, and the job with its claim.
    assert_eq!(output.matches(" passed for ").count(), 2 * (8 + 8 + 2), "{output}");
    let single_master = "--initial-cluster=dm-master-0=http://dm-master-0.dm-master:8291\n";
    assert_contains_all(
        &output,
        &["image: mine/dm:9", single_master, "cpu: 4", "1Ti", "\"fast\"", "-mb=1000000"],
    );
    for only_on_workers in ["secretName: \"rotated\"", "mountPath: /etc/raft-dm-passwords"] {
        assert_eq!(output.matches(only_on_workers).count(), 1, "{output}");
    }

    // No user is left for OpenShift to reject. An upgrade with --reuse-values from 0.4.0 lacks the value altogether.
    let contexts = format!(
        r#"count() {{ '{helm}' template raft-dm '{chart}' --kube-version 1.34.0 "$@" | awk '/65532/ {{ n++ }} END {{ print n + 0 }}'; }}
           count --set podSecurityContext.runAsNonRoot=true; count --set podSecurityContext=null"#,
        helm = cache_dir().join("conda/helm/bin/helm").display(),
        chart = workspace_dir().join("deploy/helm/raft-dm").display(),
    );
    assert_eq!(run_shell(scratch.path(), &contexts).await?, "0\n6\n");

    let monitor: Value =
        serde_saphyr::from_str(&std::fs::read_to_string(scratch.path().join("monitor.yaml"))?)?;
    for (index, (port, job)) in [("client", "dm_master"), ("worker", "dm_worker")].into_iter().enumerate() {
        let endpoint = &monitor["spec"]["endpoints"][index];
        let labels = &endpoint["relabelings"];
        let found = json!([
            endpoint["port"],
            labels[0]["replacement"],
            labels[1]["replacement"],
            endpoint["tlsConfig"]["keySecret"]["name"]
        ]);
        assert_eq!(found, json!([port, job, "7", "viewer"]));
    }
    Ok(())
}
