//! The servers and addresses that the archived data directory refers to, both when it is created and when it is opened.

use std::{
    net::{Ipv4Addr, TcpListener},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Result, ensure};
use dm_tests::{
    Cluster, ClusterOptions, Database, DatabaseOptions, Proxy, Release, Scratch, Server, call_api,
    start_source_and_target, wait_until_value,
};
use serde_json::{Value as Json, json};

pub(super) const TIMEOUT: Duration = Duration::from_secs(120);
/// The archive contains these ports of 127.0.0.1, and the master connects to them. They are below the range
/// of `free_port`.
pub(super) const SOURCE_PORT: u16 = 11_731;
pub(super) const TARGET_PORT: u16 = 11_732;
const MASTER_PORTS: (u16, u16) = (11_733, 11_734);
const WORKER_PORT: u16 = 11_735;
pub(super) const ACCOUNT: (&str, &str) = ("migrator", "fixture-password");
/// The tasks of round 1 are in the Raft snapshot, and those of round 2 in the log after it. Each round has
/// its own source.
pub(super) const ROUNDS: [u8; 2] = [1, 2];
/// A kind followed by the round number is the name of a task and of its schema.
pub(super) const TASK_KINDS: [&str; 5] = ["running", "paused", "merged", "kept", "deleted"];

/// The key of the archived configurations.
pub(super) const SECRET_KEY: char = '5';
/// The key that `dmctl cluster rotate-key` has replaced, in releases that have that command.
pub(super) const REPLACED_SECRET_KEY: char = '4';
/// The cluster version of 0.4.0. From that release on, an archive also has a replaced key, a lost history, a retirement,
/// the stages of its export, and a file of `dmctl snapshot save`.
pub(super) const OPERATIONS_VERSION: u64 = Release::V0_4.cluster_version;
pub(super) const SAVED_SNAPSHOT: &str = "saved.snapshot";

/// What the archived master needs besides a `Fixture`: proxies on its fixed ports, and its configuration.
pub(super) struct ArchiveEnvironment {
    /// Holds the master's configuration and key, and the unpacked archive.
    pub scratch: Scratch,
    _proxies: [Proxy; 2],
}

impl ArchiveEnvironment {
    /// Starts and populates a source and a target, and returns them in that order. Waits while another run holds the ports.
    pub(super) async fn start() -> Result<(Self, Database, Database)> {
        let mariadb = || (Server::MariaDb, DatabaseOptions::default());
        let (source, target) = start_source_and_target(mariadb(), mariadb()).await?;
        for database in [&source, &target] {
            database.create_user(ACCOUNT.0, ACCOUNT.1, "ALL").await?;
        }
        for name in ROUNDS.iter().flat_map(|round| TASK_KINDS.map(|kind| format!("{kind}{round}"))) {
            source.run(&[&format!("CREATE DATABASE {name}")]).await?;
            for id in [1, 2] {
                let create = format!("CREATE TABLE {name}.t_{id} (id INT PRIMARY KEY)");
                source.run(&[&create, &format!("INSERT INTO {name}.t_{id} VALUES ({id})")]).await?;
            }
        }
        let proxies = wait_until_value(3 * TIMEOUT, "the fixture's ports to be free", async || {
            let to_source = Proxy::start_at(Ipv4Addr::LOCALHOST, SOURCE_PORT, source.port()).await?;
            let to_target = Proxy::start_at(Ipv4Addr::LOCALHOST, TARGET_PORT, target.port()).await?;
            for port in [MASTER_PORTS.0, MASTER_PORTS.1, WORKER_PORT] {
                TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
            }
            Ok(Some([to_source, to_target]))
        })
        .await?;
        let scratch = Scratch::new("fixture")?;
        std::fs::write(scratch.path().join("master.toml"), "")?;
        Ok((Self { scratch, _proxies: proxies }, source, target))
    }

    /// Configures secret keys, which the master uses from its next start. Each key repeats one digit.
    pub(super) fn configure_secret_keys(&self, digits: &[char]) -> Result<()> {
        let key = self.scratch.path().join("key");
        let lines: Vec<String> = digits.iter().map(|digit| digit.to_string().repeat(64)).collect();
        std::fs::write(&key, lines.join("\n"))?;
        let line = format!("secret-key-path = \"{}\"\n", key.display());
        Ok(std::fs::write(self.scratch.path().join("master.toml"), line)?)
    }

    /// Returns the options for one master, from `programs` or else the current build. The first worker that
    /// is added gets the archive's port.
    pub(super) fn cluster_options(&self, programs: Option<PathBuf>) -> ClusterOptions {
        let config = format!("--config={}", self.scratch.path().join("master.toml").display());
        ClusterOptions {
            masters: 1,
            master_ports: vec![MASTER_PORTS],
            worker_ports: vec![(WORKER_PORT, WORKER_PORT)],
            master_args: vec!["--openapi".into(), config],
            programs,
            ..ClusterOptions::default()
        }
    }
}

fn archive_path(name: &str) -> Result<PathBuf> {
    Ok(PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?).join(format!("tests/e2e/upgrade/{name}.tar.xz")))
}

/// Writes the archive `name` into the source tree, with these entries of `dir` but without logs.
pub(super) fn pack_archive(name: &str, dir: &Path, entries: &[&str]) -> Result<()> {
    let archive = archive_path(name)?;
    let plain = [
        "--sort=name",
        "--numeric-owner",
        "--owner=0",
        "--group=0",
        "--mtime=@0",
        "--sparse",
        "--exclude=*.log",
    ];
    run_tar(|tar| tar.args(plain).arg("-cJf").arg(archive).arg("-C").arg(dir).args(entries))
}

pub(super) fn unpack_archive(name: &str, into: &Path) -> Result<()> {
    let archive = archive_path(name)?;
    run_tar(|tar| tar.args(["--no-same-owner", "-xJf"]).arg(archive).arg("-C").arg(into))
}

/// Runs `tar` with the arguments that `configure` adds.
fn run_tar(configure: impl FnOnce(&mut Command) -> &mut Command) -> Result<()> {
    let output = configure(&mut Command::new("tar")).output()?;
    ensure!(output.status.success(), "tar: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Calls the HTTP API of `m1` and returns the response. Fails unless the status is 2xx.
pub(super) async fn call_api_ok(cluster: &Cluster, method: &str, path: &str, body: Json) -> Result<Json> {
    let (status, response) = call_api(&cluster.member("m1")?.addr(), method, path, &body).await?;
    ensure!((200..300).contains(&status), "{method} {path}: {status} {response}");
    Ok(response)
}

/// Returns the API responses and the audit log that the master serves from its own state, without contacting
/// a worker.
pub(super) async fn master_responses(cluster: &Cluster) -> Result<Json> {
    let mut answers = json!({});
    for path in ["/cluster/info", "/sources", "/tasks", "/tasks/templates"] {
        answers[path] = call_api_ok(cluster, "GET", path, Json::Null).await?;
    }
    answers["audit"] = cluster.dmctl(&["audit", "--limit=0"]).await?.success()?;
    Ok(answers)
}
