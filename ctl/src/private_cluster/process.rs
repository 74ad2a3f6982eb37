//! The process of a private master or worker.

use super::data_dir::{PRIVATE, TOKEN, io_error};
use crate::output::write_stderr;
use dm_process::PARENT_PID_VARIABLE;
use dm_proto::error::{Code, Error};
use rustix::process::{Pid, Signal, kill_process};
use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::process::{Child, Command};

/// Exceeds the servers' own limit for a graceful shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(25);
/// The variables that are removed from the servers' environment, because a cutover hook must not inherit them.
const PASSWORD_VARIABLES: [&str; 2] = ["DM_SOURCE_PASSWORD", "DM_TARGET_PASSWORD"];

/// A running `dm-master` or `dm-worker`. The kernel kills it when dmctl exits for any reason.
pub(super) struct ServerProcess {
    program: &'static str,
    /// The server's data directory. Its log and its standard error have the same path with an extension.
    path: PathBuf,
    command: Command,
    child: Child,
}

impl ServerProcess {
    /// Starts `program` with its state in `directory`. The process inherits `lock`, so that the directory stays locked
    /// until the process has exited.
    pub(super) fn start(
        program: &'static str,
        directory: &Path,
        lock: &File,
        flags: &[(&str, OsString)],
    ) -> Result<Self, Error> {
        let path = directory.join(PRIVATE).join(program);
        let mut command = Command::new(find_program(program));
        command
            .args(["--name", dm_proto::config::PRIVATE_NODE_NAME, "--data-dir"])
            .arg(&path)
            .arg("--log-file")
            .arg(path.with_extension("log"));
        command.arg("--join-token-path").arg(directory.join(TOKEN));
        for (flag, value) in flags {
            command.arg(flag).arg(value);
        }
        for variable in PASSWORD_VARIABLES {
            command.env_remove(variable);
        }

        let failed = |error| io_error(&path, &error);
        command.stdin(lock.try_clone().map_err(failed)?).stdout(Stdio::null());
        command.stderr(File::create(path.with_extension("err")).map_err(failed)?);
        // The server gets its own process group, because Ctrl-C must reach only dmctl, which may need the servers to
        // undo a switch.
        command.process_group(0).kill_on_drop(true).env(PARENT_PID_VARIABLE, std::process::id().to_string());

        let child = spawn(program, &mut command)?;
        Ok(Self { program, path, command, child })
    }

    pub(super) fn restart(&mut self) -> Result<(), Error> {
        self.child = spawn(self.program, &mut self.command)?;
        Ok(())
    }

    /// Waits until the process exits, and returns the reason.
    pub(super) async fn wait(&mut self) -> Error {
        let status =
            self.child.wait().await.map_or_else(|error| error.to_string(), |status| status.to_string());
        let log = self.path.with_extension("log");
        let stderr = std::fs::read_to_string(self.path.with_extension("err"))
            .unwrap_or_else(|error| error.to_string());
        let message =
            format!("the private {} has exited ({status}); its log is {}", self.program, log.display());
        Code::PrivateCluster.error(message).with_cause(stderr.trim())
    }

    /// Shuts the process down gracefully, or kills it after a timeout.
    pub(super) async fn stop(&mut self) {
        let Some(pid) = self.child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) else { return };
        if kill_process(pid, Signal::TERM).is_ok()
            && tokio::time::timeout(STOP_TIMEOUT, self.child.wait()).await.is_ok()
        {
            return;
        }
        if let Err(error) = self.child.start_kill() {
            write_stderr(&format!("Warning: cannot kill the private {}: {error}\n", self.program));
        }
    }
}

/// Prefers the program that was installed with this dmctl to one in `PATH`.
fn find_program(program: &str) -> PathBuf {
    let sibling = std::env::current_exe().ok().map(|dmctl| dmctl.with_file_name(program));
    sibling.filter(|path| path.is_file()).unwrap_or_else(|| program.into())
}

fn spawn(program: &str, command: &mut Command) -> Result<Child, Error> {
    command.spawn().map_err(|error| {
        Code::PrivateCluster.error(format!("cannot start {program}")).with_cause(error).with_workaround(
            "Install dm-master and dm-worker in the directory of dmctl or in PATH, or use a cluster with --master-addr.",
        )
    })
}
