//! A fresh Debian that systemd has booted, as a member of a [`Network`].
use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use dm_tests::{Network, Running, Scratch, cache_dir, wait_until_value};
use tokio::process::Command;

use crate::{
    DEADLINE,
    command::{contained, run},
    workspace,
};

/// The home of the user `admin`, who may use `sudo`.
pub const HOME: &str = "/home/admin";

pub struct Host {
    /// Process id of its systemd.
    init: u32,
    // In this order: the processes end, and then their folders go.
    _running: Running,
    _cgroup: Cgroup,
    _scratch: Scratch,
}

impl Host {
    /// Boots it with these lines in `/etc/hosts`, and no name server.
    pub async fn boot(network: &Network, member: &str, name: &str, hosts: &str) -> Result<Self> {
        let root = cache_dir().join("systemd-root");
        ensure!(root.exists(), "{} is missing: run deploy/server-root.sh systemd", root.display());
        let scratch = Scratch::new(name)?;
        let (etc, log) = (scratch.path().join("upper/etc"), scratch.path().join("boot.log"));
        fs::create_dir_all(&etc)?;
        fs::write(etc.join("hostname"), name)?;
        fs::write(etc.join("resolv.conf"), "")?;
        fs::write(etc.join("machine-id"), "")?;
        // As Debian's installer has it: to the host itself its name is a loopback address.
        fs::write(etc.join("hosts"), format!("127.0.0.1 localhost\n127.0.1.1 {name}\n{hosts}"))?;

        let cgroup = Cgroup(format!("raft-dm-{}-{name}", std::process::id()));
        let running = contained(network, member)?
            .args([&workspace().join("tests/tests/install/boot.sh"), &root, scratch.path()] as [&Path; 3])
            .args([name, &cgroup.0])
            .output_to(&log)
            .start()?;
        let init = wait_until_value(DEADLINE, format!("systemd of {name}"), async || {
            let init = child(running.pid()).and_then(child);
            let init = init.with_context(|| fs::read_to_string(&log).unwrap_or_default())?;
            Ok((fs::read_to_string(format!("/proc/{init}/comm"))? == "systemd\n").then_some(init))
        })
        .await?;
        let host = Self { init, _running: running, _cgroup: cgroup, _scratch: scratch };
        host.until("grep -Ex 'running|degraded' <(systemctl is-system-running --wait)").await?;
        host.root("useradd -m -s /bin/bash admin; echo 'admin ALL=NOPASSWD: ALL' > /etc/sudoers.d/admin")
            .await?;
        Ok(host)
    }

    /// One of its files, as we reach it.
    pub fn path(&self, file: &str) -> PathBuf {
        format!("/proc/{}/root{file}", self.init).into()
    }

    /// Copies a file of ours into one of its folders.
    pub fn put(&self, file: &Path, folder: &str) -> Result<()> {
        fs::copy(file, self.path(folder).join(file.file_name().context("a file")?))?;
        Ok(())
    }

    /// A script of bash, which ends at the first command that fails.
    pub async fn root(&self, script: &str) -> Result<String> {
        self.script("root", "/root", script).await
    }

    /// The same as `admin`.
    pub async fn admin(&self, script: &str) -> Result<String> {
        self.script("admin", HOME, script).await
    }

    /// Runs a script as root until it ends well.
    pub async fn until(&self, script: &str) -> Result<String> {
        wait_until_value(DEADLINE, script, async || {
            let said = self.root(script).await;
            if said.is_err() {
                // Each try costs some processes.
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
            said.map(Some)
        })
        .await
    }

    async fn script(&self, user: &str, home: &str, script: &str) -> Result<String> {
        let mut command = Command::new("nsenter");
        command.env_clear().env("HOME", home);
        command.env("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
        command.args(["--all", "--target", &self.init.to_string(), "--"]);
        command.args(["setpriv", "--reuid", user, "--regid", user, "--init-groups", "--"]);
        run(command.args(["bash", "-eo", "pipefail", "-c", &format!("cd\n{script}")])).await
    }
}

fn child(pid: u32) -> Result<u32> {
    let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"))?;
    Ok(children.split_whitespace().next().context("no child")?.parse()?)
}

/// The control group that `boot.sh` makes; it is removed with this.
struct Cgroup(String);

impl Drop for Cgroup {
    fn drop(&mut self) {
        let end = Instant::now() + DEADLINE;
        for hierarchy in ["", "unified", "systemd"] {
            let dir = Path::new("/sys/fs/cgroup").join(hierarchy).join(&self.0);
            // It is busy until the last of its processes has ended.
            while dir.exists()
                && let Err(error) = remove_folders(&dir)
            {
                if Instant::now() >= end {
                    return eprintln!("cannot remove {}: {error}", dir.display());
                }
                std::thread::sleep(Duration::from_millis(20));
            }
        }
    }
}

fn remove_folders(dir: &Path) -> std::io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            remove_folders(&entry.path())?;
        }
    }
    fs::remove_dir(dir)
}
