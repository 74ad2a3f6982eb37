//! The lines that `docs/operating.md` tells people to search for are those of the code.
use std::{
    fs,
    path::{Path, PathBuf},
};

#[test]
fn log_lines_in_the_manual_are_written() {
    let root = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR").unwrap()).join("..");
    let manual = fs::read_to_string(root.join("docs/operating.md")).unwrap();
    let rows =
        manual.lines().filter(|line| line.starts_with("| master | `") || line.starts_with("| worker | `"));
    let mut code = String::new();
    ["worker/src", "raft-master/src"].iter().for_each(|folder| read(&root.join(folder), &mut code));
    let mut looked = 0;
    for row in rows.filter(|row| !row.contains("not in the log")) {
        let ours = row.split(" | ").nth(2).unwrap();
        for line in ours.split('`').skip(1).step_by(2).filter(|line| !line.contains(':')) {
            looked += 1;
            assert!(code.contains(&format!("\"{line}\"")), "no program writes `{line}`");
        }
    }
    assert!(looked > 8, "only {looked} lines: the table has moved");
}

fn read(folder: &Path, code: &mut String) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        match path.is_dir() {
            true => read(&path, code),
            false => code.push_str(&fs::read_to_string(&path).unwrap_or_default()),
        }
    }
}
