//! Tests the life cycle of a task through the HTTP API, with real databases.
use std::time::Duration;

use anyhow::{Result, ensure};
use dm_tests::{Cluster, ClusterOptions, Database, DatabaseOptions, Flavor, call_api, call_http, wait_until};
use mysql_async::prelude::Queryable as _;
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(90);

/// Calls the HTTP API of `m1` and returns the response. Fails unless the status is 2xx.
async fn call_api_ok(cluster: &Cluster, method: &str, path: &str, body: Value) -> Result<Value> {
    let (status, response) = call_api(&cluster.member("m1")?.addr(), method, path, &body).await?;
    ensure!((200..300).contains(&status), "{method} {path}: {status} {response}");
    Ok(response)
}

/// Waits until `copy.t` on the target has exactly the rows `ids`.
async fn wait_for_ids(target: &Database, ids: &[u32]) -> Result<()> {
    wait_until(TIMEOUT, &format!("the rows {ids:?}"), async || {
        let mut conn = target.conn().await?;
        let found = conn.query::<u32, _>("SELECT id FROM copy.t ORDER BY id").await;
        conn.disconnect().await?;
        Ok(found.is_ok_and(|found| found == ids))
    })
    .await
}

/// Inserts rows that the target has already, within `safe_mode_time_duration` and after it. The task stops at
/// the latter.
async fn check_temporary_safe_mode(cluster: &Cluster, source: &Database, target: &Database) -> Result<()> {
    call_api_ok(cluster, "POST", "/tasks/t/stop", Value::Null).await?;
    target.run(&["INSERT INTO copy.t VALUES (5), (7)"]).await?;
    source.run(&["INSERT INTO shop.t VALUES (5), (6)"]).await?;
    let invalid = json!({ "safe_mode_time_duration": "soon" });
    ensure!(call_api(&cluster.master_addrs(), "POST", "/tasks/t/start", &invalid).await?.0 == 400);
    call_api_ok(cluster, "POST", "/tasks/t/start", json!({ "safe_mode_time_duration": "1m" })).await?;
    wait_for_ids(target, &[2, 3, 4, 5, 6, 7]).await?;
    source.run(&["SET timestamp = UNIX_TIMESTAMP() + 3600", "INSERT INTO shop.t VALUES (7)"]).await?;
    wait_until(TIMEOUT, "the duplicate key", async || {
        Ok(call_api_ok(cluster, "GET", "/tasks/t/status", Value::Null)
            .await?
            .to_string()
            .contains("Duplicate entry '7'"))
    })
    .await?;
    source.run(&["DELETE FROM shop.t WHERE id > 4"]).await
}

async fn check_schema_updates(cluster: &Cluster) -> Result<()> {
    let path = "/tasks/t/sources/s/schemas/shop/t";
    let written = json!({ "sql_content": "CREATE TABLE t (id INT PRIMARY KEY, extra INT)" });
    for (body, has_extra) in [(written, true), (json!({ "schema_source": "upstream" }), false)] {
        call_api_ok(cluster, "PUT", path, body).await?;
        let stored = call_api_ok(cluster, "GET", path, Value::Null).await?;
        ensure!(stored.to_string().contains("extra") == has_extra, "{stored}");
    }
    Ok(())
}

