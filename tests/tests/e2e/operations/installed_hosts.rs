//! Runs a cluster from the directory of `cluster init`. Each host and user has its own copy of its files, which changes
//! only when the test installs them.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use dm_net::Security;
use dm_proto::config::{TlsConfig, TlsKeys};
use dm_tests::{ChildProcess, Scratch, bin_dir, free_port, wait_until};

use super::{
    TIMEOUT,
    cluster_files::{shell, start_release},
};

pub(super) const MASTER: &str = "dm-master";
pub(super) const WORKER: &str = "dm-worker";

pub(super) struct InstalledHosts {
    /// The running programs, by host and program. They stop before their directory is removed.
    pub processes: BTreeMap<(&'static str, &'static str), ChildProcess>,
    pub client_port: u16,
    pub peer_port: u16,
    pub worker_port: u16,
    scratch: Scratch,
}

impl InstalledHosts {
    /// Runs `cluster init` for `hosts`, with free ports.
    pub(super) async fn init(hosts: &[&str]) -> Result<Self> {
        let [client_port, peer_port, worker_port] = [(); 3].map(|()| free_port());
        let scratch = Scratch::new("hosts")?;
        let script = format!(
            "dmctl cluster init {} --tls-san lb.example
             sed -i 's/:8261/:{client_port}/g; s/:8291/:{peer_port}/g; s/:8262/:{worker_port}/g' cluster/*/*/*.toml
             sed -i '1i openapi = true' cluster/hosts/*/dm-master.toml",
            hosts.join(" ")
        );
        shell(scratch.path(), &script).await?;
        Ok(Self { processes: BTreeMap::new(), client_port, peer_port, worker_port, scratch })
    }

    pub(super) fn dir(&self) -> &Path {
        self.scratch.path()
    }

    /// Runs a script with the administrator's profile in the cluster's directory.
    pub(super) async fn shell(&self, script: &str) -> Result<String> {
        shell(self.dir(), script).await
    }

    /// Returns the directory with the installed files of a host or user.
    pub(super) fn files(&self, holder: &str) -> PathBuf {
        self.dir().join("etc").join(holder)
    }

    /// Replaces all files of a host or user at once, and waits until its running programs have loaded them.
    pub(super) async fn install(&self, holder: &str) -> Result<()> {
        let count_reloads = |program| {
            Ok::<_, anyhow::Error>(
                self.log(holder, program)?.matches("reloaded the TLS certificates").count(),
            )
        };
        let mut before = Vec::new();
        for (_, program) in self.processes.keys().filter(|(host, _)| *host == holder) {
            before.push((*program, count_reloads(*program)?));
        }

        let script = format!(
            "mkdir -p etc; copy=$(mktemp -dp $PWD/etc); cp cluster/*/{holder}/* $copy
             ln -s $copy etc/link; mv -T etc/link etc/{holder}"
        );
        self.shell(&script).await?;
        for (program, reloads) in before {
            wait_until(TIMEOUT, "the files to be reloaded", async || Ok(count_reloads(program)? > reloads))
                .await?;
        }
        Ok(())
    }

    /// Starts or restarts a program of the current build. Installs the host's files if it has none.
    pub(super) async fn start(&mut self, host: &'static str, program: &'static str) -> Result<()> {
        self.start_from(&bin_dir()?, host, program).await
    }

    /// Like [`Self::start`], with the program from the directory `programs`.
    pub(super) async fn start_from(
        &mut self,
        programs: &Path,
        host: &'static str,
        program: &'static str,
    ) -> Result<()> {
        if let Some(mut running) = self.processes.remove(&(host, program)) {
            running.stop(TIMEOUT).await?;
        }
        if !self.files(host).exists() {
            self.install(host).await?;
        }
        let process = start_release(programs, self.dir(), &self.files(host), host, program)?;
        self.processes.insert((host, program), process);
        Ok(())
    }

    pub(super) fn log(&self, host: &str, program: &str) -> Result<String> {
        let path = self.dir().join(format!("{host}-{program}.log"));
        fs::read_to_string(&path).with_context(|| path.display().to_string())
    }

    /// Waits until a script prints `text`, whatever its exit code.
    pub(super) async fn wait_for_output(&self, script: &str, text: &str) -> Result<()> {
        wait_until(TIMEOUT, &format!("`{text}` from `{script}`"), async || {
            let output = self.shell(&format!("{script} || true")).await?;
            anyhow::ensure!(output.contains(text), "{output}");
            Ok(true)
        })
        .await
    }

    /// Loads the installed certificate of a host or user.
    pub(super) fn credentials(&self, holder: &str) -> Result<Security> {
        let files = self.files(holder);
        let stem = if files.join("node.key").exists() { "node" } else { "user" };
        let file = |name: String| Some(files.join(name).display().to_string());
        let keys = TlsKeys {
            ca: file("ca.pem".to_owned()),
            cert: file(format!("{stem}.pem")),
            key: file(format!("{stem}.key")),
            ..TlsKeys::default()
        };
        Ok(Security::for_client(TlsConfig::from_keys(keys)?.as_ref())?)
    }
}
