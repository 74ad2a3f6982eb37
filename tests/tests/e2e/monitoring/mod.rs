//! Tests the alerts, the Grafana dashboards, and the commands in the manual's operations pages.

mod certificates;
mod coming_from_dm;
pub(crate) mod commands;
mod dashboards;
mod faults;
mod master_faults;
mod monitored_cluster;
mod prometheus;

use std::{path::PathBuf, time::Duration};

/// The timeout of every wait, long enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Resolves `name` relative to the repository root.
fn repo_path(name: &str) -> PathBuf {
    PathBuf::from(std::env::var("CARGO_MANIFEST_DIR").unwrap()).join("..").join(name)
}

pub(crate) fn read_repo_file(name: &str) -> String {
    std::fs::read_to_string(repo_path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}
