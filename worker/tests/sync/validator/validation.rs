//! Continuous validation finds rows that were changed on the target.
use std::time::Duration;

use anyhow::{Context, Result};
use dm_proto::worker::{
    MetaStage, RowErrorKind, RowErrorState, RowVerdict, RowVerdictKind, Stage, SubtaskReport, Validation,
    ValidationReport,
};
use dm_tests::{Flavor, Pair, pairs};
use mysql_async::prelude::Queryable;

use crate::harness::{fixture::WorkerFixture, leader::Leader};

pub(crate) const VALIDATION_TIMEOUT: Duration = Duration::from_secs(60);

/// Configures a validator with a short interval and a short error delay.
pub(crate) fn configure_validator(fixture: &mut WorkerFixture, mode: &str) {
    let section = format!(
        "validators:\n  v:\n    mode: {mode}\n    validate-interval: 200ms\n    row-error-delay: 1s\n"
    );
    fixture.add_rules("    validator-config-name: v\n", &section);
}

pub(crate) fn validation_report(report: &SubtaskReport) -> ValidationReport {
    report.validation.clone().unwrap_or_default()
}

/// Waits until the validator reports exactly `count` new row errors.
pub(crate) async fn wait_for_row_errors(leader: &Leader, count: u64) -> Result<ValidationReport> {
    let what = format!("{count} rows that differ");
    let report = leader
        .wait_for_subtask(&what, VALIDATION_TIMEOUT, |s| validation_report(s).errors_new == count)
        .await?;
    Ok(validation_report(&report))
}

/// Waits until the validator has compared every change up to the current end of the source's binlog.
pub(crate) async fn wait_until_validated(
    fixture: &WorkerFixture,
    leader: &Leader,
) -> Result<ValidationReport> {
    fixture.wait_caught_up().await?;
    let (file, pos) = fixture.binlog_end().await?;
    let number = |file: &str| file.rsplit('.').next().and_then(|n| n.parse::<u64>().ok());
    let reached = |text: &str| {
        let position = text.trim_matches(['(', ')']).split_once(", ");
        position.is_some_and(|(f, p)| (number(f), p.parse().ok()) >= (number(&file), Some(pos)))
    };
    let report = leader
        .wait_for_subtask("everything is compared", 2 * VALIDATION_TIMEOUT, |s| {
            reached(&validation_report(s).binlog)
        })
        .await?;
    Ok(validation_report(&report))
}

/// Waits for the source's next second and returns it as a start time that excludes all previous changes.
async fn next_start_time(fixture: &WorkerFixture) -> Result<String> {
    let mut conn = fixture.source.conn().await?;
    let sql = "SELECT CONCAT(DATE_FORMAT(UTC_TIMESTAMP() + INTERVAL 1 SECOND, '%Y-%m-%d %H:%i:%s'), 'Z'), SLEEP(1.1)";
    let (time, _): (String, i64) = conn.query_first(sql).await?.context("time")?;
    conn.disconnect().await?;
    Ok(time)
}

