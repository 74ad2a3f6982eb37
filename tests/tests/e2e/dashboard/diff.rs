//! The diff of a task on the page.

use anyhow::{Result, ensure};
use dm_tests::Fixture;

use super::browser::{Browser, WAIT_TIMEOUT};

async fn start_task_and_damage_target(fixture: &Fixture) -> Result<()> {
    let tables = [
        "CREATE DATABASE shop CHARACTER SET utf8mb4",
        "CREATE TABLE shop.orders (id INT PRIMARY KEY) SELECT seq AS id FROM shop.seq_1_to_100000",
        "CREATE TABLE shop.people (id INT PRIMARY KEY, name TEXT, city TEXT, note TEXT)",
        "INSERT INTO shop.people VALUES (1, 'Ada', 'Paris', ''), (2, '<img src=x>', 'Oslo', 'a\\nb')",
    ];
    fixture.source.run(&tables).await?;
    fixture.create_source("s1").await?;
    fixture.start_task("shop", "s1", &["shop"]).await?;
    fixture.wait_replicating(WAIT_TIMEOUT, "shop", "s1").await?;
    let damage = [
        "UPDATE shop.people SET name = 'Ada ', city = 'P\u{430}ris', note = NULL WHERE id = 1",
        "DELETE FROM shop.people WHERE id = 2",
        "INSERT INTO shop.people (id) VALUES (8), (9)",
    ];
    fixture.target.run(&damage).await
}

async fn check_progress_and_stop(fixture: &Fixture, browser: &Browser) -> Result<()> {
    fixture.cluster.dmctl(&["limit-load", "shop", "--rows", "100"]).await?.success()?;
    browser.click("main", "Compare").await?;
    browser.fill("Tables (default: all)", "shop.orders").await?;
    browser.wait_for_text("dialog", &["dmctl diff shop --tables shop.orders"]).await?;
    browser.confirm("Start").await?;
    browser.wait_for_text(".diff-tables tbody", &["shop.orders Running"]).await?;
    browser.screenshot("diff-running").await?;
    browser.click("main", "Stop diff").await?;
    browser.confirm("Stop diff").await?;
    browser.wait_for_text(".diff-summary", &["Stopped", "covers only shop.orders"]).await?;
    fixture.cluster.dmctl(&["limit-load", "shop", "--rows", "0"]).await?.success().map(drop)
}

async fn check_differences(browser: &Browser) -> Result<()> {
    browser.click("main", "Compare").await?;
    browser.confirm("Start").await?;
    browser.wait_for_text(".diff-tables tbody", &["shop.people Different", "shop.orders Equal"]).await?;
    browser.wait_for_text(".diff-details", &["Ada␣", "U+0430", "empty NULL", "<img src=x>", r"a\nb"]).await?;
    browser.wait_for_text(".verification", &["Verified 1", "Different 1"]).await?;
    browser.screenshot("diff").await?;
    browser.fill("Filter", "ORD").await?;
    let listed = browser.text(".diff-tables tbody").await?;
    ensure!(listed.contains("shop.orders") && !listed.contains("shop.people"), "{listed}");
    browser.fill("Filter", "shop").await
}

async fn check_repair(fixture: &Fixture, browser: &Browser) -> Result<()> {
    browser.click("main", "Repair").await?;
    browser.wait_for_text("dialog", &["to insert: 1, to update: 1, to delete: 2"]).await?;
    browser.screenshot("diff-repair").await?;
    browser.confirm("Repair").await?;
    browser.wait_for_text(".diff-summary", &["Equal", "Repaired 4"]).await?;
    browser.wait_for_text(".verification", &["Every row last seen equal", "Background verification"]).await?;
    browser.click("header", "中文").await?;
    browser.wait_for_text(".verification", &["已验证 2"]).await?;
    browser.screenshot("diff-chinese").await?;
    fixture.wait_equal(WAIT_TIMEOUT, &["shop"]).await
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn page_diff_shows_differences_and_repairs_after_confirmation() -> Result<()> {
        let (fixture, browser) = tokio::try_join!(Fixture::start(1, 1), Browser::start())?;
        let scenario = async {
            start_task_and_damage_target(&fixture).await?;
            browser
                .open(&format!("http://{}/dashboard/#/tasks/shop", fixture.cluster.member("m1")?.addr()))
                .await?;
            browser.wait_for_text(".verification", &["Never verified 2"]).await?;
            browser.click("main", "Verification").await?;
            check_progress_and_stop(&fixture, &browser).await?;
            check_differences(&browser).await?;
            check_repair(&fixture, &browser).await
        };
        browser.screenshot_on_failure("diff", scenario.await).await
    }
}
