//! Nothing destroys the rows of the side that the application uses, or of a source that is stopped.

use anyhow::{Result, ensure};
use dm_tests::{FixtureOptions, call_api, pairs};
use serde_json::json;

use super::{TASK, prepare, wait_for_status, wait_for_text, with_holds};
use crate::{migrate::user::run_in_client, operations::wait_for_finding};

const SWITCH: [&str; 5] = ["cutover", TASK, "--stop-writes", "manual", "--yes"];
/// The checkpoint's row with which a switch puts the target in charge.
const SEAL: &str = "INSERT INTO dm_meta.shop_checkpoint VALUES ('s1', 1004, 0, '', '', '', '', '')";
const UNSEAL: &str = "DELETE FROM dm_meta.shop_checkpoint WHERE stream = 1004";

#[tokio::test(flavor = "multi_thread")]
async fn masters_that_have_forgotten_a_switch_cannot_repair_the_live_side() -> Result<()> {
    let migration = prepare(FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1)).await?;
    migration
        .run(async |m| {
            m.grant_everything().await?;
            m.start_task().await?;
            let snapshot = m.cluster.dir().join("snapshot");
            let saved = m.cluster.dmctl(&["snapshot", "save", &snapshot.display().to_string()]).await?;
            ensure!(saved.code == 0, "{saved:?}");
            m.command(&SWITCH).await?;
            m.target.run(&["INSERT INTO shop.t VALUES (2, 2)"]).await?;

            m.cluster.lose_disk("m1")?;
            m.cluster.member("m1")?.recover(&snapshot).await?;
            m.cluster.restart("m1")?;
            m.cluster.wait_ready().await?;
            wait_for_finding(&m.cluster, "restore-paused", "dmctl cutover shop --status").await?;
            // The seal protects the target even from an operator who ignores the finding.
            m.cluster.dmctl(&["resume-task", TASK]).await?;
            wait_for_text(m, "has been switched according to its checkpoint").await?;

            let diff = m.cluster.dmctl(&["diff", TASK]).await?;
            ensure!(diff.stdout.contains("a cutover has moved the application to the target"), "{diff:?}");
            let script = m.cluster.dir().join("fix.sql").display().to_string();
            for flags in [["--repair", "--yes"], ["--fix-sql", &script]] {
                let repair = m.cluster.dmctl(&[&["diff", TASK][..], &flags].concat()).await?;
                ensure!(repair.code == 2 && repair.stdout.contains("cannot repair the target"), "{repair:?}");
            }
            assert_eq!(m.target.rows("SELECT id FROM shop.t").await?, ["'1'", "'2'"]);
            Ok(())
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_foreign_write_blocks_the_switch_back_unless_allowed() -> Result<()> {
    let migration = prepare(FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1)).await?;
    migration
        .run(async |m| {
            m.grant_everything().await?;
            m.start_task().await?;
            m.command(&[&SWITCH[..], &["--reverse"]].concat()).await?;

            m.source.run(&["TRUNCATE shop.t"]).await?;
            dm_tests::wait_until(super::TIMEOUT, "the report of the write", async || {
                let status = m.cluster.dmctl(&["cutover", TASK, "--status"]).await?.json()?;
                Ok(!status["foreignWrites"][0].is_null())
            })
            .await?;

            let back = [&SWITCH[..], &["--back"]].concat();
            let refused = m.cluster.dmctl(&back).await?;
            ensure!(refused.code != 0 && refused.stdout.contains("--allow foreign-writes"), "{refused:?}");
            m.command(&[&back[..], &["--allow", "foreign-writes"]].concat()).await
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_merged_table_keeps_the_values_of_a_stopped_source() -> Result<()> {
    let mut options = FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 2);
    options.extra_sources.push(options.source.clone());
    let migration = prepare(options).await?;
    migration
        .run(async |m| {
            let table = "CREATE TABLE shop.t (id INT PRIMARY KEY, v INT)";
            m.extra_sources[0]
                .run(&["CREATE DATABASE shop", table, "INSERT INTO shop.t VALUES (2, 2)"])
                .await?;
            m.task.extra.push("shard-mode: optimistic".to_owned());
            m.start_task().await?;

            m.command(&["stop-task", TASK, "-s", "s2"]).await?;
            m.source
                .run(&["ALTER TABLE shop.t DROP v", "TRUNCATE shop.t", "INSERT INTO shop.t VALUES (3)"])
                .await?;
            m.target.wait_for_row("SELECT 1 FROM shop.t WHERE id = 3").await?;
            assert_eq!(m.target.rows("SELECT v FROM shop.t WHERE id = 2").await?, ["'2'"]);
            wait_for_status(m, |status| status["stage"] == "Running").await?;

            m.source.run(&["ALTER TABLE shop.t ADD v INT"]).await?;
            wait_for_text(m, "adding it again would restore its old values").await?;
            assert_eq!(m.target.rows("SELECT v FROM shop.t WHERE id = 2").await?, ["'2'"]);
            Ok(())
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_and_a_script_check_the_seal_when_they_write() -> Result<()> {
    let migration = prepare(with_holds(FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1))).await?;
    migration
        .run(async |m| {
            m.start_task().await?;
            m.target.run(&["INSERT INTO shop.t VALUES (2, 2)"]).await?;

            // The repair has passed the check at its start.
            let hold = m.hold_at("diff_between_snapshots").await?;
            m.command(&["diff", TASK, "--repair", "--yes", "--detach"]).await?;
            hold.wait().await?;
            m.target.run(&[SEAL]).await?;
            hold.release()?;
            dm_tests::wait_until(super::TIMEOUT, "the refusal", async || {
                let status = m.cluster.dmctl(&["diff", TASK, "--status"]).await?;
                ensure!(status.stdout.contains("cannot repair the target"), "{status:?}");
                Ok(true)
            })
            .await?;
            assert_eq!(m.target.rows("SELECT id FROM shop.t").await?, ["'1'", "'2'"]);

            m.target.run(&[UNSEAL]).await?;
            let path = m.cluster.dir().join("fix.sql").display().to_string();
            let write_script = async || {
                m.cluster.dmctl(&["diff", TASK, "--fix-sql", &path]).await?;
                anyhow::Ok(std::fs::read(&path)?)
            };
            let script = write_script().await?;
            m.target.run(&[SEAL]).await?;
            ensure!(run_in_client(&m.target, &[], &script).await.is_err(), "the script has succeeded");
            assert_eq!(m.target.rows("SELECT id FROM shop.t").await?, ["'1'", "'2'"]);

            // The negative control: without the seal, such a script deletes the row.
            m.target.run(&[UNSEAL]).await?;
            run_in_client(&m.target, &[], &write_script().await?).await?;
            m.assert_same_data().await
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_api_does_not_empty_an_unnamed_child_with_extra_rows() -> Result<()> {
    let mut options = FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1);
    options.cluster.master_args.push("--openapi".to_owned());
    let migration = prepare(options).await?;
    migration
        .run(async |m| {
            let child = "CREATE TABLE shop.child (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES t (id) ON DELETE CASCADE)";
            m.source.run(&[child]).await?;
            m.start_task().await?;
            m.target.run(&["INSERT INTO shop.child VALUES (1)"]).await?;
            assert_eq!(m.cluster.dmctl(&["diff", TASK]).await?.code, 1);

            for dry_run in [true, false] {
                let request = json!({"tables": ["shop.t"], "dry_run": dry_run});
                let (status, body) = call_api(&m.cluster.master_addrs(), "POST", "/tasks/shop/reload", &request).await?;
                ensure!((400..500).contains(&status) && body.to_string().contains("would be emptied too"), "{status} {body}");
            }
            assert_eq!(m.target.rows("SELECT id FROM shop.child").await?, ["'1'"]);
            Ok(())
        })
        .await
}
