//! Checks that a page served by a follower shows task errors, shard locks and lost members, and that its
//! buttons resolve them.

use anyhow::{Context as _, Result, ensure};
use dm_tests::{
    ClusterOptions, Database, DatabaseOptions, Fixture, FixtureOptions, Server, SourceFile, wait_until,
};
use mysql_async::prelude::Queryable as _;

use crate::browser::{Browser, ENTER, ESCAPE, LONG};

#[tokio::test]
async fn incidents_are_shown_and_resolved_on_the_page() -> Result<()> {
    // Source `east` is the first source server, and `west` is the extra one.
    let options = FixtureOptions {
        extra_sources: vec![(Server::MariaDb, DatabaseOptions::default())],
        ..FixtureOptions::new(ClusterOptions { masters: 3, workers: 2, ..ClusterOptions::default() })
    };
    let (mut fixture, browser) = tokio::try_join!(Fixture::start_with(options), Browser::start())?;
    let leader = fixture.cluster.leader().await?;
    // This master serves the page.
    let follower =
        fixture.cluster.names(true).into_iter().find(|name| *name != leader).context("no follower")?;
    let scenario = async {
        start(&fixture, &browser, &follower).await?;
        errors(&fixture, &browser).await?;
        lock(&fixture, &browser).await?;
        moves(&mut fixture, &browser).await?;
        lost_masters(&mut fixture, &browser, follower).await
    };
    let outcome = scenario.await;
    browser.finish("incidents", outcome).await.inspect_err(|_| fixture.cluster.keep())
}

async fn start(fixture: &Fixture, browser: &Browser, follower: &str) -> Result<()> {
    for (id, source, key) in [("east", &fixture.source, 1), ("west", &fixture.extra_sources[0], 2)] {
        let row = format!("INSERT INTO shop.orders_1 VALUES ({key}, 0)");
        source
            .run(&[
                "CREATE DATABASE shop",
                "CREATE TABLE shop.orders_1 (id INT PRIMARY KEY, amount INT)",
                &row,
            ])
            .await?;
        fixture.cluster.create_source(&SourceFile::new(id, source)).await?;
    }
    fixture.source.run(&["CREATE DATABASE crm", "CREATE TABLE crm.people (id INT PRIMARY KEY)"]).await?;
    let mut merged = fixture.task_file("orders", "east", &["shop"]);
    merged.sources.push("west".to_owned());
    merged.instance.push("route-rules: [all]".to_owned());
    let route =
        "{schema-pattern: shop, table-pattern: 'orders_*', target-schema: shop, target-table: orders}";
    merged.extra.push(format!("shard-mode: pessimistic\nroutes:\n  all: {route}"));
    fixture.cluster.start_task(&merged).await?;
    fixture.start_task("crm", "east", &["crm"]).await?;
    browser.open(&format!("http://{}/dashboard", fixture.cluster.member(follower)?.addr())).await?;
    all_replicate(browser).await
}

async fn all_replicate(browser: &Browser) -> Result<()> {
    browser.until("return document.querySelectorAll('.tasks .badge.ok').length == 3 && !document.querySelector('dialog[open]')").await
}

async fn has_columns(target: &Database, table: &str, columns: &str) -> Result<()> {
    let sql = format!(
        "SELECT GROUP_CONCAT(column_name ORDER BY ordinal_position) FROM information_schema.columns WHERE table_name = '{table}'"
    );
    wait_until(LONG, &format!("columns {columns}"), async || {
        Ok(target.conn().await?.query_first::<String, _>(&sql).await?.as_deref() == Some(columns))
    })
    .await
}

/// Adds a unique `column` on the source that conflicts with extra rows on the target, and waits until the
/// page shows the error.
async fn refused(fixture: &Fixture, browser: &Browser, column: &str) -> Result<()> {
    let own_rows = if column == "a" { "(id) VALUES (1), (2)" } else { "(id, a) VALUES (1, 1), (2, 2)" };
    fixture.target.run(&[&format!("INSERT IGNORE INTO crm.people {own_rows}")]).await?;
    fixture
        .source
        .run(&[&format!("ALTER TABLE crm.people ADD {column} INT DEFAULT 0, ADD UNIQUE ({column})")])
        .await?;
    let cause = format!("Duplicate entry '0' for key '{column}'");
    browser
        .sees(".finding", &["Task crm on source east has failed", &cause, "Binlog position"])
        .await
        .map(drop)
}

