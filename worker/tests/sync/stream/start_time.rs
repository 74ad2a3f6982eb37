//! `start-task --start-time`.
use std::time::Duration;

use anyhow::{Context, Result};
use dm_proto::worker::{MetaStage, Stage, SubtaskReport, Validation};
use dm_tests::{Flavor, wait_until};
use mysql_async::prelude::Queryable;

use crate::{harness::fixture::WorkerFixture, stream::idle_source::purge_to};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until the source's clock reaches the next second, then returns the result of `sql`. All previous
/// transactions have an earlier timestamp.
pub(crate) async fn query_at_next_second(fixture: &WorkerFixture, sql: &str) -> Result<String> {
    let mut conn = fixture.source.conn().await?;
    let begun: u64 = conn.query_first("SELECT UNIX_TIMESTAMP()").await?.context("no time")?;
    conn.disconnect().await?;
    wait_until(TIMEOUT, "the next second", || async {
        let mut conn = fixture.source.conn().await?;
        let now: u64 = conn.query_first("SELECT UNIX_TIMESTAMP()").await?.context("no time")?;
        conn.disconnect().await?;
        Ok(now > begun)
    })
    .await?;
    let mut conn = fixture.source.conn().await?;
    let text: String = conn.query_first(sql).await?.context("no time")?;
    conn.disconnect().await?;
    Ok(text)
}

/// Asserts that a start time before the oldest binlog is rejected. The target would otherwise silently lack
/// the purged changes.
async fn assert_purged_start_time_rejected(flavor: Flavor) -> Result<()> {
    let fixture = WorkerFixture::start(flavor, Flavor::MariaDb, true).await?;
    fixture.source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)"]).await?;
    let before = query_at_next_second(&fixture, "SELECT CAST(NOW() AS CHAR)").await?;
    fixture.source.run(&["INSERT INTO shop.t VALUES (1)"]).await?;
    query_at_next_second(&fixture, "SELECT CAST(NOW() AS CHAR)").await?;
    fixture.source.run(&["FLUSH BINARY LOGS"]).await?;
    let (file, _) = fixture.binlog_end().await?;
    purge_to(&fixture, &file).await?;
    let leader = fixture.leader(1).await?;
    let mut sources = fixture.bound_sources(1, MetaStage::MetaNone);
    sources[0].subtasks[0].start_time.clone_from(&before);
    leader.assign(sources).await?;
    let seen =
        leader.wait_for_subtask("the task reports an error", TIMEOUT, |s| !s.errors.is_empty()).await?;
    let (message, remedy) = (&seen.errors[0].message, &seen.errors[0].workaround);
    assert!(seen.errors[0].code == 51009 && message.contains(&file), "{seen:?}");

    // The suggested time is accepted.
    let oldest = message.rsplit_once("begins at ").context("no time")?.1.to_owned();
    assert!(remedy.contains(&format!("`--start-time {oldest}`")), "{seen:?}");
    fixture.target.run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)"]).await?;
    query_at_next_second(&fixture, "SELECT CAST(NOW() AS CHAR)").await?;
    fixture.recreate_task(&leader, 2, |s| s.start_time = oldest).await?;
    leader
        .wait_for_subtask("the task runs", TIMEOUT, |s| s.stage() == Stage::Running && s.unit == "Sync")
        .await?;
    fixture.source.run(&["INSERT INTO shop.t VALUES (2)"]).await?;
    fixture.wait_caught_up().await?;
    assert_eq!(fixture.target.rows("SELECT id FROM shop.t").await?, ["'2'"]);
    // Validation starts at the oldest binlog instead.
    let validation =
        Validation { stage: Stage::Running.into(), start_time: before, revision: 7, ..Validation::default() };
    leader.update_subtask(|s| s.validation = Some(validation)).await?;
    let started = |s: &SubtaskReport| {
        s.validation.as_ref().is_some_and(|v| v.error.is_none() && v.binlog.contains(&file))
    };
    leader.wait_for_subtask("the validation reads the oldest binlog", TIMEOUT, started).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_time_before_all_binlogs_of_a_mariadb_source() -> Result<()> {
    assert_purged_start_time_rejected(Flavor::MariaDb).await
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_stream_starts_with_the_first_transaction_at_the_start_time() -> Result<()> {
        for (flavor, gtid, sql) in [
            (Flavor::MySql, true, "SELECT CAST(NOW() AS CHAR)"),
            (Flavor::MySql, false, "SELECT CONCAT(REPLACE(CAST(UTC_TIMESTAMP() AS CHAR), ' ', 'T'), 'Z')"),
            (
                Flavor::MariaDb,
                true,
                "SELECT CONCAT(CAST(UTC_TIMESTAMP() + INTERVAL 90 MINUTE AS CHAR), '+01:30')",
            ),
        ] {
            let fixture = WorkerFixture::start(flavor, Flavor::MariaDb, gtid).await?;
            let tables = &["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)"];
            fixture.source.run(tables).await?;
            fixture.target.run(tables).await?;
            let sequence: [&[&str]; 4] = [
                &["INSERT INTO shop.t VALUES (1)", "FLUSH BINARY LOGS"],
                &["INSERT INTO shop.t VALUES (2)"],
                &["INSERT INTO shop.t VALUES (3)", "FLUSH BINARY LOGS"],
                &["INSERT INTO shop.t VALUES (4)"],
            ];
            let mut moments = Vec::new();
            for statements in sequence {
                moments.push(query_at_next_second(&fixture, sql).await?);
                fixture.source.run(statements).await?;
            }
            let leader = fixture.leader(1).await?;
            leader.assign(Vec::new()).await?;
            // The target already has a row of the range. The position in the task configuration is ignored.
            for (epoch, from) in [(1, 3), (2, 2), (3, 4)] {
                fixture
                    .target
                    .run(&["DELETE FROM shop.t WHERE id > 0", "INSERT INTO shop.t VALUES (4)"])
                    .await?;
                let moment = moments[from - 1].clone();
                fixture.recreate_task(&leader, epoch, |s| s.start_time = moment).await?;
                leader
                    .wait_for_subtask("the task runs", TIMEOUT, |s| {
                        s.stage() == Stage::Running && s.unit == "Sync"
                    })
                    .await?;
                fixture.wait_caught_up().await?;
                let actual = fixture.target.rows("SELECT CAST(id AS CHAR) FROM shop.t").await?;
                let expected: Vec<String> = (from..=4).map(|id| format!("'{id}'")).collect();
                assert_eq!(actual, expected, "{flavor:?} from {from}");
            }
            // A resumed task uses its checkpoint instead of searching for the start time again.
            fixture.target.run(&["DELETE FROM shop.t"]).await?;
            fixture.pause(&leader).await?;
            fixture.resume(&leader).await?;
            fixture.wait_caught_up().await?;
            assert!(fixture.target.rows("SELECT * FROM shop.t").await?.is_empty());
            for (epoch, text, code) in [(4, "2037-01-01 00:00:00", 20057), (5, "yesterday", 51025)] {
                fixture.recreate_task(&leader, epoch, |s| s.start_time = text.to_owned()).await?;
                let seen = leader
                    .wait_for_subtask("the task reports an error", TIMEOUT, |s| !s.errors.is_empty())
                    .await?;
                assert_eq!(seen.errors[0].code, code, "{seen:?}");
            }
        }
        Ok(())
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_start_time_before_all_binlogs_of_a_mysql_source() -> Result<()> {
        assert_purged_start_time_rejected(Flavor::MySql).await
    }
}