async fn altered_rows_are_found((source, target): Pair) -> Result<()> {
    let mut fixture = WorkerFixture::start(source, target, true).await?;
    fixture.set_rules(
        "    validator-config-name: v\n",
        "validators:\n  v:\n    validate-interval: 200ms\n    row-error-delay: 1s\n",
    );
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY, v VARCHAR(20), n INT)",
            "INSERT INTO shop.t VALUES (0, 'too old', 0)",
        ])
        .await?;
    let since = next_start_time(&fixture).await?;
    let rows = "INSERT INTO shop.t VALUES (1, 'a', 1), (2, 'b', 2), (3, 'c', 3), (4, 'd', 4), (5, 'e', NULL)";
    fixture.source.run(&[rows, "DELETE FROM shop.t WHERE id = 3"]).await?;
    fixture.wait_caught_up().await?;
    assert!(
        leader.reports.borrow().sources[0].subtasks[0].validation.is_none(),
        "validation was not requested"
    );
    fixture
        .target
        .run(&[
            "UPDATE shop.t SET v = 'A' WHERE id = 1",
            "DELETE FROM shop.t WHERE id = 2",
            "INSERT INTO shop.t VALUES (3, 'c', 3)",
            "UPDATE shop.t SET v = 'new' WHERE id = 0",
        ])
        .await?;
    let start = |mode: &str, revision, start_time: &str| Validation {
        stage: Stage::Running.into(),
        mode: mode.to_owned(),
        start_time: start_time.to_owned(),
        revision,
        ..Validation::default()
    };
    let desired = start("fast", 1, &since);
    leader.update_subtask(|s| s.validation = Some(desired)).await?;
    let fast = wait_for_row_errors(&leader, 2).await?;
    assert_eq!((fast.mode.as_str(), fast.stage()), ("fast", Stage::Running));
    let desired = start("full", 2, &since);
    leader.update_subtask(|s| s.validation = Some(desired)).await?;
    let full = wait_for_row_errors(&leader, 3).await?;
    let mut found: Vec<_> =
        full.rows.iter().map(|r| (r.kind(), r.source_data.as_str(), r.target_data.as_str())).collect();
    found.sort();
    assert_eq!(
        found,
        [
            (RowErrorKind::RowErrorExtra, "[]", "[3, c, 3]"),
            (RowErrorKind::RowErrorMissing, "[2, b, 2]", "[]"),
            (RowErrorKind::RowErrorDifferent, "[1, a, 1]", "[1, A, 1]"),
        ]
    );
    assert!(full.rows.iter().all(|r| r.source == "`shop`.`t`" && r.found_at_ms > 0));
    assert_eq!(wait_until_validated(&fixture, &leader).await?.errors_new, 3, "each row is reported once");

    fixture
        .target
        .run(&["REPLACE INTO shop.t VALUES (1, 'a', 1), (2, 'b', 2)", "DELETE FROM shop.t WHERE id = 3"])
        .await?;
    // Ignore, resolve and clear one error each. The verdicts are stored on the target.
    let ids: Vec<u64> = full.rows.iter().map(|r| r.id).collect();
    let verdict = |id, kind: RowVerdictKind, first, last| RowVerdict { id, kind: kind.into(), first, last };
    let verdicts = [
        verdict(11, RowVerdictKind::VerdictIgnore, ids[0], ids[0]),
        verdict(12, RowVerdictKind::VerdictResolve, ids[1], ids[1]),
        verdict(13, RowVerdictKind::VerdictClear, ids[2], ids[2]),
    ];
    leader.update_subtask(|s| s.validation.as_mut().unwrap().verdicts = verdicts.to_vec()).await?;
    let known = leader
        .wait_for_subtask("verdicts", VALIDATION_TIMEOUT, |s| {
            validation_report(s).verdicts_done == [11, 12, 13]
        })
        .await?;
    let known = validation_report(&known);
    assert_eq!((known.errors_new, known.errors_ignored, known.errors_resolved), (0, 1, 1));
    let state = |report: &ValidationReport, id| report.rows.iter().find(|r| r.id == id).map(|r| r.state());
    assert_eq!(state(&known, ids[0]), Some(RowErrorState::RowErrorIgnored));
    assert_eq!(state(&known, ids[1]), Some(RowErrorState::RowErrorResolved));
    leader.update_subtask(|s| s.validation.as_mut().unwrap().verdicts.clear()).await?;
    leader
        .wait_for_subtask("verdicts are forgotten", VALIDATION_TIMEOUT, |s| {
            validation_report(s).verdicts_done.is_empty()
        })
        .await?;

    leader.update_subtask(|s| s.validation.as_mut().unwrap().set_stage(Stage::Stopped)).await?;
    let stopped = leader
        .wait_for_subtask("stopped", VALIDATION_TIMEOUT, |s| validation_report(s).stage() == Stage::Stopped)
        .await?;
    assert_eq!(validation_report(&stopped).errors_ignored, 1);
    assert_eq!(stopped.stage(), Stage::Running, "the task keeps running");
    Ok(())
}

