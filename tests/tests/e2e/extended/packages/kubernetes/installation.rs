//! An installation on Kubernetes whose task replicates an application's writes.
use std::{
    fs,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use dm_tests::{
    Database, DatabaseOptions, Server, Workload, WorkloadOptions, compare_databases, start_source_and_target,
    wait_until,
};
use mysql_async::prelude::Queryable as _;

use super::node::{DNS_CACHE, Node};
use crate::{extended::packages::page::commands_under, install::TIMEOUT};

/// Waits for pending deletions. `kubectl delete` itself can wait for ever if a pod of the same name has appeared.
pub(super) const WAIT_FOR_DELETIONS: &str =
    "while kubectl get pods,pvc -o yaml | grep deletionTimestamp; do sleep 0.5; done";
/// Waits for every pod and every member.
pub(super) const CONVERGE: &str = "kubectl rollout status --timeout 4m statefulset/dm-master statefulset/dm-worker \
    && kubectl exec service/raft-dm -- dmctl cluster status --wait";
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);

/// Returns the block of commands with this index under a heading of the guide.
pub(super) fn guide(heading: &str, index: usize) -> String {
    commands_under("docs/guides/kubernetes.md", heading).remove(index)
}

pub(super) struct Installation {
    pub node: Node,
    workload: Workload,
    pub source: Database,
    pub target: Database,
}

impl Installation {
    /// Starts Kubernetes and the servers, runs the script `install`, and starts the task `chaos`.
    pub(super) async fn start(install: &str) -> Result<Self> {
        let options = DatabaseOptions { gtid: true, ..DatabaseOptions::default() };
        // Pods reach the socket file through TCP, so the two sides of caching_sha2_password would disagree about encryption.
        let source_options = options.clone().line("default_authentication_plugin=mysql_native_password");
        let (source, target) =
            start_source_and_target((Server::MySql80, source_options), (Server::MariaDb, options)).await?;
        for server in [&source, &target] {
            // The samples use these accounts.
            for user in ["dm", "chaos"] {
                server.create_user(user, "PASSWORD", "ALL").await?;
            }
        }
        let node = Node::start(&source, &target).await?;
        node.run(&format!("{}\n{install}", guide("Secrets", 0))).await?;

        // Without a key, a transaction that is applied twice leaves a further row.
        let options =
            WorkloadOptions { tps: 20, connections: 1, keyless: true, ..WorkloadOptions::default() };
        let workload = Workload::start(source.opts(), options).await?;
        let account = "port: 3306, user: dm, password: PASSWORD";
        let source_file =
            format!("source-id: shop-1\nenable-gtid: true\nfrom: {{host: source-db, {account}}}\n");
        let task_file = format!(
            "name: chaos\ntask-mode: all\ntarget-database: {{host: target-db, {account}}}\n\
             mysql-instances: [{{source-id: shop-1, block-allow-list: a}}]\nblock-allow-list: {{a: {{do-dbs: [work, dm_chaos]}}}}\n"
        );
        for (command, file) in [("operate-source create", source_file), ("start-task", task_file)] {
            fs::write(node.work_dir().join("input.yaml"), file)?;
            node.run(&format!(
                "kubectl exec -i service/raft-dm -- dmctl --exit-code {command} /dev/stdin < input.yaml"
            ))
            .await?;
        }
        let installation = Self { node, workload, source, target };
        installation.wait_for_new_rows().await?;
        Ok(installation)
    }

    /// Runs a planned operation, during which replication must never wait for DNS.
    pub(super) async fn operate(&self, label: &str, script: &str) -> Result<()> {
        let pause = self.disturb(label, script).await?;
        ensure!(pause < DNS_CACHE / 6, "{label} has paused replication for {pause:?}");
        Ok(())
    }

    /// Runs a script, and waits until the cluster is complete and replicates. Prints and returns the longest pause.
    pub(super) async fn disturb(&self, label: &str, script: &str) -> Result<Duration> {
        let started = Instant::now();
        let mut pause = Duration::ZERO;
        let disturbance = async {
            self.node.run(script).await?;
            self.node.run(WAIT_FOR_DELETIONS).await?;
            // The status of a StatefulSet follows the deletion of its pods with a delay.
            self.node.retry(CONVERGE).await?;
            self.wait_for_new_rows().await
        };
        tokio::select! {
            outcome = disturbance => outcome.context(label.to_owned())?,
            outcome = self.measure_pause(&mut pause) => outcome?,
        }
        println!(
            "{label}: complete after {:.0?}, longest pause of replication {pause:.2?}",
            started.elapsed()
        );
        Ok(pause)
    }

    /// Keeps `longest` at the longest time without a new row on the target. Returns only with an error.
    async fn measure_pause(&self, longest: &mut Duration) -> Result<()> {
        let mut target = self.target.conn().await?;
        let mut last_count = 0;
        let mut last_change = Instant::now();
        loop {
            let count = count_rows(&mut target).await?;
            *longest = last_change.elapsed().max(*longest);
            if count != last_count {
                last_count = count;
                last_change = Instant::now();
            }
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    }

    async fn wait_for_new_rows(&self) -> Result<()> {
        let written = count_rows(&mut self.source.conn().await?).await?;
        wait_until(TIMEOUT, "new rows on the target", async || {
            Ok(count_rows(&mut self.target.conn().await?).await? > written)
        })
        .await
    }

    /// Checks the numbers of members, and that all masters vote.
    pub(super) async fn assert_members(&self, masters: usize, workers: usize) -> Result<()> {
        let status = self.node.run("kubectl exec service/raft-dm -- dmctl cluster status").await?;
        let status: serde_json::Value = serde_json::from_str(&status)?;
        let counts = ["masters", "workers"].map(|kind| status[kind].as_array().map_or(0, Vec::len));
        ensure!(counts == [masters, workers] && status["failureTolerance"] == masters / 2, "{status}");
        Ok(())
    }

    /// Stops the application, and compares all rows.
    pub(super) async fn finish(self) -> Result<()> {
        self.workload.stop().await?;
        wait_until(TIMEOUT, "equal rows", async || {
            let diff = compare_databases(&self.source, &self.target, &["work"]).await?;
            ensure!(diff.is_equal(), "{diff}");
            Ok(diff.rows_compared > 0)
        })
        .await
    }
}

async fn count_rows(server: &mut mysql_async::Conn) -> Result<u64> {
    server.query_first("SELECT COUNT(*) FROM work.ledger").await?.context("no count")
}
