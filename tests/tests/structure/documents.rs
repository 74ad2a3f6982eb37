//! Documents name only files that exist.

use std::{fmt::Write, fs, path::Path};

use crate::workspace;

#[test]
fn documents_name_files_that_exist() {
    let root = workspace();
    let mut files = Vec::new();
    list(&root, "", &mut files);
    let mut report = String::new();
    for document in files.iter().filter(|file| file.ends_with(".md")) {
        let text = fs::read_to_string(root.join(document)).expect("a document");
        let folder = document.rsplit_once('/').map_or("", |(folder, _)| folder);
        for name in links(&text) {
            if !root.join(folder).join(&name).exists() {
                let _ = writeln!(report, "{document}: the link to {name}");
            }
        }
        for name in paths(&text) {
            if !expanded(&name).iter().all(|path| is_there(path, folder, &files)) {
                let _ = writeln!(report, "{document}: {name}");
            }
        }
    }
    assert!(report.is_empty(), "documents name what does not exist:\n{report}");
}

/// All files and folders (these with a `/` at their end), without build output.
fn list(root: &Path, folder: &str, files: &mut Vec<String>) {
    let entries = fs::read_dir(root.join(folder)).expect("a folder").flatten();
    for entry in entries {
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = format!("{folder}{name}");
        if (name.starts_with('.') && name != ".ci" && name != ".config") || path == "target" {
            continue;
        }
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            let path = format!("{path}/");
            list(root, &path, files);
            files.push(path);
        } else {
            files.push(path);
        }
    }
}

/// Targets of `[..](..)` inside the repository, without their anchors.
fn links(text: &str) -> Vec<String> {
    let targets = text.split("](").skip(1).filter_map(|rest| rest.split_once(')'));
    let targets = targets.map(|(target, _)| target.split('#').next().unwrap_or_default());
    targets.filter(|target| !target.is_empty() && !target.contains(':')).map(str::to_owned).collect()
}

/// Paths in back quotes: those with a folder of the repository, and names of source files.
fn paths(text: &str) -> Vec<String> {
    let quoted = text.split('`').skip(1).step_by(2).filter_map(|quoted| quoted.split_whitespace().next());
    let quoted = quoted.map(|word| word.trim_start_matches("./"));
    quoted.filter(|word| is_path(word)).map(str::to_owned).collect()
}

fn is_path(word: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || "_-./{},*".contains(c);
    let first = word.split('/').next().unwrap_or_default();
    let folder = word.contains('/') && workspace().join(first).is_dir();
    word.chars().all(plain) && !first.is_empty() && (folder || word.ends_with(".rs"))
}

/// `a/{b,c}.rs` are two paths.
fn expanded(path: &str) -> Vec<String> {
    let Some((before, rest)) = path.split_once('{') else { return vec![path.to_owned()] };
    let Some((list, after)) = rest.split_once('}') else { return vec![path.to_owned()] };
    list.split(',').flat_map(|name| expanded(&format!("{before}{name}{after}"))).collect()
}

/// A path counts from the root, from the document's folder, or from a folder that the text has named before.
fn is_there(path: &str, folder: &str, files: &[String]) -> bool {
    let path = path.trim_end_matches('/');
    let matches = |file: &str| {
        let file = file.trim_end_matches('/');
        match path.split_once('*') {
            Some((before, after)) => file.starts_with(before) && file.ends_with(after),
            None => file == path,
        }
    };
    files.iter().any(|file| {
        let in_folder = file.strip_prefix(folder).map(|file| file.trim_start_matches('/'));
        let at_end = || file.match_indices('/').any(|(slash, _)| matches(&file[slash + 1..]));
        matches(file) || in_folder.is_some_and(matches) || (path.ends_with(".rs") && at_end())
    })
}

#[test]
fn what_a_text_names_is_found() {
    let text = "See [the plan](docs/a.md#top), [it](https://x.org) and `./tests/{run,stop}.sh --lint`, `a::b` or `c.rs`.";
    assert_eq!(links(text), ["docs/a.md"]);
    assert_eq!(paths(text), ["tests/{run,stop}.sh", "c.rs"]);
    assert_eq!(expanded("tests/{run,stop}.sh"), ["tests/run.sh", "tests/stop.sh"]);
    let files = ["tests/src/".to_owned(), "tests/src/c.rs".to_owned()];
    assert!(is_there("c.rs", "docs", &files) && is_there("src", "tests", &files));
    assert!(is_there("tests/src/*.rs", "", &files) && !is_there("tests/c", "", &files));
}
