//! A cutover on the page and through the HTTP API.

use std::{fs, os::unix::fs::PermissionsExt as _};

use anyhow::{Result, ensure};
use dm_tests::{
    ClusterOptions, Database, Fixture, FixtureOptions, Scratch, SourceFile, TaskFile, call_http,
    wait_until_value,
};
use mysql_async::{Conn, prelude::Queryable as _};
use serde_json::{Value, json};

use super::{
    browser::{Browser, WAIT_TIMEOUT},
    migration::open_private_page,
};

const PASSWORD: &str = "cutover-test";
/// Blocks while the file `hook.hold` exists.
const HOOK: &str = "#!/bin/sh\nwhile [ -e \"$0.hold\" ]; do sleep 0.1; done\n";
const ER_ACCOUNT_HAS_BEEN_LOCKED: u16 = 4151;
const SUMMARY: &str = ".cutover-summary";

/// Starts the task `shop`, whose application uses the account `app`.
async fn start_shop(worker_args: Vec<String>) -> Result<Fixture> {
    let master_args = vec!["--openapi".to_owned()];
    let cluster = ClusterOptions { masters: 1, workers: 1, master_args, worker_args, ..Default::default() };
    let fixture = Fixture::start_with(FixtureOptions::new(cluster)).await?;
    for server in [&fixture.source, &fixture.target] {
        server.create_user("mover", PASSWORD, "ALL").await?;
        server.run(&["GRANT GRANT OPTION ON *.* TO mover", "DROP USER dm_source, dm_target"]).await?;
    }
    let application = [
        "CREATE DATABASE shop",
        "CREATE TABLE shop.orders (id INT AUTO_INCREMENT PRIMARY KEY)",
        "CREATE VIEW shop.latest AS SELECT MAX(id) AS id FROM shop.orders",
        &format!("CREATE USER app IDENTIFIED BY '{PASSWORD}'"),
        "GRANT SELECT, INSERT ON shop.* TO app",
    ];
    fixture.source.run(&application).await?;
    let user = ("mover".to_owned(), PASSWORD.to_owned());
    fixture.cluster.create_source(&SourceFile { user: user.clone(), ..fixture.source_file("s1") }).await?;
    let extra = vec!["objects: [views, accounts]".to_owned()];
    let task = TaskFile { target_user: user, extra, ..fixture.task_file("shop", "s1", &["shop"]) };
    fixture.cluster.start_task(&task).await?;
    fixture.wait_replicating(WAIT_TIMEOUT, "shop", "s1").await?;
    Ok(fixture)
}

/// Inserts a row on `open` as the application, and checks that `closed` locks the application out.
async fn check_in_charge(open: &Database, closed: &Database) -> Result<()> {
    Conn::new(open.opts_for("app", PASSWORD)).await?.query_drop("INSERT INTO shop.orders VALUES ()").await?;
    let login = Conn::new(closed.opts_for("app", PASSWORD)).await.map(drop);
    let is_locked =
        matches!(&login, Err(mysql_async::Error::Server(e)) if e.code == ER_ACCOUNT_HAS_BEEN_LOCKED);
    ensure!(is_locked, "the application's login on the closed side: {login:?}");
    Ok(())
}

/// Sends requests for the task `shop` to the master with this address.
struct TaskApi(String);

impl TaskApi {
    async fn send(&self, expected: u16, method: &str, path: &str, body: Value) -> Result<Value> {
        let (status, response) =
            call_http(&self.0, method, &format!("/api/v1/tasks/shop{path}"), &body).await?;
        ensure!(status == expected, "{method} {path}: {status} {response}");
        Ok(response)
    }

    async fn get(&self, path: &str) -> Result<Value> {
        self.send(200, "GET", path, Value::Null).await
    }

    /// Starts an operation, and returns the cutover when it has settled in `stage`.
    async fn operate(&self, path: &str, body: Value, stage: &str) -> Result<Value> {
        let accepted = self.send(202, "POST", path, body).await?;
        let cutover = wait_until_value(WAIT_TIMEOUT, stage, async || {
            let cutover = self.get("/cutover").await?;
            ensure!(cutover["settled"] == true, "{cutover}");
            Ok(Some(cutover))
        })
        .await?;
        ensure!(cutover["id"] == accepted["id"] && cutover["stage"] == stage, "{cutover}");
        Ok(cutover)
    }
}

