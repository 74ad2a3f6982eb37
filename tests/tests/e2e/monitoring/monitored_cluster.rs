//! A TLS cluster with one worker and two sources, monitored by Prometheus.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use dm_tests::{
    Cluster, ClusterOptions, Database, DatabaseOptions, Disk, Flavor, InstalledPrograms, Scratch, SourceFile,
    bin_dir, wait_until_value,
};
use serde_json::Value as Json;

use super::{TIMEOUT, certificates::Certificates, commands, prometheus::Prometheus};

/// Prometheus has new samples only once per second.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct MonitoredCluster {
    pub prometheus: Prometheus,
    pub cluster: Cluster,
    pub programs: InstalledPrograms,
    /// `s1`, with a relay log, and `s2`.
    pub sources: [Database; 2],
    pub target: Database,
    pub certificates: Certificates,
    /// The disk of the relay log. It is dropped after the processes that use it.
    pub disk: Disk,
    _disk_dir: Scratch,
    /// Names of the alerts that were expected, and have fired.
    pub fired: BTreeSet<String>,
    /// The alerts that are currently firing.
    firing: Vec<Json>,
}

impl MonitoredCluster {
    pub(super) async fn start() -> Result<Self> {
        let start = || Database::start(Flavor::MariaDb, DatabaseOptions::default());
        let (certificates, scratch) = (Certificates::new()?, Scratch::new("relay")?);
        let programs = InstalledPrograms::new(&bin_dir()?)?;
        let options = ClusterOptions {
            masters: 3,
            workers: 1,
            programs: Some(programs.path().to_owned()),
            disks: Some(128),
            certificates: Some(certificates.dir().to_owned()),
            master_args: vec!["--balance-after=0".to_owned()],
            ..ClusterOptions::default()
        };
        let (one, two, target, cluster) =
            tokio::try_join!(start(), start(), start(), Cluster::start_with(options))?;
        let prometheus = Prometheus::start(certificates.dir(), scrape_targets(&cluster))?;
        let relay_dir = scratch.path().join("disk");
        let disk = Disk::mount(&relay_dir, 64)?;
        let mut relayed = SourceFile::new("s1", &one);
        relayed.extra = vec!["enable-relay: true".to_owned(), format!("relay-dir: {}", relay_dir.display())];
        cluster.create_source(&relayed).await?;
        cluster.create_source(&SourceFile::new("s2", &two)).await?;
        let (fired, firing) = Default::default();
        Ok(Self {
            prometheus,
            cluster,
            programs,
            sources: [one, two],
            target,
            certificates,
            disk,
            _disk_dir: scratch,
            fired,
            firing,
        })
    }

    /// Makes Prometheus scrape all members, including workers that were added.
    pub(super) fn scrape_all(&self) -> Result<()> {
        self.prometheus.set_targets(scrape_targets(&self.cluster))
    }

    /// Waits until exactly the `expected` alerts are firing and none is pending. Each is given as its name,
    /// followed by its source or worker if it has one.
    pub(super) async fn wait_for_alerts(&mut self, expected: &[&str]) -> Result<()> {
        let (mut expected, began) = (expected.to_vec(), Instant::now());
        expected.sort_unstable();
        let alerts = wait_until_value(TIMEOUT, format!("the alerts {expected:?}"), async || {
            tokio::time::sleep(POLL_INTERVAL).await;
            let rules = self.prometheus.rules().await?;
            if let Some(broken) = rules.iter().find(|rule| rule["health"] == "err") {
                return Ok(Some(Err(anyhow::anyhow!("a rule cannot be evaluated: {broken}"))));
            }
            let alerts: Vec<Json> =
                rules.iter().filter_map(|r| r["alerts"].as_array()).flatten().cloned().collect();
            let mut seen: Vec<String> = alerts.iter().map(format_alert).collect();
            seen.sort_unstable();
            ensure!(seen == expected && !rules.is_empty(), "the active alerts are {seen:?}");
            Ok(Some(Ok(alerts)))
        });
        self.firing = alerts.await??;
        eprintln!("{expected:?} after {:.1?}", began.elapsed());
        for alert in &self.firing {
            check_annotations(alert)?;
            self.fired.insert(str_or_empty(&alert["labels"]["alertname"]).to_owned());
        }
        Ok(())
    }

    /// Runs the command that contains `word` in the description of the firing alert `name`, and returns
    /// dmctl's output.
    pub(super) async fn follow_advice(&self, name: &str, word: &str) -> Result<String> {
        let alert = self
            .firing
            .iter()
            .find(|alert| alert["labels"]["alertname"] == name)
            .context("the alert is not firing")?;
        let advised = commands::quoted_commands(str_or_empty(&alert["annotations"]["description"]));
        let command = advised
            .iter()
            .find(|c| c.contains(word))
            .with_context(|| format!("{name} does not name {word}"))?;
        // A repair asks for confirmation, and the test has no terminal.
        let command = &command.replace("--repair", "--repair --yes");
        let output = self.cluster.dmctl(&commands::split_words(command)?[1..]).await?;
        ensure!(output.json()?["result"] == true, "{command}: {output:?}");
        Ok(output.stdout)
    }

    /// Waits until `query` returns `expected`.
    pub(super) async fn wait_for_value(&self, query: &str, expected: f64) -> Result<()> {
        wait_until_value(TIMEOUT, format!("{query} = {expected}"), async || {
            tokio::time::sleep(POLL_INTERVAL).await;
            let value = self.prometheus.query_value(query).await?;
            ensure!(value == expected, "the value is {value}");
            Ok(Some(()))
        })
        .await
    }
}

fn scrape_targets(cluster: &Cluster) -> [Vec<String>; 2] {
    [true, false].map(|masters| {
        cluster.names(masters).iter().map(|name| cluster.member(name).unwrap().addr()).collect()
    })
}

fn str_or_empty(value: &Json) -> &str {
    value.as_str().unwrap_or_default()
}

/// Formats an alert as its name, its source or worker, and `(pending)` unless it is firing.
fn format_alert(alert: &Json) -> String {
    let labels = &alert["labels"];
    let pending = (alert["state"] != "firing").then_some("(pending)");
    let subject = labels["source_id"].as_str().or(labels["worker"].as_str());
    [labels["alertname"].as_str(), subject, pending].into_iter().flatten().collect::<Vec<_>>().join(" ")
}

/// Checks that the alert's texts have no empty or unexpanded placeholders, and suggest valid dmctl commands.
fn check_annotations(alert: &Json) -> Result<()> {
    let [summary, description] =
        ["summary", "description"].map(|key| str_or_empty(&alert["annotations"][key]));
    for text in [summary, description] {
        let whole = !text.is_empty() && text == text.trim();
        ensure!(whole && !["  ", "''", "<", "{"].iter().any(|hole| text.contains(hole)), "{alert}");
    }
    let advised = commands::quoted_commands(description);
    ensure!(!advised.is_empty(), "no command in {alert}");
    advised.iter().try_for_each(|command| commands::check_syntax(command))
}
