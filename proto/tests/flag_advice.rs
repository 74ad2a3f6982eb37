//! Compares what a user of `dmctl migrate` reads with a golden file, for every text that refers to the task file.
//!
//! A sentence that is reworded so that its setting is no longer recognised disappears from the list, or changes in it.
#![allow(clippy::unwrap_used)]

use std::{
    collections::BTreeSet,
    env, fs,
    path::{Path, PathBuf},
};

use dm_proto::advice::Advice;
use regex::Regex;

/// The directories that contain advice, relative to this crate.
const SOURCE_DIRS: [&str; 4] = ["src/error", "../ctl/src", "../raft-master", "../worker"];

fn product_files(path: &Path) -> Vec<PathBuf> {
    let name = path.file_name().unwrap().to_string_lossy();
    if name.contains("tests") {
        Vec::new()
    } else if path.is_dir() {
        fs::read_dir(path).unwrap().flat_map(|entry| product_files(&entry.unwrap().path())).collect()
    } else if name.ends_with(".rs") {
        vec![path.to_owned()]
    } else {
        Vec::new()
    }
}

/// Returns the string literals outside of tests, each on one line, and with `{}` for its format arguments.
fn string_literals(files: &[PathBuf]) -> Vec<String> {
    // Comments and quote characters also match, so that they cannot start a literal.
    let literal = Regex::new(r#"(?s)//[^\n]*|'\\?"'|"((?:[^"\\]|\\.)*)""#).unwrap();
    let argument = Regex::new(r"\{\w*\}").unwrap();

    let mut literals = Vec::new();
    for file in files {
        let file = fs::read_to_string(file).unwrap();
        let code = file.split("\nmod tests {").next().unwrap();
        for found in literal.captures_iter(code).filter_map(|found| found.get(1)) {
            let text: String = found.as_str().split("\\\n").map(str::trim_start).collect();
            literals.push(argument.replace_all(&text, "{}").replace("\\\"", "\""));
        }
    }
    literals
}

#[test]
fn advice_for_flags_matches_the_golden_file() {
    let here = PathBuf::from(env::var("CARGO_MANIFEST_DIR").unwrap());
    let files = Vec::from_iter(SOURCE_DIRS.iter().flat_map(|dir| product_files(&here.join(dir))));

    let mut actual = BTreeSet::new();
    // A literal without a space is a key that some code reads or writes.
    for text in string_literals(&files).iter().filter(|text| text.contains(' ')) {
        let sent = Advice::from(text).for_task("TASK").to_string();
        let for_flags = Advice::from(&sent).for_flags().to_string();
        if for_flags != sent {
            actual.insert(for_flags.trim().to_owned());
        }
    }

    let golden = here.join("golden/flag-advice.txt");
    if env::var_os("RAFT_DM_BLESS").is_some() {
        fs::write(&golden, String::from_iter(actual.iter().map(|line| format!("{line}\n")))).unwrap();
    }
    let expected = BTreeSet::from_iter(fs::read_to_string(golden).unwrap().lines().map(str::to_owned));
    assert!(
        actual == expected,
        "`dmctl migrate` no longer prints {:#?}, and now prints {:#?}. If that reads well, set RAFT_DM_BLESS=1.",
        Vec::from_iter(expected.difference(&actual)),
        Vec::from_iter(actual.difference(&expected))
    );
}
