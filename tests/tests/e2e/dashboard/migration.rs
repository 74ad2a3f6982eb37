//! A migration on the page, from the first check to the last screen.

use std::fs;

use anyhow::{Result, ensure};
use dm_tests::{Cluster, Database, DatabaseOptions, Server};
use serde_json::json;

use super::browser::Browser;
use crate::migrate::user::{PASSWORD, Run, User, run_in_client};

const FIRST_ROW: &str = ".task-tables tbody tr:first-child";
const CURRENT_PHASE: &str = ".phases [aria-current]";

/// Logs in to the page of the private cluster that `run` has started, and returns the page's URL.
pub(super) async fn open_private_page(browser: &Browser, run: &Run) -> Result<String> {
    let address = String::from_iter(run.after("http://")?.chars().take_while(|c| *c != '/'));
    let token = fs::read_to_string(run.after("export DM_DATA_DIR=")? + "/token")?;
    browser.open(&format!("http://admin:{}@{address}/dashboard/login", token.trim())).await?;

    let page = format!("http://{address}/dashboard/");
    browser.open(&page).await?;
    Ok(page)
}

async fn fill_connection(browser: &Browser, within: &str, server: &Database) -> Result<()> {
    let port = server.port().to_string();
    for (label, text) in [("Host", "127.0.0.1"), ("Port", &port), ("User", "mover"), ("Password", PASSWORD)] {
        browser.fill_within(within, label, text).await?;
    }
    Ok(())
}

async fn fill_migration_form(browser: &Browser, user: &User, cluster: &Cluster) -> Result<()> {
    browser.open(&format!("http://{}/", cluster.member("m1")?.addr())).await?;
    browser.click("main", "New migration").await?;
    browser.fill("Name", "shop").await?;
    fill_connection(browser, ".new-source", &user.source).await?;
    fill_connection(browser, ".target", &user.target).await?;
    browser.fill("Names or patterns", "shop").await?;
    browser.click("main", "Check").await
}

/// Saves the page's scripts and runs each on its server, until a check needs no grant. Returns the SQL of each round.
async fn follow_scripts(browser: &Browser, user: &User) -> Result<Vec<String>> {
    let mut scripts = Vec::new();
    while browser.text(".script").await?.contains("GRANT") && scripts.len() < 4 {
        let mut round = String::new();
        for (selector, server) in [(".on-source", &user.source), (".on-target", &user.target)] {
            if !browser.text(selector).await?.is_empty() {
                let script = browser.download(selector).await?;
                run_in_client(server, &[], script.as_bytes()).await?;
                round += &script;
            }
        }
        scripts.push(round);

        browser.click("main", "Check").await?;
        browser.wait_for_script("return !document.querySelector('main [aria-disabled=true]')").await?;
        browser.wait_for_text(".verdict", &["The task"]).await?;
    }
    Ok(scripts)
}

async fn start_and_check_switch(browser: &Browser, user: &User) -> Result<()> {
    browser.screenshot("migration-checked").await?;
    browser.click("main", "Start").await?;
    browser.wait_for_text("dialog", &["operate-source create source-1.yaml", "start-task shop.yaml"]).await?;
    browser.confirm("Start").await?;
    browser.wait_for_text(CURRENT_PHASE, &["Verify"]).await?;
    browser.click(".migration", "Show the verification").await?;
    browser.click("main", "Compare").await?;
    browser.confirm("Start").await?;
    browser.click("nav", "Status").await?;
    browser.click(".migration", "Open the checklist").await?;
    browser.click(".planner", "Check").await?;
    browser.wait_for_text(".checklist", &["Nothing blocks the switch"]).await?;
    browser.screenshot("migration-checklist").await?;
    user.assert_equal(&["shop"]).await
}

/// Returns what the page shows of `message` before the user expands anything.
async fn shortened(browser: &Browser, message: &str) -> Result<serde_json::Value> {
    let script =
        "return Promise.all([import('./parts/long_lists.js'), import('./dom.js')]).then(([lists, dom]) => {
        const box = document.body.appendChild(document.createElement('div'));
        dom.patch(box, lists.shortenLists(arguments[0]));
        const text = box.innerText.replace(/\\s+/g, ' ');
        box.remove();
        return text;
    })";
    browser.run_script(script, &[message]).await
}