async fn check_objects_key(api: &TaskApi) -> Result<()> {
    let mut task = api.get("").await?;
    ensure!(task["objects"] == json!(["views", "accounts"]), "{task}");
    api.send(200, "POST", "/stop", Value::Null).await?;
    task["objects"] = json!([]);
    api.send(200, "PUT", "", json!({"task": task})).await?;
    ensure!(api.get("").await?.get("objects").is_none());
    task["objects"] = json!(["views", "events", "accounts"]);
    api.send(200, "PUT", "", json!({"task": task})).await?;
    ensure!(api.get("").await?["objects"] == task["objects"]);
    api.send(200, "POST", "/start", Value::Null).await.map(drop)
}

async fn check_objects(fixture: &Fixture, browser: &Browser, page: &str) -> Result<()> {
    fixture.target.run(&["CREATE VIEW shop.`<b>stray` AS SELECT 1"]).await?;
    fixture.source.run(&["CREATE VIEW shop.`<b>stray` AS SELECT 2"]).await?;
    let api = TaskApi(fixture.cluster.member("m1")?.addr());
    api.send(202, "POST", "/diff", Value::Null).await?;
    browser.open(&format!("{page}/verification")).await?;
    browser.wait_for_text(".diff-summary .heading", &["Different"]).await?;
    browser.wait_for_text(".diff-objects", &["<b>stray", "Different"]).await?;
    browser.screenshot("diff-objects").await?;
    let diff = api.get("/diff").await?;
    ensure!(
        diff["state"] == "different" && diff["objects"]["differences"].to_string().contains("stray"),
        "{diff}"
    );
    for server in [&fixture.source, &fixture.target] {
        server.run(&["DROP VIEW shop.`<b>stray`"]).await?;
    }

    browser.open(&format!("{page}/edit")).await?;
    browser.click(".editor", "Form").await?;
    browser.click(".form", "Triggers").await?;
    browser.click(".editor", "Changes").await?;
    browser.wait_for_text(".diff ins", &["triggers"]).await.map(drop)
}

async fn check_undo(browser: &Browser, hook_dir: &Scratch) -> Result<()> {
    let hold = hook_dir.path().join("hook.hold");
    browser.fill("Accounts that are never locked", "root").await?;
    browser.fill("Timeout in seconds", "90").await?;
    browser.click(".planner", "Run the hook").await?;
    browser.click(".planner", "Check").await?;
    browser.click(".checklist", "Switch").await?;
    browser.wait_for_text("dialog", &["unproven", "no way back", "--stop-writes hook --timeout 90s"]).await?;
    fs::write(&hold, "")?;
    browser.confirm("Switch").await?;
    browser.wait_for_text(".timeline", &["Closing"]).await?;
    browser.click("main", "Undo").await?;
    browser.wait_for_dialog_close().await?;
    fs::remove_file(hold)?;
    browser.wait_for_text(SUMMARY, &["Undone", "The source is in charge", "cancelled"]).await.map(drop)
}

async fn check_switch(fixture: &Fixture, browser: &Browser) -> Result<()> {
    browser.click(".planner", "Lock accounts").await?;
    browser.click(".planner", "Check").await?;
    browser.wait_for_text(".checklist", &["Nothing blocks", "no way back"]).await?;
    browser.click(".planner", "Keep a way back").await?;
    ensure!(browser.text(".checklist button").await?.is_empty(), "the checklist of other options is shown");
    browser.click(".planner", "Check").await?;
    browser.wait_for_text(".checklist .accounts", &["app"]).await?;
    browser.screenshot("cutover-checklist").await?;
    browser.click(".checklist", "Switch").await?;
    browser.wait_for_text("dialog", &["ACCOUNT UNLOCK", "dmctl cutover shop --reverse --admin"]).await?;
    browser.screenshot("cutover-confirm").await?;
    browser.confirm("Switch").await?;
    browser
        .wait_for_text(SUMMARY, &["Switched", "The target is in charge", "paused for", "shop_reverse"])
        .await?;
    browser.screenshot("cutover-switched").await?;
    check_in_charge(&fixture.target, &fixture.source).await?;
    fixture.wait_equal(WAIT_TIMEOUT, &["shop"]).await
}

