//! Roles, TLS and cross-origin requests.

use anyhow::{Context as _, Result, ensure};
use dm_tests::{
    Authority, Cluster, ClusterOptions, Database, DatabaseOptions, Flavor, Scratch, SourceFile, TaskFile,
    replace_file, send_http, wait_until, wait_until_value,
};
use mysql_async::prelude::Queryable as _;
use serde_json::json;

use super::browser::{Browser, WAIT_TIMEOUT, home_with_certificate};

#[tokio::test]
async fn client_certificate_determines_the_permitted_actions() -> Result<()> {
    let (ca, certificates) = (Authority::new("dashboard")?, Scratch::new("certificates")?);
    let dir = certificates.path();
    replace_file(&dir.join("ca.pem"), &ca.pem)?;
    ca.write_node_certificate(dir, "node", "dm")?;
    ca.write_client_certificate(dir, "watcher")?;
    ca.write_client_certificate(dir, "on-call")?;
    replace_file(
        &dir.join("masters.toml"),
        "cert-allowed-cn = ['dm']\n[roles]\nviewer = ['watcher']\noperator = ['on-call']\n",
    )?;
    let options = ClusterOptions {
        masters: 1,
        workers: 1,
        certificates: Some(dir.to_owned()),
        master_args: vec![format!("--config={}", dir.join("masters.toml").display())],
        ..ClusterOptions::default()
    };
    let database = || Database::start(Flavor::MariaDb, DatabaseOptions::default());
    let (source, target, cluster) = tokio::try_join!(database(), database(), Cluster::start_with(options))?;
    // The worker rejects a start time in the second in which the first binlog file was created.
    let now = async || -> Result<String> {
        source.conn().await?.query_first("SELECT CAST(NOW() AS CHAR)").await?.context("no time")
    };
    let started = now().await?;
    let before = wait_until_value(WAIT_TIMEOUT, "the next second", async || {
        Ok(Some(now().await?).filter(|now| *now > started))
    })
    .await?;
    source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY)",
            "INSERT INTO shop.t VALUES (7)",
        ])
        .await?;
    cluster.create_source(&SourceFile::new("shop-1", &source)).await?;
    cluster
        .start_task(&TaskFile {
            mode: "incremental".to_owned(),
            ..TaskFile::new("shop", "shop-1", &target, &["shop"])
        })
        .await?;
    let page = format!("https://{}/dashboard/#/tasks/shop", cluster.member("m1")?.addr());

    let operator = Browser::start_with(home_with_certificate(dir, "on-call")?).await?;
    operator.open(&page).await?;
    operator.click("main", "Pause").await?;
    operator.wait_for_text("main", &["Paused by on-call at"]).await?;
    // The task started at the end of the binlog, so only a restart from an earlier time replicates the row.
    operator.click("main", "Restart").await?;
    operator.click("dialog", "Start from a point in time").await?;
    let pick = "const e = document.querySelector('[type=datetime-local]'); e.value = arguments[0]; e.dispatchEvent(new Event('input'))";
    operator.run_script(pick, &[&before.replace(' ', "T")]).await?;
    operator
        .wait_for_text("dialog", &[&format!("dmctl start-task --start-time '{before}' shop.yaml")])
        .await?;
    operator.confirm("Start").await?;
    wait_until(WAIT_TIMEOUT, "the earlier row", async || {
        Ok(target.conn().await?.query_first("SELECT id FROM shop.t").await? == Some(7))
    })
    .await?;
    operator.click("main", "Pause").await?;
    operator.wait_for_text("main", &["Paused by on-call at"]).await?;
    operator.click("main", "Cutover").await?;
    operator.click(".planner", "Check").await?;
    operator.wait_for_text(".checklist", &["The switch is blocked", "dmctl resume-task shop"]).await?;
    operator.screenshot("cutover-blocked").await?;
    drop(operator);

    let viewer = Browser::start_with(home_with_certificate(dir, "watcher")?).await?;
    viewer.open(&page).await?;
    viewer.wait_for_text("body", &["Paused by on-call at", "watcher (viewer)"]).await?;
    let buttons = viewer.text("main :is(.actions, .remedy) > button").await?;
    ensure!(buttons.is_empty(), "a viewer is offered {buttons}");
    let resume = "return fetch('api/OperateTask', {method: 'POST', headers: {'Content-Type': 'application/json'},
        body: JSON.stringify({op: 'Resume', name: 'shop'})}).then(async answer => [answer.status, (await answer.json()).message])";
    let answer = viewer.run_script(resume, &[]).await?;
    ensure!(answer[0] == 403 && answer[1].to_string().contains("51056"), "{answer}");
    viewer.click("main", "View configuration").await?;
    viewer.wait_for_script("const file = document.querySelector('textarea[readonly]'); return file?.value.includes(\"password: '******'\")").await?;
    viewer.screenshot("viewer").await?;

    target.run(&["INSERT INTO shop.t VALUES (8)"]).await?;
    cluster.dmctl(&["diff", "shop", "--detach"]).await?.success()?;
    viewer.open(&format!("{page}/diff")).await?;
    viewer.wait_for_text("main", &["Last result", "Viewing rows requires the operator role"]).await?;
    let restricted = viewer.text("main .heading button, main .sides").await?;
    ensure!(restricted.is_empty(), "a viewer is shown {restricted}");
    viewer.open(&format!("{page}/cutover")).await?;
    viewer.wait_for_text("main", &["The checklist requires the operator role"]).await?;
    Ok(())
}

#[tokio::test]
async fn cross_origin_requests_are_rejected() -> Result<()> {
    let cluster = Cluster::start(1, 0).await?;
    let master = cluster.member("m1")?.addr();
    for (headers, expected) in [
        (format!("Host: {master}\r\nOrigin: http://{master}"), 200),
        (format!("Host: {master}\r\nOrigin: http://other.example"), 403),
        (format!("Host: {master}\r\nSec-Fetch-Site: cross-site"), 403),
        (format!("Host: {master}\r\nContent-Type: text/plain"), 400),
        ("Host: other.example\r\nOrigin: http://other.example".to_owned(), 403),
        ("Host: other.example".to_owned(), 403),
    ] {
        let (status, body) =
            send_http(&master, "POST", "/dashboard/api/GetOverview", &headers, &json!({})).await?;
        ensure!(status == expected, "{headers}: {status} {body}");
    }
    Ok(())
}