/// The next worker validates the rows that were pending when the worker was killed.
#[tokio::test(flavor = "multi_thread")]
async fn pending_rows_are_validated_after_a_crash() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture.set_rules(
        "    validator-config-name: v\n",
        "validators:\n  v:\n    mode: full\n    validate-interval: 1h\n    row-error-delay: 1s\n",
    );
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    let began = leader
        .wait_for_subtask("validation has begun", VALIDATION_TIMEOUT, |s| {
            !validation_report(s).binlog.is_empty()
        })
        .await?;
    assert_eq!(validation_report(&began).stage(), Stage::Running);
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY, v INT)",
            "INSERT INTO shop.t VALUES (1, 1), (2, 2)",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    leader
        .wait_for_subtask("rows are pending", VALIDATION_TIMEOUT, |s| {
            validation_report(s).pending.unwrap_or_default().inserted >= 3
        })
        .await?;
    fixture.target.run(&["UPDATE shop.t SET v = 9 WHERE id = 2"]).await?;
    fixture.worker().kill9()?;
    fixture.set_rules("", "");
    configure_validator(&mut fixture, "full");
    fixture.start_worker()?;
    let leader = fixture.start_sync(2, 2, MetaStage::MetaCreated).await?;
    let found = wait_for_row_errors(&leader, 1).await?;
    assert_eq!(
        (found.rows[0].source_data.as_str(), found.rows[0].target_data.as_str()),
        ("[2, 2]", "[2, 9]")
    );
    // The errors survive another restart.
    fixture.worker().kill9()?;
    fixture.start_worker()?;
    let leader = fixture.start_sync(3, 3, MetaStage::MetaCreated).await?;
    wait_for_row_errors(&leader, 1).await?;
    assert_eq!(wait_until_validated(&fixture, &leader).await?.errors_new, 1);
    Ok(())
}

/// A table that cannot be validated affects neither the other tables nor the task.
#[tokio::test(flavor = "multi_thread")]
async fn tables_that_cannot_be_compared_are_named() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    configure_validator(&mut fixture, "full");
    fixture.add_rules(
        "    filter-rules: [f]\n",
        "filters:\n  f:\n    schema-pattern: shop\n    table-pattern: kept\n    events: [delete]\n    action: Ignore\n",
    );
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.keyless (v INT)",
            "CREATE TABLE shop.kept (id INT PRIMARY KEY)",
            "CREATE TABLE shop.t (id INT PRIMARY KEY)",
            "INSERT INTO shop.keyless VALUES (1), (1)",
            "INSERT INTO shop.kept VALUES (1)",
            "DELETE FROM shop.kept",
            "INSERT INTO shop.t VALUES (1)",
        ])
        .await?;
    let done = wait_until_validated(&fixture, &leader).await?;
    let table = |name: &str| done.tables.iter().find(|t| t.source == name).cloned().unwrap_or_default();
    assert!(
        table("`shop`.`keyless`").stopped && table("`shop`.`keyless`").message.contains("no primary key")
    );
    assert!(table("`shop`.`kept`").stopped && table("`shop`.`kept`").message.contains("filters"), "{done:?}");
    assert!(!table("`shop`.`t`").stopped && table("`shop`.`t`").message.is_empty(), "{done:?}");
    assert_eq!(done.errors_new, 0);
    Ok(())
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn rows_altered_on_the_target_are_found_from_mariadb_to_mariadb() -> Result<()> {
        altered_rows_are_found(pairs::MARIADB_TO_MARIADB).await
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn rows_altered_on_the_target_are_found_from_mysql_57_to_84() -> Result<()> {
        altered_rows_are_found(pairs::MYSQL_57_TO_84).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn rows_altered_on_the_target_are_found_from_mysql_80_to_57() -> Result<()> {
        altered_rows_are_found(pairs::MYSQL_80_TO_57).await
    }
}
