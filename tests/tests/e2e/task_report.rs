//! `dmctl report` on a cluster.

use anyhow::{Result, ensure};
use dm_tests::{FixtureOptions, Migration, pairs, wait_until};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(120);
/// A table without a key, so that the pre-check has a warning with this name.
const HOSTILE_TABLE: &str = "<script>|*a*";
/// The value of a row, which the target's error quotes.
const ROW_VALUE: &str = "ann@example.com";

async fn report(m: &Migration, format: &str) -> Result<String> {
    let output = m.cluster.dmctl(&["report", "shop", "--file", "-", "--format", format]).await?;
    ensure!(output.code == 0, "{output:?}");
    for secret in [ROW_VALUE, m.source.password(), m.target.password()] {
        ensure!(!output.stdout.contains(secret), "{secret} is in:\n{}", output.stdout);
    }
    Ok(output.stdout)
}

/// Returns the Markdown report, which must have `parts` in this order.
async fn expect_report(m: &Migration, parts: &[&str]) -> Result<String> {
    let text = report(m, "markdown").await?;
    let mut rest = text.as_str();
    for part in parts {
        let Some((_, after)) = rest.split_once(part) else { anyhow::bail!("no {part:?} in:\n{text}") };
        rest = after;
    }
    Ok(text)
}

async fn check_files(m: &Migration) -> Result<()> {
    let path = m.cluster.write("notes.md", "mine")?;
    let command = ["report", "shop", "--file", &path.to_string_lossy()];
    let refused = m.cluster.dmctl(&command).await?;
    ensure!(refused.code == 1 && std::fs::read_to_string(&path)? == "mine", "{refused:?}");

    m.command(&[&command[..], &["--overwrite", "--output", "json"]].concat()).await?;
    ensure!(std::fs::read_to_string(&path)?.starts_with("# Migration report: shop\n"));
    ensure!(m.cluster.dmctl(&["report", "missing", "--file", "-"]).await?.code == 1);

    let html = report(m, "html").await?;
    ensure!(html.contains("<td>shop.&lt;script&gt;|*a*</td>") && !html.contains("<script"), "{html}");
    Ok(())
}

/// Stops the task at an error that quotes a row, and then skips the transaction and repairs the table.
async fn check_failed_task(m: &Migration) -> Result<()> {
    m.target.run(&[&format!("INSERT INTO shop.users VALUES (2, '{ROW_VALUE}')")]).await?;
    m.source.run(&[&format!("INSERT INTO shop.users VALUES (3, '{ROW_VALUE}')")]).await?;
    wait_until(TIMEOUT, "the error", async || {
        let status = m.cluster.subtask("shop", "s1").await?.unwrap_or_default();
        Ok(status["stage"] == "Paused" && status.to_string().contains(ROW_VALUE))
    })
    .await?;
    ensure!(m.cluster.dmctl(&["cutover", "shop", "--dry-run"]).await?.code == 1);
    expect_report(m, &["reports 1 problem", "has failed: error ", "binlog position", "next switch"]).await?;

    m.command(&["binlog", "skip", "shop"]).await?;
    m.wait_replicated().await?;
    m.command(&["diff", "shop", "--repair", "--yes"]).await
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_report_has_every_switch_and_no_row_value_and_outlives_its_task() -> Result<()> {
        let options = FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1);
        let migration = Migration::prepare(options, "shop", &["s1"], &["shop"]).await?;
        migration
            .run(async |m| {
                let schema = [
                    "CREATE DATABASE shop",
                    "CREATE TABLE shop.users (id INT PRIMARY KEY, mail VARCHAR(50) UNIQUE)",
                    "INSERT INTO shop.users VALUES (1, 'a')",
                    &format!("CREATE TABLE shop.`{HOSTILE_TABLE}` (n INT)"),
                ];
                m.source.run(&schema).await?;
                m.grant_everything().await?;
                m.start_task().await?;

                let name = r"\<script\>\|\*a\*";
                let row = "| shop.users | not verified | 1 |";
                expect_report(
                    m,
                    &["| source s1 |", "MariaDB", "The pre-check", "Warning", name, "block-allow-list", row],
                )
                .await?;
                check_files(m).await?;
                check_failed_task(m).await?;

                m.cluster.kill9("w1")?;
                expect_report(
                    m,
                    &["Incomplete:** The tables of source s1", "The pre-check", "binlog skip shop"],
                )
                .await?;
                m.cluster.restart("w1")?;
                m.wait_replicated().await?;

                m.command(&["cutover", "shop", "--reverse", "--yes", "--admin", "root"]).await?;
                m.command(&["cutover", "shop", "--back", "--yes"]).await?;
                m.command(&["cutover", "shop", "--finish", "--yes"]).await?;

                // Only the replicated state remains.
                m.cluster.kill9("w1")?;
                m.cluster.kill9("m1")?;
                m.cluster.restart("m1")?;
                let switch = [
                    "Outcome: completed",
                    "Pause of writes: ",
                    "Position of source s1",
                    "The checklist before",
                ];
                let parts = [
                    &["is finished", "MariaDB", "Switch 1: to the target"][..],
                    &switch,
                    &["Switch 2: to the source"],
                    &switch,
                    &[
                        "The pre-check",
                        name,
                        "diff shop --repair",
                        "## Clean-up",
                        "dm_source",
                        "ACCOUNT UNLOCK",
                        "| shop.users |",
                    ],
                ];
                wait_until(TIMEOUT, "the master", async || report(m, "markdown").await.map(|_| true)).await?;
                let text = expect_report(m, &parts.concat()).await?;
                ensure!(!text.contains("Incomplete:"), "{text}");
                Ok(())
            })
            .await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_end_without_the_target_and_the_worker_keeps_the_tables_of_the_switch() -> Result<()> {
    let options = FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1);
    let migration = Migration::prepare(options, "shop", &["s1"], &["shop"]).await?;
    migration
        .run(async |m| {
            let table = "CREATE TABLE shop.t (id INT PRIMARY KEY) SELECT 1 AS id";
            m.source.run(&["CREATE DATABASE shop", table]).await?;
            m.grant_everything().await?;
            m.start_task().await?;
            m.command(&["cutover", "shop", "--reverse", "--yes", "--admin", "root"]).await?;

            m.target.kill9()?;
            m.cluster.freeze("w1")?;
            let row = "| shop.t | not verified | 1 |";
            expect_report(m, &["of an earlier time", "clean-up is unknown", "Switch 1", row]).await?;

            m.command(&["cutover", "shop", "--finish", "--force", "--yes"]).await?;
            let parts = ["is finished", "of an earlier time", "## Clean-up", "ACCOUNT UNLOCK", row];
            expect_report(m, &parts).await.map(drop)
        })
        .await
}
