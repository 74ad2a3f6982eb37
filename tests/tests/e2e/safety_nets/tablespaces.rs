//! DISCARD and IMPORT TABLESPACE never run on the target.

use anyhow::Result;
use dm_tests::{FixtureOptions, Migration, pairs};
use mysql_async::prelude::Queryable as _;

use super::{TASK, prepare, wait_for_text};

/// Gives the source's table `shop.t` the rows 7 and 8 through a transportable tablespace.
async fn replace_tablespace(migration: &Migration) -> Result<()> {
    let data = migration.source.dir().join("data");
    let mut conn = migration.source.conn().await?;
    conn.query_drop(
        "CREATE DATABASE staging; CREATE TABLE staging.t LIKE shop.t; INSERT INTO staging.t VALUES (7, 7), (8, 8); \
         ALTER TABLE shop.t DISCARD TABLESPACE; FLUSH TABLES staging.t FOR EXPORT",
    )
    .await?;

    for file in ["t.ibd", "t.cfg"] {
        std::fs::copy(data.join("staging").join(file), data.join("shop").join(file))?;
    }
    conn.query_drop("UNLOCK TABLES; ALTER TABLE shop.t IMPORT TABLESPACE").await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_task_stops_at_both_statements_and_their_advice_ends_equal() -> Result<()> {
    let migration = prepare(FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1)).await?;
    migration
        .run(async |m| {
            m.start_task().await?;
            replace_tablespace(m).await?;

            for reason in ["DISCARD TABLESPACE would destroy", "the rows that IMPORT TABLESPACE has added"] {
                wait_for_text(m, reason).await?;
                assert_eq!(m.target.rows("SELECT id FROM shop.t").await?, ["'1'"]);
                m.command(&["binlog", "skip", TASK]).await?;
            }

            m.wait_replicated().await?;
            assert_eq!(m.cluster.dmctl(&["diff", TASK, "--repair", "--yes"]).await?.code, 0);
            m.assert_same_data().await
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_that_heals_copies_the_imported_rows() -> Result<()> {
    let migration = prepare(FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1)).await?;
    migration
        .run(async |m| {
            m.task.extra.push("diff: {auto-repair: true}".to_owned());
            m.start_task().await?;

            replace_tablespace(m).await?;

            m.target.wait_for_row("SELECT 1 FROM shop.t WHERE id = 8").await?;
            m.wait_synced().await?;
            m.assert_same_data().await
        })
        .await
}
