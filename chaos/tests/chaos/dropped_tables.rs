//! An application that creates and drops tables all the time leaves nothing behind in the worker or the meta schema.

use std::{ops::Range, time::Duration};

use anyhow::{Context as _, Result, ensure};
use dm_tests::{BACKGROUND_REST, FixtureOptions, Migration, compare_databases, pairs, send_http, wait_until};
use mysql_async::prelude::Queryable as _;
use serde_json::Value as Json;

const TASK: &str = "shop";
const TIMEOUT: Duration = Duration::from_secs(120);
/// The source is at most this many tables ahead of the target.
const TABLES_PER_BATCH: usize = 50;
/// The validation reports this many dropped tables, and a checkpoint remembers this many dropped databases.
const REPORTED_TABLES: usize = 100;
const REMEMBERED_DATABASES: usize = 16;

/// Starts a task with the continuous validation and the background verification.
async fn prepare() -> Result<Migration> {
    let mut options = FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1);
    options.cluster.env.push((BACKGROUND_REST.to_owned(), "1000".to_owned()));
    let mut migration = Migration::prepare(options, TASK, &["s1"], &["shop", "tenant_*"]).await?;
    migration.task.extra.push("validators: {all: {mode: full}}".to_owned());
    migration.task.instance.push("validator-config-name: all".to_owned());
    migration.source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.kept (id INT PRIMARY KEY)"]).await?;
    Ok(migration)
}

/// Returns the statements that create a table, write to it, and remove it in one of three ways.
fn life_of_table(number: usize) -> String {
    let create = |table: &str| {
        format!(
            "CREATE TABLE {table} (id INT PRIMARY KEY, name VARCHAR(40), amount DECIMAL(10, 2), KEY (name)); \
             INSERT INTO {table} VALUES (1, 'a', 1.5), (2, 'b', 2.5); UPDATE {table} SET amount = 0 WHERE id = 1"
        )
    };
    let table = format!("shop.report_{number}");
    match number % 4 {
        0 => format!(
            "CREATE DATABASE tenant_{number} CHARSET latin1; {}; DROP DATABASE tenant_{number}",
            create(&format!("tenant_{number}.report"))
        ),
        1 => format!(
            "{}; RENAME TABLE {table} TO {table}_old; DELETE FROM {table}_old WHERE id = 2; DROP TABLE {table}_old",
            create(&table)
        ),
        _ => format!("{}; DROP TABLE {table}", create(&table)),
    }
}

async fn create_and_drop(m: &Migration, numbers: Range<usize>) -> Result<()> {
    let mut source = m.source.conn().await?;
    for batch in Vec::from_iter(numbers).chunks(TABLES_PER_BATCH) {
        for &number in batch {
            source.query_drop(life_of_table(number)).await?;
        }
        let marker = batch[0];
        source.query_drop(format!("INSERT INTO shop.kept VALUES ({marker})")).await?;
        m.target.wait_for_row(&format!("SELECT 1 FROM shop.kept WHERE id = {marker}")).await?;
    }
    source.disconnect().await?;
    m.wait_replicated().await
}

async fn assert_same_tables(m: &Migration) -> Result<()> {
    let diff = compare_databases(&m.source, &m.target, &["shop"]).await?;
    ensure!(diff.is_equal(), "{diff}");
    let databases = m.target.rows("SHOW DATABASES LIKE 'tenant%'").await?;
    ensure!(databases.is_empty(), "the target still has {databases:?}");
    Ok(())
}

/// Returns the lines of a member's `/metrics` that are samples.
async fn series(m: &Migration, member: &str) -> Result<Vec<String>> {
    let address = m.cluster.member(member)?.addr();
    let (_, text) = send_http(&address, "GET", "/metrics", "Host: it", &Json::Null).await?;
    Ok(text.lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect())
}

/// Returns the values of the label `target_table` among the worker's series, without duplicates.
async fn counted_tables(m: &Migration) -> Result<Vec<String>> {
    let table_of = |line: &String| Some(line.split_once("target_table=\"")?.1.split_once('"')?.0.to_owned());
    let mut tables = Vec::from_iter(series(m, "w1").await?.iter().filter_map(table_of));
    tables.sort();
    tables.dedup();
    Ok(tables)
}

