//! Checks that a text which a test asserts to be absent could appear at all.
//!
//! `assert!(!log.contains("TEXT"))` passes for ever once the message is reworded. So the text must also be in the
//! product's code, or elsewhere in a test: as its input, or in an assertion that expects it.

use std::fs;

use regex::Regex;

use crate::{repository_files, workspace};

/// A source file without its comments, and with each string literal on one line.
struct SourceFile {
    path: String,
    code: String,
}

impl SourceFile {
    fn new(path: &str, text: &str) -> Self {
        let comment_or_continuation = Regex::new(r"(?m)^\s*//.*$|\\\n\s*").unwrap();
        Self { path: path.to_owned(), code: comment_or_continuation.replace_all(text, "").into_owned() }
    }
}

/// Returns `PATH: TEXT` for each excluded text that appears nowhere but in negative assertions.
fn find_impossible_texts(files: &[SourceFile]) -> Vec<String> {
    let assertion = Regex::new(r"(?s)\b(?:assert|ensure)!\(.*?;\n").unwrap();
    // The receiver may borrow its arguments, but `&&`, `||` and `!` begin another condition.
    let exclusion =
        Regex::new(r#"[\s(]![a-z_](?:[^!&|;]|&[\w\[])*?\.contains\(\s*"((?:[^"\\]|\\.)+)""#).unwrap();

    let mut excluded = Vec::new();
    let mut other_code = String::new();
    for file in files {
        let without_exclusions = assertion.replace_all(&file.code, |statement: &regex::Captures<'_>| {
            for found in exclusion.captures_iter(&statement[0]) {
                excluded.push((&file.path, found[1].to_owned()));
            }
            exclusion.replace_all(&statement[0], "").into_owned()
        });
        other_code += &without_exclusions;
    }

    let mut impossible = Vec::new();
    for (path, text) in excluded {
        // The product adds the quotes around a name that the test has chosen.
        if !other_code.contains(text.trim_matches(['`', '"', '\\'])) {
            impossible.push(format!("{path}: {text}"));
        }
    }
    impossible
}

#[test]
fn every_text_that_a_test_excludes_could_appear() {
    let is_code = |path: &&String| [".rs", ".js", ".sh"].iter().any(|suffix| path.ends_with(suffix));
    let mut files = Vec::new();
    for path in repository_files().iter().filter(is_code).filter(|path| *path != file!()) {
        files.push(SourceFile::new(path, &fs::read_to_string(workspace().join(path)).unwrap()));
    }

    let impossible = find_impossible_texts(&files);
    assert!(
        impossible.is_empty(),
        "these assertions cannot fail, because no code has their text. Use today's wording. If the text is composed at \
         run time or comes from another program, share a constant with an assertion that expects it:\n{}",
        impossible.join("\n")
    );
}

#[test]
fn a_reworded_message_is_found() {
    let test =
        "ensure!(log.contains(\"done\") && !read(&path)?.contains(\"retrying the build\"), \"{log}\");\n";
    let find = |product: &str| {
        find_impossible_texts(&[SourceFile::new("test.rs", test), SourceFile::new("product.rs", product)])
    };

    assert_eq!(find("warn!(\"retrying \\\n    the build\");"), [""; 0]);
    assert_eq!(find("// retrying the build\nwarn!(\"building again\");"), ["test.rs: retrying the build"]);
}
