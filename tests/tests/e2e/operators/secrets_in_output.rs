//! Passwords in statements reach no output, and with `redact-info-log` no row value reaches a log.

use anyhow::{Context as _, Result, ensure};
use dm_net::Security;
use dm_proto::pb::{QueryStatusRequest, worker_client::WorkerClient};
use dm_tests::{ClusterOptions, Fixture, FixtureOptions, Server, call_http, wait_until};
use serde_json::{Value as Json, json};
use tonic::transport::Endpoint;

use super::incident::{SOURCE, TASK, TIMEOUT, commit, provoke, run_remedy, start};

const PASSWORD: &str = "hunter2";
const MASKED: &str = "'******'";

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_password_in_ddl_is_masked_in_every_output_and_reaches_the_target() -> Result<()> {
        let option = format!("CONNECTION='mysql://u:{PASSWORD}@h/d/t'");
        let create = format!("CREATE TABLE t (id INT PRIMARY KEY, url TEXT) {option}");
        let f = start([Server::MariaDb; 2], &[&create], |_| {}).await?;
        let dmctl = async |args: &[&str]| anyhow::Ok(f.cluster.dmctl(args).await?.stdout);
        let http = async |method, path: &str, body: Json| {
            anyhow::Ok(call_http(&f.cluster.master_addrs(), method, path, &body).await?.1.to_string())
        };

        // A row is the user's data, whatever it looks like.
        let url = "mysql://u:row@h";
        let insert = format!("INSERT INTO t VALUES (1, '{url}')");
        let failed = provoke(&f, &["INSERT INTO t VALUES (1, '')"], &[&insert]).await?;
        ensure!(failed["duplicates"].to_string().contains(url), "{failed}");
        run_remedy(&f, "overwrite").await?;

        let alter = format!("ALTER TABLE t ADD c INT, {option}");
        let inject = ["binlog", "inject", TASK, "--binlog-pos", "mysql-bin.999999:4", &alter];
        f.cluster.dmctl(&inject).await?.success()?;
        provoke(&f, &["ALTER TABLE t ADD c DATE"], &[&alter]).await?;

        let worker = f.cluster.member("w1")?;
        let channel =
            Security::default().connect_lazy(Endpoint::from_shared(format!("http://{}", worker.addr()))?);
        let at_worker = WorkerClient::new(channel).query_status(QueryStatusRequest::default()).await?;

        let with_statement = [
            dmctl(&["binlog", "list", TASK]).await?,
            dmctl(&["query-status", TASK]).await?,
            dmctl(&["audit"]).await?,
            http("POST", "/dashboard/api/GetOverview", json!({})).await?,
            http("GET", "/api/v1/progress", Json::Null).await?,
            http("GET", "/api/v1/tasks/shop/status", Json::Null).await?,
            http("GET", "/apis/v1alpha1/status/shop", Json::Null).await?,
            format!("{at_worker:?}"),
            worker.log_text()?,
        ];
        for output in with_statement {
            ensure!(output.contains(MASKED) && !output.contains(PASSWORD), "{output}");
        }
        for output in [
            dmctl(&["binlog", "show", TASK]).await?,
            dmctl(&["binlog-schema", "list", TASK, "shop", "t", "-s", SOURCE]).await?,
            dmctl(&["doctor"]).await?,
            f.cluster.member("m1")?.log_text()?,
        ] {
            ensure!(output.contains(SOURCE) && !output.contains(PASSWORD), "{output}");
        }

        let definition = f.target.rows("SHOW CREATE TABLE shop.t").await?.concat();
        ensure!(definition.contains(PASSWORD), "{definition}");
        Ok(())
    }
}

/// Every key and value contains this text.
const MARKER: &str = "zq7marker";

