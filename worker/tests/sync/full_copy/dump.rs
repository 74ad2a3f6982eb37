//! `task-mode: dump` writes files that other tools can load.
use std::{path::Path, process::Command, time::Duration};

use anyhow::{Context, Result};
use dm_proto::worker::{MetaStage, Stage, SubtaskReport};
use dm_tests::{Flavor, Workload, WorkloadOptions, check_workload};

use crate::harness::fixture::{WorkerFixture, assert_same_rows};

const TIMEOUT: Duration = Duration::from_secs(90);

/// Values that a line-based reader, a character set or session settings could corrupt.
pub(crate) const TYPES: [&str; 8] = [
    "CREATE DATABASE `odd names`",
    "CREATE TABLE `odd names`.`t 1` (id INT PRIMARY KEY AUTO_INCREMENT, s VARCHAR(50), b BLOB, f FLOAT, d DOUBLE, \
     n DECIMAL(30,10), e ENUM('a','b;'), m SET('x','y'), bits BIT(9), at TIMESTAMP(6) NULL, day DATE, \
     chars INT AS (CHAR_LENGTH(s)) STORED) CHARSET=utf8mb4",
    "INSERT INTO `odd names`.`t 1` (s, b, f, d, n, e, m, bits, at, day) VALUES \
     ('it''s;\\n;\\r\\n\\\\ é', x'00ff27', 0.1, -0e0, 12345678901234567890.0123456789, 'b;', 'x,y', b'101010101', \
     '2020-02-29 12:00:00.123456', '9999-12-31'), (NULL, NULL, 1e-30, 1.7976931348623157e308, -1, NULL, '', 0, NULL, NULL)",
    "CREATE TABLE `odd names`.`empty` (id INT PRIMARY KEY)",
    // The definition is not UTF-8 on the source, and the name looks like a leftover of an online schema
    // change.
    "CREATE TABLE `odd names`._old_old (e ENUM('klein','größer') DEFAULT 'größer', s VARCHAR(9)) CHARSET=latin1",
    "INSERT INTO `odd names`._old_old (s) VALUES ('é'), ('ß')",
    // The next value can be stored only outside strict mode.
    "SET sql_mode = ''",
    "INSERT INTO `odd names`.`t 1` (e) VALUES ('no member')",
];

/// Returns the binlog file and position in the dump's `metadata` file.
fn dump_position(dir: &Path) -> Result<(String, String)> {
    let text = std::fs::read_to_string(dir.join("metadata"))?;
    let value = |name: &str| {
        text.lines().find_map(|l| l.strip_prefix(name)).map(str::to_owned).with_context(|| text.clone())
    };
    Ok((value("\tLog: ")?, value("\tPos: ")?))
}

/// Dumps during writes, loads the files with myloader, and replicates from the dump's position. The target
/// must then equal the source.
async fn a_dump_is_loaded_by_other_tools(flavor: Flavor) -> Result<()> {
    let mut fixture = WorkerFixture::start(flavor, flavor, true).await?;
    fixture.source.run(&TYPES).await?;
    let options = WorkloadOptions { schema: "work".to_owned(), ..WorkloadOptions::default() };
    let workload = Workload::start(fixture.source.opts(), options).await?;
    let dir = fixture.scratch.path().join("files");
    fixture.dump_into(&dir);
    let dump_dir = dir.clone();
    // An unrelated file in the directory is kept and stops the task.
    std::fs::create_dir(&dump_dir)?;
    std::fs::write(dump_dir.join("thesis.txt"), "years of work")?;
    let leader = fixture.leader(1).await?;
    leader.assign(fixture.bound_sources(1, MetaStage::MetaNone)).await?;
    let stopped = |s: &SubtaskReport| s.stage() == Stage::Paused && !s.errors.is_empty();
    let rejected = leader.wait_for_subtask("the directory is rejected", TIMEOUT, stopped).await?;
    assert_eq!(rejected.errors[0].code, 32001, "{rejected:?}");
    assert!(rejected.errors[0].message.contains("thesis.txt"), "{rejected:?}");
    std::fs::rename(dump_dir.join("thesis.txt"), fixture.scratch.path().join("thesis.txt"))?;
    fixture.resume(&leader).await?;
    let done = leader.wait_for_stage(Stage::Finished).await?;
    let load = done.load.context("progress")?;
    assert!(load.tables.len() >= 7 && load.tables.iter().all(|t| t.finished), "{load:?}");
    assert_eq!((done.unit.as_str(), load.rows_done), ("Dump", load.rows_total));
    workload.stop().await?;
    let position = dump_position(&dump_dir)?;

    // The next owner of the source must recognise that the dump is complete.
    fixture.worker().kill9()?;
    drop(leader);
    fixture.start_worker()?;
    let leader = fixture.leader(2).await?;
    leader.assign(fixture.bound_sources(2, MetaStage::MetaCreating)).await?;
    leader.wait_for_stage(Stage::Finished).await?;
    fixture.pause(&leader).await?;
    fixture.resume(&leader).await?;
    leader.wait_for_stage(Stage::Finished).await?;
    assert_eq!(dump_position(&dump_dir)?, position, "the dump was repeated");

    let loaded = Command::new("myloader")
        .args(["-h", "127.0.0.1", "-u", "root", "-P", &fixture.target.port().to_string()])
        .args(["-p", fixture.target.password(), "-v", "3", "-d"])
        .arg(&dump_dir)
        .output()?;
    let stderr = String::from_utf8_lossy(&loaded.stderr);
    assert!(loaded.status.success() && !stderr.contains("CRITICAL"), "{stderr}");
    fixture.replicate_from(&position.0, &position.1)?;
    fixture.recreate_task(&leader, 3, |s| s.task_revision = 2).await?;
    fixture.wait_caught_up().await?;
    assert_eq!(check_workload(fixture.target.opts(), "work").await?, Vec::<String>::new());
    for sql in [
        "SELECT * FROM `odd names`.`t 1`",
        "SELECT * FROM `odd names`._old_old",
        "SELECT * FROM work.accounts",
        "SELECT * FROM work.ledger",
        "SELECT * FROM work.items",
        "SELECT a, b, c, COUNT(*) FROM work.heap GROUP BY 1, 2, 3",
    ] {
        assert_same_rows(&fixture, sql, sql).await?;
    }
    Ok(())
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_dump_of_mariadb_is_loaded_by_other_tools() -> Result<()> {
        a_dump_is_loaded_by_other_tools(Flavor::MariaDb).await
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_dump_of_mysql_is_loaded_by_other_tools() -> Result<()> {
        a_dump_is_loaded_by_other_tools(Flavor::MySql).await
    }
}
