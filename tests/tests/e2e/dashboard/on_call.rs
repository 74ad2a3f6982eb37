//! Migrates from MySQL with a restricted account, and checks that each dialog shows what it would destroy.

use anyhow::{Result, ensure};
use dm_tests::{ClusterOptions, Database, DatabaseOptions, Fixture, Server, wait_until};
use mysql_async::prelude::Queryable as _;

use super::browser::{Browser, WAIT_TIMEOUT};

/// As a list of patterns, this name would also select the database `shop2`.
const DATABASE: &str = "shop*, <b>";
const USE_DATABASE: &str = "USE `shop*, <b>`";
const PASSWORD: &str = "007: #\"x";

async fn fill_connection(browser: &Browser, server: &Database, user: &str, password: &str) -> Result<()> {
    let port = server.port().to_string();
    for (label, text) in [("Host", "127.0.0.1"), ("Port", &port), ("User", user), ("Password", password)] {
        browser.fill(label, text).await?;
    }
    Ok(())
}

async fn add_source(source: &Database, browser: &Browser) -> Result<()> {
    browser.click("main", "New source").await?;
    browser.click("main", "Test connection").await?;
    browser.wait_for_text(".error", &["Fill in these fields: Name, Host, User."]).await?;
    browser.fill("Name", "old").await?;
    fill_connection(browser, source, "mover", "wrong").await?;
    browser.click("main", "Test connection").await?;
    browser.wait_for_text(".connection", &["Cannot connect", "Access denied"]).await?;

    browser.fill("Password", PASSWORD).await?;
    browser.click("main", "Test connection").await?;
    browser.wait_for_text(".connection .sql code", &["GRANT", "REPLICATION SLAVE"]).await?;
    browser.screenshot("source-form").await?;
    let script = browser.download(".connection").await?;
    source.run(&Vec::from_iter(script.lines().filter(|line| !line.starts_with("--")))).await?;
    browser.click("main", "Test connection").await?;
    browser.wait_for_script("return !!document.querySelector('.connection:not(:has(.sql)) .ok')").await?;
    browser.wait_for_text(".connection", &["5.7.", DATABASE, "shop2"]).await?;
    browser.click("main", "Save").await?;
    browser.confirm("Save").await?;
    browser.wait_for_text(".health", &["Healthy"]).await.map(drop)
}

/// Clears the form's defaults: the account may read only tables, and skipped rows must stay different.
async fn select_only_tables(browser: &Browser) -> Result<()> {
    for choice in ["Views", "Routines", "Triggers", "Scheduled events", "Repair tables"] {
        browser.click(".form", choice).await?;
    }
    Ok(())
}

async fn add_task(target: &Database, browser: &Browser) -> Result<()> {
    browser.click("main", "New task").await?;
    browser.fill("Name", "shop").await?;
    fill_connection(browser, target, "root", target.password()).await?;
    browser.click(".form", "old").await?;
    select_only_tables(browser).await?;
    browser.click("main", "Start").await?;
    browser.wait_for_text(".error", &["Select at least one database"]).await?;
    browser.click(".databases", DATABASE).await?;
    browser.click("main", "Start").await?;
    let dialog = browser.wait_for_text("dialog", &["Tables 3", DATABASE]).await?;
    ensure!(!dialog.contains("from scratch") && !dialog.contains("shop2"), "{dialog}");
    browser.confirm("Start").await?;
    browser.wait_for_text("main", &["Replicating"]).await?;
    browser.wait_for_text(".times", &["UTC+5:30"]).await?;
    browser.click("nav", "Overview").await?;
    browser.wait_for_text(".doctor", &["UTC+5:30", "Warning"]).await.map(drop)
}

/// Waits until the target has these customer names and this number of orders.
async fn wait_for_rows(target: &Database, names: &str, orders: u32) -> Result<()> {
    let sql =
        "SELECT IFNULL(GROUP_CONCAT(name ORDER BY id), ''), (SELECT COUNT(*) FROM orders) FROM customers";
    wait_until(WAIT_TIMEOUT, &format!("{names} and {orders} orders"), async || {
        let mut conn = target.conn().await?;
        conn.query_drop(USE_DATABASE).await?;
        Ok(conn.query_first(sql).await? == Some((names.to_owned(), orders)))
    })
    .await
}

/// Commits two orders together with a customer whose key is taken on the target, and opens the skip dialog.
async fn provoke_duplicate(fixture: &Fixture, browser: &Browser, id: u32) -> Result<()> {
    let customer = |name| format!("INSERT INTO customers VALUES ({id}, '{name}')");
    let orders = format!("INSERT INTO orders (customer) VALUES ({id}), ({id})");
    fixture.target.run(&[USE_DATABASE, &customer("<i>stray")]).await?;
    fixture.source.run(&[USE_DATABASE, "BEGIN", &customer("Ada"), &orders, "COMMIT"]).await?;
    browser.wait_for_text(".finding", &[&format!("Duplicate entry '{id}'")]).await?;
    browser.click(".finding", "Skip").await?;
    let contents = ["drops the whole transaction", "`customers` 1 0 0", "`orders` 2 0 0"];
    browser.wait_for_text("dialog", &contents).await?;
    browser.wait_for_text("dialog .differs", &["name 'Ada' '<i>stray'"]).await.map(drop)
}

