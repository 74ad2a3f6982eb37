//! Runs `dmctl` commands against a test cluster.

use std::ffi::OsString;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use serde_json::Value as Json;

use super::Cluster;
use crate::{Progress, check_printed_commands, poll};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// The exit code and output of a `dmctl` command.
#[derive(Debug, Clone)]
pub struct DmctlOutput {
    /// The exit code, or -1 if a signal terminated the process.
    pub code: i32,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
}

impl DmctlOutput {
    /// Parses the standard output as JSON.
    pub fn json(&self) -> Result<Json> {
        let parsed = serde_json::from_str(&self.stdout);
        parsed
            .with_context(|| format!("dmctl exited with code {}: {}{}", self.code, self.stdout, self.stderr))
    }

    /// Returns the JSON output. Fails unless the command succeeded, both overall and for every source.
    pub fn success(&self) -> Result<Json> {
        let json = self.json()?;
        let refused = |v: &Json| v["result"] == false;
        let sources = json["sources"].as_array().is_some_and(|s| s.iter().any(refused));
        if self.code != 0 || json["result"] != true || sources {
            bail!("dmctl exited with code {}: {}{}", self.code, self.stdout, self.stderr);
        }
        Ok(json)
    }
}

/// Returns a command whose `dmctl` ignores the connection settings in the environment.
pub fn isolated_command(program: impl AsRef<std::ffi::OsStr>) -> tokio::process::Command {
    let mut command = tokio::process::Command::new(program);
    for variable in crate::process::CONNECTION_VARIABLES {
        command.env_remove(variable);
    }
    command
}

impl Cluster {
    /// Runs `dmctl --master-addr=<all masters> ARGS...` and waits until it exits. With TLS, `dmctl` presents
    /// the members' certificate.
    pub async fn dmctl<S: AsRef<str>>(&self, args: &[S]) -> Result<DmctlOutput> {
        let program = self.bin_dir.join("dmctl");
        self.run_dmctl(vec![program.into()], &self.master_addrs(), &self.with_node_tls_args(args)).await
    }

    /// Runs `dmctl` against all masters without adding TLS arguments.
    pub async fn dmctl_bare<S: AsRef<str>>(&self, args: &[S]) -> Result<DmctlOutput> {
        self.run_dmctl(vec![self.bin_dir.join("dmctl").into()], &self.master_addrs(), args).await
    }

    /// Runs `dmctl` against all masters with the client certificate `name`.
    pub async fn dmctl_as(&self, name: &str, args: &[&str]) -> Result<DmctlOutput> {
        let mut words = self.tls_args(name);
        words.extend(args.iter().map(|word| (*word).to_owned()));
        self.dmctl_bare(&words).await
    }

    /// Prepends the TLS arguments for the members' certificate, if the cluster uses TLS.
    fn with_node_tls_args<S: AsRef<str>>(&self, args: &[S]) -> Vec<String> {
        self.tls_args("node").into_iter().chain(args.iter().map(|word| word.as_ref().to_owned())).collect()
    }

    /// Runs `dmctl` against a single master, inside that master's network namespace if it has one.
    pub async fn dmctl_at<S: AsRef<str>>(&self, master: &str, args: &[S]) -> Result<DmctlOutput> {
        let network = self.options.network.as_ref();
        let mut words = network.map_or(Ok(Vec::new()), |network| network.enter(master))?;
        words.push(self.bin_dir.join("dmctl").into());
        self.run_dmctl(words, &self.member(master)?.addr(), &self.with_node_tls_args(args)).await
    }

    /// Runs `dmctl` with the addresses of the named masters only, in the given order.
    pub async fn dmctl_via<S: AsRef<str>>(&self, masters: &[&str], args: &[S]) -> Result<DmctlOutput> {
        self.dmctl_via_bare(masters, &self.with_node_tls_args(args)).await
    }

    /// Runs `dmctl` against the named masters without adding TLS arguments.
    pub async fn dmctl_via_bare<S: AsRef<str>>(&self, masters: &[&str], args: &[S]) -> Result<DmctlOutput> {
        let addrs: Result<Vec<String>> = masters.iter().map(|name| Ok(self.member(name)?.addr())).collect();
        self.run_dmctl(vec![self.bin_dir.join("dmctl").into()], &addrs?.join(","), args).await
    }

