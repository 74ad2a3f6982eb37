//! Runs each maintenance fault of `dm-chaos run` once. No task may stop, and no checker may find a difference.

use anyhow::{Context as _, Result, ensure};
use dm_chaos::run::Scenario;
use dm_tests::{FixtureOptions, Migration, pairs};
use serde_json::Value as Json;

use crate::run::run;

async fn assert_survives_each_fault(seed: u64, flags: &[&str]) -> Result<()> {
    let (code, text, report) = run("maintenance", seed, 0, &[&["--each-once"], flags].concat(), "").await?;
    println!("{text}");
    ensure!(code == Some(0) && report["findings"] == Json::Array(Vec::new()), "{text}");

    let injected = report["injected"].as_array().context("no faults")?;
    for fault in "maintenance".parse::<Scenario>()?.faults {
        let has_recovered = |entry: &Json| entry["fault"] == fault.name() && entry["first_row"].is_number();
        ensure!(injected.iter().any(has_recovered), "{fault:?} is missing: {injected:#?}");
    }
    let passes = report["summary"]["diffs"]["background_passes"].as_u64();
    ensure!(passes > Some(0), "the background verification has checked nothing: {text}");
    Ok(())
}

/// The run has found this case. A repair would have written the rows that the task was about to apply.
#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_that_spans_two_binlog_names_is_no_difference() -> Result<()> {
    let options = FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1);
    let migration = Migration::prepare(options, "shop", &["s1"], &["shop"]).await?;
    migration
        .run(async |m| {
            m.source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)"]).await?;
            m.source.run(&["FLUSH BINARY LOGS"; 3]).await?;
            m.start_task().await?;

            m.command(&["pause-task", "shop"]).await?;
            m.source.run(&["INSERT INTO shop.t VALUES (1)"]).await?;
            m.source.restart_with_binlog_name("renamed").await?;
            m.source.run(&["INSERT INTO shop.t VALUES (2)"]).await?;
            let report = m.cluster.dmctl(&["diff", "shop", "--output=json"]).await?.json()?;
            ensure!(report["tables"][0]["state"] == "not-compared", "{report}");

            m.command(&["resume-task", "shop"]).await?;
            m.wait_same_data().await?;
            let report = m.cluster.dmctl(&["diff", "shop", "--output=json"]).await?.json()?;
            ensure!(report["tables"][0]["state"] == "equal", "{report}");
            Ok(())
        })
        .await
}

mod heavy {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_by_position_and_mysql_80_by_gtid() -> Result<()> {
        assert_survives_each_fault(1, &["--by-position"]).await
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_57_and_mariadb_by_gtid_to_mysql_80() -> Result<()> {
        assert_survives_each_fault(2, &["--sources=mysql-5.7,mariadb", "--target=mysql-8.0"]).await
    }
}