async fn errors(fixture: &Fixture, browser: &Browser) -> Result<()> {
    fixture.cluster.dmctl(&["pause-task", "orders", "-s", "west"]).await?.success()?;
    refused(fixture, browser, "a").await?;
    let order = browser.text(".finding .badge").await?;
    ensure!(order == "Critical Notice", "findings must be sorted by severity, not by age: {order}");
    browser.screenshot("overview").await?;
    browser.click("header", "Dark").await?;
    browser.click("header", "中文").await?;
    browser.sees("main", &["需要处理", "任务 crm 在数据源 east 上已失败"]).await?;
    browser.screenshot("overview-dark-chinese").await?;
    browser.click("header", "English").await?;
    browser.click("header", "Light").await?;

    // The command shown next to a button must work verbatim.
    let command = browser.text(".finding.idle .command code").await?;
    let words = shlex::split(&command).context("the command has invalid quoting")?;
    fixture.cluster.dmctl(&words[1..]).await?.success()?;

    fixture.target.run(&["DELETE FROM crm.people"]).await?;
    browser.click(".finding.bad", "Resume").await?;
    has_columns(&fixture.target, "people", "id,a").await?;
    all_replicate(browser).await?;

    refused(fixture, browser, "b").await?;
    browser.click(".finding", "Replace").await?;
    browser.fill("Statements", "ALTER TABLE crm.people ADD b INT").await?;
    browser
        .sees(
            "dialog .command",
            &["dmctl binlog replace crm -s east -b ", " 'ALTER TABLE crm.people ADD b INT'"],
        )
        .await?;
    browser.screenshot("replace").await?;
    browser.confirm("Replace").await?;
    has_columns(&fixture.target, "people", "id,a,b").await?;
    all_replicate(browser).await?;

    // Use only the keyboard. Closing a dialog must restore the focus.
    refused(fixture, browser, "c").await?;
    browser.tab_to("Skip…").await?;
    browser.press(ENTER).await?;
    browser.sees("dialog :focus", &["Cancel"]).await?;
    browser.press(ESCAPE).await?;
    browser.sees("main :focus", &["Skip…"]).await?;
    browser.press(ENTER).await?;
    browser.tab_to("Skip").await?;
    browser.press(ENTER).await?;
    all_replicate(browser).await?;
    has_columns(&fixture.target, "people", "id,a,b").await
}

async fn lock(fixture: &Fixture, browser: &Browser) -> Result<()> {
    let rename = "ALTER TABLE shop.orders_1 CHANGE amount total INT";
    fixture.source.run(&[rename]).await?;
    browser.sees(".tasks", &["Waiting for shards"]).await?;
    browser.click(".finding", "Execute").await?;
    browser
        .sees(".shards", &["Waiting · 1 east shop.orders_1", "Not reached · 1 west shop.orders_1"])
        .await?;
    browser
        .sees(
            ".resolution",
            &[
                "`shop`.`orders` is not altered",
                "--action skip",
                "runs on `shop`.`orders` now",
                "--action exec",
            ],
        )
        .await?;
    browser.screenshot("locks").await?;
    browser.click(".lock", "Execute").await?;
    browser.confirm("Execute").await?;
    has_columns(&fixture.target, "orders", "id,total").await?;
    fixture.extra_sources[0].run(&[rename]).await?;
    browser.click("nav", "Overview").await?;
    all_replicate(browser).await
}

