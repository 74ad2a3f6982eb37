//! Tests the sample files and `cargo install`. The tests of the packages share its helpers.

mod cargo;
pub(crate) mod command;
mod samples;

use std::{env, path::PathBuf, time::Duration};

/// The timeout of every wait, long enough for a slow, busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(180);
pub(crate) const PROGRAMS: [&str; 3] = ["dm-master", "dm-worker", "dmctl"];
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The start of the warning about a port that is exposed without TLS.
pub(crate) const EXPOSED_PORT_WARNING: &str = "listening beyond this machine without TLS";

/// Returns the root directory of the workspace.
pub(crate) fn workspace_dir() -> PathBuf {
    let tests = PathBuf::from(env::var("CARGO_MANIFEST_DIR").expect("cargo sets CARGO_MANIFEST_DIR"));
    tests.parent().expect("the crate is inside the workspace").to_owned()
}
