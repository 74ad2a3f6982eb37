//! Commands that have to end well, and in time.
use std::{path::Path, process::Stdio};

use anyhow::{Result, ensure};
use dm_tests::{Network, Program, within};
use tokio::process::Command;

use crate::DEADLINE;

/// Standard output, and then standard error.
pub async fn run(command: &mut Command) -> Result<String> {
    let what = format!("{:?}", command.as_std());
    let output = within(DEADLINE, &what, command.stdin(Stdio::null()).kill_on_drop(true).output()).await?;
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.success(), "{what} has ended with {}:\n{said}", output.status);
    Ok(said)
}

/// A script of bash in a folder; it ends at the first command that fails.
pub async fn shell(dir: &Path, script: &str) -> Result<String> {
    run(Command::new("bash").args(["-euo", "pipefail", "-c", script]).current_dir(dir)).await
}

/// Runs its arguments at a member of the network, with mounts and processes of their own: all end with the test.
pub fn contained(network: &Network, member: &str) -> Result<Program> {
    let own = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc", "--"];
    Ok(Program::new("env").args(network.enter(member)?).args(own))
}

/// Shows the text where a part is missing.
#[track_caller]
pub fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no `{part}` in:\n{text}");
    }
}
