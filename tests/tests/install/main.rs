//! What people install: the files of `deploy/release.sh`, in the folder that `RAFT_DM_DIST` names, and the samples.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod cargo;
mod command;
mod databases;
mod dist;
mod host;
mod image;
mod kubernetes;
mod package;
mod page;
mod pod;
mod quickstart;
mod readme;
mod samples;
mod tarball;

use std::{env, path::PathBuf, time::Duration};

/// Bound on every wait: for a slow, busy machine.
const DEADLINE: Duration = Duration::from_secs(180);
const PROGRAMS: [&str; 3] = ["dm-master", "dm-worker", "dmctl"];
const VERSION: &str = env!("CARGO_PKG_VERSION");
/// How the warning about a port begins.
const EXPOSED: &str = "listening beyond this machine without TLS";

/// The folder of the workspace.
fn workspace() -> PathBuf {
    let tests = PathBuf::from(env::var("CARGO_MANIFEST_DIR").expect("cargo sets CARGO_MANIFEST_DIR"));
    tests.parent().expect("the crate is a folder of the workspace").to_owned()
}
