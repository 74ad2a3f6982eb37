//! Runs the `dm-chaos attack` command against a test cluster.
use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use dm_chaos::{
    deployment::{Deployment, SOURCE, TASK},
    probe::create_table,
};
use dm_tests::{
    Authority, ChildProcess, Cluster, ClusterOptions, DatabaseOptions, Link, Network, Program, Scratch,
    pairs, replace_file, wait_until,
};
use serde_json::Value as Json;

use crate::fixture::{WAIT_TIMEOUT, dm_chaos};

const SCHEMA: &str = "dm_chaos";
/// Runs each fault once, and allows for a slow machine.
const EACH_ONCE: &[&str] = &["--minutes=0", "--each-once", "--failover-timeout=90"];
/// Runs each fault once, if no successor is expected.
const EACH_ONCE_BRIEFLY: &[&str] = &["--minutes=0", "--each-once", "--failover-timeout=8"];

/// Starts a cluster with a task that migrates the test schema. Each member's pid is in `NAME.pid`.
async fn deploy(cluster: ClusterOptions) -> Result<Deployment> {
    let deployment =
        Deployment::start_cluster(pairs::MARIADB_TO_MARIADB, cluster, DatabaseOptions::default()).await?;
    // A pattern that matches no table yet is a warning.
    deployment.source.run(&[&format!("CREATE DATABASE {SCHEMA}")]).await?;
    let mut conn = deployment.source.conn().await?;
    create_table(&mut conn, SCHEMA).await?;
    conn.disconnect().await?;
    deployment.start_task(&[SCHEMA]).await?;
    deployment.wait_syncing(WAIT_TIMEOUT).await?;
    write_pids(&deployment.cluster)?;
    Ok(deployment)
}

fn write_pids(cluster: &Cluster) -> Result<()> {
    for name in [cluster.names(true), cluster.names(false)].concat() {
        cluster.write(&format!("{name}.pid"), &cluster.member(&name)?.pid()?.to_string())?;
    }
    Ok(())
}

/// Returns the line of a fault that sends `signal` to the members with these roles, such as `LEADER`.
fn signal_line(cluster: &Cluster, fault: &str, signal: &str, roles: &[&str]) -> String {
    let pids = roles.iter().map(|role| format!(" $(cat {}/$DM_{role}.pid)", cluster.dir().display()));
    format!("{fault} = 'kill -{signal}{}'\n", String::from_iter(pids))
}

/// Returns the sections of faults that freeze the members with these roles until they are healed.
fn freezes(cluster: &Cluster, faults: &[(&str, &[&str])]) -> String {
    let lines = |signal| {
        String::from_iter(faults.iter().map(|(name, roles)| signal_line(cluster, name, signal, roles)))
    };
    format!("[faults]\n{}[heal]\n{}", lines("STOP"), lines("CONT"))
}

/// Returns the keys for the connection to the masters. `address_key` differs between a profile and the attack's file.
fn connection_keys(cluster: &Cluster, address_key: &str) -> String {
    let keys: String = (cluster.tls_args("ada").iter())
        .filter_map(|word| word.strip_prefix("--")?.split_once('='))
        .map(|(key, file)| format!("{key} = '{file}'\n"))
        .collect();
    format!("{keys}{address_key} = '{}'\n", cluster.master_addrs())
}

/// Writes a file for `dm-chaos attack` that begins with `keys`, and has `commands` as its fault sections.
fn write_plan(deployment: &Deployment, name: &str, keys: &str, commands: &str) -> Result<PathBuf> {
    let plan = format!(
        "{keys}task = '{TASK}'\ntarget = '{}'\n[[sources]]\nid = '{SOURCE}'\nurl = '{}'\nschema = '{SCHEMA}'\n{commands}",
        deployment.target.url(),
        deployment.source.url()
    );
    deployment.cluster.write(&format!("{name}.toml"), &plan)
}

/// A running `dm-chaos attack`.
struct Attack {
    process: ChildProcess,
    plan: PathBuf,
    password: &'static str,
}