/// Provokes failures and findings about rows, and returns the logs of the master and the worker.
async fn logs_after_incidents(flags: &[&str]) -> Result<String> {
    let args = Vec::from_iter(flags.iter().chain(&["--log-level=debug"]).map(|flag| (*flag).to_owned()));
    let cluster = ClusterOptions {
        masters: 1,
        workers: 1,
        master_args: args.clone(),
        worker_args: args,
        ..Default::default()
    };
    let f = Fixture::start_with(FixtureOptions::new(cluster)).await?;
    let dmctl = async |args: &[&str]| f.cluster.dmctl(args).await?.success();
    let wait_for_output = async |args: &[&str], text: &str| {
        wait_until(TIMEOUT, text, async || Ok(f.cluster.dmctl(args).await?.stdout.contains(text))).await
    };

    // The load names the key of a row that does not fit.
    let table = |length| format!("CREATE TABLE shop.t (id VARCHAR(40) PRIMARY KEY, v VARCHAR({length}))");
    let insert = |key: &str| format!("INSERT INTO shop.t VALUES ('{MARKER}-{key}', '{MARKER}')");
    f.source.run(&["CREATE DATABASE shop", &table(40), &insert("load"), &insert("missed")]).await?;
    f.target.run(&["CREATE DATABASE shop", &table(2)]).await?;

    // With this many readers, the load splits this table, and the bounds of its chunks are keys.
    let many = format!(
        "CREATE TABLE shop.many (id VARCHAR(40) PRIMARY KEY) \
         SELECT CONCAT('{MARKER}-', seq) id FROM shop.seq_1_to_20000"
    );
    f.source.run(&[&many, "ANALYZE TABLE shop.many"]).await?;
    let mut task = f.task_file(TASK, SOURCE, &["shop"]);
    task.instance.push("mydumper: {threads: 32}".to_owned());
    task.instance.push("validator-config-name: quick".to_owned());
    task.extra.push("validators:\n  quick: {validate-interval: 200ms, row-error-delay: 1s}".to_owned());

    f.cluster.create_source(&f.source_file(SOURCE)).await?;
    let file = f.cluster.write("task.yaml", &task.yaml())?;
    f.cluster.dmctl(&["start-task", file.to_str().context("the path is not UTF-8")?]).await?;
    wait_for_output(&["query-status", TASK], &format!("{MARKER}-load")).await?;
    f.target.run(&["ALTER TABLE shop.t MODIFY v VARCHAR(40)"]).await?;
    dmctl(&["resume-task", TASK]).await?;
    f.wait_synced(TIMEOUT, TASK, SOURCE).await?;

    // The server quotes a duplicate key.
    provoke(&f, &[&insert("duplicate")], &[&insert("duplicate")]).await?;
    run_remedy(&f, "overwrite").await?;

    // A change misses its row, which the validation and a diff then report.
    dmctl(&["validation", "start", TASK]).await?;
    wait_until(TIMEOUT, "the validation to run", async || {
        let status = f.cluster.dmctl(&["validation", "status", TASK]).await?.json()?;
        Ok(status["validators"][0]["validatorBinlog"].as_str().is_some_and(|text| !text.is_empty()))
    })
    .await?;
    commit(&f.target, &[&format!("DELETE FROM t WHERE id = '{MARKER}-missed'")]).await?;
    commit(&f.source, &[&format!("UPDATE t SET v = '{MARKER}2' WHERE id = '{MARKER}-missed'")]).await?;
    f.wait_synced(TIMEOUT, TASK, SOURCE).await?;
    wait_for_output(&["validation", "show-error", TASK], "Expected rows not exist").await?;
    let diff = f.cluster.dmctl(&["diff", TASK]).await?;
    ensure!(diff.stdout.contains(&format!("{MARKER}-missed")), "{diff:?}");
    dmctl(&["diff", TASK, "--repair", "--yes"]).await?;

    // Statements have values as literals.
    commit(&f.source, &[&format!("ALTER TABLE t ALTER v SET DEFAULT '{MARKER}-ddl'")]).await?;
    f.source.run(&["SET binlog_format = STATEMENT", &insert("statement"), "SET binlog_format = ROW"]).await?;
    wait_for_output(&["query-status", TASK], "binlog_format").await?;

    Ok(f.cluster.member("m1")?.log_text()? + &f.cluster.member("w1")?.log_text()?)
}

#[tokio::test(flavor = "multi_thread")]
async fn without_redaction_the_log_has_keys_and_statements() -> Result<()> {
    let log = logs_after_incidents(&[]).await?;
    let absent = ["load", "duplicate", "missed", "ddl"].map(|path| format!("{MARKER}-{path}"));
    let absent = Vec::from_iter(absent.iter().filter(|marker| !log.contains(*marker)));
    ensure!(absent.is_empty(), "{absent:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn with_redaction_the_log_has_codes_but_no_value() -> Result<()> {
    let log = logs_after_incidents(&["--redact-info-log"]).await?;
    let hex = String::from_iter(MARKER.bytes().map(|byte| format!("{byte:02x}")));
    for line in log.lines() {
        ensure!(!line.contains(MARKER) && !line.to_lowercase().contains(&hex), "{line}");
    }
    ensure!(
        log.lines().any(|line| line.contains("Server error 1062.") && line.contains("[task=shop]")),
        "{log}"
    );
    Ok(())
}
