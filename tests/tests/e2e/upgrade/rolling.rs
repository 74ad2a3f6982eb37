//! Tests rolling upgrades from earlier releases to the current build under write load.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context as _, Result, ensure};
use dm_tests::{
    Authority, ClusterOptions, Fixture, FixtureOptions, InstalledPrograms, Release, Scratch, Workload,
    WorkloadOptions, bin_dir, call_http, check_workload, replace_file, wait_until,
};
use mysql_async::prelude::Queryable as _;
use serde_json::Value as Json;

use crate::operations::wait_for_finding;

const TIMEOUT: Duration = Duration::from_secs(120);
/// Each name is used for a schema, its source and its task.
const NAMES: [&str; 2] = ["one", "two"];

#[derive(Clone, Copy, Debug)]
enum Build {
    Earliest,
    Current,
}

/// A cluster under write load whose programs can be replaced.
struct RollingUpgrade {
    fixture: Fixture,
    installed: InstalledPrograms,
    earliest: PathBuf,
    workloads: Vec<Workload>,
    /// The number of tables that were created in each schema since the tasks started.
    tables: u32,
}

impl RollingUpgrade {
    /// Starts a cluster of the programs in `earliest`, with a task and a workload on each of its two workers.
    async fn start(earliest: PathBuf, options: ClusterOptions) -> Result<Self> {
        let installed = InstalledPrograms::new(&earliest)?;
        let programs = Some(installed.path().to_owned());
        let options = ClusterOptions { masters: 3, workers: 2, programs, ..options };
        let fixture = Fixture::start_with(FixtureOptions::new(options)).await?;
        let mut this = Self { fixture, installed, earliest, workloads: Vec::new(), tables: 0 };
        for (name, worker) in NAMES.into_iter().zip(["w1", "w2"]) {
            let options =
                WorkloadOptions { schema: name.into(), tps: 40, connections: 2, ..Default::default() };
            this.workloads.push(Workload::start(this.fixture.source.opts(), options).await?);
            this.fixture.create_source(name).await?;
            this.move_source(name, worker).await?;
            this.fixture.start_task(name, name, &[name]).await?;
            this.fixture.wait_replicating(TIMEOUT, name, name).await?;
        }
        Ok(this)
    }

    fn install(&self, program: &str, build: Build) -> Result<()> {
        match build {
            Build::Earliest => self.installed.install(program, &self.earliest),
            Build::Current => self.installed.install(program, &bin_dir()?),
        }
    }

    /// Restarts `member` on `build` as the cluster guide describes (SIGTERM, then the same arguments), and
    /// checks that replication continues.
    async fn restart_on_build(&mut self, member: &str, build: Build) -> Result<()> {
        println!("{member} becomes {build:?}");
        let master = self.fixture.cluster.member(member)?.is_master();
        self.fixture.cluster.stop(member).await?;
        self.install(if master { "dm-master" } else { "dm-worker" }, build)?;
        self.fixture.cluster.restart(member)?;
        if master {
            let healthy =
                async || Ok(self.fixture.cluster.http_get(member, "/health", "node").await?.0 == 200);
            wait_until(TIMEOUT, &format!("{member} to be healthy"), healthy).await?;
        }
        self.fixture.cluster.wait_ready().await?;
        self.assert_replicating().await.with_context(|| format!("after {member} became {build:?}"))
    }

    /// Checks that a DDL statement, and rows committed after it, reach the target.
    async fn assert_replicating(&mut self) -> Result<()> {
        self.tables += 1;
        for (name, load) in NAMES.iter().zip(&self.workloads) {
            let table = format!("{name}.step{}", self.tables);
            let (create, insert) = (
                format!("CREATE TABLE {table} (id INT PRIMARY KEY)"),
                format!("INSERT INTO {table} VALUES (1)"),
            );
            self.fixture.source.run(&[&create, &insert]).await?;
            let (committed, sql) = (load.committed(), format!("SELECT COUNT(*) FROM {name}.ledger, {table}"));
            wait_until(TIMEOUT, &format!("new rows of {name} on the target"), async || {
                let count: Option<u64> = self.fixture.target.conn().await?.query_first(&sql).await?;
                Ok(count.unwrap_or_default() > committed)
            })
            .await?;
        }
        Ok(())
    }

    /// Checks that both modifying and read-only commands work with the installed `dmctl`.
    async fn assert_commands_work(&mut self) -> Result<()> {
        for (command, stage) in [("pause-task", "Paused"), ("resume-task", "Running")] {
            self.fixture.cluster.dmctl(&[command, NAMES[0]]).await?.success()?;
            self.fixture.cluster.wait_subtask(TIMEOUT, (NAMES[0], NAMES[0]), (stage, "Sync")).await?;
        }
        for args in [&["audit"][..], &["config", "task", NAMES[0]], &["operate-source", "show"]] {
            let response = self.fixture.cluster.dmctl(args).await?.success()?;
            ensure!(response.to_string().contains(NAMES[0]), "{args:?}: {response}");
        }
        self.assert_replicating().await
    }

