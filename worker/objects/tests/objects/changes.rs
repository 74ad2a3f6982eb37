//! Objects follow the source while the task runs, and never stop replication.

use anyhow::{Result, ensure};
use dm_tests::{Migration, pairs, wait_until};
use dm_worker_objects::{Tolerance, prepare_switch};

use crate::commands::{ObjectCommands as _, TASK, TIMEOUT, with_migration};

async fn create_alter_and_drop(m: &Migration) -> Result<()> {
    m.change(&[
        "CREATE FUNCTION f() RETURNS INT DETERMINISTIC RETURN 1",
        "CREATE VIEW old AS SELECT id, f() AS f FROM t",
        "CREATE DATABASE spare",
        "CREATE PROCEDURE spare.p() SELECT 'called'",
        "CREATE VIEW spare.v AS SELECT * FROM old",
    ])
    .await?;
    m.assert_target("SELECT * FROM spare.v", "1 1").await?;
    m.assert_target("CALL spare.p()", "called").await?;
    m.change(&[
        "DROP DATABASE spare",
        "CREATE OR REPLACE FUNCTION f() RETURNS INT DETERMINISTIC RETURN 2",
        "ALTER TABLE t ADD n INT DEFAULT 7",
        "ALTER VIEW old AS SELECT n, f() AS f FROM t",
    ])
    .await?;
    m.assert_target("SELECT * FROM shop.old", "7 2").await?;
    m.assert_target("SHOW DATABASES LIKE 'spare'", "").await?;
    m.change(&["RENAME TABLE old TO v", "CREATE VIEW w AS SELECT 1 AS c", "CREATE VIEW gone AS SELECT 1"])
        .await?;
    m.assert_target("SHOW TABLES FROM shop", "gone; t; theirs; v; w").await
}

/// The task is stopped meanwhile, so the source's catalog is ahead of the stream.
async fn exchange_tables_and_views(m: &Migration) -> Result<()> {
    m.command(&["stop-task", TASK]).await?;
    let changes = [
        "USE shop",
        "DROP VIEW gone, w",
        "CREATE TABLE w (id INT PRIMARY KEY)",
        "INSERT INTO w VALUES (5)",
        "RENAME TABLE w TO w2, t TO t2",
        "CREATE VIEW w AS SELECT * FROM w2",
        "CREATE VIEW t AS SELECT * FROM t2",
    ];
    m.source.run(&changes).await?;
    m.start_task().await?;
    m.assert_target("SELECT * FROM shop.v, shop.w", "7 2 5").await?;
    m.assert_target("SHOW TABLES FROM shop", "t; t2; theirs; v; w; w2").await?;
    m.wait_findings(&[]).await
}

async fn report_damage(m: &mut Migration) -> Result<()> {
    const DAMAGE: &str = "4; shop.v missing; shop.w different";
    m.command(&["pause-task", TASK]).await?;
    m.target.run(&["DROP VIEW shop.v", "ALTER VIEW shop.w AS SELECT 0 AS id"]).await?;
    assert_eq!(m.diff(&["--tables", "shop.t2"]).await?, "0");
    assert_eq!(m.diff(&[]).await?, DAMAGE);
    for worker in m.cluster.names(false) {
        m.cluster.kill9(&worker)?;
        m.cluster.restart(&worker)?;
    }
    m.cluster.wait_ready().await?;
    m.command(&["resume-task", TASK]).await?;
    m.wait_replicated().await?;
    wait_until(TIMEOUT, "the stored result", async || Ok(m.diff(&["--status"]).await? == DAMAGE)).await?;
    assert_eq!(m.diff(&[]).await?, "4");
    Ok(())
}

async fn report_obstacles(m: &Migration) -> Result<()> {
    m.change(&[
        "CREATE VIEW theirs AS SELECT 'copied' AS c",
        "CREATE PROCEDURE loops() FOR i IN 1..2 DO SELECT 'secret'; END FOR",
        "CREATE TRIGGER loops AFTER INSERT ON t2 FOR EACH ROW FOR i IN 1..2 DO SET @i = i; END FOR",
    ])
    .await?;
    m.wait_findings(&["was not created by the task", "rejects procedure `shop`.`loops`"]).await?;
    m.assert_target("SELECT c FROM shop.theirs", "kept").await?;
    let blockers = m.blockers().await?;
    ensure!(blockers.len() == 2 && !format!("{blockers:?}").contains("secret"), "{blockers:?}");

    m.target.run(&["DROP VIEW shop.theirs", "CREATE PROCEDURE shop.loops() SELECT 'ported'"]).await?;
    m.wait_findings(&[]).await?;
    m.assert_target("SELECT c FROM shop.theirs", "copied").await?;
    let (source, subtask) = m.configs()?;
    let outcome = format!("{:?}", prepare_switch(&source, &subtask, &[], Tolerance::Nothing).await);
    ensure!(outcome.contains("rejects trigger `shop`.`loops`"), "{outcome}");
    m.assert_target("CALL shop.loops()", "ported").await
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn objects_follow_the_source() -> Result<()> {
        with_migration(pairs::MARIADB_TO_80, 1, async |m| {
            m.grant_everything().await?;
            m.source
                .run(&["CREATE TABLE shop.t (id INT PRIMARY KEY)", "INSERT INTO shop.t VALUES (1)"])
                .await?;
            m.start_task().await?;
            m.target.run(&["CREATE VIEW shop.theirs AS SELECT 'kept' AS c"]).await?;
            Box::pin(create_alter_and_drop(m)).await?;
            Box::pin(exchange_tables_and_views(m)).await?;
            Box::pin(report_damage(m)).await?;
            Box::pin(report_obstacles(m)).await
        })
        .await
    }
}
