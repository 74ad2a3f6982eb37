//! Checks that the table of negative controls in README.md is complete.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};

/// Resolves `path` relative to this package's directory.
fn package_path(path: &str) -> Result<PathBuf> {
    Ok(Path::new(&std::env::var("CARGO_MANIFEST_DIR")?).join(path))
}

/// Returns the texts between backticks in a table cell.
fn code_spans(cell: &str) -> impl Iterator<Item = &str> {
    cell.split('`').skip(1).step_by(2)
}

/// Returns the string literals between the markers `from` and `to` in a source file.
fn string_literals_between(file: &str, from: &str, to: &str) -> Result<BTreeSet<String>> {
    let text = std::fs::read_to_string(package_path(file)?).context(file.to_owned())?;
    let part = text.split_once(from).with_context(|| format!("no `{from}` in {file}"))?.1;
    let part = part.split_once(to).with_context(|| format!("no `{to}` in {file}"))?.0;
    Ok(part.split('"').skip(1).step_by(2).map(str::to_owned).collect())
}

/// Appends the text of all Rust files below `dir` to `out`.
fn read_rust_sources(dir: &Path, out: &mut String) -> Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            read_rust_sources(&path, out)?;
        } else if path.extension().is_some_and(|e| e == "rs") {
            out.push_str(&std::fs::read_to_string(&path)?);
        }
    }
    Ok(())
}

#[test]
fn every_switch_is_in_the_table_with_a_test_that_exists() -> Result<()> {
    let readme = std::fs::read_to_string(package_path("README.md")?)?;
    let table = readme.split_once("| defect |").context("no table")?.1;
    let rows = table.lines().skip(2).take_while(|l| l.starts_with('|'));
    let mut tests = String::new();
    for dir in
        ["tests", "sim/tests", "../worker/tests", "../worker/target-protocol/tests", "../tests/tests/e2e"]
    {
        read_rust_sources(&package_path(dir)?, &mut tests)?;
    }
    let mut documented = BTreeSet::new();
    for row in rows {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        ensure!(cells.len() == 5, "{row}");
        documented.extend(code_spans(cells[2]).flat_map(|s| s.split(',')).map(str::to_owned));
        let mut names = code_spans(cells[3]).filter(|n| *n != "sim" && !n.ends_with(".rs")).peekable();
        ensure!(names.peek().is_some(), "no test: {row}");
        for name in names {
            ensure!(tests.contains(&format!("fn {name}(")), "there is no test {name}");
        }
    }
    // Collect the switch names that the worker and the simulation accept.
    let mut known = string_literals_between(
        "../worker/core/src/test_switches.rs",
        "let switch = match name {",
        "other => bail!",
    )?;
    known.extend(string_literals_between("sim/tests/sim/switch.rs", "pub const ALL", "];")?);
    known.remove("none");
    ensure!(known.len() > 15, "{known:?}");
    ensure!(documented == known, "in the table {documented:?}, in the code {known:?}");
    Ok(())
}