async fn check_overwrite_and_skip(fixture: &Fixture, browser: &Browser) -> Result<()> {
    provoke_duplicate(fixture, browser, 1).await?;
    browser.screenshot("skip").await?;
    browser.click("dialog", "Overwrite").await?;
    browser
        .wait_for_text("dialog", &["Its values are lost", "<i>stray", "dmctl binlog overwrite shop"])
        .await?;
    browser.confirm("Overwrite").await?;
    wait_for_rows(&fixture.target, "Ada", 2).await?;

    provoke_duplicate(fixture, browser, 2).await?;
    browser.confirm("Skip").await?;
    fixture.source.run(&[USE_DATABASE, "INSERT INTO customers VALUES (3, 'Bo')"]).await?;
    wait_for_rows(&fixture.target, "Ada,<i>stray,Bo", 2).await
}

async fn check_start_from_scratch(fixture: &Fixture, browser: &Browser) -> Result<()> {
    browser.click(".tasks", "shop").await?;
    browser.click("main", "Delete").await?;
    browser.confirm("Delete").await?;
    // The new task has the name of the deleted task, whose checkpoint is still on the target.
    browser.click("main", "New task").await?;
    browser.fill("Name", "shop").await?;
    fill_connection(browser, &fixture.target, "root", fixture.target.password()).await?;
    browser.click(".form", "old").await?;
    select_only_tables(browser).await?;
    browser.click(".databases", DATABASE).await?;
    browser.click("main", "Start").await?;
    browser.click("dialog", "Start from scratch").await?;
    let tables =
        browser.wait_for_text(".overwritten", &["will be overwritten", "customers", "orders"]).await?;
    ensure!(!tables.contains("unused"), "an empty table is listed: {tables}");
    browser.screenshot("start-from-scratch").await?;
    browser.confirm("Overwrite and start").await?;
    browser.wait_for_text("main", &["Replicating"]).await?;
    wait_for_rows(&fixture.target, "Ada,Ada,Bo", 4).await
}

async fn check_lock_and_lost_source(fixture: &mut Fixture, browser: &Browser) -> Result<()> {
    browser.click("nav", "Overview").await?;
    let mut blocker = fixture.target.conn().await?;
    blocker.query_drop(format!("LOCK TABLES `{DATABASE}`.orders READ")).await?;
    fixture.source.run(&[USE_DATABASE, "DELETE FROM orders"]).await?;
    browser.wait_for_text(".tasks", &["Blocked"]).await?;
    browser.click("header", "中文").await?;
    let kill = format!("KILL {}", blocker.id());
    browser.wait_for_text(".finding", &["被下游的锁阻塞", "orders", "在下游执行", &kill]).await?;
    browser.screenshot("blocked-chinese").await?;
    browser.click("header", "English").await?;
    blocker.disconnect().await?;

    fixture.source.kill9()?;
    browser.click("nav", "Sources").await?;
    browser.wait_for_text(".health", &["Unhealthy"]).await?;
    browser.screenshot("source-unhealthy").await
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn dialogs_show_what_they_destroy() -> Result<()> {
        let (source, target, browser) = tokio::try_join!(
            Database::start(Server::MySql57, DatabaseOptions::default()),
            Database::start(Server::MySql80, DatabaseOptions::default().line("performance_schema=ON")),
            Browser::start(),
        )?;
        source
            .run(&[
                &format!("CREATE DATABASE `{DATABASE}`"),
                USE_DATABASE,
                "CREATE TABLE customers (id INT PRIMARY KEY, name VARCHAR(60))",
                "CREATE TABLE orders (id INT AUTO_INCREMENT PRIMARY KEY, customer INT)",
                "CREATE TABLE unused (id INT PRIMARY KEY)",
                "CREATE DATABASE shop2",
                "CREATE TABLE shop2.other (id INT PRIMARY KEY)",
            ])
            .await?;
        source.create_user("mover", PASSWORD, "SELECT, RELOAD").await?;
        let options = ClusterOptions { masters: 1, workers: 1, ..ClusterOptions::default() };
        let mut fixture = Fixture::start_between(source, target, options).await?;
        let scenario = async {
            browser.set_time_zone("Asia/Kolkata").await?;
            browser.open(&format!("http://{}/", fixture.cluster.member("m1")?.addr())).await?;
            add_source(&fixture.source, &browser).await?;
            add_task(&fixture.target, &browser).await?;
            check_overwrite_and_skip(&fixture, &browser).await?;
            check_start_from_scratch(&fixture, &browser).await?;
            check_lock_and_lost_source(&mut fixture, &browser).await
        };
        let outcome = scenario.await;
        browser.screenshot_on_failure("on-call", outcome).await.inspect_err(|_| fixture.cluster.keep())
    }
}
