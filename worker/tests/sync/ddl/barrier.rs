//! A slow DDL statement blocks only the row changes of its own table.

use anyhow::{Context, Result};
use dm_proto::worker::{MetaStage, OperatorKind, Stage, SubtaskReport};
use dm_tests::{Flavor, Pair, ServerChoice, pairs, wait_until};
use mysql_async::{Conn, prelude::Queryable};

use crate::{
    harness::{
        fixture::{CATCH_UP_TIMEOUT, WorkerFixture, assert_same_rows},
        leader::Leader,
    },
    repair::operators::{binlog_operator, set_operator},
};

pub(crate) const SELECT_A: &str = "SELECT * FROM shop.a";
pub(crate) const SELECT_B: &str = "SELECT * FROM shop.b";

/// Starts the servers and calls [`start_task_and_lock_a`].
pub(crate) async fn start_with_locked_table(
    source: impl ServerChoice,
    target: impl ServerChoice,
    gtid: bool,
) -> Result<(WorkerFixture, Leader, Conn)> {
    start_task_and_lock_a(WorkerFixture::start(source, target, gtid).await?).await
}

/// Starts the task, replicates the tables `a` and `b`, and locks `a` on the target. The returned connection
/// holds the lock.
pub(crate) async fn start_task_and_lock_a(fixture: WorkerFixture) -> Result<(WorkerFixture, Leader, Conn)> {
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.a (id INT PRIMARY KEY, v INT NOT NULL)",
            "CREATE TABLE shop.b (id INT PRIMARY KEY, v INT NOT NULL)",
            "INSERT INTO shop.a VALUES (1, 1)",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    let mut holder = fixture.target.conn().await?;
    holder.query_drop("LOCK TABLES shop.a WRITE").await?;
    Ok((fixture, leader, holder))
}

/// Inserts and updates rows of `b` on the source.
async fn write_b(fixture: &WorkerFixture, ids: std::ops::Range<u32>) -> Result<()> {
    let mut conn = fixture.source.conn().await?;
    for id in ids {
        conn.query_drop(format!("INSERT INTO shop.b VALUES ({id}, {id})")).await?;
        conn.query_drop(format!("UPDATE shop.b SET v = v + 1 WHERE id = {}", id / 2)).await?;
    }
    Ok(conn.disconnect().await?)
}

/// Writes rows to `b` on the source and waits until they reach the target.
pub(crate) async fn assert_b_replicates(fixture: &WorkerFixture, ids: std::ops::Range<u32>) -> Result<()> {
    write_b(fixture, ids.clone()).await?;
    wait_until(CATCH_UP_TIMEOUT, "rows of the other table", async || {
        let mut conn = fixture.target.conn().await?;
        let last: Option<u32> = conn.query_first("SELECT MAX(id) FROM shop.b").await?.flatten();
        conn.disconnect().await?;
        Ok(last == Some(ids.end - 1))
    })
    .await
    .with_context(|| std::fs::read_to_string(fixture.log_path()).unwrap_or_default())
}

/// Waits until the status shows a blocking DDL that contains `text`, or no blocking DDL if `text` is empty.
pub(crate) async fn wait_for_blocking_ddl(leader: &Leader, text: &str) -> Result<()> {
    let shows = |sql: &str| if text.is_empty() { sql.is_empty() } else { sql.contains(text) };
    leader
        .wait_for_subtask("the status shows the DDL", CATCH_UP_TIMEOUT, |s| {
            s.sync.as_ref().is_some_and(|p| shows(&p.blocking_ddl))
        })
        .await
        .map(drop)
}