async fn check_long_lists(browser: &Browser) -> Result<()> {
    let names = Vec::from_iter((1..=9).map(|n| format!("`a, b`.`t{n}`"))).join(", ");
    let shown = shortened(browser, &format!("tables {names} have no key")).await?;
    ensure!(shown == "tables `a, b`.`t1`, `a, b`.`t2`, `a, b`.`t3` and 6 more have no key", "{shown}");

    let variables = Vec::from_iter((1..=77).map(|n| format!("v{n} is 1, not 2"))).join("; ");
    let shown = shortened(browser, &variables).await?;
    ensure!(shown == "v1 is 1, not 2; v2 is 1, not 2; v3 is 1, not 2 and 74 more", "{shown}");

    for complete in [
        format!("LOCK TABLES {names}"),
        format!("run \"DROP TABLE {names};\""),
        format!("dmctl diff {names}"),
    ] {
        ensure!(shortened(browser, &complete).await? == json!(complete), "{complete}");
    }
    Ok(())
}

/// Starts two servers on which `mover` has no privilege yet, so that a finish leaves grants to revoke.
async fn restricted_user() -> Result<User> {
    Box::pin(User::between([Server::MariaDb; 2].map(|server| (server, DatabaseOptions::default())))).await
}

async fn check_copy_phase(browser: &Browser, user: &User, run: &Run) -> Result<()> {
    let servers = [&user.source, &user.target].map(|server| format!("127.0.0.1:{} shop", server.port()));
    browser.wait_for_text(".servers", &[&servers[0], &servers[1]]).await?;
    browser.wait_for_text(CURRENT_PHASE, &["Copy"]).await?;
    browser.wait_for_text("footer", &["Changes require the join token"]).await?;
    browser.screenshot("migration-copy").await?;
    let navigation = browser.text("header nav").await?;
    ensure!(navigation == "Overview Sources Activity", "{navigation}");

    let top =
        user.beside(run, "top")?.expect(0, &["shop: check > [copy] > verify", "shop from 127.0.0.1"]).await?;
    ensure!(!top.contains("MASTER") && !top.contains("masters"), "{top}");
    Ok(())
}

async fn check_table_view(browser: &Browser, user: &User) -> Result<()> {
    user.source
        .run(&["INSERT INTO shop.orders VALUES (4, 'd'), (5, 'e')", "DELETE FROM shop.orders WHERE id = 1"])
        .await?;
    browser.click(".tasks", "shop").await?;
    browser.click("nav", "Tables").await?;
    browser.wait_for_text(".task-tables", &["Tables: 54", "Page 1 of 2"]).await?;
    browser.click("thead", "Changes applied").await?;
    browser.wait_for_text(FIRST_ROW, &["shop.orders Verified 3 3 2 inserted, 0 updated, 1 deleted"]).await?;

    // This table is on the second page by name, so only the leader can have moved it to the top.
    browser.click("thead", "Rows copied").await?;
    browser.wait_for_text(FIRST_ROW, &["shop.visits Verified 60,000"]).await?;
    browser.screenshot("tables").await?;
    browser.click(".pager", "Next").await?;
    browser.wait_for_script("return document.querySelectorAll('tbody tr').length == 4").await?;
    browser.fill("Filter", "ORD").await?;
    browser.wait_for_text(FIRST_ROW, &["shop.orders"]).await.map(drop)
}

async fn switch_and_finish(browser: &Browser) -> Result<()> {
    browser.click("nav", "Overview").await?;
    browser.wait_for_text(CURRENT_PHASE, &["Switch"]).await?;
    browser.click(".migration", "Open the checklist").await?;
    browser.click(".planner", "Check").await?;
    browser.click(".checklist", "Switch").await?;
    browser.confirm("Switch").await?;
    browser.wait_for_text(".cutover-summary", &["Switched"]).await?;

    browser.click("nav", "Overview").await?;
    browser.wait_for_text(CURRENT_PHASE, &["Finish"]).await?;
    browser.screenshot("migration-switched").await?;
    ensure!(browser.text(".migration h2").await? == "shop", "the reverse task is shown as a migration");
    browser.click(".migration", "Show the switch").await?;
    browser.click("main", "Finish").await?;
    browser.confirm("Finish").await
}

