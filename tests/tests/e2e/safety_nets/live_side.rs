//! Nothing destroys the rows of the side that the application uses, or of a source that is stopped.

use anyhow::{Result, ensure};
use dm_tests::{FixtureOptions, pairs};

use super::{TASK, prepare, wait_for_status, wait_for_text};

const SWITCH: [&str; 5] = ["cutover", TASK, "--stop-writes", "manual", "--yes"];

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
            wait_for_status(m, |status| status["stage"] == "Running").await.map(drop)
        })
        .await
}
