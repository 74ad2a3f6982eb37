//! Masters that are restored from an old state read the side in charge from the servers.

use anyhow::{Context as _, Result, ensure};
use dm_tests::{FixtureOptions, Migration, call_api, pairs, wait_until_value};
use serde_json::Value as Json;

use super::{TIMEOUT, restore_snapshot, run_printed, save_snapshot, wait_for_finding};

const TASK: &str = "shop";
const SWITCH: [&str; 5] = ["cutover", TASK, "--yes", "--reverse", "--admin=root"];
const LOCKED: &str =
    "SELECT user FROM mysql.global_priv WHERE user = 'app' AND priv LIKE '%\"account_locked\":true%'";

async fn prepare() -> Result<Migration> {
    let mut options = FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1);
    options.cluster.master_args.push("--openapi".to_owned());
    let migration = Migration::prepare(options, TASK, &["s1"], &["shop"]).await?;
    migration.source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)"]).await?;
    for server in [&migration.source, &migration.target] {
        server.run(&["CREATE USER app IDENTIFIED BY 'secret'", "GRANT ALL ON shop.* TO app"]).await?;
    }
    migration.grant_everything().await?;
    migration.start_task().await?;
    migration.command(&["diff", TASK]).await?;
    Ok(migration)
}

/// Waits until `cutover --status` has a document that `is_expected`.
async fn wait_for_status(m: &Migration, is_expected: impl Fn(&Json) -> bool) -> Result<Json> {
    wait_until_value(TIMEOUT, "the status of the cutover", async || {
        let status = m.cluster.dmctl(&["cutover", TASK, "--status"]).await?.json()?;
        ensure!(is_expected(&status), "{status}");
        Ok(Some(status))
    })
    .await
}

/// Returns the command in the status's procedure that contains `text`.
fn printed_command(status: &Json, text: &str) -> Result<String> {
    let procedure = status["procedure"].to_string();
    let command = procedure.split('`').find(|part| part.starts_with("dmctl ") && part.contains(text));
    Ok(command.with_context(|| format!("no `{text}` in {procedure}"))?.to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forgotten_switch_is_read_from_the_servers() -> Result<()> {
    let scenario = async |m: &mut Migration| {
        let snapshot = save_snapshot(&m.cluster, "before").await?;
        m.command(&SWITCH).await?;
        restore_snapshot(&mut m.cluster, &snapshot).await?;
        wait_for_finding(&m.cluster, "restore-paused", "dmctl cutover shop --status").await?;

        let status = wait_for_status(m, |status| status["inCharge"] == "target").await?;
        let marks = status["marks"].to_string();
        ensure!(marks.contains("has sealed the checkpoint") && marks.contains("are locked: "), "{marks}");
        ensure!(!status.to_string().contains("UNLOCK"), "{status}");
        let text = m.cluster.dmctl(&["cutover", TASK, "--status", "--output", "table"]).await?.stdout;
        println!("{text}");
        ensure!(text.contains("Continue by hand") && !text.contains("source is in charge"), "{text}");
        let (_, body) =
            call_api(&m.cluster.master_addrs(), "GET", "/tasks/shop/cutover", &Json::Null).await?;
        ensure!(body["in_charge"] == "target", "{body}");
        let refused = m.cluster.dmctl(&SWITCH).await?;
        ensure!(refused.code != 0 && refused.stdout.contains("51187"), "{refused:?}");

        // This is how a switch leaves the servers if it is interrupted just before the seal.
        m.target.run(&["DELETE FROM dm_meta.shop_checkpoint WHERE stream = 1004"]).await?;
        wait_for_status(m, |status| {
            status["inCharge"].is_null() && status["marks"].to_string().contains("task shop has no seal")
        })
        .await?;
        m.target.kill9()?;
        let unknown =
            wait_for_status(m, |status| status["marks"].to_string().contains("could not be read")).await?;
        ensure!(unknown["inCharge"].is_null(), "{unknown}");
        m.target.restart().await?;

        run_printed(&m.cluster, &printed_command(&status, "stop-task")?).await?;
        ensure!(m.source.rows(LOCKED).await?.len() == 1, "the source was opened");
        Ok(())
    };
    prepare().await?.run(scenario).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_cutover_continues_only_if_the_marks_confirm_it() -> Result<()> {
    let scenario = async |m: &mut Migration| {
        m.command(&SWITCH).await?;
        m.target.run(&["INSERT INTO shop.t VALUES (1)"]).await?;
        m.source.wait_for_row("SELECT 1 FROM shop.t WHERE id = 1").await?;
        let snapshot = save_snapshot(&m.cluster, "switched").await?;
        restore_snapshot(&mut m.cluster, &snapshot).await?;
        m.cluster.wait_ready().await?;
        m.target.run(&["INSERT INTO shop.t VALUES (2)"]).await?;
        m.source.wait_for_row("SELECT 1 FROM shop.t WHERE id = 2").await?;
        wait_for_status(m, |status| status["inCharge"] == "target" && status["marks"].is_null()).await?;

        // These masters would close the source's new tables, and `--finish` would remove the live checkpoint.
        let snapshot = save_snapshot(&m.cluster, "switched-again").await?;
        m.command(&["cutover", TASK, "--back", "--yes", "--admin=root"]).await?;
        m.source.run(&["INSERT INTO shop.t VALUES (3)"]).await?;
        m.target.wait_for_row("SELECT 1 FROM shop.t WHERE id = 3").await?;
        restore_snapshot(&mut m.cluster, &snapshot).await?;
        wait_for_finding(&m.cluster, "cutover-unconfirmed", "dmctl cutover shop --status").await?;
        let status = wait_for_status(m, |status| status["inCharge"] == "source").await?;
        ensure!(!status.to_string().contains("UNLOCK"), "{status}");
        for command in [&["cutover", TASK, "--finish", "--yes"][..], &["resume-task", "shop_reverse"]] {
            let refused = m.cluster.dmctl(command).await?;
            ensure!(refused.stdout.contains("the masters were restored"), "{refused:?}");
        }

        let ended =
            run_printed(&m.cluster, &(printed_command(&status, "--finish --force")? + " --yes")).await?;
        ensure!(!ended.contains("UNLOCK") && !ended.contains("The target is in charge"), "{ended}");
        ensure!(m.source.rows(LOCKED).await?.is_empty() && m.target.rows(LOCKED).await?.len() == 1);
        ensure!(!m.target.rows("SELECT 1 FROM dm_meta.shop_lane").await?.is_empty());
        Ok(())
    };
    prepare().await?.run(scenario).await
}
