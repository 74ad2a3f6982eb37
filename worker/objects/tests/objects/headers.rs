//! The clauses before an object's body arrive too, including those that raft-dm does not know.

use anyhow::{Result, ensure};
use dm_tests::{Database, DatabaseOptions, Server};
use dm_worker_objects::{Trigger, read_triggers, verify_triggers};

use crate::commands::{ObjectCommands as _, with_migration};

const DUALITY_VIEW: &str = "JSON DUALITY VIEW docs AS SELECT JSON_DUALITY_OBJECT(WITH (INSERT, UPDATE, DELETE) \
    '_id': id, 'price': price) FROM t";

#[tokio::test]
async fn a_json_duality_view_keeps_its_kind_and_can_change_it() -> Result<()> {
    with_migration((Server::MySql97, Server::MySql97), 1, async |m| {
        m.grant_everything().await?;
        let create_view = format!("CREATE {DUALITY_VIEW}");
        let create_table = "CREATE TABLE t (id INT PRIMARY KEY, price INT)";
        m.source.run(&["USE shop", create_table, "INSERT INTO t VALUES (1, 5)", &create_view]).await?;
        let file = m.cluster.write("checked.yaml", &m.task.yaml())?;
        let check = m.cluster.dmctl(&["check-task", &file.display().to_string()]).await?.stdout;
        ensure!(check.contains("\"result\": true") && !check.contains("`docs`"), "{check}");

        m.start_task().await?;
        m.wait_findings(&[]).await?;
        let kinds = "SELECT TABLE_NAME FROM information_schema.JSON_DUALITY_VIEWS";
        m.assert_target(kinds, "docs").await?;
        m.assert_target("SELECT data->'$.price' FROM shop.docs", "5").await?;
        assert_eq!(m.diff(&[]).await?, "1");

        // While the task is paused, it cannot see the moment at which the view is missing.
        for (create, expected) in
            [("CREATE VIEW docs AS SELECT id FROM t", ""), (create_view.as_str(), "docs")]
        {
            m.command(&["pause-task", &m.task.name]).await?;
            m.source.run(&["USE shop", "DROP VIEW docs", create]).await?;
            m.command(&["resume-task", &m.task.name]).await?;
            m.wait_replicated().await?;
            m.wait_findings(&[]).await?;
            m.assert_target(kinds, expected).await?;
            assert_eq!(m.diff(&[]).await?, "1");
        }
        Ok(())
    })
    .await
}

#[tokio::test]
async fn a_clause_that_the_server_ignores_is_noticed() -> Result<()> {
    let server = Database::start(Server::MariaDb118, DatabaseOptions::default()).await?;
    server
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY, price INT)",
            "CREATE TRIGGER shop.g BEFORE UPDATE OF price ON shop.t FOR EACH ROW DO 1",
        ])
        .await?;
    let mut conn = server.conn().await?;
    let triggers = read_triggers(&mut conn, &["shop".to_owned()].into()).await?;
    assert_eq!(verify_triggers(&mut conn, &triggers).await?, []);

    // No released server ignores a clause of its own, but each skips a comment for a later version.
    let saved = serde_json::to_string(&triggers)?.replace("OF price", "/*M!999999 OF price */");
    let ignored: Vec<Trigger> = serde_json::from_str(&saved)?;
    server.run(&["DROP TRIGGER shop.g"]).await?;
    ignored[0].create(&mut conn).await?;
    let changed = verify_triggers(&mut conn, &triggers).await?;
    assert_eq!(changed[0].1, "the server stores 'BEFORE UPDATE OF price' as 'BEFORE UPDATE'");
    Ok(())
}
