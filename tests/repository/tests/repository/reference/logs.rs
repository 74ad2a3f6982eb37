//! Tests that the log messages listed in `docs/reference/operating.md` exist in the code.
use std::{fs, path::Path};

#[test]
fn documented_log_messages_exist_in_the_code() {
    let root = crate::workspace();
    let manual = fs::read_to_string(root.join("docs/reference/operating.md")).unwrap();
    let rows =
        manual.lines().filter(|line| line.starts_with("| master | `") || line.starts_with("| worker | `"));
    let mut code = String::new();
    ["worker", "raft-master/src"].iter().for_each(|dir| append_source_files(&root.join(dir), &mut code));
    let mut checked = 0;
    for row in rows.filter(|row| !row.contains("not in the log")) {
        let ours = row.split(" | ").nth(2).unwrap();
        for line in ours.split('`').skip(1).step_by(2).filter(|line| !line.contains(':')) {
            checked += 1;
            assert!(code.contains(&format!("\"{line}\"")), "no program writes `{line}`");
        }
    }
    assert!(checked > 8, "only {checked} lines: the table has moved");
}

/// Appends the text of every Rust file below `dir`, except for tests, to `code`.
fn append_source_files(dir: &Path, code: &mut String) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        match path.is_dir() {
            true if path.ends_with("tests") => {}
            true => append_source_files(&path, code),
            false if path.extension().is_some_and(|end| end == "rs") => {
                code.push_str(&fs::read_to_string(&path).unwrap())
            }
            false => {}
        }
    }
}
