//! Checks that the documents match the code, that the code keeps its structure, and that negative assertions can fail.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod excluded_texts;
mod reference;
mod structure;

use std::{env, fs, path::PathBuf};

/// Returns the workspace's root directory.
fn workspace() -> PathBuf {
    let tests = PathBuf::from(env::var("CARGO_MANIFEST_DIR").expect("cargo sets CARGO_MANIFEST_DIR"));
    tests.ancestors().nth(2).expect("the crate is inside the workspace").to_owned()
}

/// Lists all files and directories except build output, relative to the root. Directories end with `/`.
fn repository_files() -> Vec<String> {
    let (mut files, mut pending) = (Vec::new(), vec![String::new()]);
    while let Some(directory) = pending.pop() {
        for entry in fs::read_dir(workspace().join(&directory)).expect("a directory").flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let mut path = format!("{directory}{name}");
            let is_hidden = name.starts_with('.') && ![".ci", ".config", ".github"].contains(&name.as_str());
            if is_hidden || path == "target" {
                continue;
            }
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                path.push('/');
                pending.push(path.clone());
            }
            files.push(path);
        }
    }
    files
}
