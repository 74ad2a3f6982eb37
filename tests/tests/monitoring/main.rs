//! What people watch a cluster with, and the documents that tell them what to type.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod certificates;
mod coming_from_dm;
mod commands;
mod dashboards;
mod faults;
mod prometheus;
mod watched;

use std::{path::PathBuf, time::Duration};

/// For whatever has to come, also on a busy machine.
const LONG: Duration = Duration::from_secs(120);

/// A path of the repository.
fn path(name: &str) -> PathBuf {
    PathBuf::from(std::env::var("CARGO_MANIFEST_DIR").unwrap()).join("..").join(name)
}

fn read(name: &str) -> String {
    std::fs::read_to_string(path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}
