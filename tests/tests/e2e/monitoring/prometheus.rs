//! Runs a real Prometheus with the files of deploy/monitoring, changing only their addresses and durations.

use std::{
    fmt::Write as _,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use dm_tests::{ChildProcess, Program, free_port, replace_file};
use rustix::process::Signal;
use serde_json::Value as Json;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::{read_repo_file, repo_path};

/// The duration that replaces every range in a query. It covers three samples.
pub(super) const RANGE: &str = "3s";

pub(super) struct Prometheus {
    process: ChildProcess,
    config: PathBuf,
    addr: String,
}

/// Checks that `promtool` accepts the unmodified sample configuration and its rules.
pub(super) fn check_files() -> Result<()> {
    let config = repo_path("deploy/monitoring/prometheus.yml");
    let output = Command::new("promtool").args(["check", "config", "--lint-fatal"]).arg(config).output()?;
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success() && text.contains("rules found"), "{text}");
    Ok(())
}

impl Prometheus {
    /// Starts Prometheus in `dir`, which holds the certificates. `targets` has the addresses of the masters
    /// and of the workers.
    pub(super) fn start(dir: &Path, targets: [Vec<String>; 2]) -> Result<Self> {
        let (config, addr) = (dir.join("prometheus.yml"), format!("127.0.0.1:{}", free_port()));
        std::fs::write(dir.join("alerts.yml"), accelerated_rules())?;
        std::fs::write(&config, test_configuration(targets)?)?;
        let program = Program::new("prometheus")
            .arg(format!("--config.file={}", config.display()))
            .arg(format!("--storage.tsdb.path={}", dir.join("samples").display()))
            .arg(format!("--web.listen-address={addr}"))
            .output_to(dir.join("prometheus.log"));
        Ok(Self { process: program.start()?, config, addr })
    }

    /// Replaces the addresses of the scraped masters and workers.
    pub(super) fn set_targets(&self, targets: [Vec<String>; 2]) -> Result<()> {
        replace_file(&self.config, &test_configuration(targets)?)?;
        self.process.signal(Signal::HUP)
    }

    /// Returns the alerting rules, each with its `health` and its `alerts`.
    pub(super) async fn rules(&self) -> Result<Vec<Json>> {
        let data = self.get("rules").await?;
        let groups = data["groups"].as_array().context("no groups")?;
        Ok(groups.iter().filter_map(|group| group["rules"].as_array()).flatten().cloned().collect())
    }

    /// Returns the value of an instant query that has one result.
    pub(super) async fn query_value(&self, query: &str) -> Result<f64> {
        let data = self.get(&format!("query?query={}", percent_encode(query))).await?;
        Ok(data["result"][0]["value"][1].as_str().with_context(|| format!("{query}: {data}"))?.parse()?)
    }

    /// Returns the series of a range query between two Unix times, with a step of one second.
    pub(super) async fn query_range(&self, query: &str, (start, end): (u64, u64)) -> Result<Vec<Json>> {
        let data = self
            .get(&format!("query_range?query={}&start={start}&end={end}&step=1", percent_encode(query)))
            .await?;
        data["result"].as_array().cloned().context("no result")
    }

    async fn get(&self, call: &str) -> Result<Json> {
        let mut stream = TcpStream::connect(&self.addr).await?;
        // HTTP/1.0 avoids a chunked response.
        stream.write_all(format!("GET /api/v1/{call} HTTP/1.0\r\n\r\n").as_bytes()).await?;
        let mut text = String::new();
        stream.read_to_string(&mut text).await?;
        let body = text.split_once("\r\n\r\n").context("the response is truncated")?.1;
        let mut response: Json = serde_json::from_str(body).with_context(|| body.to_owned())?;
        ensure!(response["status"] == "success", "{response}");
        Ok(response["data"].take())
    }
}

fn percent_encode(text: &str) -> String {
    text.bytes().fold(String::new(), |mut all, byte| {
        write!(all, "%{byte:02x}").unwrap();
        all
    })
}

/// Returns the sample configuration with TLS enabled, intervals of one second and the addresses `targets`.
fn test_configuration(targets: [Vec<String>; 2]) -> Result<String> {
    let (mut targets, mut text) = (targets.into_iter(), String::new());
    for line in read_repo_file("deploy/monitoring/prometheus.yml").lines() {
        let line = match line.split_once("targets:") {
            Some((before, _)) => format!("{before}targets: {:?}", targets.next().context("a third job")?),
            None => line
                .replace("15s", "1s")
                .replace("# scheme:", "scheme:")
                .replace("# tls_config:", "tls_config:"),
        };
        writeln!(text, "{line}")?;
    }
    ensure!(targets.next().is_none(), "the sample lacks a job");
    Ok(text)
}

/// Returns the alerting rules with every `for` set to one second, and every range and offset to [`RANGE`].
/// The thresholds are unchanged.
fn accelerated_rules() -> String {
    let quick = |line: &str| match line.split_once(" for: ") {
        Some((indent, _)) if indent.trim().is_empty() => format!("{indent} for: 1s\n"),
        _ => {
            let line = line.replace("offset 10m", &format!("offset {RANGE}"));
            let pieces = line.split('[').map(|piece| match piece.split_once("m]") {
                Some((minutes, rest)) if minutes.parse::<u32>().is_ok() => format!("{RANGE}]{rest}"),
                _ => piece.to_owned(),
            });
            pieces.collect::<Vec<_>>().join("[") + "\n"
        }
    };
    read_repo_file("deploy/monitoring/alerts.yml").lines().map(quick).collect()
}
