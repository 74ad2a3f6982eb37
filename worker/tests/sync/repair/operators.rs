//! How a worker executes `dmctl binlog` and `dmctl binlog-schema`.
use std::time::Duration;

use anyhow::{Context, Result};
use dm_proto::worker::{
    BoundSource, DefinitionOp, DefinitionRequest, ErrorOperator, MetaStage, OperatorKind, Stage, StopPoint,
    SubtaskReport,
};
use dm_tests::{Flavor, wait_until};
use mysql_async::prelude::Queryable;

use crate::harness::{
    fixture::{TASK, WorkerFixture, assert_same_rows},
    leader::Leader,
};

const TIMEOUT: Duration = Duration::from_secs(60);
const ALL_ROWS: &str = "SELECT * FROM shop.t";

/// Starts a task and replicates the tables `shop.t` and `shop.u`.
async fn start_with_tables(source: Flavor, target: Flavor, gtid: bool) -> Result<(WorkerFixture, Leader)> {
    let fixture = WorkerFixture::start(source, target, gtid).await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY, v VARCHAR(20))",
            "CREATE TABLE shop.u (id INT PRIMARY KEY)",
            "INSERT INTO shop.t VALUES (1, 'before')",
            "INSERT INTO shop.u VALUES (1)",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    Ok((fixture, leader))
}

/// Waits until the task pauses at an event with error `code`, and returns the event's position. Asserts that
/// the workaround offers `binlog skip` and `binlog replace`.
pub(crate) async fn wait_for_stop_point(leader: &Leader, code: i32) -> Result<StopPoint> {
    let report = leader
        .wait_for_subtask("a stop at an event", TIMEOUT, |s| {
            s.stage() == Stage::Paused && s.stopped_at.is_some()
        })
        .await?;
    let error = report.errors.first().context("no error")?;
    assert_eq!(error.code, code, "{error:?}");
    let at = report.stopped_at.context("no position")?;
    for verb in ["skip", "replace"] {
        let command = format!("dmctl binlog {verb} {TASK} --binlog-pos {}:{}", at.file, at.pos);
        assert!(error.workaround.contains(&command), "{error:?}");
    }
    Ok(at)
}

pub(crate) fn binlog_operator(id: u64, kind: OperatorKind, at: &StopPoint, sqls: &[&str]) -> ErrorOperator {
    ErrorOperator {
        id,
        kind: kind.into(),
        file: at.file.clone(),
        pos: at.pos,
        gtid: at.gtid.clone(),
        sqls: sqls.iter().map(|s| (*s).to_owned()).collect(),
        server: String::new(),
    }
}

/// Makes `operator` the task's only binlog operator and resumes the task.
pub(crate) async fn set_operator(leader: &Leader, operator: ErrorOperator) -> Result<()> {
    leader
        .update_subtask(|s| {
            s.operators = vec![operator];
            s.resume_serial += 1;
        })
        .await
}

pub(crate) async fn wait_for_operator_consumed(leader: &Leader, id: u64) -> Result<SubtaskReport> {
    leader.wait_for_subtask("the operator is consumed", TIMEOUT, |s| s.operators_done.contains(&id)).await
}

/// Removes the binlog operators, as the leader does once they are consumed, and waits until the worker stops
/// reporting them.
pub(crate) async fn clear_operators(leader: &Leader) -> Result<()> {
    leader.update_subtask(|s| s.operators.clear()).await?;
    leader.wait_for_subtask("no operator is reported", TIMEOUT, |s| s.operators_done.is_empty()).await?;
    Ok(())
}