#[tokio::test]
async fn the_rules_of_a_task_apply_and_cannot_be_removed_over_http() -> Result<()> {
    let (source, target) = tokio::try_join!(
        Database::start(Flavor::MariaDb, DatabaseOptions::default()),
        Database::start(Flavor::MariaDb, DatabaseOptions::default()),
    )?;
    let table = "CREATE TABLE shop.t (id INT PRIMARY KEY, card INT)";
    source.run(&["CREATE DATABASE shop", table, "INSERT INTO shop.t VALUES (1, 9), (2, 9)"]).await?;
    let master_args = vec!["--openapi".into()];
    let cluster =
        Cluster::start_with(ClusterOptions { masters: 1, workers: 1, master_args, ..Default::default() })
            .await?;
    let master = cluster.member("m1")?.addr();

    let source_config = json!({
        "source_name": "s", "host": "127.0.0.1", "port": source.port(), "user": "root", "password": source.password(),
        "enable_gtid": true, "enable": true,
    });
    call_api_ok(&cluster, "POST", "/sources", json!({ "source": source_config })).await?;
    let rules = json!({ "charset": "utf8mb4", "tables": [
        { "schema": "shop", "table": "t", "exclude_columns": ["card"], "where": "id > 1" },
    ] });
    let mut task = json!({
        "name": "t", "task_mode": "all", "enhance_online_schema_change": false, "on_duplicate": "error",
        "target_config": { "host": "127.0.0.1", "port": target.port(), "user": "root", "password": target.password() },
        "table_migrate_rule": [
            { "source": { "source_name": "s", "schema": "shop", "table": "*" }, "target": { "schema": "copy" } },
        ],
        "source_config": { "source_conf": [{ "source_name": "s" }] },
        "transform": { "tables": [{ "schema": "shop", "table": "t", "exclude_column": ["card"] }] },
    });
    let (status, response) = call_api(&master, "POST", "/tasks", &json!({ "task": task })).await?;
    ensure!(status == 400 && response.to_string().contains("exclude_columns"), "{status} {response}");

    task["transform"] = rules.clone();
    call_api_ok(&cluster, "POST", "/tasks", json!({ "task": task })).await?;
    call_api_ok(&cluster, "POST", "/tasks/t/start", Value::Null).await?;
    wait_for_ids(&target, &[2]).await?;
    call_api_ok(&cluster, "POST", "/tasks/t/stop", Value::Null).await?;

    let mut stored = call_api_ok(&cluster, "GET", "/tasks/t", Value::Null).await?;
    ensure!(stored["transform"] == rules && stored["enhance_online_schema_change"] == true, "{stored}");
    stored["transform"] = json!({});
    let (status, response) = call_api(&master, "PUT", "/tasks/t", &json!({ "task": stored })).await?;
    ensure!(status == 400 && response.to_string().contains("Its stored rules are"), "{status} {response}");
    let safe_mode = json!({ "safe_mode_time_duration": "1m" });
    let (status, response) = call_api(&master, "POST", "/tasks/t/start", &safe_mode).await?;
    ensure!(status == 400 && response["error_code"] == 51260, "{status} {response}");

    // A client that does not know the field keeps the rules.
    stored["transform"] = Value::Null;
    stored["source_config"]["incr_migrate_conf"]["repl_threads"] = json!(3);
    call_api_ok(&cluster, "PUT", "/tasks/t", json!({ "task": stored })).await?;
    call_api_ok(&cluster, "POST", "/tasks/t/start", Value::Null).await?;
    source.run(&["INSERT INTO shop.t VALUES (0, 9), (3, 9)"]).await?;
    wait_for_ids(&target, &[2, 3]).await?;
    assert_eq!(target.rows("SELECT * FROM copy.t").await?, ["'2'", "'3'"]);
    Ok(())
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn a_task_is_created_updated_deleted_and_recreated_over_http() -> Result<()> {
        let (source, target) = tokio::try_join!(
            Database::start(Flavor::MariaDb, DatabaseOptions::default()),
            Database::start(Flavor::MariaDb, DatabaseOptions::default()),
        )?;
        for name in ["one", "two"] {
            source.create_user(name, &format!("{name}-pw"), "ALL").await?;
        }
        source
            .run(&[
                "CREATE DATABASE shop",
                "CREATE TABLE shop.t (id INT PRIMARY KEY)",
                "INSERT INTO shop.t VALUES (1), (2)",
            ])
            .await?;
        source.run(&["CREATE DATABASE aside", "CREATE TABLE aside.u (id INT PRIMARY KEY)"]).await?;
        let options = ClusterOptions {
            masters: 1,
            workers: 1,
            master_args: vec!["--openapi".into()],
            ..Default::default()
        };
        let cluster = Cluster::start_with(options).await?;

        let mut source_config = json!({
            "source_name": "s", "host": "127.0.0.1", "port": source.port(), "user": "one", "password": "one-pw",
            "enable_gtid": true, "enable": true,
        });
        let created = call_api_ok(&cluster, "POST", "/sources", json!({ "source": source_config })).await?;
        ensure!(created["flavor"] == "mariadb" && created["purge"]["expires"] == 0, "{created}");
        ensure!(
            call_api_ok(&cluster, "GET", "/sources/s/schemas", Value::Null).await?
                == json!(["aside", "shop"])
        );
        ensure!(call_api_ok(&cluster, "GET", "/sources/s/schemas/aside", Value::Null).await? == json!(["u"]));
        let task = json!({ "task": {
            "name": "t", "task_mode": "all", "enhance_online_schema_change": true, "on_duplicate": "error",
            "target_config": {
                "host": "127.0.0.1", "port": target.port(), "user": "root", "password": target.password(),
            },
            "table_migrate_rule": [
                { "source": { "source_name": "s", "schema": "shop", "table": "*" }, "target": { "schema": "copy" } },
            ],
            "source_config": { "source_conf": [{ "source_name": "s" }] },
            // DM ignores an empty name.
            "ignore_checking_items": ["", "version"],
        } });
        call_api_ok(&cluster, "POST", "/tasks", task.clone()).await?;
        let targets = call_api_ok(&cluster, "GET", "/tasks/t/sources/s/migrate_targets", Value::Null).await?;
        let mapping = json!({ "source_schema": "shop", "source_table": "t", "target_schema": "copy", "target_table": "t" });
        ensure!(targets == json!({ "total": 1, "data": [mapping] }), "{targets}");
        // A start time is valid only for an incremental task. The rejected request has no side effects.
        let time = json!({ "start_time": "2026-01-01T00:00:00+08:00" });
        let master = cluster.member("m1")?.addr();
        let (status, response) = call_api(&master, "POST", "/tasks/t/start", &time).await?;
        ensure!(status == 400 && response["error_code"] == 51025, "{status} {response}");
        call_api_ok(&cluster, "POST", "/tasks/t/start", Value::Null).await?;
        wait_for_ids(&target, &[1, 2]).await?;
        // `sync_diff_inspector` reads its credentials from this endpoint.
        let (_, configs) = call_http(&master, "GET", "/apis/v1alpha1/subtasks/t", &Value::Null).await?;
        let subtask = configs["cfgs"][0].as_str().unwrap_or_default();
        for line in ["[from]", "password = \"one-pw\"", "[[route-rules]]", "target-schema = \"copy\""] {
            ensure!(subtask.lines().any(|l| l == line), "{line}: {subtask}");
        }

        // The account changes while the task runs.
        (source_config["user"], source_config["password"]) = (json!("two"), json!("two-pw"));
        call_api_ok(&cluster, "PUT", "/sources/s", json!({ "source": source_config })).await?;
        source.run(&["SET sql_log_bin=0", "DROP USER one", "KILL USER one"]).await?;
        source.run(&["INSERT INTO shop.t VALUES (3)"]).await?;
        wait_for_ids(&target, &[1, 2, 3]).await?;

        // A task whose configuration is updated while it is paused resumes from its checkpoint.
        call_api_ok(&cluster, "POST", "/tasks/t/stop", Value::Null).await?;
        source.run(&["INSERT INTO shop.t VALUES (4)"]).await?;
        let mut changed = call_api_ok(&cluster, "GET", "/tasks/t", Value::Null).await?;
        changed["source_config"]["incr_migrate_conf"]["repl_threads"] = json!(3);
        call_api_ok(&cluster, "PUT", "/tasks/t", json!({ "task": changed })).await?;
        target.run(&["DELETE FROM copy.t WHERE id = 1"]).await?;
        call_api_ok(&cluster, "POST", "/tasks/t/start", Value::Null).await?;
        wait_for_ids(&target, &[2, 3, 4]).await?;
        check_temporary_safe_mode(&cluster, &source, &target).await?;
        check_schema_updates(&cluster).await?;

        // A task that is deleted and created again starts from scratch, including the load.
        call_api_ok(&cluster, "DELETE", "/tasks/t?force=true", Value::Null).await?;
        target.run(&["DROP DATABASE copy"]).await?;
        call_api_ok(&cluster, "POST", "/tasks", task).await?;
        call_api_ok(&cluster, "POST", "/tasks/t/start", Value::Null).await?;
        wait_for_ids(&target, &[1, 2, 3, 4]).await
    }
}
