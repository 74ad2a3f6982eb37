//! The shape of the repository: modules that don't need each other in circles, and documents that name files which exist.
#![allow(clippy::expect_used)]

mod arrows;
mod circles;
mod documents;
mod modules;

use std::{env, path::PathBuf};

/// The folder of the workspace.
fn workspace() -> PathBuf {
    let tests = PathBuf::from(env::var("CARGO_MANIFEST_DIR").expect("cargo sets CARGO_MANIFEST_DIR"));
    tests.parent().expect("the crate is a folder of the workspace").to_owned()
}