async fn check_back_and_finish(fixture: &Fixture, browser: &Browser) -> Result<()> {
    browser.click("main", "Check the way back").await?;
    browser.click(".checklist", "Switch back").await?;
    browser.confirm("Switch").await?;
    browser.wait_for_text(SUMMARY, &["Switched", "The source is in charge"]).await?;
    fixture.target.run(&["INSERT INTO shop.orders VALUES (-1)"]).await?;
    browser.wait_for_text(".finding", &["did not come from replication", "orders"]).await?;
    browser.click("main", "Finish").await?;
    browser.wait_for_text("dialog", &["no longer switch to the target"]).await?;
    browser.screenshot("cutover-finish").await?;
    browser.confirm("Finish").await?;
    browser.click("header", "中文").await?;
    browser.wait_for_text(SUMMARY, &["已完成", "当前以上游为准"]).await?;
    browser.wait_for_text(".cleanup", &["mover"]).await?;
    browser.screenshot("cutover-chinese").await?;
    check_in_charge(&fixture.source, &fixture.target).await
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn http_cutover_switches_there_and_back() -> Result<()> {
        let fixture = start_shop(Vec::new()).await?;
        let api = TaskApi(fixture.cluster.member("m1")?.addr());
        check_objects_key(&api).await?;
        fixture.wait_replicating(WAIT_TIMEOUT, "shop", "s1").await?;
        for body in
            [Value::Null, json!({"dry_run": true}), json!({"hook": "x"}), json!({"timeout_ms": u64::MAX})]
        {
            api.send(400, "POST", "/cutover", body).await?;
        }
        for path in ["/cutover/back", "/cutover/undo", "/cutover/finish"] {
            api.send(409, "POST", path, json!({})).await?;
        }
        ensure!(api.send(200, "POST", "/cutover/back/check", Value::Null).await?["ready"] == false);
        let mut request = json!({"reverse": true, "admins": ["root"]});
        let plan = api.send(200, "POST", "/cutover/check", request.clone()).await?;
        ensure!(plan["ready"] == true && plan["servers"].to_string().contains("ACCOUNT UNLOCK"), "{plan}");
        ensure!(api.get("/cutover").await?["stage"] == "none");

        request["plan_digest"] = json!("outdated");
        let undone = api.operate("/cutover", request.clone(), "undone").await?;
        ensure!(undone["in_charge"] == "source" && undone["failure"]["error_code"].is_u64(), "{undone}");
        request["plan_digest"] = plan["plan_digest"].clone();
        let switched = api.operate("/cutover", request, "switched").await?;
        ensure!(switched["in_charge"] == "target" && switched["pause_ms"].is_u64(), "{switched}");
        ensure!((0..2).all(|at| switched["servers"][at]["position"]["pos"].is_u64()), "{switched}");
        check_in_charge(&fixture.target, &fixture.source).await?;
        for path in ["/cutover/undo", "/start"] {
            api.send(409, "POST", path, Value::Null).await?;
        }
        fixture.wait_equal(WAIT_TIMEOUT, &["shop"]).await?;

        ensure!(api.operate("/cutover/back", json!({}), "switched").await?["in_charge"] == "source");
        api.operate("/cutover/finish", Value::Null, "finished").await?;
        check_in_charge(&fixture.source, &fixture.target).await
    }

    #[tokio::test]
    async fn page_cutover_undoes_switches_and_finishes() -> Result<()> {
        let dir = Scratch::new("hook")?;
        let hook = dir.path().join("hook");
        fs::write(&hook, HOOK)?;
        fs::set_permissions(&hook, fs::Permissions::from_mode(0o755))?;
        let shop = Box::pin(start_shop(vec![format!("--cutover-hook={}", hook.display())]));
        let (fixture, browser) = tokio::try_join!(shop, Browser::start())?;
        let scenario = async {
            let page = format!("http://{}/dashboard/#/tasks/shop", fixture.cluster.member("m1")?.addr());
            check_objects(&fixture, &browser, &page).await?;
            browser.open(&page).await?;
            browser.click("main", "Cutover").await?;
            check_undo(&browser, &dir).await?;
            check_switch(&fixture, &browser).await?;
            browser.open(&page).await?;
            browser.wait_for_text("main .state", &["Switched"]).await?;
            browser.click(".finding", "Cutover").await?;
            check_back_and_finish(&fixture, &browser).await
        };
        browser.screenshot_on_failure("cutover", Box::pin(scenario).await).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn page_offers_the_switch_that_migrate_was_given() -> Result<()> {
        let (user, browser) = tokio::try_join!(crate::migrate::user::User::new(), Browser::start())?;
        let run = user.migrate(&["--reverse", "--admin", "root", "--stop-writes", "databases"])?;
        run.wait_for(&["ready to switch"]).await?;
        let page = open_private_page(&browser, &run).await?;
        browser.open(&format!("{page}#/tasks/shop/cutover")).await?;
        browser.click(".planner", "Check").await?;
        browser.click(".checklist", "Switch").await?;
        browser
            .wait_for_text("dialog", &["write barrier", "dmctl cutover shop --reverse --admin root"])
            .await
            .map(drop)
    }
}
