//! Tests the table map and the rule warnings of `dmctl check-task`.

use anyhow::{Result, ensure};
use dm_tests::{Cluster, Database, DatabaseOptions, Flavor, SourceFile, TaskFile};
use serde_json::Value as Json;

const SOURCE: &str = "source-01";

/// Checks that `output` contains all of `expected` and none of `unexpected`, and that it is JSON unless the
/// pre-check failed.
fn assert_output(output: &str, expected: &[&str], unexpected: &[&str]) -> Result<()> {
    let json: Option<Json> = serde_json::from_str(output).ok();
    ensure!(json.is_some() || output.contains("\"result\": false"), "no JSON: {output}");
    let messages = json.iter().flat_map(|json| [&json["msg"], &json["checkResult"]]).filter_map(Json::as_str);
    let text = [output].into_iter().chain(messages).collect::<Vec<_>>().join("\n");
    for fragment in expected {
        ensure!(text.contains(fragment), "{fragment:?} is not in {text}");
    }
    for fragment in unexpected {
        ensure!(!text.contains(fragment), "{fragment:?} is in {text}");
    }
    Ok(())
}

#[tokio::test]
async fn check_task_prints_the_table_map_and_limits_the_number_of_results() -> Result<()> {
    let (source, target) = tokio::try_join!(
        Database::start(Flavor::MariaDb, DatabaseOptions::default()),
        Database::start(Flavor::MariaDb, DatabaseOptions::default()),
    )?;
    source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t_1 (id INT PRIMARY KEY)",
            "CREATE TABLE shop.t_2 (id INT PRIMARY KEY)",
            "CREATE TABLE shop.plain (id INT PRIMARY KEY)",
            "CREATE DATABASE aside",
            "CREATE TABLE aside.t (id INT PRIMARY KEY)",
        ])
        .await?;
    let cluster = Cluster::start(1, 1).await?;
    cluster.create_source(&SourceFile::new(SOURCE, &source)).await?;
    let mut task = TaskFile::new("task", SOURCE, &target, &["shop", "missing"]);
    task.instance = vec!["route-rules: [merge, idle]".to_owned(), "filter-rules: [f]".to_owned()];
    let yaml = task.yaml()
        + "routes:\n  merge: {schema-pattern: shop, table-pattern: t_*, target-schema: all, target-table: t}\n  \
         idle: {schema-pattern: gone, target-schema: x}\n\
         filters:\n  f: {schema-pattern: shop, table-pattern: plain, events: [delete], action: Ignore}\n";
    let file = cluster.write("task.yaml", &yaml)?.display().to_string();
    let map = [
        "source source-01: 4 tables, 3 replicated, 1 skipped",
        "`shop`.`t_1` -> `all`.`t` (route `merge`)",
        "`shop`.`plain` -> `shop`.`plain` (no route, filters `f`)",
        "`aside`.`t` skipped (block-allow-list: not in do-dbs)",
    ];
    let (missing, idle) = ("do-dbs `missing` matches no table", "route `idle` matches no replicated table");

    let output = cluster.dmctl(&["check-task", &file]).await?;
    ensure!(output.code == 0, "{output:?}");
    assert_output(&output.stdout, &map, &["more warnings"])?;
    assert_output(&output.stdout, &["\"result\": true", missing, idle, "\"warning\": 2"], &[])?;
    let output = cluster.dmctl(&["check-task", &file, "--warn", "1"]).await?;
    assert_output(&output.stdout, &map, &[])?;
    assert_output(
        &output.stdout,
        &[missing, "\"warning\": 2", "0 more errors and 1 more warnings are not shown"],
        &[idle],
    )?;
    let output = cluster.dmctl(&["check-task", &file, "-w", "0", "-e", "-1"]).await?;
    assert_output(&output.stdout, &["\"warning\": 2", "2 more warnings"], &[idle, missing])?;

    // A hidden failure still fails the pre-check. An ignored failure becomes a warning, in both `check-task`
    // and `start-task`.
    source.run(&["SET GLOBAL binlog_row_image = 'MINIMAL'"]).await?;
    let output = cluster.dmctl(&["check-task", &file]).await?;
    assert_output(&output.stdout, &["\"result\": false", "binlog_row_image", "\"failed\": 1"], &[])?;
    let output = cluster.dmctl(&["check-task", &file, "--error", "0"]).await?;
    assert_output(
        &output.stdout,
        &["\"result\": false", "\"failed\": 1", "1 more errors"],
        &["binlog_row_image is"],
    )?;
    let output = cluster.dmctl(&["start-task", &file]).await?;
    assert_output(&output.stdout, &["\"result\": false", "binlog_row_image"], &[])?;
    let ignoring = yaml.clone() + "ignore-checking-items: [\"binlog_row_image\"]\n";
    let ignoring = cluster.write("ignoring.yaml", &ignoring)?.display().to_string();
    let output = cluster.dmctl(&["check-task", &ignoring]).await?;
    assert_output(
        &output.stdout,
        &["\"result\": true", "ignored through `ignore-checking-items`"],
        &["\"failed\": 1"],
    )?;
    let output = cluster.dmctl(&["start-task", &ignoring]).await?;
    assert_output(&output.stdout, &["\"result\": true"], &["\"result\": false"])?;
    let wrong = yaml + "ignore-checking-items: [\"binlog_image\"]\n";
    let wrong = cluster.write("wrong.yaml", &wrong)?.display().to_string();
    let output = cluster.dmctl(&["check-task", &wrong]).await?;
    assert_output(&output.stdout, &["\"result\": false", "code=20001", "`binlog_image` is unknown"], &[])
}

/// Shards have different names and share one list, so an entry is expected to match on only some of the
/// sources.
#[tokio::test]
async fn a_shared_rule_causes_a_warning_only_if_it_matches_on_no_source() -> Result<()> {
    let start = || Database::start(Flavor::MariaDb, DatabaseOptions::default());
    let (first, second, target) = tokio::try_join!(start(), start(), start())?;
    first.run(&["CREATE DATABASE shop_1", "CREATE TABLE shop_1.t (id INT PRIMARY KEY)"]).await?;
    second.run(&["CREATE DATABASE shop_2", "CREATE TABLE shop_2.t (id INT PRIMARY KEY)"]).await?;
    let cluster = Cluster::start(1, 2).await?;
    cluster.create_source(&SourceFile::new("s1", &first)).await?;
    cluster.create_source(&SourceFile::new("s2", &second)).await?;
    let mut task = TaskFile::new("task", "s1", &target, &["shop_1", "shop_2", "missing"]);
    task.sources.push("s2".to_owned());
    task.instance.push("route-rules: [one, two, idle]".to_owned());
    let yaml = task.yaml()
        + "routes:\n  one: {schema-pattern: shop_1, target-schema: x}\n  two: {schema-pattern: shop_2, target-schema: y}\n  \
           idle: {schema-pattern: gone, target-schema: z}\n";
    let file = cluster.write("task.yaml", &yaml)?.display().to_string();
    let output = cluster.dmctl(&["check-task", &file]).await?;
    let both = "of the source; the same applies to every source that uses this rule";
    let (missing, idle) = (
        format!("do-dbs `missing` matches no table {both}"),
        format!("route `idle` matches no replicated table {both}"),
    );
    assert_output(
        &output.stdout,
        &["\"result\": true", &missing, &idle, "\"warning\": 2"],
        &["`shop_1` matches no", "`shop_2` matches no", "route `one` matches no", "route `two` matches no"],
    )
}