    /// Runs `dmctl` against these comma-separated addresses, which can belong to other clusters.
    pub async fn dmctl_with<S: AsRef<str>>(&self, masters: &str, args: &[S]) -> Result<DmctlOutput> {
        self.run_dmctl(vec![self.bin_dir.join("dmctl").into()], masters, &self.with_node_tls_args(args)).await
    }

    /// Runs the command line `words`, which starts `dmctl`, followed by `--master-addr={masters}` and `args`.
    async fn run_dmctl<S: AsRef<str>>(
        &self,
        words: Vec<OsString>,
        masters: &str,
        args: &[S],
    ) -> Result<DmctlOutput> {
        let (program, prefix) = words.split_first().context("no command")?;
        let mut command = isolated_command(program);
        // `migrate` saves its scripts in the user's state directory, even with a cluster.
        command.env("XDG_STATE_HOME", self.dir());
        command.args(prefix).arg(format!("--master-addr={masters}"));
        command.args(args.iter().map(AsRef::as_ref)).stdin(Stdio::null()).kill_on_drop(true);
        let output = tokio::time::timeout(COMMAND_TIMEOUT, command.output()).await;
        let output = output.context("dmctl timed out")?.context("cannot run dmctl")?;
        // The demo and the benchmarks are release builds, in which this would only cost time.
        if cfg!(debug_assertions) {
            for text in [&output.stdout, &output.stderr] {
                check_printed_commands(&String::from_utf8_lossy(text), None).await?;
            }
        }
        Ok(DmctlOutput {
            code: output.status.code().unwrap_or(-1),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        })
    }

    /// Returns the JSON output of `dmctl list-member`.
    pub async fn list_member(&self) -> Result<Json> {
        self.dmctl(&["list-member"]).await?.success()
    }

    /// Writes the source file and runs `dmctl operate-source create`.
    pub async fn create_source(&self, source: &super::SourceFile) -> Result<()> {
        let file = self.write(&format!("{}.yaml", source.id), &source.yaml())?;
        self.dmctl(&["operate-source", "create", &file.display().to_string()]).await?.success().map(drop)
    }

    /// Writes the task file and runs `dmctl start-task`.
    pub async fn start_task(&self, task: &super::TaskFile) -> Result<()> {
        let file = self.write(&format!("{}.yaml", task.name), &task.yaml())?;
        self.dmctl(&["start-task", &file.display().to_string()]).await?.success().map(drop)
    }

    /// Returns the status of a task on one source, or `None` while no worker runs that subtask.
    pub async fn subtask(&self, task: &str, source: &str) -> Result<Option<Json>> {
        let status = self.dmctl(&["query-status", task]).await?.json()?;
        let sources = status["sources"].as_array().cloned().unwrap_or_default();
        let of_source = sources.into_iter().find(|s| s["sourceStatus"]["source"] == source);
        let subtasks = of_source.and_then(|s| s["subTaskStatus"].as_array().cloned()).unwrap_or_default();
        Ok(subtasks.into_iter().find(|s| s["name"] == task))
    }

    /// Waits until a subtask is in the given stage (`Running`, `Paused`) and unit (`Dump`, `Load`, `Sync`),
    /// and returns its status. Fails at once if an error pauses the subtask instead.
    pub async fn wait_subtask(
        &self,
        timeout: Duration,
        (task, source): (&str, &str),
        (stage, unit): (&str, &str),
    ) -> Result<Json> {
        let expected = format!("task {task} on {source} in {unit}, {stage}");
        poll(timeout, &expected, async || {
            let status = match self.subtask(task, source).await {
                Ok(Some(status)) => status,
                Ok(None) => return Ok(Progress::PendingBecause(anyhow!("no worker runs the subtask"))),
                // The masters may be electing a leader.
                Err(error) => return Ok(Progress::PendingBecause(error)),
            };
            if status["stage"] == stage && status["unit"] == unit {
                return Ok(Progress::Done(status));
            }

            let has_errors = status["result"]["errors"].as_array().is_some_and(|errors| !errors.is_empty());
            if status["stage"] == "Paused" && has_errors {
                bail!("an error has paused the subtask: {status:#}");
            }
            Ok(Progress::PendingBecause(anyhow!("the subtask's status is: {status}")))
        })
        .await
        .with_context(|| self.log_tails())
    }
}