/// The output and the report of an attack.
struct Finished {
    text: String,
    report: Json,
    page: String,
}

impl Attack {
    fn start(deployment: &Deployment, plan: PathBuf, args: &[&str], profile: &Path) -> Result<Self> {
        let process = Program::new(dm_chaos())
            .arg("attack")
            .arg(&plan)
            .args(["--seed=1", "--tps=20", "--out"])
            .arg(plan.with_extension("report"))
            .args(args)
            .env("DM_PROFILE", profile)
            .output_to(plan.with_extension("printed"))
            .start()?;
        Ok(Self { process, plan, password: deployment.source.password() })
    }

    /// Starts an attack whose file names the masters, so that it must ignore the profile.
    fn with_commands(deployment: &Deployment, name: &str, commands: &str, args: &[&str]) -> Result<Self> {
        let plan = write_plan(deployment, name, &connection_keys(&deployment.cluster, "masters"), commands)?;
        Self::start(deployment, plan, args, Path::new("/nonexistent/profile.toml"))
    }

    fn printed(&self) -> Result<String> {
        Ok(std::fs::read_to_string(self.plan.with_extension("printed"))?)
    }

    async fn wait_for_output(&self, expected: &str) -> Result<()> {
        let printed =
            wait_until(2 * WAIT_TIMEOUT, expected, || async { Ok(self.printed()?.contains(expected)) }).await;
        printed.context(self.printed()?)
    }

    /// Waits for the exit, and checks that the exit code, the last line and both reports have `verdict`.
    async fn expect(mut self, verdict: &str, expected_texts: &[&str]) -> Result<Finished> {
        let ended = self.process.wait_for_exit(4 * WAIT_TIMEOUT).await;
        let text = self.printed()?;
        println!("{text}");
        ensure!(ended?.code() == Some(i32::from(verdict == "FAILED")), "wrong exit code: {text}");
        ensure!(text.lines().last().is_some_and(|line| line.starts_with(verdict)), "{text}");
        for expected in expected_texts {
            ensure!(text.contains(expected), "no `{expected}`: {text}");
        }

        let out = self.plan.with_extension("report");
        let json = std::fs::read_to_string(out.join("report.json"))?;
        let page = std::fs::read_to_string(out.join("report.html"))?;
        ensure!(
            ![&text, &json, &page].iter().any(|output| output.contains(self.password)),
            "a password is shown"
        );
        let report: Json = serde_json::from_str(&json)?;
        ensure!(report["verdict"] == verdict, "report.json says {}", report["verdict"]);
        let banner = format!("'verdict {}'><h2><strong>{verdict}</strong>", verdict.to_lowercase());
        ensure!(page.contains(&banner), "the page has another verdict: {page}");
        Ok(Finished { text, report, page })
    }
}

