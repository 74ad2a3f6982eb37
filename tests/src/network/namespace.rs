//! A network namespace.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tokio::process::Command;

use crate::{ChildProcess, Program, wait_until};

/// Limits each `ip` command and the creation of a namespace.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);

/// An anonymous network namespace, kept alive by a sleeping process that dies with the test. The kernel
/// removes the namespace and its interfaces when its last process exits, so nothing needs cleaning up, even
/// after SIGKILL.
#[derive(Debug)]
pub(super) struct Namespace {
    holder: ChildProcess,
}

impl Namespace {
    /// Creates a namespace. Fails if the machine does not permit it.
    pub(super) async fn new() -> Result<Self> {
        let mut holder = Program::new("unshare").args(["--net", "--", "sleep", "infinity"]).start()?;
        let host_namespace = std::fs::read_link("/proc/self/ns/net")
            .context("this machine does not support network namespaces")?;
        let holder_namespace = namespace_path(holder.pid());
        let created = wait_until(COMMAND_TIMEOUT, "a network namespace", async || {
            Ok(std::fs::read_link(&holder_namespace).is_ok_and(|ns| ns != host_namespace))
        });
        tokio::select! {
            created = created => created?,
            ended = holder.wait_for_exit(COMMAND_TIMEOUT) => {
                ensure!(false, "`unshare --net` exited with {}", ended?);
            }
        }
        Ok(Self { holder })
    }

    /// Returns the process id that identifies the namespace in `ip link set ... netns`.
    pub(super) fn pid(&self) -> u32 {
        self.holder.pid()
    }

    /// Returns the command prefix that runs a program inside the namespace.
    pub(super) fn enter(&self) -> Vec<OsString> {
        let mut net = OsString::from("--net=");
        net.push(namespace_path(self.pid()));
        vec!["nsenter".into(), net, "--".into()]
    }

    /// Runs `ip` inside the namespace, once for each line of arguments.
    pub(super) async fn ip(&self, lines: &[String]) -> Result<()> {
        for line in lines {
            ip(&self.enter(), line).await?;
        }
        Ok(())
    }
}

fn namespace_path(pid: u32) -> PathBuf {
    Path::new("/proc").join(pid.to_string()).join("ns/net")
}

/// Runs `ip` with the space-separated arguments in `line`, under a command prefix such as `nsenter`.
pub(super) async fn ip(prefix: &[OsString], line: &str) -> Result<()> {
    let words = prefix.iter().cloned().chain(["ip".into()]).chain(line.split(' ').map(OsString::from));
    let words: Vec<OsString> = words.collect();
    let (program, args) = words.split_first().context("no command")?;
    let mut command = Command::new(program);
    command.args(args).stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(COMMAND_TIMEOUT, command.output()).await;
    let output = output.with_context(|| format!("`ip {line}` timed out"))?;
    let output = output.with_context(|| format!("cannot run `ip {line}`"))?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`ip {line}`: {}", stderr.trim());
    Ok(())
}