/// Skips a statement-format change and asserts that the next row arrives. Then restarts the worker as if the
/// leader had not learned that the operator was consumed.
async fn skip_statement(source: Flavor, gtid: bool, by_gtid: bool) -> Result<()> {
    let (mut fixture, leader) = start_with_tables(source, Flavor::MariaDb, gtid).await?;
    fixture
        .source
        .run(&["SET SESSION binlog_format = STATEMENT", "INSERT INTO shop.t VALUES (100, 'statement')"])
        .await?;
    fixture.source.run(&["INSERT INTO shop.t VALUES (2, 'after')"]).await?;
    let mut at = wait_for_stop_point(&leader, 36014).await?;
    assert_eq!(at.gtid.is_empty(), !gtid && source == Flavor::MySql, "{at:?}");
    if !by_gtid {
        at.gtid.clear();
    }
    let skip = binlog_operator(7, OperatorKind::OperatorSkip, &at, &[]);
    set_operator(&leader, skip.clone()).await?;
    wait_for_operator_consumed(&leader, 7).await?;
    fixture.wait_caught_up().await?;
    let want = "SELECT * FROM shop.t WHERE id <> 100";
    assert_same_rows(&fixture, want, ALL_ROWS).await?;
    fixture.worker().kill9()?;
    drop(leader);
    fixture.start_worker()?;
    let leader = fixture.leader(2).await?;
    let mut again: Vec<BoundSource> = fixture.bound_sources(2, MetaStage::MetaCreated);
    again[0].subtasks[0].operators = vec![skip];
    leader.assign(again).await?;
    fixture.source.run(&["INSERT INTO shop.t VALUES (3, 'later')"]).await?;
    fixture.wait_caught_up().await?;
    wait_for_operator_consumed(&leader, 7).await?;
    clear_operators(&leader).await?;
    assert_same_rows(&fixture, want, ALL_ROWS).await
}

