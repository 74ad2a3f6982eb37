//! Checks that a page served by a follower shows task errors, shard locks and lost members, and that its
//! buttons resolve them.

use anyhow::{Context as _, Result, ensure};
use dm_tests::{
    ClusterOptions, Database, DatabaseOptions, Fixture, FixtureOptions, Server, SourceFile, wait_until,
};
use mysql_async::prelude::Queryable as _;

use super::browser::{Browser, ENTER, ESCAPE, WAIT_TIMEOUT};

async fn start_tasks_and_open_page(fixture: &Fixture, browser: &Browser, follower: &str) -> Result<()> {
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
    wait_until_all_replicating(browser).await
}

async fn wait_until_all_replicating(browser: &Browser) -> Result<()> {
    browser.wait_for_script("return document.querySelectorAll('.tasks .badge.ok').length == 3 && !document.querySelector('dialog[open]')").await
}

async fn wait_for_columns(target: &Database, table: &str, columns: &str) -> Result<()> {
    let sql = format!(
        "SELECT GROUP_CONCAT(column_name ORDER BY ordinal_position) FROM information_schema.columns WHERE table_name = '{table}'"
    );
    wait_until(WAIT_TIMEOUT, &format!("columns {columns}"), async || {
        Ok(target.conn().await?.query_first::<String, _>(&sql).await?.as_deref() == Some(columns))
    })
    .await
}

/// Adds a unique `column` on the source that conflicts with extra rows on the target, and waits until the
/// page shows the error.
async fn provoke_ddl_error(fixture: &Fixture, browser: &Browser, column: &str) -> Result<()> {
    let own_rows = if column == "a" { "(id) VALUES (1), (2)" } else { "(id, a) VALUES (1, 1), (2, 2)" };
    fixture.target.run(&[&format!("INSERT IGNORE INTO crm.people {own_rows}")]).await?;
    fixture
        .source
        .run(&[&format!("ALTER TABLE crm.people ADD {column} INT DEFAULT 0, ADD UNIQUE ({column})")])
        .await?;
    let cause = format!("Duplicate entry '0' for key '{column}'");
    browser
        .wait_for_text(".finding", &["Task crm on source east has failed", &cause, "Binlog position"])
        .await
        .map(drop)
}

async fn check_resume_replace_and_skip(fixture: &Fixture, browser: &Browser) -> Result<()> {
    fixture.cluster.dmctl(&["pause-task", "orders", "-s", "west"]).await?.success()?;
    provoke_ddl_error(fixture, browser, "a").await?;
    let order = browser.text(".finding .badge").await?;
    ensure!(order == "Critical Notice", "findings must be sorted by severity, not by age: {order}");
    browser.screenshot("overview").await?;
    browser.click("header", "Dark").await?;
    browser.click("header", "中文").await?;
    browser.wait_for_text("main", &["需要处理", "任务 crm 在数据源 east 上已失败", "然后执行"]).await?;
    browser.screenshot("overview-dark-chinese").await?;
    browser.click("header", "English").await?;
    browser.click("header", "Light").await?;

    // The command shown next to a button must work verbatim.
    let command = browser.text(".finding.idle .command code").await?;
    let words = shlex::split(&command).context("the command has invalid quoting")?;
    fixture.cluster.dmctl(&words[1..]).await?.success()?;

    check_resume_without_repair(browser).await?;
    fixture.target.run(&["DELETE FROM crm.people"]).await?;
    browser.click(".finding.bad", "Resume").await?;
    wait_for_columns(&fixture.target, "people", "id,a").await?;
    wait_until_all_replicating(browser).await?;

    provoke_ddl_error(fixture, browser, "b").await?;
    browser.click(".finding", "Replace").await?;
    browser
        .wait_for_script("return document.querySelector('textarea').value.endsWith('ADD UNIQUE (b)')")
        .await?;
    browser.wait_for_text("dialog", &["The statement is unchanged, and the target has rejected it"]).await?;
    browser.wait_for_text("dialog .command", &[" STATEMENT"]).await?;
    browser.fill("Statements", "ALTR TABLE crm.people ADD b INT").await?;
    browser.click("dialog .actions", "Replace").await?;
    browser.wait_for_text("dialog .error", &["ALTR"]).await?;
    let statements = "ALTER TABLE crm.people ADD x INT COMMENT \";\"; ALTER TABLE crm.people CHANGE x b INT";
    browser.fill("Statements", statements).await?;
    browser
        .wait_for_text(
            "dialog .command",
            &["dmctl binlog replace crm -s east -b ", &format!(" '{statements}'")],
        )
        .await?;
    browser.screenshot("replace").await?;
    browser.confirm("Replace").await?;
    wait_for_columns(&fixture.target, "people", "id,a,b").await?;
    wait_until_all_replicating(browser).await?;

    // Use only the keyboard. Closing a dialog must restore the focus.
    provoke_ddl_error(fixture, browser, "c").await?;
    browser.tab_to("Skip…").await?;
    browser.press(ENTER).await?;
    browser.wait_for_text("dialog :focus", &["Cancel"]).await?;
    browser.press(ESCAPE).await?;
    browser.wait_for_text("main :focus", &["Skip…"]).await?;
    browser.press(ENTER).await?;
    browser.tab_to("Skip").await?;
    browser.press(ENTER).await?;
    wait_until_all_replicating(browser).await?;
    wait_for_columns(&fixture.target, "people", "id,a,b").await
}