/// Checks that `b` is replicated while `a` is altered, also after a takeover, and that rows of `a` wait for
/// the DDL.
async fn other_tables_continue((source, target): Pair, gtid: bool) -> Result<()> {
    let (mut fixture, leader, mut holder) = start_with_locked_table(source, target, gtid).await?;
    let (file, pos) = fixture.binlog_end().await?;
    fixture.source.run(&["ALTER TABLE shop.a ADD COLUMN w INT NOT NULL DEFAULT 7, DROP COLUMN v"]).await?;
    // Statements on views block no table.
    fixture.source.run(&["CREATE VIEW shop.see AS SELECT id FROM shop.b", "DROP VIEW shop.see"]).await?;
    assert_b_replicates(&fixture, 1..20).await?;
    // A task that started at the reported position must not miss the DDL.
    let before = format!("({file}, {pos})");
    leader
        .wait_for_subtask("the applied position stays before the DDL", CATCH_UP_TIMEOUT, |s| {
            s.sync.as_ref().is_some_and(|p| {
                p.blocking_ddl.contains("ADD COLUMN") && p.transactions >= 38 && p.applied_binlog == before
            })
        })
        .await?;
    fixture.worker().kill9()?;
    fixture.start_worker()?;
    drop(leader);
    let leader = fixture.start_sync(2, 2, MetaStage::MetaCreated).await?;
    assert_b_replicates(&fixture, 20..40).await?;
    let synced = leader
        .wait_for_subtask("a report", CATCH_UP_TIMEOUT, |s| s.sync.as_ref().is_some_and(|p| !p.synced))
        .await?;
    assert!(synced.errors.is_empty(), "{synced:?}");
    // Alter the table again, with new rows between and after the statements.
    fixture
        .source
        .run(&[
            "INSERT INTO shop.a VALUES (2, 70)",
            "ALTER TABLE shop.a ADD COLUMN z VARCHAR(10) NOT NULL DEFAULT 'z' FIRST",
            "INSERT INTO shop.a VALUES ('first', 3, 71)",
            "CREATE INDEX w ON shop.a (w)",
            "UPDATE shop.a SET w = w + 1",
            "INSERT INTO shop.b VALUES (100, 100)",
        ])
        .await?;
    holder.query_drop("UNLOCK TABLES").await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, SELECT_A, SELECT_A).await?;
    assert_same_rows(&fixture, SELECT_B, SELECT_B).await?;
    wait_for_blocking_ddl(&leader, "").await?;
    let report =
        leader.wait_for_subtask("the task runs", CATCH_UP_TIMEOUT, |s| s.stage() == Stage::Running).await?;
    assert_eq!(report.sync.context("no progress")?.rows_missed, 0);
    Ok(())
}

