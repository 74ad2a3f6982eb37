//! Creates, loads, validates, edits and deletes a task through the page, starting from an empty cluster.

use anyhow::{Result, ensure};
use dm_tests::{Cluster, Database, DatabaseOptions, Flavor, SourceFile, compare_databases, wait_until};
use mysql_async::prelude::Queryable as _;

use super::browser::{Browser, END, WAIT_TIMEOUT};

/// HTML that the page must display as text when it occurs in a name or a value.
const MARKUP: &str = "<img src=x onerror=alert(1)>";

async fn add_source(browser: &Browser, source: &Database) -> Result<()> {
    browser.wait_for_text("main", &["Nothing needs attention", "No tasks yet"]).await?;
    browser.click("main", "New source").await?;
    browser.click(".editor", "File").await?;
    browser.click(".panel", "Changes").await?;
    browser.fill("File", &SourceFile::new("shop-1", source).yaml()).await?;
    let shown = browser.wait_for_text(".diff", &["+ source-id: \"shop-1\""]).await?;
    ensure!(shown.contains("password: '******'"), "{shown}");
    browser.click("main", "Save").await?;
    browser.wait_for_text("dialog", &["dmctl operate-source create shop-1.yaml"]).await?;
    browser.confirm("Save").await?;
    browser
        .wait_for_text("main table", &["shop-1", &format!("127.0.0.1:{}", source.port()), "w1"])
        .await
        .map(drop)
}

async fn fill_task_form(browser: &Browser, target: &Database) -> Result<()> {
    browser.click("nav", "Overview").await?;
    browser.click("main", "New task").await?;
    let port = target.port().to_string();
    for (label, text) in
        [("Name", "shop"), ("Host", "127.0.0.1"), ("Port", &port), ("User", "root"), ("Password", "wrong")]
    {
        browser.fill(label, text).await?;
    }
    browser.fill("Names or patterns", "shop").await?;
    browser.click(".form", "shop-1").await?;
    // A later step corrupts a row with a trigger on the target, and that row must stay different.
    browser.click(".form", "Triggers").await?;
    browser.click(".form", "Repair tables").await?;
    browser.click("main", "Check").await?;
    browser.wait_for_text(".checks li", &["target-database:", "Failed", "Access denied"]).await?;
    browser.wait_for_text("fieldset:has([type=password])", &["Access denied"]).await?;
    browser.screenshot("form-rejected").await?;

    browser.fill("Password", target.password()).await?;
    browser.click("main", "Add a route").await?;
    browser.fill("Source database", "shoq").await?;
    browser.fill("Target database", "copy").await?;
    browser.click(".panel", "Tables").await?;
    browser.click("main", "Check").await?;
    browser
        .wait_for_text(
            ".panel",
            &["Rules that match nothing", "route `route-1`", "shop.orders shop.orders", MARKUP],
        )
        .await?;
    browser.wait_for_text(".route", &["matches no replicated table"]).await?;
    browser.screenshot("form-tables").await?;
    browser.click(".route", "Remove").await?;

    // Add the settings that the form does not offer.
    browser.click(".editor", "File").await?;
    browser
        .wait_for_script("return document.querySelector('textarea')?.value.includes('route-1') === false")
        .await?;
    let file = browser.run_script("return document.querySelector('textarea').value", &[]).await?;
    let own = "source-id: shop-1\n  loader: {max-rows-per-second: 200}\n  validator-config-name: quick";
    let file = file.as_str().unwrap().replace("source-id: shop-1", own);
    ensure!(file.contains(own), "{file}");
    // A later step corrupts a row with a trigger on the target.
    let file = format!("{file}ignore-checking-items: [target_triggers]\n");
    browser
        .fill(
            "File",
            &format!("{file}validators:\n  quick: {{validate-interval: 200ms, row-error-delay: 1s}}\n"),
        )
        .await
}

async fn start_and_load(browser: &Browser) -> Result<()> {
    browser.click("main", "Start").await?;
    let options = browser.wait_for_text("dialog", &["Tables 3", "Databases shop"]).await?;
    ensure!(!options.contains("point in time"), "a full load cannot start from a time: {options}");
    browser.screenshot("start").await?;
    browser.confirm("Start").await?;
    browser.wait_for_text(".load", &["`shop`.`orders`", "Time left", "200 rows/s"]).await?;
    // The estimate must follow the rate limit, even if the first batch contained most of the rows.
    browser
        .wait_for_script("return /\\d min$/.test(document.querySelectorAll('.load dd')[1].innerText)")
        .await?;
    browser.screenshot("load").await?;
    // At 200 rows per second, the load would exceed the timeouts of this test.
    browser.send_keys("Rate limit", END).await?;
    browser.wait_for_text("main", &["Replicating"]).await.map(drop)
}

/// Verifies that the rate counts rows rather than transactions, and that both graphs are drawn.
async fn check_graphs(browser: &Browser, source: &Database) -> Result<()> {
    let addresses = "return [...document.querySelectorAll('.card dd')].slice(0, 2).every(e => /:\\d+$/.test(e.innerText))";
    browser.wait_for_script(addresses).await?;
    wait_until(WAIT_TIMEOUT, "a rate in rows per second", async || {
        source.run(&["UPDATE shop.orders SET amount = amount + 1 WHERE id <= 500"]).await?;
        let script =
            "return Number(document.querySelectorAll('.card dd')[3].innerText.replace(',', '')) >= 200";
        Ok(browser.run_script(script, &[]).await? == true)
    })
    .await?;
    browser.wait_for_script("return [...document.querySelectorAll('.chart .line')].filter(e => e.getAttribute('d').includes('L')).length == 2").await
}

