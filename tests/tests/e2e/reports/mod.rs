//! Golden files of the JSON reports about servers, on which scripts depend.
//!
//! `RAFT_DM_WRITE_REFERENCE=1` writes the files instead of comparing them.

use std::path::Path;

use anyhow::{Result, ensure};
use dm_tests::{FixtureOptions, Migration, Pair, pairs};
use serde_json::{Value as Json, json};

/// Collects the reports about servers whose accounts lack privileges, before and after the task's start.
async fn collect_reports(m: &mut Migration) -> Result<Json> {
    let password = m.source.password();
    let mover = format!("CREATE USER mover IDENTIFIED BY '{password}'");
    let schema = [
        "CREATE DATABASE my_shop",
        "CREATE TABLE my_shop.orders (id INT PRIMARY KEY)",
        "CREATE TRIGGER my_shop.record BEFORE INSERT ON my_shop.orders FOR EACH ROW DO 0",
        "CREATE PROCEDURE my_shop.place() DO 0",
        "CREATE EVENT my_shop.tick ON SCHEDULE EVERY 1 YEAR STARTS '2037-01-01' DO DO 0",
        &mover,
        r"GRANT SELECT ON `my\_shop`.* TO mover",
    ];
    m.source.run(&schema).await?;
    m.target.run(&[&mover]).await?;
    let run = async |args: &[&str]| m.cluster.dmctl(&[args, &["--output", "json"]].concat()).await?.json();

    let [source, target] = [&m.source, &m.target]
        .map(|server| format!("mysql://mover:{password}@127.0.0.1:{}/my_shop", server.port()));
    let migrate = run(&["migrate", &source, &target, "--objects", "all", "--dry-run"]).await?;
    let with_objects = format!("{}objects: [views, routines, triggers, events, accounts]\n", m.task.yaml());
    let file = m.cluster.write("objects.yaml", &with_objects)?.display().to_string();
    let pre_check = run(&["check-task", &file]).await?;
    m.start_task().await?;
    let mut checklist = run(&["cutover", "shop", "--dry-run", "--reverse"]).await?;
    let mut doctor = run(&["doctor"]).await?["findings"].take();
    // The other lines depend on the machine and on timing.
    if let Some(findings) = doctor.as_array_mut() {
        findings.retain(|finding| finding["source"] == "s");
    }
    if let Some(lines) = checklist["checks"].as_array_mut() {
        lines.retain(|line| line["name"] != "lag" && line["name"] != "diff");
        lines.retain(|line| line["name"] != "settings" || line["state"] != "passed");
    }
    Ok(json!({"migrate": migrate, "check-task": pre_check, "cutover": checklist, "doctor": doctor}))
}

async fn compare_with_golden_file(pair: Pair) -> Result<()> {
    let migration =
        Migration::prepare(FixtureOptions::between(pair, 1), "shop", &["s"], &["my_shop"]).await?;
    let scenario = async |m: &mut Migration| {
        let actual = format!("{:#}\n", collect_reports(m).await?)
            .replace(&format!("127.0.0.1:{}", m.source.port()), "SOURCE")
            .replace(&format!("127.0.0.1:{}", m.target.port()), "TARGET");
        let actual = regex::Regex::new(r#""/[^"]*/(\w+\.sql)""#)?
            .replace_all(&actual, r#""DIRECTORY/$1""#)
            .into_owned();
        let file = Path::new(&std::env::var("CARGO_MANIFEST_DIR")?)
            .join(format!("tests/e2e/reports/{}-to-{}.json", pair.0, pair.1));
        if std::env::var_os("RAFT_DM_WRITE_REFERENCE").is_some() {
            std::fs::write(&file, &actual)?;
        }
        ensure!(std::fs::read_to_string(&file)? == actual, "{} differs from:\n{actual}", file.display());
        Ok(())
    };
    migration.run(scenario).await
}

#[tokio::test]
async fn reports_about_mysql_57_and_84_match_their_golden_file() -> Result<()> {
    compare_with_golden_file(pairs::MYSQL_57_TO_84).await
}

#[tokio::test]
async fn reports_about_mysql_80_and_mariadb_match_their_golden_file() -> Result<()> {
    compare_with_golden_file(pairs::MYSQL_80_TO_MARIADB).await
}