/// Readers of the target do not see the DDL's effect, however recent the rows of other tables are.
#[tokio::test(flavor = "multi_thread")]
async fn lag_is_measured_by_the_ddl_while_later_rows_are_applied() -> Result<()> {
    let (fixture, leader, mut holder) =
        start_with_locked_table(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    let before = leader.wait_for_subtask("a report", CATCH_UP_TIMEOUT, |s| s.sync.is_some()).await?;
    let before = before.sync.context("no progress")?.transactions;
    fixture
        .source
        .run(&["SET timestamp = UNIX_TIMESTAMP() - 5000", "ALTER TABLE shop.a ADD COLUMN w INT NOT NULL"])
        .await?;
    wait_for_blocking_ddl(&leader, "ADD COLUMN").await?;
    assert_b_replicates(&fixture, 1..20).await?;
    // The first of the 19 UPDATEs matches no row, so the source logs 37 transactions.
    let applied = |s: &SubtaskReport| s.sync.as_ref().is_some_and(|p| p.transactions >= before + 37);
    let report = leader.wait_for_subtask("later rows are counted", CATCH_UP_TIMEOUT, applied).await?;
    let progress = report.sync.context("no progress")?;
    assert!(progress.seconds_behind >= 5000 && !progress.synced, "{progress:?}");
    holder.query_drop("UNLOCK TABLES").await?;
    fixture.wait_caught_up().await?;
    let caught_up = |s: &SubtaskReport| s.sync.as_ref().is_some_and(|p| p.synced && p.seconds_behind == 0);
    leader.wait_for_subtask("no lag is left", CATCH_UP_TIMEOUT, caught_up).await.map(drop)
}

/// Makes the DDL fail after later transactions were applied. The task must stop at the DDL's position and
/// accept a binlog operator for it.
async fn failed_ddl_stops_at_its_position((source, target): Pair, gtid: bool) -> Result<()> {
    let (fixture, leader, mut holder) = start_with_locked_table(source, target, gtid).await?;
    let (file, pos) = fixture.binlog_end().await?;
    fixture.source.run(&["ALTER TABLE shop.a ADD COLUMN w INT NOT NULL DEFAULT 7"]).await?;
    assert_b_replicates(&fixture, 1..20).await?;
    wait_for_blocking_ddl(&leader, "ADD COLUMN").await?;
    holder.query_drop("ALTER TABLE shop.a ADD COLUMN w INT NOT NULL DEFAULT 8").await?;
    holder.query_drop("UNLOCK TABLES").await?;
    let report = leader
        .wait_for_subtask("a stop", CATCH_UP_TIMEOUT, |s| {
            s.stage() == Stage::Paused && s.stopped_at.is_some()
        })
        .await?;
    let (error, at) = (&report.errors[0], report.stopped_at.clone().context("no stop position")?);
    assert_eq!(error.code, 10006, "{error:?}");
    let event_after_gtid =
        fixture.source.rows(&format!("SHOW BINLOG EVENTS IN '{file}' FROM {pos} LIMIT 1, 1")).await?;
    assert!(
        event_after_gtid[0].starts_with(&format!("'{}', '{}', 'Query'", at.file, at.pos)),
        "{event_after_gtid:?} {error:?}"
    );
    for text in ["execute SQL: [ALTER TABLE `shop`.`a`", "startLocation: [position: ", "Duplicate column"] {
        assert!(format!("{} {}", error.message, error.raw_cause).contains(text), "{text}: {error:?}");
    }
    assert!(error.workaround.contains("dmctl binlog skip"), "{error:?}");
    set_operator(&leader, binlog_operator(3, OperatorKind::OperatorSkip, &at, &[])).await?;
    leader
        .wait_for_subtask("the operator is consumed", CATCH_UP_TIMEOUT, |s| s.operators_done.contains(&3))
        .await?;
    fixture
        .source
        .run(&["INSERT INTO shop.a VALUES (2, 2, 2)", "INSERT INTO shop.b VALUES (100, 100)"])
        .await?;
    fixture.wait_caught_up().await?;
    let a = "SELECT id, v FROM shop.a";
    assert_same_rows(&fixture, a, a).await?;
    assert_same_rows(&fixture, SELECT_B, SELECT_B).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_to_mariadb_position_an_error_stops_at_its_position() -> Result<()> {
    failed_ddl_stops_at_its_position(pairs::MARIADB_TO_MARIADB, false).await
}

/// Kills the worker at each step of a DDL while another table is written, then pauses and resumes during a
/// blocked DDL.
async fn killed_at_each_step((source, target): Pair, gtid: bool) -> Result<()> {
    let (mut fixture, leader, mut holder) = start_with_locked_table(source, target, gtid).await?;
    holder.query_drop("UNLOCK TABLES").await?;
    fixture.pause(&leader).await?;
    fixture.worker().kill9()?;
    drop(leader);
    fixture.enable_failpoints = true;
    fixture.start_worker()?;
    let steps = ["before_intent", "after_intent", "before_ddl", "after_statement", "after_done"];
    let mut leader = fixture.start_sync(2, 2, MetaStage::MetaCreated).await?;
    let mut next = 1;
    for (step, n) in steps.into_iter().zip(3..) {
        fixture.hold(step)?;
        fixture
            .source
            .run(&[&format!("ALTER TABLE shop.a ADD COLUMN c{n} INT NOT NULL DEFAULT {n}")])
            .await?;
        // Do not wait for these rows, because the failpoint blocks a thread.
        write_b(&fixture, next..next + 10).await?;
        next += 10;
        fixture.kill_at(step).await?;
        drop(leader);
        leader = fixture.start_sync(n, n, MetaStage::MetaCreated).await?;
        assert_b_replicates(&fixture, next..next + 10).await?;
        next += 10;
        fixture
            .source
            .run(&[&format!(
                "INSERT INTO shop.a SELECT MAX(id) + 1, {n}{} FROM shop.a",
                ", 0".repeat(n as usize - 2)
            )])
            .await?;
    }
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, SELECT_A, SELECT_A).await?;
    holder.query_drop("LOCK TABLES shop.a WRITE").await?;
    fixture.source.run(&["ALTER TABLE shop.a DROP COLUMN v"]).await?;
    assert_b_replicates(&fixture, next..next + 10).await?;
    fixture.pause(&leader).await?;
    fixture.resume(&leader).await?;
    assert_b_replicates(&fixture, next + 10..next + 20).await?;
    holder.query_drop("UNLOCK TABLES").await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, SELECT_A, SELECT_A).await?;
    assert_same_rows(&fixture, SELECT_B, SELECT_B).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_80_to_57_gtid_killed_at_each_step() -> Result<()> {
    killed_at_each_step(pairs::MYSQL_80_TO_57, true).await
}

/// Kills the worker between the intent and the completion of statements that generate index names or swap
/// columns. The table definition must show whether each statement was executed.
async fn recover_ddl_from_definition(flavor: Flavor) -> Result<()> {
    let (mut fixture, leader, mut holder) = start_with_locked_table(flavor, flavor, true).await?;
    holder.query_drop("UNLOCK TABLES").await?;
    fixture
        .source
        .run(&[
            "CREATE TABLE shop.s (id INT PRIMARY KEY, a INT, b INT)",
            "INSERT INTO shop.s VALUES (1, 1, 10)",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    fixture.worker().kill9()?;
    drop(leader);
    fixture.enable_failpoints = true;
    fixture.start_worker()?;
    let mut leader = fixture.start_sync(2, 2, MetaStage::MetaCreated).await?;
    let mut term = 2;
    for sql in [
        "ALTER TABLE shop.s ADD INDEX (a), ADD INDEX (a)",
        "ALTER TABLE shop.s ADD UNIQUE (b, a), ADD KEY (b)",
        "ALTER TABLE shop.s CHANGE a b INT, CHANGE b a INT",
    ] {
        for step in ["after_intent", "after_statement"] {
            fixture.hold(step)?;
            fixture.source.run(&[sql]).await?;
            fixture.kill_at(step).await?;
            drop(leader);
            term += 1;
            leader = fixture.start_sync(term, term, MetaStage::MetaCreated).await?;
            let (a, b) = (term * 2, term * 2 + 1);
            fixture
                .source
                .run(&[&format!("INSERT INTO shop.s (id, a, b) VALUES ({term}, {a}, {b})")])
                .await?;
            fixture.wait_caught_up().await?;
            assert_same_rows(&fixture, "SELECT * FROM shop.s", "SELECT * FROM shop.s").await?;
            assert_same_rows(&fixture, "SHOW CREATE TABLE shop.s", "SHOW CREATE TABLE shop.s").await?;
        }
    }
    // The definition does not show whether this statement was executed.
    fixture.hold("after_statement")?;
    fixture.source.run(&["ALTER TABLE shop.s CHANGE a b INT, CHANGE b a INT AFTER id"]).await?;
    fixture.kill_at("after_statement").await?;
    drop(leader);
    let leader = fixture.leader(term + 1).await?;
    leader.assign(fixture.bound_sources(term + 1, MetaStage::MetaCreated)).await?;
    let stopped = leader.wait_for_subtask("a stop", CATCH_UP_TIMEOUT, |s| s.stopped_at.is_some()).await?;
    assert_eq!(stopped.errors[0].code, 51011, "{stopped:?}");
    assert!(stopped.errors[0].workaround.contains("dmctl binlog skip"), "{stopped:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_interrupted_ddl_is_recovered_from_the_definition() -> Result<()> {
    recover_ddl_from_definition(Flavor::MariaDb).await
}

/// Rows of a child table wait for DDL on the parent table, because that DDL locks both tables.
#[tokio::test(flavor = "multi_thread")]
async fn tables_joined_by_foreign_keys_wait() -> Result<()> {
    let (fixture, _leader, mut holder) = start_with_locked_table(Flavor::MySql, Flavor::MySql, true).await?;
    fixture
        .source
        .run(&["CREATE TABLE shop.c (id INT PRIMARY KEY, a INT, FOREIGN KEY (a) REFERENCES shop.a (id))"])
        .await?;
    holder.query_drop("UNLOCK TABLES").await?;
    fixture.wait_caught_up().await?;
    holder.query_drop("LOCK TABLES shop.a WRITE").await?;
    fixture.source.run(&["ALTER TABLE shop.a ADD COLUMN w INT NOT NULL DEFAULT 7"]).await?;
    assert_b_replicates(&fixture, 1..5).await?;
    fixture.source.run(&["INSERT INTO shop.c VALUES (1, 1)", "INSERT INTO shop.b VALUES (100, 100)"]).await?;
    wait_until(CATCH_UP_TIMEOUT, "the child's row to wait", async || {
        Ok(std::fs::read_to_string(fixture.log_path())?
            .contains("waiting for the running DDL on their table"))
    })
    .await?;
    let mut conn = fixture.target.conn().await?;
    assert_eq!(conn.query_first::<u32, _>("SELECT COUNT(*) FROM shop.c").await?, Some(0));
    conn.disconnect().await?;
    holder.query_drop("UNLOCK TABLES").await?;
    fixture.wait_caught_up().await?;
    for table in [SELECT_A, SELECT_B, "SELECT * FROM shop.c"] {
        assert_same_rows(&fixture, table, table).await?;
    }
    Ok(())
}

/// Negative control: the scenario must fail when rows do not wait for the DDL of their table.
#[tokio::test(flavor = "multi_thread")]
async fn rows_that_overtake_their_tables_ddl_are_detected() -> Result<()> {
    let (mut fixture, leader, mut holder) =
        start_with_locked_table(Flavor::MySql, Flavor::MySql, true).await?;
    fixture.worker().kill9()?;
    drop(leader);
    fixture.broken = "ddl_overtakes";
    fixture.start_worker()?;
    let leader = fixture.start_sync(2, 2, MetaStage::MetaCreated).await?;
    fixture.source.run(&["ALTER TABLE shop.a DROP COLUMN v", "INSERT INTO shop.a VALUES (2)"]).await?;
    let failed = leader
        .wait_for_subtask("an error", std::time::Duration::from_secs(30), |s| !s.errors.is_empty())
        .await?;
    assert_eq!(failed.errors[0].code, 36027, "{failed:?}");
    holder.query_drop("UNLOCK TABLES").await?;
    Ok(())
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_to_mariadb_gtid_rows_of_other_tables_continue() -> Result<()> {
        other_tables_continue(pairs::MARIADB_TO_MARIADB, true).await
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_57_to_80_gtid_rows_of_other_tables_continue() -> Result<()> {
        other_tables_continue(pairs::MYSQL_57_TO_80, true).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_80_to_mariadb_position_rows_of_other_tables_continue() -> Result<()> {
        other_tables_continue(pairs::MYSQL_80_TO_MARIADB, false).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_to_80_position_rows_of_other_tables_continue() -> Result<()> {
        other_tables_continue(pairs::MARIADB_TO_80, false).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_84_to_80_gtid_an_error_stops_at_its_position() -> Result<()> {
        failed_ddl_stops_at_its_position(pairs::MYSQL_84_TO_80, true).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_to_mariadb_position_killed_at_each_step() -> Result<()> {
        killed_at_each_step(pairs::MARIADB_TO_MARIADB, false).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_interrupted_ddl_is_recovered_from_the_definition() -> Result<()> {
        recover_ddl_from_definition(Flavor::MySql).await
    }
}