/// Starts validation, corrupts a row on the target, and verifies that the page shows the difference and can
/// ignore it.
async fn check_validation(browser: &Browser, source: &Database, target: &Database) -> Result<()> {
    browser.click("nav", "Verification").await?;
    browser.click(".validation", "Start validation").await?;
    browser.confirm("Start").await?;
    browser.wait_for_text(".validation table", &["Running", ".0000"]).await?;
    target
        .run(&[&format!(
            "CREATE TRIGGER shop.spoil BEFORE UPDATE ON shop.customers FOR EACH ROW SET NEW.name = '{MARKUP}'"
        )])
        .await?;
    source.run(&["UPDATE shop.customers SET name = 'uno' WHERE id = 1"]).await?;
    let differs = browser.wait_for_text(".differs", &["name"]).await?;
    ensure!(differs == format!("name uno {MARKUP}"), "{differs}");
    browser.wait_for_text(".sides", &["city 上海 上海"]).await?;
    browser.wait_for_script("return !document.querySelector('main img')").await?;
    browser.screenshot("verification").await?;
    browser.click("nav", "Status").await?;
    browser
        .wait_for_text(".finding", &["Critical", "rows differ", "dmctl validation show-error shop"])
        .await?;
    browser.screenshot("task").await?;
    browser.click(".finding", "Show rows").await?;
    browser.click(".difference", "Ignore").await?;
    browser.wait_for_text("dialog", &["The row stays different"]).await?;
    browser.confirm("Ignore").await?;
    browser.wait_for_script("return !document.querySelector('.difference, dialog[open]')").await?;
    browser.click("nav", "Status").await?;
    browser.wait_for_script("return !document.querySelector('.finding')").await
}

async fn edit_running_task(browser: &Browser, cluster: &Cluster) -> Result<()> {
    browser.click("main", "Edit").await?;
    browser.click(".editor", "Form").await?;
    browser.wait_for_text(".form", &["validators"]).await?;
    browser.fill("Names or patterns", "shop, later").await?;
    let changes = browser.wait_for_text(".diff :is(ins, del)", &["later"]).await?;
    ensure!(changes == "+ - later", "the form has changed more: {changes}");
    browser.screenshot("edit").await?;
    browser.click("main", "Save").await?;
    browser.wait_for_text("dialog", &["Saving pauses the task, applies the new configuration"]).await?;
    browser.confirm("Save").await?;
    browser.wait_for_text("main", &["Replicating"]).await?;
    let file = cluster.dmctl(&["config", "task", "shop"]).await?.success()?["cfg"].to_string();
    ensure!(file.contains("later") && file.contains("row-error-delay: 1s"), "{file}");
    Ok(())
}

async fn pause_and_delete(browser: &Browser, cluster: &Cluster, target: &Database) -> Result<()> {
    browser.click("main", "Pause").await?;
    browser.wait_for_text(".state", &["Paused by 127.0.0.1"]).await?;
    browser.wait_for_dialog_close().await?;
    browser.click("main", "Delete").await?;
    browser
        .wait_for_text(
            "dialog",
            &[
                &format!("The following remain on 127.0.0.1:{}", target.port()),
                "dm_meta",
                "Keep the checkpoint",
            ],
        )
        .await?;
    browser.click("dialog", "Discard the checkpoint").await?;
    browser.screenshot("delete").await?;
    browser.confirm("Delete").await?;
    browser.wait_for_text("main", &["No tasks yet"]).await?;

    // The checkpoint was discarded, so the next task with this name reloads the tables, which repairs the
    // row.
    target.run(&["DROP TRIGGER shop.spoil"]).await?;
    cluster.start_task(&dm_tests::TaskFile::new("shop", "shop-1", target, &["shop"])).await?;
    wait_until(WAIT_TIMEOUT, "the row to be copied again", async || {
        let name: Option<String> =
            target.conn().await?.query_first("SELECT name FROM shop.customers WHERE id = 1").await?;
        Ok(name.as_deref() == Some("uno"))
    })
    .await
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn task_is_managed_from_creation_to_deletion() -> Result<()> {
        let (source, target, cluster, browser) = tokio::try_join!(
            Database::start(Flavor::MariaDb, DatabaseOptions::default()),
            Database::start(Flavor::MariaDb, DatabaseOptions::default()),
            Cluster::start(1, 1),
            Browser::start(),
        )?;
        source
            .run(&[
                "CREATE DATABASE shop",
                "CREATE TABLE shop.customers (id INT PRIMARY KEY, name VARCHAR(60), city VARCHAR(60))",
                "CREATE TABLE shop.orders (id INT PRIMARY KEY, amount INT)",
                &format!("CREATE TABLE shop.`{MARKUP}` (id INT PRIMARY KEY)"),
                "INSERT INTO shop.customers VALUES (1, 'one', '上海'), (2, 'two', 'Köln')",
                "INSERT INTO shop.orders SELECT seq, seq % 100 FROM shop.seq_1_to_60000",
            ])
            .await?;
        let scenario = async {
            browser.open(&format!("http://{}/", cluster.member("m1")?.addr())).await?;
            add_source(&browser, &source).await?;
            fill_task_form(&browser, &target).await?;
            start_and_load(&browser).await?;
            let differences = compare_databases(&source, &target, &["shop"]).await?;
            ensure!(differences.is_equal(), "{differences}");
            check_graphs(&browser, &source).await?;
            check_validation(&browser, &source, &target).await?;
            edit_running_task(&browser, &cluster).await?;
            pause_and_delete(&browser, &cluster, &target).await
        };
        browser.screenshot_on_failure("task", scenario.await).await.inspect_err(|_| cluster.keep())
    }
}
