//! Tests the DDL rules without servers. The cases are in the text files of this directory, so a new case needs no build.
//!
//! An empty line separates cases. A case has comments (`#`), the settings of [`case::Case::set`], the statement after
//! `sql`, and these lines for the expected result:
//!
//! | line | meaning |
//! |---|---|
//! | `> scan QUERY` | a rule reads the target's rows |
//! | `> SET ...` | a session setting that a plain statement does not get |
//! | `> run SQL` | the target executes this step |
//! | `> verify: REASON` | a task that heals its tables verifies the result |
//! | `> warn: TEXT` | the worker logs a warning, which is listed only after the setting `warnings` |
//! | `> skip` | the target executes nothing |
//! | `> stop CODE: MESSAGE` | the task stops |
mod case;
mod servers;

use self::case::Case;

/// Runs all cases of a file, and prints each one that fails with its actual result.
fn run_cases(file: &str) {
    let path = format!("{}/src/ddl/rule_tests/{file}", std::env::var("CARGO_MANIFEST_DIR").unwrap());
    let mut failures = 0;
    for text in std::fs::read_to_string(path).unwrap().split("\n\n") {
        let mut case = Case::default();
        text.lines().filter(|line| !line.starts_with(['#', '>'])).for_each(|line| case.set(line));
        let expected: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("> ")).collect();
        let actual = case.run();
        if actual != expected {
            println!("{}\nbut the result is:\n> {}\n", text.trim_end(), actual.join("\n> "));
            failures += 1;
        }
    }
    assert_eq!(failures, 0, "failed cases in {file}");
}

#[test]
fn normalise() {
    run_cases("normalise.txt");
}

#[test]
fn planning() {
    run_cases("planning.txt");
}

#[test]
fn checks() {
    run_cases("checks.txt");
}

#[test]
fn session() {
    run_cases("session.txt");
}

#[test]
fn adapt() {
    run_cases("adapt.txt");
}

#[test]
fn transform() {
    run_cases("transform.txt");
}