async fn check_resume_without_repair(browser: &Browser) -> Result<()> {
    let observe = "window.sawAllClear = false;
        new MutationObserver(() => window.sawAllClear ||= !!document.querySelector('.healthy'))
            .observe(document.body, {subtree: true, childList: true, attributes: true})";
    browser.run_script(observe, &[]).await?;
    browser.click(".finding.bad", "Resume").await?;
    browser.wait_for_script("return !document.querySelector('dialog [aria-disabled=true]')").await?;
    // The dialog stays open if the task fails again before the master responds.
    browser.press(ESCAPE).await?;
    browser.wait_for_text(".tasks", &["Failed"]).await?;
    ensure!(
        browser.run_script("return window.sawAllClear", &[]).await? == false,
        "the page showed an all-clear"
    );
    Ok(())
}

async fn check_shard_lock(fixture: &Fixture, browser: &Browser) -> Result<()> {
    let rename = "ALTER TABLE shop.orders_1 CHANGE amount total INT";
    fixture.source.run(&[rename]).await?;
    browser.wait_for_text(".tasks", &["Waiting for shards"]).await?;
    browser.click(".finding", "Execute").await?;
    browser
        .wait_for_text(".shards", &["Waiting · 1 east shop.orders_1", "Not reached · 1 west shop.orders_1"])
        .await?;
    browser
        .wait_for_text(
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
    wait_for_columns(&fixture.target, "orders", "id,total").await?;
    fixture.extra_sources[0].run(&[rename]).await?;
    browser.click("nav", "Overview").await?;
    wait_until_all_replicating(browser).await
}

async fn check_transfers_and_failovers(fixture: &mut Fixture, browser: &Browser) -> Result<()> {
    browser.click("nav", "Sources").await?;
    browser.click("tbody tr:first-child", "Transfer").await?;
    browser.wait_for_text("dialog", &["dmctl transfer-source east w"]).await?;
    browser.confirm("Transfer").await?;
    browser.click("tbody tr:first-child", "Start relay").await?;
    browser.confirm("Start").await?;
    browser.wait_for_text("tbody tr:first-child", &["Up to date"]).await?;
    browser.screenshot("sources").await?;
    browser.click("nav", "Cluster").await?;
    browser.wait_for_text(".worker", &["No sources assigned", "free of", "Up to date"]).await?;
    browser.wait_for_text("main", &["Further failures tolerated: 1", "Applied index", "Free disk"]).await?;
    browser.click("main", "Balance").await?;
    browser.wait_for_text("dialog", &["west moves from", "dmctl balance-sources"]).await?;
    browser.confirm("Balance").await?;
    browser.wait_for_text("main", &["The sources are balanced"]).await?;

    let lost = fixture.cluster.bound_worker("west").await?.context("no worker")?;
    let other = fixture.cluster.bound_worker("east").await?.context("no worker")?;
    fixture.cluster.kill9(&lost)?;
    browser.wait_for_text(".worker", &[&format!("{lost} Offline")]).await?;
    browser.screenshot("cluster").await?;
    browser.click("nav", "Activity").await?;
    let failover =
        format!("Failover west moved from {lost} to {other} Worker {lost} stopped responding. Downtime:");
    browser
        .wait_for_text(".timeline", &[&failover, "Transfer east moved", "requested the transfer. Downtime:"])
        .await?;
    browser
        .wait_for_text(
            ".audit",
            &["binlog skip crm on east", "shard-ddl-lock unlock", "transfer-source east"],
        )
        .await?;

    fixture.cluster.stop(&other).await?;
    browser.click("nav", "Overview").await?;
    browser
        .wait_for_text(
            "main",
            &["Source east has no worker", "No worker for", &format!("Worker {lost} is offline")],
        )
        .await?;
    fixture.cluster.restart(&lost)?;
    wait_until_all_replicating(browser).await?;

    fixture.cluster.dmctl(&["pause-task", "orders", "-s", "west"]).await?.success()?;
    browser.click("nav", "Sources").await?;
    browser.click("main", "west").await?;
    browser.wait_for_script("return document.querySelector('textarea')?.value.includes('******')").await?;
    let file = browser.run_script("return document.querySelector('textarea').value", &[]).await?;
    browser.fill("File", &format!("{}enable: false\n", file.as_str().unwrap())).await?;
    browser.click("main", "Save").await?;
    browser.confirm("Save").await?;
    browser.click("nav", "Overview").await?;
    browser.wait_for_text(".tasks", &["Source disabled"]).await.map(drop)
}

async fn check_master_failures(fixture: &mut Fixture, browser: &Browser, mut follower: String) -> Result<()> {
    let mut leader = fixture.cluster.leader().await?;
    if leader == follower {
        // On a busy machine leadership may have changed since the start.
        follower =
            fixture.cluster.names(true).into_iter().find(|name| *name != leader).context("no follower")?;
        browser.open(&format!("http://{}/dashboard/", fixture.cluster.member(&follower)?.addr())).await?;
        leader = fixture.cluster.leader().await?;
    }
    fixture.cluster.kill9(&leader)?;
    browser.wait_for_text(".finding", &[&format!("Master {leader} is offline")]).await?;
    // The new leader must have the history of the previous leader.
    browser.click("nav", "Activity").await?;
    browser
        .wait_for_text(
            ".timeline",
            &[&format!("The previous leader was {leader}"), "Transfer east moved", "was shut down"],
        )
        .await?;
    browser.screenshot("activity").await?;
    let copied = "return fetch('api/GetHistory', {method: 'POST', headers: {'Content-Type': 'application/json'}})
        .then(answer => answer.json()).then(h => h.series[0].atMs[0] < h.events.find(e => e.cause == 'Transferred').atMs)";
    browser.wait_for_script(copied).await?;

    fixture.cluster.kill9(&follower)?;
    browser.wait_for_text(".banner", &["out of date", "is not responding", &leader]).await?;
    browser
        .wait_for_script("return Number(document.querySelector('.age.late').innerText.match(/\\d+/)) >= 3")
        .await?;
    browser.screenshot("out-of-date").await?;
    fixture.cluster.restart(&follower)?;
    browser.wait_for_script("return !document.querySelector('.banner, .stale')").await?;

    let third = fixture.cluster.names(true).into_iter().find(|name| *name != leader && *name != follower);
    let third = third.context("no third master")?;
    fixture.cluster.kill9(&third)?;
    browser.wait_for_text(".quorum", &["reaches 1 of 3 masters", "their tasks"]).await?;
    // A page that is opened during the outage has no earlier overview.
    browser.open(&format!("http://{}/", fixture.cluster.member(&follower)?.addr())).await?;
    browser.wait_for_text(".quorum table", &[&leader, &third, "Unreachable", " ago"]).await?;
    browser.screenshot("no-quorum").await
}

mod extended {
    use super::*;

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
            start_tasks_and_open_page(&fixture, &browser, &follower).await?;
            check_resume_replace_and_skip(&fixture, &browser).await?;
            check_shard_lock(&fixture, &browser).await?;
            check_transfers_and_failovers(&mut fixture, &browser).await?;
            check_master_failures(&mut fixture, &browser, follower).await
        };
        let outcome = scenario.await;
        browser.screenshot_on_failure("incidents", outcome).await.inspect_err(|_| fixture.cluster.keep())
    }
}
