//! Runs the script of `dmctl diff --fix-sql` through the command-line client.

use anyhow::{Context as _, Result, ensure};

use super::commands::{DiffCommands as _, TASK, any_servers, with_migration};
use super::report::Counts;
use super::sql::{count, execute, keyed, keyless, sorted_rows};

const PLANT: &str =
    "DELETE FROM t WHERE id = 1; UPDATE t SET v = 0 WHERE id = 2; INSERT INTO t VALUES (50, 0);
                     DELETE FROM heap WHERE id = 1; INSERT INTO heap VALUES (2, 2); DELETE FROM texts";
const DAMAGE: &[(&str, Counts)] = &[("t", [1, 1, 1]), ("heap", [1, 1, 0]), ("texts", [1, 0, 0])];

mod smoke {
    use super::*;

    #[tokio::test]
    async fn a_script_is_harmless_when_it_is_repeated_or_stale() -> Result<()> {
        with_migration(any_servers(), async |m| {
            let texts = "CREATE TABLE texts (id INT PRIMARY KEY, v TEXT)";
            execute(&m.source, &[&keyed("t", 10), &keyless("heap", 10), texts].concat()).await?;
            // The client would act on these characters if the script did not escape them.
            m.source
                .run(&[r"INSERT INTO shop.texts VALUES (1, 'é''; -- */\r\n\\q\nDELIMITER x\n\0\\')"])
                .await?;
            m.start_task().await?;
            m.apply_script(&m.write_script("empty", &[]).await?).await?;
            let unwritable = m.cluster.dir().join("absent/fix.sql").display().to_string();
            let refused = m.cluster.dmctl(&["diff", TASK, "--fix-sql", &unwritable]).await?;
            ensure!(refused.code == 2, "{refused:?}");

            execute(&m.target, PLANT).await?;
            let script = m.write_script("fresh", DAMAGE).await?;
            ensure!(count(&m.target, "t WHERE v = 0").await? == 2, "writing the script changed the target");
            ensure!(!std::fs::read_to_string(&script)?.contains("REPLACE "), "the script uses REPLACE");
            m.apply_script(&script).await?;
            m.assert_same_data().await.context("after the first run")?;
            // The second run may fail, but it must not insert or delete the keyless rows again.
            m.run_script(&script).await?;
            m.assert_same_data().await.context("after the second run")?;

            execute(&m.target, PLANT).await?;
            let script = m.write_script("stale", DAMAGE).await?;
            execute(&m.target, "DELETE FROM t WHERE id = 50").await?;
            let newer =
                "DELETE FROM t WHERE id = 1; UPDATE t SET v = 99 WHERE id = 2; INSERT INTO t VALUES (50, 50)";
            execute(&m.source, newer).await?;
            m.wait_synced().await?;
            let stale = m.run_script(&script).await?;
            let rows = sorted_rows(&m.target, "SELECT * FROM t").await?;
            ensure!(
                rows == sorted_rows(&m.source, "SELECT * FROM t").await?,
                "newer changes were undone: {rows:?}"
            );
            ensure!(!stale.status.success(), "the stale script reported success: {stale:?}");
            m.repair().await?.assert_equal()?;
            m.assert_same_data().await
        })
        .await
    }
}
