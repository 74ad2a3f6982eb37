//! Cases that consist only of SQL and `dmctl` commands, in the text files of this directory. `tests/README.md` describes
//! their steps.

mod file;
mod runner;

use std::{fs, path::PathBuf, time::Duration};

use anyhow::{Context as _, Result, ensure};

use self::{file::CaseFile, runner::run_cases};

const STEP_TIMEOUT: Duration = Duration::from_secs(120);

/// Declares a test for each `NAME.txt`. The module in which it is declared determines its tier.
macro_rules! case_files {
    ($($name:ident),+ $(,)?) => {$(
        #[tokio::test(flavor = "multi_thread")]
        async fn $name() -> anyhow::Result<()> {
            crate::cases::run_file(stringify!($name)).await
        }
    )+};
}

case_files!(
    mysql_57_to_80,
    background_verification,
    target_only_rows,
    target_only_rows_on_mariadb,
    repairs,
    after_a_rehearsal,
    changed_rules,
    excluded_tables,
    rejected_ddl,
    transformed_tables,
    transformed_tables_on_mariadb,
    transformed_mariadb_types,
    transformed_ddl,
    transformed_ddl_on_mariadb,
    wider_columns,
    matching_rows,
    matching_rows_on_mariadb,
    latin1_readings,
    narrower_way_back,
    definitions_and_switches,
    definitions_and_switches_on_57,
    addresses_as_text,
    colliding_keys,
    colliding_keys_on_80,
    partial_switch,
    healing_and_foreign_rows
);

fn directory() -> Result<PathBuf> {
    Ok(PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?).join("tests/e2e/cases"))
}

/// Runs the cases of a file, or only those whose title contains `RAFT_DM_CASE`.
async fn run_file(name: &str) -> Result<()> {
    let path = directory()?.join(format!("{name}.txt"));
    let text = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
    let mut file = CaseFile::parse(&text).with_context(|| path.display().to_string())?;
    if let Ok(selection) = std::env::var("RAFT_DM_CASE") {
        file.cases.retain(|case| case.title.contains(&selection));
        ensure!(!file.cases.is_empty(), "no title in {name}.txt contains {selection:?}");
    }

    let failures = run_cases(&file, STEP_TIMEOUT).await?;
    ensure!(failures.is_empty(), "cases of {name}.txt have failed:\n\n{}", failures.join("\n\n"));
    Ok(())
}

/// The negative control of the runner. The last case shows that failed cases leave nothing behind.
#[tokio::test(flavor = "multi_thread")]
async fn each_kind_of_check_can_fail() -> Result<()> {
    let table = "on-source CREATE TABLE t (id INT PRIMARY KEY); INSERT INTO t VALUES (1)";
    let failing_steps = [
        "on-source DO 1; DO misspelled",
        "dmctl pause-task missing",
        "dmctl query-status shop => a text that no status has",
        "exit 1 dmctl query-status shop",
        "status a text that no status has",
        "follow resume-task",
        "target-rows SELECT id FROM shop.t => '2'",
        "on-target DELETE FROM shop.t\ncompare",
        "on-source DROP TABLE t\ncompare",
    ];
    let mut text = "servers mariadb mariadb\n".to_owned();
    for (number, steps) in failing_steps.iter().enumerate() {
        text += &format!("## Fails {number}\n{table}\nstart\n{steps}\nstatus Sync\n");
    }
    text += &format!("## Passes\n{table}\nstart\ncompare\n");

    // No wait of the failing cases can succeed, and the passing case has none that this timeout limits.
    let failures = run_cases(&CaseFile::parse(&text)?, Duration::from_secs(1)).await?;

    assert_eq!(failures.len(), failing_steps.len(), "{failures:#?}");
    for (failure, steps) in failures.iter().zip(failing_steps) {
        let failed_step = steps.lines().last().context("no step")?;
        assert!(failure.contains(&format!("`{failed_step}`")), "{failure}");
    }
    Ok(())
}

mod smoke {
    use super::*;

    case_files!(mariadb);

    #[test]
    fn every_file_has_a_test() -> Result<()> {
        let source = include_str!("mod.rs");
        let declarations = source.split("case_files!(").skip(1).filter_map(|rest| rest.split_once(')'));
        let declared: Vec<&str> =
            declarations.flat_map(|(names, _)| names.split(',').map(str::trim)).collect();

        for entry in fs::read_dir(directory()?)? {
            let file_name = entry?.file_name().display().to_string();
            if let Some(name) = file_name.strip_suffix(".txt") {
                ensure!(
                    declared.contains(&name),
                    "{file_name} never runs: add it to `case_files!` in mod.rs"
                );
            }
        }
        Ok(())
    }

    #[test]
    fn a_file_that_would_check_nothing_is_refused_with_its_line() {
        for (text, message) in [
            ("## A\ncompare", "line 1: the line `servers SOURCE TARGET` must come first"),
            ("servers mariadb oracle", "line 1: the servers are"),
            ("servers mariadb mariadb", "the file has no case"),
            ("servers mariadb mariadb\nstart", "line 2: a step must follow a title"),
            ("servers mariadb mariadb\n## A\ncomprae", "line 3: unknown step"),
            ("servers mariadb mariadb\n## A\ncompare t", "line 3: unknown step"),
            ("servers mariadb mariadb\n## A\nstatus", "line 3: unknown step"),
            ("servers mariadb mariadb\n## A\ntarget-rows SELECT 1", "line 3: the step needs ` => `"),
            ("servers mariadb mariadb\n## A\ncompare\non-source DO 1", "case `A` does not end with a check"),
        ] {
            let error = format!("{:#}", CaseFile::parse(text).unwrap_err());
            assert!(error.starts_with(message), "{text:?}: {error}");
        }
    }
}