async fn check_final_screen(browser: &Browser) -> Result<()> {
    browser
        .wait_for_text(".finished", &["is finished", "The target is in charge", "The master has stopped"])
        .await?;
    ensure!(browser.text(".banner").await?.is_empty(), "the page reports the end as a failure");
    browser.wait_for_text(".cleanup .sql", &["REVOKE", "mover"]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_form_needs_one_round_of_grants_on_stock_mariadb() -> Result<()> {
    let (mut user, cluster, browser) = tokio::try_join!(
        Box::pin(User::with_vendor_defaults([Server::MariaDb; 2])),
        Cluster::start(1, 1),
        Browser::start()
    )?;
    let scenario = async {
        fill_migration_form(&browser, &user, &cluster).await?;
        browser.wait_for_text(".verdict", &["The task cannot start"]).await?;
        browser.screenshot("migration-grants").await?;
        user.source.enable_binlog().await?;
        for server in [&user.source, &user.target] {
            server.run(&["DROP USER IF EXISTS dm_source, dm_target"]).await?;
        }
        let scripts = follow_scripts(&browser, &user).await?;
        start_and_check_switch(&browser, &user).await?;
        ensure!(scripts.len() == 1 && scripts[0].contains("log_bin"), "{scripts:#?}");
        Ok(())
    };
    let outcome = Box::pin(scenario).await;
    browser.screenshot_on_failure("migration-form", outcome).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_form_has_the_defaults_of_migrate_on_stock_mysql() -> Result<()> {
    let (user, cluster, browser) = tokio::try_join!(
        Box::pin(User::with_vendor_defaults([Server::MySql80; 2])),
        Cluster::start(1, 1),
        Browser::start()
    )?;
    user.grant_everything().await?;
    let scenario = async {
        fill_migration_form(&browser, &user, &cluster).await?;
        browser.wait_for_text(".verdict", &["The task can start"]).await?;
        browser.send_keys("Use GTIDs", "On").await?;
        browser.click("main", "Check").await?;
        let advice = browser.wait_for_text(".panel", &["cannot start", "“Use GTIDs”"]).await?;
        ensure!(!advice.contains("enable-gtid"), "{advice}");

        browser.click(".editor", "File").await?;
        let file = browser.run_script("return document.querySelector('textarea').value", &[]).await?;
        for setting in ["- triggers", "auto-repair: true", "case-sensitive: true", "online-ddl: false"] {
            ensure!(file.to_string().contains(setting), "no {setting} in {file}");
        }
        check_long_lists(&browser).await
    };
    browser.screenshot_on_failure("migration-defaults", Box::pin(scenario).await).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_follows_migrate_from_the_copy_to_the_clean_up() -> Result<()> {
    let (mut user, browser) = tokio::try_join!(restricted_user(), Browser::start())?;
    user.source
        .run(&["CREATE TABLE shop.visits (id INT PRIMARY KEY) SELECT seq AS id FROM shop.seq_1_to_60000"])
        .await?;
    for n in 0..52 {
        user.source.run(&[&format!("CREATE TABLE shop.t{n} (id INT PRIMARY KEY)")]).await?;
    }
    let flags = ["--reverse", "--admin", "root", "--objects", "all", "--max-rows-per-second", "100"];
    let (mut run, _) = user.follow_scripts("shop", &flags, 2).await?;
    run.wait_for(&["export DM_DATA_DIR="]).await?;
    let scenario = async {
        open_private_page(&browser, &run).await?;
        check_copy_phase(&browser, &user, &run).await?;
        user.beside(&run, "limit-load shop --rows 0")?.expect(0, &[]).await?;
        run.wait_for(&["ready to switch"]).await?;
        check_table_view(&browser, &user).await?;
        switch_and_finish(&browser).await?;
        run.expect(0, &[]).await?;
        let report = std::fs::read_to_string(run.after("Report    ")?)?;
        ensure!(report.contains("is finished") && report.contains("REVOKE "), "{report}");

        check_final_screen(&browser).await?;
        browser.screenshot("migration-finished").await?;
        let cleanup = browser.download(".cleanup").await?;
        ensure!(cleanup.contains("\nREVOKE "), "{cleanup}");
        browser.click("header", "中文").await?;
        browser.screenshot("migration-finished-chinese").await
    };
    let outcome = Box::pin(scenario).await;
    browser.screenshot_on_failure("migration", outcome).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_ends_calmly_after_a_finish_in_the_terminal() -> Result<()> {
    let (mut user, browser) = tokio::try_join!(restricted_user(), Browser::start())?;
    let flags = ["--reverse", "--admin", "root", "--objects", "all"];
    let (mut run, _) = user.follow_scripts("shop", &flags, 2).await?;
    run.wait_for(&["ready to switch"]).await?;
    open_private_page(&browser, &run).await?;
    browser.wait_for_text(CURRENT_PHASE, &["Switch"]).await?;

    user.beside(&run, "cutover shop --admin root --yes")?.expect(0, &[]).await?;
    user.beside(&run, "cutover shop --finish")?.expect(0, &[]).await?;
    run.expect(0, &[]).await?;
    browser.screenshot_on_failure("migration-terminal", check_final_screen(&browser).await).await
}
