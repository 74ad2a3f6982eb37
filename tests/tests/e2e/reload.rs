//! `dmctl reload` copies a table again while the others keep replicating.
use std::time::Duration;

use anyhow::{Context, Result};
use dm_tests::{ClusterOptions, Fixture, FixtureOptions, call_api, wait_until_value};
use serde_json::json;

const TIMEOUT: Duration = Duration::from_secs(90);

pub(crate) async fn start_shop() -> Result<Fixture> {
    let cluster = ClusterOptions {
        masters: 1,
        workers: 1,
        master_args: vec!["--openapi".into()],
        ..Default::default()
    };
    let fixture = Fixture::start_with(FixtureOptions::new(cluster)).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.orders (id INT PRIMARY KEY, v TEXT) SELECT seq AS \
             id, REPEAT('x', 500) AS v FROM shop.seq_1_to_9000",
            "CREATE TABLE shop.items (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES \
             shop.orders (id) ON DELETE CASCADE) SELECT 9000 AS id",
            "CREATE TABLE shop.users (id INT PRIMARY KEY)",
            "CREATE TABLE shop.log (v INT) SELECT seq AS v FROM shop.seq_1_to_5",
        ])
        .await?;
    fixture.create_source("s").await?;
    Ok(fixture)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_table_is_copied_again_while_the_others_replicate() -> Result<()> {
    let mut fixture = start_shop().await?;
    fixture.start_task("t", "s", &["shop"]).await?;
    fixture.wait_synced(TIMEOUT, "t", "s").await?;
    fixture
        .target
        .run(&[
            "UPDATE shop.orders SET v = 'damaged' WHERE id % 7 = 0",
            "INSERT INTO shop.orders VALUES (-1, '')",
        ])
        .await?;

    let unconfirmed = fixture.cluster.dmctl(&["reload", "t", "--tables", "shop.orders"]).await?;
    assert!(
        unconfirmed.code == 1 && unconfirmed.stderr.contains("  shop.items\n  shop.orders\n"),
        "{}",
        unconfirmed.stderr
    );
    fixture.target.wait_for_row("SELECT 1 FROM shop.orders WHERE id = -1").await?;

    fixture.cluster.dmctl(&["limit-load", "t", "--rows", "1"]).await?.success()?;
    fixture.cluster.dmctl(&["reload", "t", "--tables", "shop.orders", "--yes"]).await?.success()?;
    fixture.target.wait_for_row("SELECT 1 FROM shop.orders WHERE id = 7 AND v <> 'damaged'").await?;
    fixture.cluster.kill9("w1")?;
    fixture.cluster.restart("w1")?;
    fixture
        .source
        .run(&["DELETE FROM shop.orders WHERE id IN (1, 9000)", "INSERT INTO shop.users VALUES (1)"])
        .await?;
    fixture.target.wait_for_row("SELECT 1 FROM shop.users").await?;
    fixture.cluster.wait_subtask(TIMEOUT, ("t", "s"), ("Running", "Load")).await?;
    assert_ne!(fixture.cluster.dmctl(&["cutover", "t", "--dry-run"]).await?.code, 0);
    fixture.cluster.dmctl(&["limit-load", "t"]).await?.success()?;
    fixture.wait_synced(TIMEOUT, "t", "s").await?;
    assert_eq!(fixture.cluster.dmctl(&["diff", "t"]).await?.code, 0);

    check_requests_without_a_reload(&fixture).await?;

    // The API reloads a table that the target has lost altogether.
    fixture.target.run(&["DROP TABLE shop.users"]).await?;
    let response = call_api(
        &fixture.cluster.master_addrs(),
        "POST",
        "/tasks/t/reload",
        &json!({"tables": ["shop.users"]}),
    )
    .await?;
    assert_eq!(response, (202, json!({"tables": ["shop.users"]})));
    fixture.wait_equal(TIMEOUT, &["shop"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_advised_reload_gets_a_task_past_its_statement() -> Result<()> {
    let fixture = start_shop().await?;
    fixture
        .source
        .run(&["CREATE DATABASE other", "CREATE TABLE other.t (id INT PRIMARY KEY) SELECT 1 AS id"])
        .await?;
    fixture.start_task("t", "s", &["shop"]).await?;
    for sql in [
        "ALTER TABLE shop.log ADD id INT AUTO_INCREMENT PRIMARY KEY",
        "ALTER TABLE shop.log ADD r DOUBLE DEFAULT (RAND())",
        "RENAME TABLE other.t TO shop.entered",
    ] {
        fixture.wait_synced(TIMEOUT, "t", "s").await?;
        fixture.source.run(&[sql]).await?;
        let advice = wait_until_value(TIMEOUT, sql, || async {
            let status = fixture.cluster.subtask("t", "s").await?.context("no subtask")?;
            Ok(status["result"]["errors"][0]["Workaround"].as_str().map(str::to_owned))
        })
        .await?;
        let commands = advice.split('`').filter_map(|text| text.strip_prefix("dmctl "));
        for command in commands.skip_while(|command| !command.starts_with("reload")).take(2) {
            fixture
                .cluster
                .dmctl(&Vec::from_iter(command.split(' ')))
                .await?
                .success()
                .context(advice.clone())?;
        }
        fixture.wait_equal(TIMEOUT, &["shop"]).await.context(advice)?;
    }
    fixture.wait_synced(TIMEOUT, "t", "s").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_may_hold_rows_from_elsewhere_is_refused() -> Result<()> {
    let fixture = start_shop().await?;
    fixture
        .source
        .run(&[
            "CREATE TABLE shop.part1 (id INT PRIMARY KEY) SELECT 1 AS id",
            "CREATE TABLE shop.part2 (id INT PRIMARY KEY) SELECT 2 AS id",
            "CREATE DATABASE other",
            "CREATE TABLE other.items (id INT PRIMARY KEY) SELECT 1 AS id",
        ])
        .await?;
    fixture
        .target
        .run(&["CREATE DATABASE shop", "CREATE TABLE shop.users (id INT PRIMARY KEY) SELECT -1 AS id"])
        .await?;
    for (name, schema, route) in [
        ("t", "shop", "table-pattern: 'part?', target-table: parts"),
        ("second", "other", "table-pattern: items, target-table: items"),
    ] {
        let mut task = fixture.task_file(name, "s", &[schema]);
        task.instance.extend(["route-rules: [r]".to_owned(), "filter-rules: [f]".to_owned()]);
        task.extra.push(format!("routes: {{r: {{schema-pattern: {schema}, target-schema: shop, {route}}}}}"));
        task.extra.push(
            "filters: {f: {schema-pattern: shop, table-pattern: log, \
             events: [truncate table], action: Ignore}}"
                .to_owned(),
        );
        fixture.cluster.start_task(&task).await?;
        fixture.wait_replicating(TIMEOUT, name, "s").await?;
    }
    for (table, reason) in [
        ("shop.part1", "other tables or sources"),
        ("shop.users", "had rows"),
        ("shop.log", "filters"),
        ("shop.orders", "`shop`.`items` may hold rows from elsewhere, because task second"),
        ("shop.missing", "migrates no table shop.missing"),
    ] {
        let output = fixture.cluster.dmctl(&["reload", "t", "--tables", table, "--yes"]).await?;
        let text = output.stdout + &output.stderr;
        assert!(output.code == 1 && text.contains("51160") && text.contains(reason), "{table}: {text}");
    }
    for (tables, expected) in [(json!(["shop.users"]), 409), (json!([]), 400)] {
        let (status, body) =
            call_api(&fixture.cluster.master_addrs(), "POST", "/tasks/t/reload", &json!({"tables": tables}))
                .await?;
        assert_eq!(status, expected, "{body}");
    }
    fixture.target.wait_for_row("SELECT 1 FROM shop.users WHERE id = -1").await
}

/// Sends a dry run, a request for another source, and a confirmation of another table.
async fn check_requests_without_a_reload(fixture: &Fixture) -> Result<()> {
    let address = fixture.cluster.master_addrs();
    let reload = async |body| call_api(&address, "POST", "/tasks/t/reload", &body).await;
    let audit = fixture.cluster.dmctl(&["audit"]).await?.stdout;
    assert_eq!(reload(json!({"tables": ["shop.users"], "dry_run": true})).await?.0, 202);
    assert_eq!(fixture.cluster.dmctl(&["audit"]).await?.stdout, audit);
    assert_eq!(reload(json!({"tables": ["shop.users"], "source_name_list": ["x"]})).await?.0, 404);
    let request = dm_proto::pb::ReloadRequest {
        task: "t".into(),
        tables: vec!["shop.users".into()],
        confirmed_tables: vec!["shop.other".into()],
        ..Default::default()
    };
    let mut client = dm_proto::pb::master_client::MasterClient::connect(format!("http://{address}")).await?;
    assert!(!client.reload(request).await?.into_inner().result);
    Ok(())
}
