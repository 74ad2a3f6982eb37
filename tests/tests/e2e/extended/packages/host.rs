//! A fresh Debian system that runs systemd, as a member of a [`Network`].
use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use dm_tests::{ChildProcess, Network, Scratch, cache_dir, wait_until_value};
use tokio::process::Command;

use super::cgroups::Cgroups;
use crate::install::{
    TIMEOUT,
    command::{isolated_program, run_command},
    workspace_dir,
};

/// The home of the user `admin`, who may use `sudo`.
pub(super) const HOME: &str = "/home/admin";

pub(super) struct Host {
    /// The process ID of the host's systemd.
    init_pid: u32,
    // The drop order matters: the processes must exit before their directories are removed.
    _running: ChildProcess,
    _cgroups: Cgroups,
    _scratch: Scratch,
}

impl Host {
    /// Boots a host called `name` on `member`, with the lines `hosts` in `/etc/hosts` and no name server.
    pub(super) async fn boot(network: &Network, member: &str, name: &str, hosts: &str) -> Result<Self> {
        let root = cache_dir().join("systemd-root");
        ensure!(root.exists(), "{} is missing: run deploy/test-tools/server-root.sh systemd", root.display());
        let scratch = Scratch::new(name)?;
        let (etc, log) = (scratch.path().join("upper/etc"), scratch.path().join("boot.log"));
        fs::create_dir_all(&etc)?;
        fs::write(etc.join("hostname"), name)?;
        fs::write(etc.join("resolv.conf"), "")?;
        fs::write(etc.join("machine-id"), "")?;
        // Like Debian's installer, map the host's own name to a loopback address.
        fs::write(etc.join("hosts"), format!("127.0.0.1 localhost\n127.0.1.1 {name}\n{hosts}"))?;

        let cgroups = Cgroups::new(scratch.path(), name);
        let running = isolated_program(network, member)?
            .args([&workspace_dir().join("tests/tests/e2e/extended/packages/boot.sh"), &root, scratch.path()]
                as [&Path; 3])
            .args([name, &cgroups.name])
            .output_to(&log)
            .start()?;
        let init_pid = wait_until_value(TIMEOUT, format!("systemd of {name}"), async || {
            let init_pid = first_child_pid(running.pid()).and_then(first_child_pid);
            let init_pid = init_pid.with_context(|| fs::read_to_string(&log).unwrap_or_default())?;
            Ok((fs::read_to_string(format!("/proc/{init_pid}/comm"))? == "systemd\n").then_some(init_pid))
        })
        .await?;
        let host = Self { init_pid, _running: running, _cgroups: cgroups, _scratch: scratch };
        host.retry_as_root("grep -Ex 'running|degraded' <(systemctl is-system-running --wait)").await?;
        host.run_as_root(
            "useradd -m -s /bin/bash admin; echo 'admin ALL=NOPASSWD: ALL' > /etc/sudoers.d/admin",
        )
        .await?;
        Ok(host)
    }

    /// Returns the path through which the test can access the host's `file`.
    pub(super) fn path(&self, file: &str) -> PathBuf {
        format!("/proc/{}/root{file}", self.init_pid).into()
    }

    /// Copies the local `file` into the host's directory `dir`.
    pub(super) fn upload(&self, file: &Path, dir: &str) -> Result<()> {
        fs::copy(file, self.path(dir).join(file.file_name().context("a file")?))?;
        Ok(())
    }

    /// Runs a bash script as root, and returns its output. The script stops at the first failing command.
    pub(super) async fn run_as_root(&self, script: &str) -> Result<String> {
        self.run_as("root", "/root", script).await
    }

    /// Runs a bash script as the user `admin`, and returns its output.
    pub(super) async fn run_as_admin(&self, script: &str) -> Result<String> {
        self.run_as("admin", HOME, script).await
    }

    /// Retries a script as root until it succeeds, and returns its output.
    pub(super) async fn retry_as_root(&self, script: &str) -> Result<String> {
        wait_until_value(TIMEOUT, script, async || {
            let output = self.run_as_root(script).await;
            if output.is_err() {
                // Poll slowly, because each attempt starts several processes.
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
            output.map(Some)
        })
        .await
    }

    async fn run_as(&self, user: &str, home: &str, script: &str) -> Result<String> {
        let mut command = Command::new("nsenter");
        command.env_clear().env("HOME", home);
        command.env("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
        command.args(["--all", "--target", &self.init_pid.to_string(), "--"]);
        command.args(["setpriv", "--reuid", user, "--regid", user, "--init-groups", "--"]);
        run_command(command.args(["bash", "-eo", "pipefail", "-c", &format!("cd\n{script}")])).await
    }
}

pub(super) fn first_child_pid(pid: u32) -> Result<u32> {
    let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"))?;
    Ok(children.split_whitespace().next().context("no child")?.parse()?)
}