    /// Checks that the current `dmctl` refuses a diff of the second task with `advice`, then installs the earliest.
    async fn assert_diff_refused(&mut self, advice: &str) -> Result<()> {
        self.install("dmctl", Build::Current)?;
        let leader = self.fixture.cluster.leader().await?;
        let output = self.fixture.cluster.dmctl_at(&leader, &["diff", NAMES[1]]).await?;
        ensure!(output.code == 2 && output.stdout.contains(advice), "{output:?}");
        self.install("dmctl", Build::Earliest)
    }

    async fn move_source(&self, source: &str, worker: &str) -> Result<()> {
        if self.fixture.cluster.bound_worker(source).await?.as_deref() != Some(worker) {
            self.fixture.cluster.dmctl(&["transfer-source", source, worker]).await?.success()?;
        }
        let bound = async || Ok(self.fixture.cluster.bound_worker(source).await?.as_deref() == Some(worker));
        wait_until(TIMEOUT, &format!("{worker} to serve {source}"), bound).await
    }

    /// Evicts the other masters until `master` is the leader.
    async fn transfer_leadership(&self, master: &str) -> Result<()> {
        let others: Vec<String> =
            self.fixture.cluster.names(true).into_iter().filter(|m| m != master).collect();
        for verb in ["evict", "cancel-evict"] {
            for other in &others {
                self.fixture.cluster.dmctl_at(other, &["operate-leader", verb]).await?.success()?;
            }
            let leads = async || Ok(self.fixture.cluster.leader().await? == master);
            wait_until(TIMEOUT, &format!("{master} to lead"), leads).await?;
        }
        Ok(())
    }

    async fn cluster_version(&self, master: &str) -> Result<u64> {
        let (_, status) =
            call_http(&self.fixture.cluster.member(master)?.addr(), "GET", "/status", &Json::Null).await?;
        status["cluster_version"].as_u64().with_context(|| format!("no version in {status}"))
    }

    /// Upgrades one member at a time, and checks each mix of versions and when a rollback is possible.
    async fn upgrade(&mut self) -> Result<()> {
        // From here on, a worker of each build serves a source, whichever build leads.
        self.restart_on_build("w1", Build::Current).await?;
        self.move_source("one", "w1").await?;
        self.move_source("two", "w2").await?;
        self.install("dmctl", Build::Current)?;
        self.assert_commands_work()
            .await
            .context("the current dmctl and worker with the earliest masters")?;
        self.assert_diff_refused("upgrade all masters and workers").await?;

        let leader = self.fixture.cluster.leader().await?;
        let followers: Vec<String> =
            self.fixture.cluster.names(true).into_iter().filter(|m| *m != leader).collect();
        let first = &followers[0];
        self.restart_on_build(first, Build::Current).await?;
        self.transfer_leadership(first).await?;
        self.assert_commands_work().await.context("the current leader with the earliest followers")?;
        self.assert_diff_refused("Upgrade all masters").await?;
        // A rollback is still possible, even after the current build has written entries as the leader.
        self.restart_on_build(first, Build::Earliest).await?;
        for master in [first, &followers[1], &leader] {
            ensure!(self.cluster_version(master).await? == Release::V0_1.cluster_version);
            self.restart_on_build(master, Build::Current).await?;
        }
        let raised = async || Ok(self.cluster_version(first).await? == dm_state::CLUSTER_VERSION);
        wait_until(TIMEOUT, "the current cluster version", raised).await?;
        self.assert_commands_work()
            .await
            .context("the earliest dmctl and worker with the current masters")?;
        self.move_source("two", "w2").await?;
        self.assert_diff_refused("Upgrade the worker").await?;
        self.restart_on_build("w2", Build::Current).await?;

        // With the cluster version raised, a rollback fails without causing damage.
        self.fixture.cluster.stop(first).await?;
        self.install("dm-master", Build::Earliest)?;
        self.fixture.cluster.restart(first)?;
        let member = self.fixture.cluster.member_mut(first)?;
        wait_until(TIMEOUT, "the earliest master to exit", || {
            std::future::ready(member.exit_status().map(|e| e.is_some()))
        })
        .await?;
        let message = member.log_tail(1);
        ensure!(
            message.contains("run the version that the other masters run") && !message.contains("wipe"),
            "{message}"
        );
        self.install("dm-master", Build::Current)?;
        self.fixture.cluster.restart(first)?;
        self.fixture.cluster.wait_ready().await?;
        self.assert_replicating().await?;

        self.assert_unharmed().await
    }

    /// Upgrades the masters first, and changes the state with each mix of versions. With `lost_certificate`, it also
    /// tries to revoke that file's key with each mix.
    async fn upgrade_masters_first(&mut self, lost_certificate: Option<&str>) -> Result<()> {
        for member in ["m1", "m2", "m3", "w1", "w2"] {
            self.restart_on_build(member, Build::Current).await?;
            self.assert_commands_work().await?;
            self.transfer_leadership(if member == "w1" { "m2" } else { "m1" }).await?;
            if let Some(file) = lost_certificate {
                self.install("dmctl", Build::Current)?;
                self.check_revocation(member, file)
                    .await
                    .with_context(|| format!("after {member} was upgraded"))?;
                self.install("dmctl", Build::Earliest)?;
            }
        }
        self.assert_unharmed().await
    }