/// Waits until only the permanent table has series, and until the reports and the meta schema are within their bounds.
async fn wait_until_forgotten(m: &Migration) -> Result<()> {
    wait_until(TIMEOUT, "the dropped tables to be forgotten", async || {
        let counted = counted_tables(m).await?;
        ensure!(counted == ["kept"], "the worker has series of {} tables: {counted:?}", counted.len());

        let validation = m.cluster.dmctl(&["validation", "status", TASK]).await?.json()?;
        let validated = validation["tableStatuses"].as_array().context("no validated tables")?.len();
        ensure!((1..=REPORTED_TABLES + 1).contains(&validated), "the validation reports {validated} tables");

        let records =
            m.target.rows("SELECT table_name FROM dm_meta.shop_verification WHERE table_name > ''").await?;
        ensure!(records.iter().all(|name| name == "'kept'"), "the verification has records of {records:?}");

        let definitions = m.target.rows("SELECT * FROM dm_meta.shop_definition").await?.concat();
        let databases = definitions.matches("tenant_").count();
        ensure!(definitions.contains("kept") && databases <= REMEMBERED_DATABASES, "{definitions}");
        Ok(true)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn dropped_tables_leave_no_series_and_no_records() -> Result<()> {
    let migration = prepare().await?;
    migration
        .run(async |m| {
            m.start_task().await?;
            create_and_drop(m, 0..REPORTED_TABLES + 20).await?;
            wait_until_forgotten(m).await?;
            assert_same_tables(m).await?;

            // The counters of a table that remains are not reset.
            m.source.run(&["INSERT INTO shop.kept VALUES (-1)", "CREATE TABLE shop.last (id INT)"]).await?;
            m.source.run(&["DROP TABLE shop.last"]).await?;
            m.wait_replicated().await?;
            let worker = m.cluster.member("w1")?;
            assert_eq!(worker.metric("dm_syncer_added_jobs_total", "\"kept\"").await?.to_string(), "4");

            m.command(&["stop-task", TASK]).await?;
            wait_until(TIMEOUT, "the series of the stopped task to go", async || {
                Ok(counted_tables(m).await?.is_empty())
            })
            .await
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_merged_table_keeps_its_series_until_its_last_shard_is_dropped() -> Result<()> {
    let mut migration = prepare().await?;
    migration.task.extra.extend(
        [
            "routes: {days: {schema-pattern: shop, table-pattern: 'day_*', target-schema: shop, target-table: days}}",
            "filters: {keep: {schema-pattern: shop, events: [drop table], action: Ignore}}",
        ]
        .map(str::to_owned),
    );
    migration.task.instance.extend(["route-rules: [days]", "filter-rules: [keep]"].map(str::to_owned));
    migration
        .run(async |m| {
            m.source
                .run(&[
                    "CREATE TABLE shop.day_1 (id INT PRIMARY KEY); CREATE TABLE shop.day_2 LIKE shop.day_1",
                ])
                .await?;
            m.start_task().await?;

            let write_and_drop = "INSERT INTO shop.day_1 VALUES (1); INSERT INTO shop.day_2 VALUES (2); \
                                  DROP TABLE shop.day_2; INSERT INTO shop.day_1 VALUES (3)";
            m.source.run(&[write_and_drop]).await?;
            m.target.wait_for_row("SELECT 1 FROM shop.days WHERE id = 3").await?;
            let worker = m.cluster.member("w1")?;
            assert_eq!(worker.metric("dm_syncer_added_jobs_total", "\"days\"").await?.to_string(), "3");

            m.source.run(&["DROP TABLE shop.day_1", "INSERT INTO shop.kept VALUES (1)"]).await?;
            m.target.wait_for_row("SELECT 1 FROM shop.kept").await?;
            assert_eq!(counted_tables(m).await?, ["kept"]);
            assert_eq!(m.target.rows("SELECT id FROM shop.days").await?, ["'1'", "'2'", "'3'"]);
            Ok(())
        })
        .await
}

mod extended {
    use super::*;

    const TABLES: usize = 20_000;
    const TABLES_PER_SAMPLE: usize = 2500;
    /// The caches of table maps are full, and have been cleared once, after this many tables.
    const WARM_UP_TABLES: usize = 5000;
    /// One leaked name for each further table would exceed this.
    const MAX_GROWTH_KIB: u64 = 1536;

    /// Returns the resident memory of a member, without its program file.
    fn memory_kib(m: &Migration, member: &str) -> Result<u64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", m.cluster.member(member)?.pid()?))?;
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).context("no RssAnon")?;
        Ok(line.trim_end_matches("kB").trim().parse()?)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn memory_and_metrics_stay_flat_over_20000_tables() -> Result<()> {
        let migration = prepare().await?;
        migration
            .run(async |m| {
                m.start_task().await?;
                println!("| tables | worker, KiB | its series | master, KiB | its series |");
                let mut samples = Vec::new();
                for first in (0..TABLES).step_by(TABLES_PER_SAMPLE) {
                    let tables = first + TABLES_PER_SAMPLE;
                    create_and_drop(m, first..tables).await?;

                    let worker_series = series(m, "w1").await?.len();
                    let worker_kib = memory_kib(m, "w1")?;
                    let master_series = series(m, "m1").await?.len();
                    println!(
                        "| {tables} | {worker_kib} | {worker_series} | {} | {master_series} |",
                        memory_kib(m, "m1")?
                    );
                    if tables >= WARM_UP_TABLES {
                        samples.push(worker_kib);
                    }
                }
                wait_until_forgotten(m).await?;

                let growth = samples[samples.len() - 1].saturating_sub(samples[0]);
                ensure!(growth <= MAX_GROWTH_KIB, "the worker has grown by {growth} KiB: {samples:?}");
                assert_same_tables(m).await
            })
            .await
    }
}
