//! A reload empties only the tables that its confirmation has listed.
use std::time::Duration;

use anyhow::{Context, Result};
use dm_tests::{Fixture, wait_until};
use mysql_async::prelude::Queryable as _;

use crate::reload::start_shop;

const TIMEOUT: Duration = Duration::from_secs(90);

/// Starts a reload that stalls after its first rows, and checks that it lists only `table`.
async fn start_slow_reload(fixture: &Fixture, table: &str) -> Result<()> {
    let unconfirmed = fixture.cluster.dmctl(&["reload", "t", "--tables", table]).await?;
    assert_eq!(unconfirmed.stderr.matches("\n  shop.").count(), 1, "{}", unconfirmed.stderr);
    fixture.target.run(&[&format!("UPDATE {table} SET v = 'damaged' WHERE id = 1")]).await?;
    fixture.cluster.dmctl(&["limit-load", "t", "--rows", "1"]).await?.success()?;
    fixture.cluster.dmctl(&["reload", "t", "--tables", table, "--yes"]).await?.success()?;
    fixture.target.wait_for_row(&format!("SELECT 1 FROM {table} WHERE id = 1 AND v <> 'damaged'")).await
}

/// Runs statements on the source, and lets the reload finish when the task has applied them.
async fn finish_reload_after(fixture: &Fixture, statements: &[&str]) -> Result<()> {
    fixture.source.run(statements).await?;
    fixture.source.run(&["CREATE TABLE shop.later (id INT)"]).await?;
    fixture.target.wait_for_row("SHOW TABLES FROM shop LIKE 'later'").await?;
    fixture.cluster.dmctl(&["limit-load", "t"]).await?.success()?;
    fixture.wait_synced(TIMEOUT, "t", "s").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_foreign_key_does_not_empty_a_table_whose_rows_a_filter_has_kept() -> Result<()> {
    let fixture = start_shop().await?;
    fixture.source.run(&["DROP TABLE shop.items"]).await?;
    let mut task = fixture.task_file("t", "s", &["shop"]);
    task.instance.push("filter-rules: [f]".to_owned());
    task.extra.push(
        "filters: {f: {schema-pattern: shop, table-pattern: log, events: [truncate table], action: Ignore}}"
            .to_owned(),
    );
    fixture.cluster.start_task(&task).await?;
    fixture.wait_synced(TIMEOUT, "t", "s").await?;
    fixture.source.run(&["TRUNCATE shop.log", "INSERT INTO shop.log VALUES (9000)"]).await?;
    fixture.target.wait_for_row("SELECT 1 FROM shop.log HAVING COUNT(*) = 6").await?;

    start_slow_reload(&fixture, "shop.orders").await?;
    let changes = [
        "SET foreign_key_checks = 0",
        "ALTER TABLE shop.log ADD FOREIGN KEY (v) REFERENCES shop.orders (id) ON DELETE CASCADE",
        "SET foreign_key_checks = 1",
        "DELETE FROM shop.orders WHERE id = 9000",
    ];
    finish_reload_after(&fixture, &changes).await?;
    fixture.target.wait_for_row("SELECT 1 FROM shop.log WHERE v <= 5 HAVING COUNT(*) = 5").await?;
    // The target did not have the deleted parent, so it could not repeat the cascade.
    wait_until(TIMEOUT, "the table to be named", async || {
        let status = fixture.cluster.subtask("t", "s").await?.context("no subtask")?;
        Ok(status.to_string().contains("may have missed cascades"))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cascade_between_other_tables_does_not_empty_them() -> Result<()> {
    let fixture = start_shop().await?;
    fixture
        .source
        .run(&[
            "USE shop",
            "DROP TABLE items",
            "CREATE TABLE u (id INT PRIMARY KEY, name CHAR(9) UNIQUE, FOREIGN KEY (id) REFERENCES orders (id))",
            "CREATE TABLE w (id INT PRIMARY KEY, name CHAR(9), FOREIGN KEY (name) REFERENCES u (name) ON UPDATE CASCADE)",
            "INSERT INTO u VALUES (9000, 'old')",
            "INSERT INTO w VALUES (1, 'old')",
        ])
        .await?;
    fixture.start_task("t", "s", &["shop"]).await?;
    fixture.wait_synced(TIMEOUT, "t", "s").await?;
    fixture
        .target
        .run(&["INSERT INTO shop.u VALUES (2, 'own')", "INSERT INTO shop.w VALUES (2, 'own')"])
        .await?;

    start_slow_reload(&fixture, "shop.orders").await?;
    finish_reload_after(&fixture, &["UPDATE shop.u SET name = 'new'"]).await?;
    let names =
        "SELECT 1 FROM shop.u JOIN shop.w USING (name) HAVING GROUP_CONCAT(name ORDER BY name) = 'new,own'";
    fixture.target.wait_for_row(names).await
}

/// The pending DELETE could explain any number of rows that only the target has.
#[tokio::test(flavor = "multi_thread")]
async fn healing_rebuilds_a_new_child_only_if_all_its_rows_are_the_sources() -> Result<()> {
    let fixture = start_shop().await?;
    fixture.source.run(&["DROP TABLE shop.items", "INSERT INTO shop.users VALUES (1)"]).await?;
    let mut task = fixture.task_file("t", "s", &["shop"]);
    task.extra.push("diff: {auto-repair: true}".to_owned());
    fixture.cluster.start_task(&task).await?;
    fixture.wait_synced(TIMEOUT, "t", "s").await?;
    fixture.target.run(&["INSERT INTO shop.log VALUES (77)"]).await?;

    start_slow_reload(&fixture, "shop.orders").await?;
    fixture.cluster.dmctl(&["pause-task", "t"]).await?.success()?;
    let changes = [
        "SET foreign_key_checks = 0",
        "ALTER TABLE shop.log ADD FOREIGN KEY (v) REFERENCES shop.orders (id) ON DELETE CASCADE",
        "ALTER TABLE shop.users ADD FOREIGN KEY (id) REFERENCES shop.orders (id) ON DELETE CASCADE",
        "SET foreign_key_checks = 1",
        "DELETE FROM shop.orders WHERE id = 9000",
    ];
    fixture.source.run(&changes).await?;
    fixture.cluster.dmctl(&["resume-task", "t"]).await?.success()?;
    fixture.cluster.dmctl(&["limit-load", "t"]).await?.success()?;
    wait_until(TIMEOUT, "the end of the healing", async || {
        let status = fixture.cluster.subtask("t", "s").await?.context("no subtask")?;
        Ok(status["unit"] == "Sync" && status["verification"]["healing"] == "0")
    })
    .await?;
    let rows: Vec<u32> = fixture.target.conn().await?.query("SELECT v FROM shop.log ORDER BY v").await?;
    assert_eq!(rows, [1, 2, 3, 4, 5, 77]);
    let log = fixture.cluster.member("w1")?.log_text()?;
    assert!(log.contains("[\"rebuilding a table\"] [table=`shop`.`users`]"), "{log}");
    Ok(())
}