    /// Checks what becomes of a revocation of the viewer `eve` when the members up to `upgraded` run the current build.
    async fn check_revocation(&self, upgraded: &str, file: &str) -> Result<()> {
        const OLD_WORKER: &str = "The worker w2 runs an earlier version, and accepts revoked keys";
        let cluster = &self.fixture.cluster;
        let revoke = ["cluster", "revoke", file];
        let accepting = async || {
            let mut accepting = Vec::new();
            for member in ["m1", "m2", "m3", "w1", "w2"] {
                match cluster.http_get(member, "/status", "eve").await? {
                    (200, _) => accepting.push(member),
                    (_, body) => ensure!(body.contains("code=51200"), "{member}: {body}"),
                }
            }
            Ok::<_, anyhow::Error>(accepting)
        };

        match upgraded {
            // The current build leads, and m3 still runs the earlier one.
            "m1" | "m2" => {
                let forwarded = [cluster.tls_args("eve"), vec!["list-member".to_owned()]].concat();
                cluster.dmctl_via_bare(&["m3"], &forwarded).await?.success()?;
                for master in ["m1", "m3"] {
                    let output = cluster.dmctl_at(master, &revoke).await?;
                    ensure!(output.code == 1 && output.stderr.contains("Upgrade all masters"), "{output:?}");
                }
                ensure!(accepting().await?.len() == 5);
            }
            "m3" => {
                let revoked = async || Ok(cluster.dmctl(&revoke).await?.stdout.contains(OLD_WORKER));
                wait_until(TIMEOUT, "the revocation", revoked).await?;
                ensure!(accepting().await? == ["w1", "w2"]);
            }
            "w1" => {
                wait_until(TIMEOUT, "w1 to reject the key", async || Ok(accepting().await? == ["w2"]))
                    .await?;
                wait_for_finding(cluster, "revocations-differ", "revoked keys: worker w2").await?;
            }
            _ => {
                wait_until(TIMEOUT, "w2 to reject the key", async || Ok(accepting().await?.is_empty()))
                    .await?
            }
        }
        Ok(())
    }

    /// Checks that the masters have equal states, that none has raised an alarm, and that every row has arrived.
    async fn assert_unharmed(&mut self) -> Result<()> {
        self.fixture.cluster.wait_equal_states(TIMEOUT).await?;
        ensure!(self.fixture.cluster.count_alarms()? == 0, "the upgrade has raised an alarm");
        for load in self.workloads.drain(..) {
            load.stop().await?;
        }
        self.fixture.wait_equal(TIMEOUT, &NAMES).await?;
        for name in NAMES {
            let violations = check_workload(self.fixture.target.opts(), name).await?;
            ensure!(violations.is_empty(), "{name}: {violations:?}");
        }
        Ok(())
    }
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn a_cluster_of_the_earliest_release_is_upgraded_under_load() -> Result<()> {
        let mut rolling = RollingUpgrade::start(Release::V0_1.programs()?, ClusterOptions::default()).await?;
        let outcome = rolling.upgrade().await;
        rolling.fixture.cluster.attach_logs(outcome)
    }

    #[tokio::test]
    async fn a_cluster_of_release_0_3_is_upgraded_without_an_alarm() -> Result<()> {
        let mut rolling = RollingUpgrade::start(Release::V0_3.programs()?, ClusterOptions::default()).await?;
        let outcome = rolling.upgrade_masters_first(None).await;
        rolling.fixture.cluster.attach_logs(outcome)
    }

    /// This cluster has TLS and roles, and can revoke a key once its masters are upgraded.
    #[tokio::test]
    async fn a_cluster_of_release_0_4_is_upgraded_without_an_alarm() -> Result<()> {
        let certificates = Scratch::new("certificates")?;
        let dir = certificates.path();
        let ca = Authority::new("ca")?;
        replace_file(&dir.join("ca.pem"), &ca.pem)?;
        ca.write_node_certificate(dir, "node", "dm")?;
        ca.write_client_certificate(dir, "eve")?;
        replace_file(&dir.join("roles.toml"), "cert-allowed-cn = ['dm']\nroles.viewer = ['eve']\n")?;
        let args = vec![format!("--config={}", dir.join("roles.toml").display())];
        let options = ClusterOptions {
            certificates: Some(dir.to_owned()),
            master_args: args.clone(),
            worker_args: args,
            ..ClusterOptions::default()
        };

        let mut rolling = RollingUpgrade::start(Release::V0_4.programs()?, options).await?;
        let outcome = rolling.upgrade_masters_first(Some(&dir.join("eve.pem").to_string_lossy())).await;
        rolling.fixture.cluster.attach_logs(outcome)
    }
}