/// A firewall separates the followers, so that they cannot replace the leader.
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_cannot_replace_its_leader_is_never_ok() -> Result<()> {
    let network = Arc::new(Network::start(3, 0).await?);
    let options =
        ClusterOptions { masters: 3, workers: 2, network: Some(network.clone()), ..Default::default() };
    let mut deployment = deploy(options).await?;
    let separate_followers = async |cluster: &Cluster| {
        let leader = cluster.leader().await?;
        let followers = Vec::from_iter(network.others(&leader).filter(|name| name.starts_with('m')));
        network.set_both(followers[0], followers[1], Link::CUT)?;
        anyhow::Ok(leader.clone())
    };
    let commands =
        format!("[faults]\n{}", signal_line(&deployment.cluster, "kill-leader", "KILL", &["LEADER"]));

    // Like systemd, the test restarts the killed master after its `RestartSec`.
    let leader = separate_followers(&deployment.cluster).await?;
    let attack = Attack::with_commands(&deployment, "restarted", &commands, EACH_ONCE)?;
    attack.wait_for_output("effect: ").await?;
    tokio::time::sleep(Duration::from_secs(2)).await;
    deployment.cluster.restart(&leader)?;
    attack.wait_for_output("healed: kill-leader").await?;
    network.heal();
    let returned =
        format!("UNCONFIRMED: kill-leader, in 1 of 1 attempts: the leader {leader} responded again");
    let finished = attack.expect("UNCONFIRMED", &[&returned]).await?;
    ensure!(finished.report["not_checked"].to_string().contains("a successor leads"), "{}", finished.report);

    // Now only the command in [heal] starts the master.
    write_pids(&deployment.cluster)?;
    let leader = separate_followers(&deployment.cluster).await?;
    let commands = format!("{commands}[heal]\nkill-leader = 'echo start $DM_LEADER'\n");
    let attack = Attack::with_commands(&deployment, "separated", &commands, EACH_ONCE_BRIEFLY)?;
    attack.wait_for_output(&format!("start {leader}")).await?;
    deployment.cluster.restart(&leader)?;
    network.heal();
    let failure =
        format!("FOUND: kill-leader: no master replaced the leader {leader} within 8 s, although a majority");
    let finished = attack.expect("FAILED", &[&failure, "Nothing was lost"]).await?;
    ensure!(finished.report["properties"].to_string().contains("a successor leads"), "{}", finished.report);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_without_spares_gets_warnings_and_fails() -> Result<()> {
    let deployment = deploy(ClusterOptions { masters: 1, workers: 1, ..Default::default() }).await?;
    let warnings = ["WARNING: the cluster has no spare master", "WARNING: the cluster has no spare worker"];

    let commands = freezes(&deployment.cluster, &[("freeze-owner", &["OWNER"])]);
    let attack = Attack::with_commands(&deployment, "no-spare", &commands, EACH_ONCE_BRIEFLY)?;
    let failure = "FOUND: freeze-owner: no other worker delivered rows";
    // The comparison succeeds only if the failed fault was healed.
    let finished = attack.expect("FAILED", &[warnings[0], warnings[1], failure, "Nothing was lost"]).await?;
    ensure!(finished.page.contains("no spare worker") && finished.page.contains("during freeze-owner"));

    // The time ends before the faults have run.
    let commands = "[faults]\nfirst = 'true'\n'<img src=x>' = 'true'\n";
    let attack = Attack::with_commands(&deployment, "short", commands, &["--minutes=0"])?;
    let finished = attack.expect("UNCONFIRMED", &["UNCONFIRMED: <img src=x>, first never ran"]).await?;
    ensure!(
        finished.page.contains("&lt;img src=x&gt;") && !finished.page.contains("<img"),
        "{}",
        finished.page
    );
    Ok(())
}

mod extended {
    use super::*;

    /// The masters in this test require client certificates.
    #[tokio::test(flavor = "multi_thread")]
    async fn a_users_own_cluster_is_attacked() -> Result<()> {
        let (authority, certificates) = (Authority::new("ours")?, Scratch::new("certificates")?);
        replace_file(&certificates.path().join("ca.pem"), &authority.pem)?;
        authority.write_node_certificate(certificates.path(), "node", "dm")?;
        authority.write_client_certificate(certificates.path(), "ada")?;
        let certificates = Some(certificates.path().to_owned());
        let cluster = ClusterOptions { masters: 3, workers: 2, certificates, ..ClusterOptions::default() };
        let deployment = deploy(cluster).await?;
        let cluster = &deployment.cluster;

        // This file names no masters, so the addresses and the certificates come from the profile.
        let profile = cluster.write("profile.toml", &connection_keys(cluster, "master-addr"))?;
        let faults: [(&str, &[&str]); 4] = [
            ("freeze-leader", &["LEADER"]),
            ("freeze-owner", &["OWNER"]),
            ("freeze-follower", &["FOLLOWER"]),
            ("freeze-majority", &["LEADER", "FOLLOWER"]),
        ];
        let plan = write_plan(&deployment, "healthy", "", &freezes(cluster, &faults))?;
        let expected = [
            "confirmed: ",
            "from injection",
            "responses are linearizable",
            "all members return",
            "a successor leads while the leader is down",
            "a successor delivers rows while a worker is down",
            "the fault took 2 of 3 masters away",
        ];
        let attack = Attack::start(&deployment, plan, EACH_ONCE, &profile)?;
        let Finished { text, report, page } = attack.expect("OK", &expected).await?;
        ensure!(!text.contains("WARNING"), "{text}");
        ensure!(
            report["injected"].as_array().map(Vec::len) == Some(faults.len()),
            "a fault was repeated: {text}"
        );
        ensure!(
            !cluster.dmctl(&["audit"]).await?.stdout.contains("dm-chaos"),
            "the probes fill the audit log"
        );
        let events = report["events"].to_string();
        ensure!(
            events.contains("is reported as the leader") || events.contains("is offline"),
            "the report has no member event"
        );
        let components = report["inventory"]["components"].as_array().context("no components")?;
        ensure!(
            components.len() == 7 && components.iter().all(|c| c["version"].is_string()),
            "{components:#?}"
        );
        let cluster_id = report["inventory"]["cluster_id"].as_str().context("no cluster id")?;
        for expected in
            [cluster_id, " UTC", "MariaDB", "Not checked", "seconds since the start", "class=legend"]
        {
            ensure!(!expected.is_empty() && page.contains(expected), "the page lacks `{expected}`");
        }

        // The user expects no successor.
        let keys = format!("outages = ['freeze-leader']\n{}", connection_keys(cluster, "masters"));
        let plan = write_plan(&deployment, "outage", &keys, &freezes(cluster, &faults[..1]))?;
        Attack::start(&deployment, plan, EACH_ONCE, &profile)?.expect("OK", &["listed in `outages`"]).await?;

        let harmless =
            Attack::with_commands(&deployment, "harmless", "[faults]\nkill-leader = 'true'\n", EACH_ONCE)?;
        harmless.expect("FAILED", &["UNCONFIRMED: kill-leader"]).await?;

        let impatient = [EACH_ONCE, &["--patience=10"]].concat();
        let commands =
            format!("[faults]\n{}", signal_line(cluster, "freeze-follower", "STOP", &["FOLLOWER"]));
        let unhealed = Attack::with_commands(&deployment, "unhealed", &commands, &impatient)?;
        let text = unhealed.expect("FAILED", &["has not ended"]).await?.text;
        ensure!(!text.contains("recovered"), "{text}");
        cluster.names(true).iter().try_for_each(|name| cluster.thaw(name))?;

        // The reader of the output exits during a fault, and the program is then asked to exit too.
        let healed = cluster.dir().join("healed");
        let commands = format!(
            "[faults]\nend = 'while kill -0 $(cat {0}/reader.pid); do sleep 0.1; done; kill -TERM $PPID'\n[heal]\nend = 'touch {1}'\n",
            cluster.dir().display(),
            healed.display()
        );
        let script =
            r#""$0" attack "$1" --minutes 60 | sh -c 'echo $$ > reader.pid; exec grep -q " s  end"'"#;
        Program::new("env")
            .arg("--chdir")
            .arg(cluster.dir())
            .args(["sh", "-c", script])
            .arg(dm_chaos())
            .arg(write_plan(&deployment, "ended", &connection_keys(cluster, "masters"), &commands)?)
            .output_to(cluster.dir().join("ended"))
            .start()?
            .wait_for_exit(WAIT_TIMEOUT)
            .await?;
        ensure!(healed.exists() && cluster.dir().join("chaos-report/report.json").exists());

        // The ledger check must detect a row that is deleted from the target.
        let lose = format!(
            "[faults]\nlose-a-row = '''mariadb --no-defaults --protocol=tcp -h127.0.0.1 -P{} -uroot -p{} -e 'DELETE FROM \
             {SCHEMA}.ledger ORDER BY writer, serial LIMIT 1' '''\n",
            deployment.target.port(),
            deployment.target.password()
        );
        let broken = Attack::with_commands(&deployment, "broken", &lose, &impatient)?;
        broken.expect("FAILED", &["on the target: writer", "The target lacks 1 row of the source"]).await?;
        Ok(())
    }
}
