//! Runs commands that must succeed within a timeout.
use std::{path::Path, process::Stdio, time::Duration};

use anyhow::{Result, ensure};
use dm_tests::{Network, Program, within};
use tokio::process::Command;

use super::TIMEOUT;

/// Runs `command`, and returns its standard output followed by its standard error. Fails on a non-zero exit
/// status or a timeout.
pub(crate) async fn run_command(command: &mut Command) -> Result<String> {
    run_command_within(TIMEOUT, command).await
}

/// Like [`run_command`], with another timeout.
pub(crate) async fn run_command_within(timeout: Duration, command: &mut Command) -> Result<String> {
    let description = format!("{:?}", command.as_std());
    let output =
        within(timeout, &description, command.stdin(Stdio::null()).kill_on_drop(true).output()).await?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.success(), "{description} exited with {}:\n{text}", output.status);
    Ok(text)
}

/// Runs a bash script in `dir`, and returns its output. The script stops at the first failing command.
pub(crate) async fn run_shell(dir: &Path, script: &str) -> Result<String> {
    run_command(Command::new("bash").args(["-euo", "pipefail", "-c", script]).current_dir(dir)).await
}

/// Returns a program that runs its arguments on `member` in new mount and PID namespaces, so that all its
/// processes exit with the test.
pub(crate) fn isolated_program(network: &Network, member: &str) -> Result<Program> {
    let unshare = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc", "--"];
    Ok(Program::new("env").args(network.enter(member)?).args(unshare))
}

/// Asserts that `text` contains all of `parts`.
#[track_caller]
pub(crate) fn assert_contains_all(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no `{part}` in:\n{text}");
    }
}
