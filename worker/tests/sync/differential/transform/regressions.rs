//! Runs the cases of `regressions.txt`.
use anyhow::{Context as _, Result, ensure};
use dm_tests::{Pair, pairs};

use crate::differential::{parse_scripts, selected_scripts, servers::Servers};

const TESTED_PAIRS: [Pair; 3] = [pairs::MYSQL_57_TO_84, pairs::MARIADB_TO_80, pairs::MARIADB_TO_MARIADB];

async fn run_cases_of(pair: Pair) -> Result<()> {
    let cases = match selected_scripts()? {
        Some(selected) => selected,
        None => parse_scripts(include_str!("regressions.txt"))?,
    };
    let is_tested = cases.iter().all(|((own, gtid), _)| *gtid && TESTED_PAIRS.contains(own));
    ensure!(is_tested, "no test has the servers of a case");

    let mut servers = Servers::start(pair, true).await?;
    let mut failures = Vec::new();
    for (_, script) in cases.iter().filter(|((own, _), _)| *own == pair) {
        let title = script.lines().next().and_then(|line| line.strip_prefix("-- ")?.split_once(": "));
        let (expected, name) = title.with_context(|| format!("expected `-- OUTCOME: NAME`: {script}"))?;

        let outcome = servers.replay(script).await.with_context(|| name.to_owned())?;
        if outcome.label() != expected {
            failures.push(format!("{name}: expected {expected}, got {outcome}"));
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_57_to_84() -> Result<()> {
    run_cases_of(pairs::MYSQL_57_TO_84).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_to_80() -> Result<()> {
    run_cases_of(pairs::MARIADB_TO_80).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_to_mariadb() -> Result<()> {
    run_cases_of(pairs::MARIADB_TO_MARIADB).await
}
