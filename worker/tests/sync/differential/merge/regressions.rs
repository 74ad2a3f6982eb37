//! Runs the merges of `regressions.txt`.
use anyhow::{Context, Result, ensure};
use dm_tests::{Pair, pairs};

use super::{Input, cluster::MergeCluster, run_case};
use crate::differential::outcome::Outcome;

/// The steps that replace the line `usual` in a script.
const USUAL: &str = "task-file shard-mode: optimistic
    on all CREATE TABLE {t} (id INT PRIMARY KEY, v INT, d DECIMAL(20,2), s VARCHAR(9) NOT NULL DEFAULT 'a', u INT UNIQUE)
    on all INSERT INTO {t} VALUES ({n}1, 1, 1.75, 'a', {n}1), ({n}2, 2, 2.25, 'b', {n}2)";

async fn run_group(group: &str, pair: Pair) -> Result<()> {
    let mut cluster = MergeCluster::start((pair, true)).await?;
    let (_, text) =
        include_str!("regressions.txt").split_once(&format!("\n# {group}\n")).context("no such group")?;
    let mut failed = Vec::new();
    for case in text.split("\n# ").next().context("no cases")?.split("\n## ").skip(1) {
        let (name, script) = case.split_once('\n').context("no script")?;
        let input = Input::Script(script.replace("\nusual\n", &format!("\n{USUAL}\n")));
        let (steps, outcome) = Box::pin(run_case(&mut cluster, &input)).await?;
        let steps = steps.join("\n");
        let is_as_written = ["-- named", "-- rejected", "-- advised"]
            .iter()
            .all(|note| steps.contains(note) == script.contains(note));
        if !is_as_written || !matches!(outcome, Ok(Outcome::Equal)) {
            println!(
                "## {name}\n{steps}\n-- {}\n",
                outcome.map_or_else(|e| format!("{e:#}"), |o| o.to_string())
            );
            failed.push(name);
        }
    }
    ensure!(failed.is_empty(), "these cases failed; their steps are printed above: {failed:#?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_merged_table_is_right_or_named() -> Result<()> {
    run_group("Values", pairs::MARIADB_TO_MARIADB).await
}

#[tokio::test(flavor = "multi_thread")]
async fn ordinary_shard_ddl_needs_no_operator() -> Result<()> {
    run_group("Statements", pairs::MYSQL_57_TO_80).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_binlog_commands_end_a_wait() -> Result<()> {
    run_group("Commands", pairs::MARIADB_TO_MARIADB).await
}

#[tokio::test(flavor = "multi_thread")]
async fn shards_that_agree_converge_whatever_their_histories() -> Result<()> {
    run_group("Histories", pairs::MARIADB_TO_MARIADB).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_advice_for_a_conflict_ends_equal() -> Result<()> {
    run_group("Advice", pairs::MYSQL_57_TO_80).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_advice_after_a_skip_keeps_the_other_shards_working() -> Result<()> {
    run_group("Skips", pairs::MARIADB_TO_MARIADB).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_settings_of_dm_users_work() -> Result<()> {
    run_group("Settings", pairs::MYSQL_57_TO_80).await
}
