//! Checks that documents refer only to files and headings that exist.

use std::{fmt::Write, fs};

use regex::Regex;

use crate::{repository_files, workspace};

#[test]
fn documents_name_files_that_exist() {
    let root = workspace();
    let files = repository_files();
    let mut report = String::new();
    for document in files.iter().filter(|file| file.ends_with(".md")) {
        let text = fs::read_to_string(root.join(document)).expect("a document");
        let directory = document.rsplit_once('/').map_or("", |(directory, _)| directory);
        for (name, anchor) in links(&text) {
            let path = if name.is_empty() { root.join(document) } else { root.join(directory).join(name) };
            let has_heading = || fs::read_to_string(&path).is_ok_and(|text| has_anchor(&text, anchor));
            if !(path.exists() && (anchor.is_empty() || has_heading())) {
                let _ = writeln!(report, "{document}: the link to {name}#{anchor}");
            }
        }
        for name in paths(&text) {
            if !expand_braces(&name).iter().all(|path| path_exists(path, directory, &files)) {
                let _ = writeln!(report, "{document}: {name}");
            }
        }
    }
    assert!(report.is_empty(), "documents have dead references:\n{report}");
}

/// Covers what the programs print, the files that a release installs, and comments.
#[test]
fn other_files_name_pages_that_exist() {
    let root = workspace();
    let page = Regex::new(r"\b(docs/[\w/-]+\.md)(?:#([\w-]+))?").unwrap();
    let mut report = String::new();
    for file in repository_files().iter().filter(|file| !file.ends_with('/') && *file != file!()) {
        let bytes = fs::read(root.join(file)).expect("a file");
        for found in page.captures_iter(&String::from_utf8_lossy(&bytes)) {
            let has_heading =
                |text: String| found.get(2).is_none_or(|anchor| has_anchor(&text, anchor.as_str()));
            if !fs::read_to_string(root.join(&found[1])).is_ok_and(has_heading) {
                let _ = writeln!(report, "{file}: {}", &found[0]);
            }
        }
    }
    assert!(report.is_empty(), "files name missing pages:\n{report}");
    for printed_by_a_release in ["docs/recovery.md", "docs/tls.md"] {
        assert!(root.join(printed_by_a_release).is_file(), "{printed_by_a_release} is missing");
    }
}

#[test]
fn the_test_to_copy_is_one_that_runs() {
    let read = |path: &str| fs::read_to_string(workspace().join(path)).expect("a file");
    let readme = read("tests/README.md");
    let (_, rest) = readme.split_once("```rust,ignore\n").expect("a block of Rust");
    let (shown, _) = rest.split_once("```").expect("the end of the block");
    assert!(read("tests/tests/e2e/example.rs").ends_with(shown), "tests/README.md differs from example.rs");
}

/// Returns the file and the anchor of each Markdown link within the repository. Either can be empty.
fn links(text: &str) -> Vec<(&str, &str)> {
    let targets = text.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
    let local = targets.filter(|target| !target.contains(':'));
    local.map(|target| target.split_once('#').unwrap_or((target, ""))).collect()
}

/// Returns whether a heading of the document has this anchor, by GitHub's rules.
fn has_anchor(document: &str, anchor: &str) -> bool {
    document.lines().filter(|line| line.starts_with('#')).any(|heading| {
        let heading = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        heading.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).eq(anchor.chars())
    })
}

/// Returns the words in backticks that start with a top-level directory or end with `.rs`.
fn paths(text: &str) -> Vec<String> {
    let quoted = text.split('`').skip(1).step_by(2).filter_map(|quoted| quoted.split_whitespace().next());
    let quoted = quoted.map(|word| word.trim_start_matches("./"));
    quoted.filter(|word| is_path(word)).map(str::to_owned).collect()
}

fn is_path(word: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || "_-./{},*".contains(c);
    let first = word.split('/').next().unwrap_or_default();
    let directory = word.contains('/') && workspace().join(first).is_dir();
    word.chars().all(plain) && !first.is_empty() && (directory || word.ends_with(".rs"))
}

/// Expands `a/{b,c}.rs` into two paths.
fn expand_braces(path: &str) -> Vec<String> {
    let Some((before, rest)) = path.split_once('{') else { return vec![path.to_owned()] };
    let Some((list, after)) = rest.split_once('}') else { return vec![path.to_owned()] };
    list.split(',').flat_map(|name| expand_braces(&format!("{before}{name}{after}"))).collect()
}

/// Resolves a path from the root or the document's directory. A Rust file can also be named by a suffix.
fn path_exists(path: &str, directory: &str, files: &[String]) -> bool {
    let path = path.trim_end_matches('/');
    let matches = |file: &str| {
        let file = file.trim_end_matches('/');
        match path.split_once('*') {
            Some((before, after)) => file.starts_with(before) && file.ends_with(after),
            None => file == path,
        }
    };
    files.iter().any(|file| {
        let in_directory = file.strip_prefix(directory).map(|file| file.trim_start_matches('/'));
        let at_end = || file.match_indices('/').any(|(slash, _)| matches(&file[slash + 1..]));
        matches(file) || in_directory.is_some_and(matches) || (path.ends_with(".rs") && at_end())
    })
}

#[test]
fn links_and_paths_are_extracted() {
    let text = "See [the plan](docs/a.md#top), [it](https://x.org) and `./tests/{run,stop}.sh --lint`, `a::b` or `c.rs`.";
    assert_eq!(links(text), [("docs/a.md", "top")]);
    assert!(has_anchor("## 1. DM's `rules`", "1-dms-rules") && !has_anchor("top", "top"));
    assert_eq!(paths(text), ["tests/{run,stop}.sh", "c.rs"]);
    assert_eq!(expand_braces("tests/{run,stop}.sh"), ["tests/run.sh", "tests/stop.sh"]);
    let files = ["tests/src/".to_owned(), "tests/src/c.rs".to_owned()];
    assert!(path_exists("c.rs", "docs", &files) && path_exists("src", "tests", &files));
    assert!(path_exists("tests/src/*.rs", "", &files) && !path_exists("tests/c", "", &files));
}

#[test]
fn every_accepted_check_name_has_a_check_or_is_listed_as_ignored() {
    let read = |file: &str| fs::read_to_string(workspace().join(file)).expect("a file");
    let is_server = |file: &&String| {
        (file.starts_with("worker/") || file.starts_with("raft-master/"))
            && file.ends_with(".rs")
            && !file.contains("tests")
    };
    let code: String = repository_files().iter().filter(is_server).map(|file| read(file)).collect();
    let names_in = |page: &str| {
        let text = read(page);
        let row = text.lines().find(|line| line.starts_with("| `ignore-checking-items` |")).expect("a row");
        Vec::from_iter(row.split('`').skip(3).step_by(2).map(str::to_owned))
    };
    let mut unused = names_in("docs/reference/configuration.md");
    unused.retain(|name| !code.contains(&format!("\"{name}\"")));
    assert_eq!(unused, names_in("docs/reference/differences-from-dm.md"));
}
