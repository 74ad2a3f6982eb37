//! Runs the dmctl binary against fake masters, and checks its requests, output and exit codes.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod advice;
mod binlog;
mod config;
mod cutover;
mod diff;
mod fake;
mod fake_cutover;
mod fake_diff;
mod masters;
mod output;
mod requests;
mod validation;

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncWriteExt;

const EMPTY_MEMBER_LIST: &str =
    "{\n    \"result\": true,\n    \"msg\": \"\",\n    \"members\": [\n    ]\n}\n";

struct DmctlOutput {
    code: i32,
    out: String,
    err: String,
}

/// Prefers `DM_BIN_DIR`, because cargo does not update the compiled-in path when a build directory is moved.
fn dmctl_path() -> PathBuf {
    match std::env::var_os("DM_BIN_DIR") {
        Some(dir) => PathBuf::from(dir).join("dmctl"),
        None => env!("CARGO_BIN_EXE_dmctl").into(),
    }
}

/// Runs dmctl to completion with `env` as `DM_MASTER_ADDR` and `input` on standard input.
async fn dmctl_with(words: &[&str], env: Option<&str>, input: &str) -> DmctlOutput {
    let mut command = tokio::process::Command::new(dmctl_path());
    command.args(words).env_remove("DM_MASTER_ADDR").kill_on_drop(true);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    if let Some(addresses) = env {
        command.env("DM_MASTER_ADDR", addresses);
    }
    let mut child = command.spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    stdin.write_all(input.as_bytes()).await.unwrap();
    drop(stdin);
    let output = tokio::time::timeout(Duration::from_secs(60), child.wait_with_output()).await;
    let output = output.expect("dmctl did not exit").unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    DmctlOutput { code: output.status.code().unwrap(), out: text(output.stdout), err: text(output.stderr) }
}

async fn dmctl(words: &[&str]) -> DmctlOutput {
    dmctl_with(words, None, "").await
}

fn write_file(dir: &tempfile::TempDir, name: &str, text: &str) -> String {
    let path = dir.path().join(name);
    std::fs::write(&path, text).unwrap();
    path.to_str().unwrap().to_owned()
}