async fn moves(fixture: &mut Fixture, browser: &Browser) -> Result<()> {
    browser.click("nav", "Sources").await?;
    browser.click("tbody tr:first-child", "Transfer").await?;
    browser.sees("dialog", &["dmctl transfer-source east w"]).await?;
    browser.confirm("Transfer").await?;
    browser.click("tbody tr:first-child", "Start relay").await?;
    browser.confirm("Start").await?;
    browser.sees("tbody tr:first-child", &["Up to date"]).await?;
    browser.screenshot("sources").await?;
    browser.click("nav", "Cluster").await?;
    browser.sees(".worker", &["No sources assigned", "free of", "Up to date"]).await?;
    browser.click("main", "Balance").await?;
    browser.sees("dialog", &["west moves from", "dmctl balance-sources"]).await?;
    browser.confirm("Balance").await?;
    browser.sees("main", &["The sources are balanced"]).await?;

    let lost = fixture.cluster.bound_worker("west").await?.context("no worker")?;
    let other = fixture.cluster.bound_worker("east").await?.context("no worker")?;
    fixture.cluster.kill9(&lost)?;
    browser.sees(".worker", &[&format!("{lost} Offline")]).await?;
    browser.screenshot("cluster").await?;
    browser.click("nav", "Activity").await?;
    let failover =
        format!("Failover west moved from {lost} to {other} Worker {lost} stopped responding. Downtime:");
    browser
        .sees(".timeline", &[&failover, "Transfer east moved", "requested the transfer. Downtime:"])
        .await?;
    browser
        .sees(".audit", &["binlog skip crm on east", "shard-ddl-lock unlock", "transfer-source east"])
        .await?;

    fixture.cluster.stop(&other).await?;
    browser.click("nav", "Overview").await?;
    browser
        .sees("main", &["Source east has no worker", "No worker for", &format!("Worker {lost} is offline")])
        .await?;
    fixture.cluster.restart(&lost)?;
    all_replicate(browser).await?;

    fixture.cluster.dmctl(&["pause-task", "orders", "-s", "west"]).await?.success()?;
    browser.click("nav", "Sources").await?;
    browser.click("main", "west").await?;
    browser.until("return document.querySelector('textarea')?.value.includes('******')").await?;
    let file = browser.script("return document.querySelector('textarea').value", &[]).await?;
    browser.fill("File", &format!("{}enable: false\n", file.as_str().unwrap())).await?;
    browser.click("main", "Save").await?;
    browser.confirm("Save").await?;
    browser.click("nav", "Overview").await?;
    browser.sees(".tasks", &["Source disabled"]).await.map(drop)
}

async fn lost_masters(fixture: &mut Fixture, browser: &Browser, mut follower: String) -> Result<()> {
    let mut leader = fixture.cluster.leader().await?;
    if leader == follower {
        // On a busy machine leadership may have changed since the start.
        follower =
            fixture.cluster.names(true).into_iter().find(|name| *name != leader).context("no follower")?;
        browser.open(&format!("http://{}/dashboard/", fixture.cluster.member(&follower)?.addr())).await?;
        leader = fixture.cluster.leader().await?;
    }
    fixture.cluster.kill9(&leader)?;
    browser.sees(".finding", &[&format!("Master {leader} is offline")]).await?;
    // The new leader must have the history of the previous leader.
    browser.click("nav", "Activity").await?;
    browser
        .sees(
            ".timeline",
            &[&format!("The previous leader was {leader}"), "Transfer east moved", "was shut down"],
        )
        .await?;
    browser.screenshot("activity").await?;
    let copied = "return fetch('api/GetHistory', {method: 'POST', headers: {'Content-Type': 'application/json'}})
        .then(answer => answer.json()).then(h => h.series[0].atMs[0] < h.events.find(e => e.cause == 'Transferred').atMs)";
    browser.until(copied).await?;

    fixture.cluster.kill9(&follower)?;
    browser.sees(".banner", &["out of date", "is not responding", &leader]).await?;
    browser.until("return Number(document.querySelector('.age.late').innerText.match(/\\d+/)) >= 3").await?;
    browser.screenshot("out-of-date").await?;
    fixture.cluster.restart(&follower)?;
    browser.until("return !document.querySelector('.banner, .stale')").await
}