/// Kills the worker when only the executed set records the skip. The leader removes the consumed operator
/// before the source resends the transaction, which must still be skipped.
async fn assert_skip_outlives_operator(source: Flavor, gtid: bool) -> Result<()> {
    let (mut fixture, leader) = start_with_tables(source, Flavor::MariaDb, gtid).await?;
    fixture
        .source
        .run(&["SET SESSION binlog_format = STATEMENT", "INSERT INTO shop.t VALUES (100, 'statement')"])
        .await?;
    fixture.source.run(&["INSERT INTO shop.t VALUES (2, 'after')"]).await?;
    fixture.worker().kill9()?;
    drop(leader);
    fixture.enable_failpoints = true;
    fixture.start_worker()?;
    let leader = fixture.leader(2).await?;
    leader.assign(fixture.bound_sources(2, MetaStage::MetaCreated)).await?;
    let at = wait_for_stop_point(&leader, 36014).await?;
    fixture.hold("after_skip")?;
    set_operator(&leader, binlog_operator(7, OperatorKind::OperatorSkip, &at, &[])).await?;
    fixture.kill_at("after_skip").await?;
    drop(leader);
    let leader = fixture.leader(3).await?;
    leader.assign(fixture.bound_sources(3, MetaStage::MetaCreated)).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.t WHERE id <> 100", ALL_ROWS).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_gtid_a_statement_is_skipped_by_its_gtid() -> Result<()> {
    skip_statement(Flavor::MariaDb, true, true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_position_a_statement_is_skipped() -> Result<()> {
    skip_statement(Flavor::MySql, false, true).await
}

/// The DDL fails because the target has a different column of that name. After the skip, rows with the column
/// arrive.
#[tokio::test(flavor = "multi_thread")]
async fn a_ddl_that_fails_on_the_target_is_skipped_and_the_first_row_after_it_arrives() -> Result<()> {
    let (fixture, leader) = start_with_tables(Flavor::MySql, Flavor::MySql, true).await?;
    fixture.target.run(&["ALTER TABLE shop.t ADD COLUMN n BIGINT"]).await?;
    fixture
        .source
        .run(&["ALTER TABLE shop.t ADD COLUMN n INT", "INSERT INTO shop.t VALUES (2, 'after', 7)"])
        .await?;
    let at = wait_for_stop_point(&leader, 10006).await?;
    set_operator(&leader, binlog_operator(1, OperatorKind::OperatorSkip, &at, &[])).await?;
    wait_for_operator_consumed(&leader, 1).await?;
    clear_operators(&leader).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, ALL_ROWS, ALL_ROWS).await
}

/// The replacement's second statement waits for a lock when the worker dies: the first one is not run again.
#[tokio::test(flavor = "multi_thread")]
async fn a_replacement_resumes_after_a_crash() -> Result<()> {
    let (mut fixture, leader) = start_with_tables(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture.target.run(&["ALTER TABLE shop.t ADD COLUMN a BIGINT"]).await?;
    fixture
        .source
        .run(&[
            "ALTER TABLE shop.t ADD COLUMN a INT, ADD COLUMN b INT",
            "INSERT INTO shop.t VALUES (2, 'after', 7, 8)",
        ])
        .await?;
    let at = wait_for_stop_point(&leader, 10006).await?;
    let mut lock = fixture.target.conn().await?;
    lock.query_drop("BEGIN").await?;
    lock.query_drop("SELECT * FROM shop.u").await?;
    let sqls = ["ALTER TABLE shop.t ADD COLUMN b INT", "ALTER TABLE shop.u ADD COLUMN c INT"];
    let replace = binlog_operator(5, OperatorKind::OperatorReplace, &at, &sqls);
    set_operator(&leader, replace.clone()).await?;
    let waits =
        "SELECT COUNT(*) FROM information_schema.processlist WHERE info LIKE 'ALTER TABLE `shop`.`u`%'";
    wait_until(TIMEOUT, "the second statement waits", || async {
        let mut conn = fixture.target.conn().await?;
        let n: Option<u64> = conn.query_first(waits).await?;
        conn.disconnect().await?;
        Ok(n.unwrap_or(0) > 0)
    })
    .await?;
    fixture.worker().kill9()?;
    drop(leader);
    lock.query_drop("ROLLBACK").await?;
    fixture.start_worker()?;
    let leader = fixture.leader(2).await?;
    let mut again = fixture.bound_sources(2, MetaStage::MetaCreated);
    again[0].subtasks[0].operators = vec![replace];
    leader.assign(again).await?;
    wait_for_operator_consumed(&leader, 5).await?;
    clear_operators(&leader).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, ALL_ROWS, ALL_ROWS).await?;
    assert_eq!(fixture.target.rows("SHOW COLUMNS FROM shop.u").await?.len(), 2);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_replacement_pauses_again_until_it_is_corrected() -> Result<()> {
    let (fixture, leader) = start_with_tables(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture.target.run(&["ALTER TABLE shop.t ADD COLUMN a BIGINT"]).await?;
    fixture
        .source
        .run(&["ALTER TABLE shop.t ADD COLUMN a INT", "INSERT INTO shop.t VALUES (2, 'after', 7)"])
        .await?;
    let at = wait_for_stop_point(&leader, 10006).await?;
    for (id, wrong) in [(1, "ALTER TABLE t ADD COLUMN b INT"), (2, "UPDATE shop.t SET v = ''")] {
        set_operator(&leader, binlog_operator(id, OperatorKind::OperatorReplace, &at, &[wrong])).await?;
        let serial = id;
        leader
            .wait_for_subtask("the task stops again", TIMEOUT, |s| {
                s.resume_serial == serial
                    && s.stage() == Stage::Paused
                    && s.errors.iter().any(|e| e.code == 36067)
            })
            .await?;
    }
    let inject = ["ALTER TABLE shop.t DROP COLUMN a"];
    set_operator(&leader, binlog_operator(3, OperatorKind::OperatorInject, &at, &inject)).await?;
    wait_for_operator_consumed(&leader, 3).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, ALL_ROWS, ALL_ROWS).await
}

/// MERGE tables are not replicated. The statement is skipped, and later changes arrive.
#[tokio::test(flavor = "multi_thread")]
async fn an_unsupported_ddl_is_skipped() -> Result<()> {
    let (fixture, leader) = start_with_tables(Flavor::MySql, Flavor::MariaDb, true).await?;
    fixture
        .source
        .run(&[
            "CREATE TABLE shop.part (id INT PRIMARY KEY) ENGINE=MyISAM",
            "CREATE TABLE shop.m (id INT PRIMARY KEY) ENGINE=MERGE UNION=(shop.part)",
            "INSERT INTO shop.t VALUES (2, 'after')",
        ])
        .await?;
    let at = wait_for_stop_point(&leader, 36067).await?;
    set_operator(&leader, binlog_operator(1, OperatorKind::OperatorSkip, &at, &[])).await?;
    wait_for_operator_consumed(&leader, 1).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, ALL_ROWS, ALL_ROWS).await
}

/// The target rejects one transaction among many. Only that transaction is skipped, with all of its rows.
#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_transaction_is_skipped_completely() -> Result<()> {
    let (fixture, leader) = start_with_tables(Flavor::MariaDb, Flavor::MySql, true).await?;
    fixture.target.run(&["INSERT INTO shop.t VALUES (50, 'of the target')"]).await?;
    let mut conn = fixture.source.conn().await?;
    for id in 40..60 {
        conn.query_drop("BEGIN").await?;
        conn.query_drop(format!("INSERT INTO shop.t VALUES ({id}, 'x')")).await?;
        conn.query_drop(format!("INSERT INTO shop.u VALUES ({id})")).await?;
        conn.query_drop("COMMIT").await?;
    }
    conn.disconnect().await?;
    let at = wait_for_stop_point(&leader, 10006).await?;
    set_operator(&leader, binlog_operator(1, OperatorKind::OperatorSkip, &at, &[])).await?;
    wait_for_operator_consumed(&leader, 1).await?;
    clear_operators(&leader).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.t WHERE id <> 50", "SELECT * FROM shop.t WHERE id <> 50")
        .await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.u WHERE id <> 50", "SELECT * FROM shop.u").await?;
    let log = std::fs::read_to_string(fixture.log_path())?;
    assert!(log.contains("binlog operator: skipping a transaction") && log.contains(&at.gtid), "no audit");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_misspelt_column_in_a_given_definition_is_not_added_to_the_target() -> Result<()> {
    const FROM_SOURCE: &str = "shop t --from-source -s s1`";
    let (fixture, leader) = start_with_tables(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture.pause(&leader).await?;
    let misspelt = DefinitionRequest {
        source_id: "s1".to_owned(),
        task: TASK.to_owned(),
        task_revision: 1,
        op: DefinitionOp::DefinitionSet.into(),
        schema: "shop".to_owned(),
        table: "t".to_owned(),
        create: "CREATE TABLE t (id INT PRIMARY KEY, vv VARCHAR(20))".to_owned(),
        ..DefinitionRequest::default()
    };
    let set = leader.request_definition(&fixture.address, misspelt.clone()).await?;
    assert!(set.text.contains("has column `vv`") && set.text.contains(FROM_SOURCE), "{set:?}");

    fixture.resume(&leader).await?;
    fixture.source.run(&["INSERT INTO shop.t VALUES (2, 'after')"]).await?;
    let stopped = leader.wait_for_subtask("the row is rejected", TIMEOUT, |s| !s.errors.is_empty()).await?;
    let error = &stopped.errors[0];
    assert!(error.code == 36027 && error.workaround.contains(FROM_SOURCE), "{error:?}");

    let from_source = DefinitionRequest { from_source: true, ..misspelt };
    assert_eq!(leader.request_definition(&fixture.address, from_source).await?.error, None);
    fixture.resume(&leader).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, ALL_ROWS, ALL_ROWS).await
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_definitions_of_a_paused_task_are_shown_set_and_removed() -> Result<()> {
    let (fixture, leader) = start_with_tables(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    let request = |op: DefinitionOp, create: &str| DefinitionRequest {
        source_id: "s1".to_owned(),
        task: TASK.to_owned(),
        task_revision: 1,
        op: op.into(),
        schema: "shop".to_owned(),
        table: "t".to_owned(),
        create: create.to_owned(),
        ..DefinitionRequest::default()
    };
    let show = request(DefinitionOp::DefinitionShow, "");
    let refused = leader.request_definition(&fixture.address, show.clone()).await?;
    assert_eq!(refused.error.context("a running task accepted the request")?.code, 40050);
    leader.update_subtask(|s| s.set_desired(Stage::Paused)).await?;
    leader.wait_for_stage(Stage::Paused).await?;
    let shown = leader.request_definition(&fixture.address, show.clone()).await?;
    assert!(shown.error.is_none() && shown.text.contains("VARCHAR(20)"), "{shown:?}");
    let bad = leader
        .request_definition(&fixture.address, request(DefinitionOp::DefinitionSet, "CREATE TABLE t (id INT"))
        .await?;
    assert_eq!(bad.error.context("an invalid definition was accepted")?.code, 36067);
    assert_eq!(leader.request_definition(&fixture.address, show.clone()).await?.text, shown.text);
    let given = "CREATE TABLE `t` (`id` int NOT NULL, `v` varchar(21) DEFAULT NULL, PRIMARY KEY (`id`))";
    let set =
        leader.request_definition(&fixture.address, request(DefinitionOp::DefinitionSet, given)).await?;
    assert!(set.error.is_none() && set.text.contains("varchar(21)"), "{set:?}");
    assert_eq!(leader.request_definition(&fixture.address, show.clone()).await?.text, given);
    let mut source = request(DefinitionOp::DefinitionSet, "");
    source.from_source = true;
    let from_source = leader.request_definition(&fixture.address, source).await?;
    assert!(from_source.text.contains("varchar(20)"), "{from_source:?}");
    let removed =
        leader.request_definition(&fixture.address, request(DefinitionOp::DefinitionRemove, "")).await?;
    assert!(removed.error.is_none(), "{removed:?}");
    assert!(leader.request_definition(&fixture.address, show).await?.error.is_some());
    leader
        .update_subtask(|s| {
            s.set_desired(Stage::Running);
            s.resume_serial += 1;
        })
        .await?;
    fixture.source.run(&["INSERT INTO shop.t VALUES (2, 'after')"]).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, ALL_ROWS, ALL_ROWS).await?;

    // After an ALTER, the output is a complete CREATE TABLE that is valid as input. No part of an input is
    // ignored silently.
    let change = "ALTER TABLE shop.t ADD e ENUM('a','b') DEFAULT 'b' AFTER id, ADD g INT AS (id * 2) STORED, ADD KEY (v(3))";
    fixture.source.run(&[change]).await?;
    fixture.wait_caught_up().await?;
    fixture.pause(&leader).await?;
    let show = request(DefinitionOp::DefinitionShow, "");
    let shown = leader.request_definition(&fixture.address, show).await?.text;
    assert!(shown.starts_with("CREATE TABLE ") && !shown.contains("ALTER"), "{shown}");
    assert!(shown.contains("`e` ENUM('a','b')") && shown.contains("(id * 2) STORED"), "{shown}");
    for (given, reason) in [
        (format!("{shown}; ALTER TABLE t ADD x INT"), "more than one statement"),
        (shown.replacen("`t`", "`u`", 1), "the statement defines table"),
        ("ALTER TABLE shop.t ADD x INT".to_owned(), "not a CREATE TABLE"),
    ] {
        let refused =
            leader.request_definition(&fixture.address, request(DefinitionOp::DefinitionSet, &given)).await?;
        let error = refused.error.with_context(|| given.clone())?;
        assert!(error.code == 36067 && format!("{error:?}").contains(reason), "{error:?}");
    }
    let set = leader
        .request_definition(&fixture.address, request(DefinitionOp::DefinitionSet, &format!("{shown};\n")))
        .await?;
    assert!(set.error.is_none() && set.text == shown, "{set:?}");
    fixture.resume(&leader).await?;
    fixture
        .source
        .run(&["INSERT INTO shop.t (id, v) VALUES (3, 'more')", "UPDATE shop.t SET e = 'a'"])
        .await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM shop.t", "SELECT * FROM shop.t").await
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_gtid_a_skip_outlives_its_operator() -> Result<()> {
        assert_skip_outlives_operator(Flavor::MariaDb, true).await
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_position_a_skip_outlives_its_operator() -> Result<()> {
        assert_skip_outlives_operator(Flavor::MariaDb, false).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_position_a_skip_outlives_its_operator() -> Result<()> {
        assert_skip_outlives_operator(Flavor::MySql, false).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_gtid_a_statement_is_skipped_by_its_position() -> Result<()> {
        skip_statement(Flavor::MySql, true, false).await
    }
}
