//! Checks that every declared failpoint is used and consistently named.
#![allow(clippy::unwrap_used)]
use std::{collections::BTreeMap, fs, path::Path};

use dm_failpoints::Failpoint;

/// Counts the calls of `hold` and `hold_task` under `directory` by name, skipping test directories.
fn count_uses(directory: &Path, found: &mut BTreeMap<String, usize>) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            if path.file_name().unwrap() != "tests" {
                count_uses(&path, found);
            }
        } else if path.extension().is_some_and(|e| e == "rs") {
            let text = fs::read_to_string(&path).unwrap();
            for call in text.replace("hold_task(", "hold(").split("hold(Failpoint::").skip(1) {
                let name = call.split(')').next().unwrap().to_owned();
                *found.entry(name).or_default() += 1;
            }
        }
    }
}

#[test]
fn every_failpoint_of_the_list_is_in_the_code() {
    let here = std::env::var("CARGO_MANIFEST_DIR").unwrap();
    let root = Path::new(&here).ancestors().nth(2).unwrap();
    let mut found = BTreeMap::new();
    count_uses(&root.join("worker"), &mut found);
    count_uses(&root.join("raft-master"), &mut found);
    // The compiler already rejects failpoints that are used but not declared.
    let missing: Vec<&Failpoint> =
        Failpoint::ALL.iter().filter(|f| !found.contains_key(&format!("{f:?}"))).collect();
    assert!(missing.is_empty(), "in the list and nowhere in the code: {missing:?}");
}

#[test]
fn names_are_unique_per_process_and_match_their_variants() {
    let mut places = BTreeMap::new();
    for failpoint in Failpoint::ALL {
        assert!(["worker", "target", "task", "master"].contains(&failpoint.component()), "{failpoint:?}");
        let process = if failpoint.component() == "master" { "master" } else { "worker" };
        let before = places.insert((process, failpoint.short_name()), failpoint);
        assert_eq!(before, None, "two failpoints of one name");
        // For example, `before_take_over` must be `BeforeTakeOver`.
        let spelt: String = failpoint.short_name().split('_').map(capitalize).collect();
        assert_eq!(spelt, format!("{failpoint:?}"));
    }
}

fn capitalize(word: &str) -> String {
    word[..1].to_uppercase() + &word[1..]
}
