//! Tests the sample files, and the release files that `deploy/release.sh` wrote to `RAFT_DM_DIST`.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod cargo;
mod command;
mod databases;
mod dist;
mod host;
mod image;
mod kubernetes;
mod migrate;
mod package;
mod page;
mod pod;
mod quickstart;
mod readme;
mod release;
mod samples;
mod tarball;

use std::{env, path::PathBuf, time::Duration};

/// The timeout of every wait, long enough for a slow, busy machine.
const TIMEOUT: Duration = Duration::from_secs(180);
const PROGRAMS: [&str; 3] = ["dm-master", "dm-worker", "dmctl"];
const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The start of the warning about a port that is exposed without TLS.
const EXPOSED_PORT_WARNING: &str = "listening beyond this machine without TLS";

/// Returns the root directory of the workspace.
fn workspace_dir() -> PathBuf {
    let tests = PathBuf::from(env::var("CARGO_MANIFEST_DIR").expect("cargo sets CARGO_MANIFEST_DIR"));
    tests.parent().expect("the crate is inside the workspace").to_owned()
}
