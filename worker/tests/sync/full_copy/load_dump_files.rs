//! `task-mode: load` and `load&sync` import dump files into the target.
use std::process::Command;

use anyhow::{Result, ensure};
use dm_proto::worker::{MetaStage, Stage};
use dm_tests::{Flavor, Workload, WorkloadOptions, check_workload};

use crate::{
    full_copy::{
        dump::TYPES,
        load_resume::{KEYED, KEYLESS, TIMEOUT, assign_task, load_fixture, wait_for_sync_unit},
    },
    harness::fixture::{WorkerFixture, assert_same_rows},
};

/// Dumps the source under concurrent writes, loads the dump, and replicates from its position.
async fn a_dump_is_loaded_and_followed(source: Flavor, target: Flavor) -> Result<()> {
    let mut fixture = WorkerFixture::start(source, target, true).await?;
    fixture.source.run(&TYPES).await?;
    let options = WorkloadOptions { schema: "work".to_owned(), ..WorkloadOptions::default() };
    let workload = Workload::start(fixture.source.opts(), options).await?;
    let dir = fixture.scratch.path().join("files");
    fixture.dump_into(&dir);
    let leader = fixture.leader(1).await?;
    leader.assign(fixture.bound_sources(1, MetaStage::MetaNone)).await?;
    leader.wait_for_stage(Stage::Finished).await?;
    fixture.load_from("load&sync", &dir);
    fixture.recreate_task(&leader, 2, |s| s.task_revision = 2).await?;
    wait_for_sync_unit(&leader).await?;
    workload.stop().await?;
    fixture.wait_caught_up().await?;
    assert_eq!(check_workload(fixture.target.opts(), "work").await?, Vec::<String>::new());
    for sql in [
        "SELECT * FROM `odd names`.`t 1`",
        "SELECT * FROM work.accounts",
        "SELECT * FROM work.ledger",
        "SELECT a, b, c, COUNT(*) FROM work.heap GROUP BY 1, 2, 3",
    ] {
        assert_same_rows(&fixture, sql, sql).await?;
    }
    Ok(())
}

/// The data files name neither columns nor character sets, so the target table must have the same definition.
#[tokio::test(flavor = "multi_thread")]
async fn files_are_not_loaded_into_different_columns() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MariaDb, true, 10, 10).await?;
    let dir = fixture.scratch.path().join("files");
    let dump_dir = dir.clone();
    std::fs::create_dir(&dump_dir)?;
    let create =
        "CREATE TABLE `t` (`id` int PRIMARY KEY, `a` varchar(9), `b` varchar(9)) DEFAULT CHARSET=utf8mb4;\n";
    std::fs::write(dump_dir.join("d.t-schema.sql"), create)?;
    std::fs::write(
        dump_dir.join("d.t.sql"),
        "/*!40101 SET NAMES binary*/;\nINSERT INTO `t` VALUES (1,'a','b');\n",
    )?;
    fixture.load_from("load", &dir);
    let stopped = |s: &dm_proto::worker::SubtaskReport| s.stage() == Stage::Paused && !s.errors.is_empty();
    let leader = assign_task(&fixture, 1).await?;
    // The tools write `metadata` last.
    let seen = leader.wait_for_subtask("an unfinished dump is rejected", TIMEOUT, stopped).await?;
    assert!(seen.errors[0].message.contains("files"), "{seen:?}");
    std::fs::write(dump_dir.join("metadata"), "Started dump at: now\n")?;
    fixture.target.run(&["CREATE DATABASE d"]).await?;
    for other in [
        "`b` varchar(9), `a` varchar(9)",
        "`a` varchar(9) CHARACTER SET latin1, `b` varchar(9)",
        "`a` varchar(9)",
    ] {
        let create = format!("CREATE TABLE d.t (id INT PRIMARY KEY, {other}) DEFAULT CHARSET=utf8mb4");
        fixture.target.run(&["DROP TABLE IF EXISTS d.t", &create]).await?;
        fixture.resume(&leader).await?;
        let named =
            |s: &dm_proto::worker::SubtaskReport| stopped(s) && s.errors[0].message.contains("`d`.`t`");
        leader.wait_for_subtask("the table is rejected", TIMEOUT, named).await?;
        assert_eq!(fixture.target.rows("SELECT id FROM d.t").await?.len(), 0, "{other}");
    }
    fixture.target.run(&["DROP TABLE d.t"]).await?;
    fixture.resume(&leader).await?;
    leader.wait_for_stage(Stage::Finished).await?;
    assert_eq!(fixture.target.rows("SELECT a, b FROM d.t").await?, ["'a', 'b'"]);
    Ok(())
}

/// Loads mydumper's files through a route, from the directory that earlier versions used. The worker is
/// killed in the middle of a file of indistinguishable rows.
#[tokio::test(flavor = "multi_thread")]
async fn mydumper_files_are_loaded_exactly_once() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MariaDb, true, 4000, 4000).await?;
    // For a view, mydumper also writes a placeholder table of the same name.
    fixture.source.run(&["CREATE VIEW shop.v AS SELECT id FROM shop.k"]).await?;
    let dir = fixture.scratch.path().join("files");
    let dumped = Command::new("mydumper")
        .args(["-h", "127.0.0.1", "-u", "root", "-P", &fixture.source.port().to_string(), "-B", "shop"])
        .args(["-p", fixture.source.password(), "-s", "100000", "-o"])
        .arg(fixture.scratch.path().join("files.t1"))
        .output()?;
    ensure!(dumped.status.success(), "{}", String::from_utf8_lossy(&dumped.stderr));
    fixture.load_from("load", &dir);
    fixture.add_rules(
        "    route-rules: [move]\n",
        "routes:\n  move: {schema-pattern: shop, target-schema: store}\n",
    );
    for epoch in 1..=3 {
        fixture.hold_all("after_chunk")?;
        let leader = assign_task(&fixture, epoch).await?;
        fixture.kill_at("after_chunk").await?;
        drop(leader);
    }
    let leader = assign_task(&fixture, 4).await?;
    leader.wait_for_stage(Stage::Finished).await?;
    for sql in [KEYED, KEYLESS] {
        assert_same_rows(&fixture, sql, &sql.replace("shop.", "store.")).await?;
    }
    let views = "SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_NAME = 'v'";
    assert!(fixture.target.rows(views).await?.is_empty());
    // The load has finished, so a later owner does not repeat it.
    fixture.worker().kill9()?;
    drop(leader);
    fixture.target.run(&["DELETE FROM store.k"]).await?;
    fixture.start_worker()?;
    let leader = assign_task(&fixture, 5).await?;
    leader.wait_for_stage(Stage::Finished).await?;
    assert_eq!(fixture.target.rows("SELECT id FROM store.k").await?.len(), 0);
    Ok(())
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_dump_of_mariadb_is_loaded_and_followed() -> Result<()> {
        a_dump_is_loaded_and_followed(Flavor::MariaDb, Flavor::MariaDb).await
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_dump_of_mysql_is_loaded_and_followed() -> Result<()> {
        a_dump_is_loaded_and_followed(Flavor::MySql, Flavor::MySql).await
    }
}
