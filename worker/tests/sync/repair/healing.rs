//! A task with `auto-repair` verifies its tables after DDL, and repairs or rebuilds those that differ.
use anyhow::{Context, Result};
use dm_proto::{
    pb::CutoverPosition,
    worker::{DrainRequest, LoadLimit, MetaStage, OperatorKind, Stage, SubtaskReport},
};
use dm_tests::{
    Server, StandIn, Switch, TARGET_USER,
    pairs::{self, Pair},
    wait_until,
};
use mysql_async::prelude::Queryable as _;

use crate::{
    harness::{
        fixture::{CATCH_UP_TIMEOUT, WorkerFixture, assert_same_rows},
        leader::Leader,
    },
    repair::operators::{binlog_operator, set_operator, wait_for_operator_consumed, wait_for_stop_point},
};

pub(crate) const AUTO_REPAIR: &str = "diff: {auto-repair: true}";
const SCHEMA: [&str; 6] = [
    "CREATE DATABASE shop",
    "CREATE TABLE shop.t (id INT PRIMARY KEY, v INT)",
    "INSERT INTO shop.t VALUES (1, 1), (2, 2), (3, 2)",
    "CREATE TABLE shop.keyless (v INT)",
    "INSERT INTO shop.keyless VALUES (1), (2), (3)",
    "CREATE TABLE shop.other (id INT PRIMARY KEY)",
];
/// Each server computes other values.
const RANDOM_COLUMN: &str = "ALTER TABLE shop.t ADD token CHAR(36) DEFAULT (UUID())";
/// MariaDB deletes a duplicate, and MySQL rejects the statement.
pub(crate) const REJECTED: &str = "ALTER IGNORE TABLE shop.t ADD UNIQUE (v)";

pub(crate) struct HealingTask {
    pub fixture: WorkerFixture,
    pub leader: Leader,
    epoch: u64,
}

impl HealingTask {
    /// Loads [`SCHEMA`], after running further statements on the source and on the target.
    pub(crate) async fn start(pair: Pair, on_source: &[&str], on_target: &[&str]) -> Result<Self> {
        Self::start_in(WorkerFixture::start(pair.0, pair.1, true).await?, on_source, on_target).await
    }

    async fn start_in(mut fixture: WorkerFixture, on_source: &[&str], on_target: &[&str]) -> Result<Self> {
        fixture.worker().kill9()?;
        fixture.enable_failpoints = true;
        fixture.start_worker()?;
        fixture.load_first();
        fixture.add_rules("", &format!("{AUTO_REPAIR}\n"));
        fixture.source.run(&[&SCHEMA, on_source].concat()).await?;
        fixture.target.run(on_target).await?;
        let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
        let task = Self { fixture, leader, epoch: 1 };
        task.settle().await?;
        Ok(task)
    }

    pub(crate) async fn source(&self, statements: &[&str]) -> Result<()> {
        self.fixture.source.run(statements).await
    }

    pub(crate) async fn settle(&self) -> Result<SubtaskReport> {
        self.fixture.wait_caught_up().await?;
        self.leader.wait_until_healed().await
    }

    /// Waits until the task has verified all changes, and compares the servers.
    pub(crate) async fn assert_healed(&self) -> Result<()> {
        let report = self.settle().await?;
        let tables = report.verification.as_ref().context("no verification")?;
        assert_eq!((report.errors.len(), tables.outdated, tables.different), (0, 0, 0), "{report:?}");
        let diff = self.fixture.compare(&["shop"]).await?;
        assert!(diff.is_equal(), "{diff}");
        Ok(())
    }

    /// Returns how many repairs and rebuilds the worker has counted since it started.
    pub(crate) async fn remedies(&self) -> Result<[u64; 2]> {
        let metrics = self.fixture.metrics().await?;
        let count = |action: &str| {
            let prefix = format!("dm_healing_actions_total{{action=\"{action}\"");
            let line = metrics.lines().find(|line| line.starts_with(&prefix)).context("no such metric")?;
            anyhow::Ok(line.rsplit(' ').next().unwrap_or_default().parse()?)
        };
        Ok([count("repair")?, count("rebuild")?])
    }

    async fn assert_other_tables_replicate(&self, id: u32) -> Result<()> {
        self.source(&[&format!("INSERT INTO shop.other VALUES ({id})")]).await?;
        let rows = format!("shop.other WHERE id = {id}");
        wait_until(CATCH_UP_TIMEOUT, "a row of another table", async || {
            Ok(self.target_count(&rows).await? == 1)
        })
        .await
    }

    async fn target_count(&self, rows: &str) -> Result<usize> {
        Ok(self.fixture.target.rows(&format!("SELECT 1 FROM {rows}")).await?.len())
    }

    /// Waits for a stop whose advice has `reason`.
    async fn assert_stops(&self, reason: &str) -> Result<()> {
        let has_reason =
            |report: &SubtaskReport| report.errors.iter().any(|error| error.workaround.contains(reason));
        self.leader.wait_for_subtask(reason, CATCH_UP_TIMEOUT, has_reason).await.map(drop)
    }

    async fn unhold(&self, point: &str) -> Result<()> {
        self.fixture.wait_until_held(point).await?;
        std::fs::remove_file(self.fixture.hold_file(point)?)?;
        self.fixture.release(point)
    }

    async fn crash_at(&mut self, point: &str, meanwhile: &[&str]) -> Result<()> {
        self.fixture.wait_until_held(point).await?;
        self.fixture.worker().kill9()?;
        self.unhold(point).await?;
        self.source(meanwhile).await?;
        self.start_worker().await
    }

    pub(crate) async fn restart_worker(&mut self) -> Result<()> {
        self.fixture.worker().kill9()?;
        self.start_worker().await
    }

    async fn start_worker(&mut self) -> Result<()> {
        self.fixture.start_worker()?;
        self.epoch += 1;
        self.leader = self.fixture.leader(self.epoch).await?;
        self.leader.assign(self.fixture.bound_sources(self.epoch, MetaStage::MetaCreated)).await
    }
}

fn is_synced(report: &SubtaskReport) -> bool {
    report.sync.as_ref().is_some_and(|sync| sync.synced)
}

#[tokio::test(flavor = "multi_thread")]
async fn equal_results_are_only_verified() -> Result<()> {
    let task = HealingTask::start(pairs::MYSQL_57_TO_80, &[], &[]).await?;
    task.source(&[
        "ALTER TABLE shop.keyless ADD id INT AUTO_INCREMENT PRIMARY KEY",
        "INSERT INTO shop.keyless (v) VALUES (4)",
        "ALTER TABLE shop.t MODIFY v VARCHAR(9), ADD KEY (v), ADD made TIMESTAMP DEFAULT CURRENT_TIMESTAMP",
        "CREATE TABLE shop.child (t INT, FOREIGN KEY (t) REFERENCES shop.t (id) ON DELETE CASCADE) CHARSET utf8mb4",
        "RENAME TABLE shop.t TO shop.renamed",
"ALTER TABLE shop.renamed ADD name VARCHAR(9) CHARACTER SET latin1",
"CREATE TABLE IF NOT EXISTS shop.other (id INT)",
    ])
    .await?;
    task.assert_healed().await?;
    assert_eq!(task.remedies().await?, [0, 0]);
    let unread = task.settle().await?.verification.context("no verification")?.tables;
    assert_eq!(Vec::from_iter(unread.iter().map(|table| table.table.as_str())), ["shop.other"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_is_named_and_not_synced_until_it_is_repaired_even_after_a_crash() -> Result<()> {
    let mut task = HealingTask::start(pairs::MARIADB_TO_MARIADB, &[], &[]).await?;
    task.fixture.hold("healing_repair")?;
    task.source(&[RANDOM_COLUMN]).await?;
    task.fixture.wait_until_held("healing_repair").await?;
    task.assert_other_tables_replicate(1).await?;
    let gtids = task.fixture.gtids().await?;
    let has_caught_up =
        |report: &SubtaskReport| report.sync.as_ref().is_some_and(|sync| sync.applied_binlog_gtid == gtids);
    let report =
        task.leader.wait_for_subtask("the end of the binlog", CATCH_UP_TIMEOUT, has_caught_up).await?;
    let tables = report.verification.as_ref().context("no verification")?;
    assert_eq!((tables.healing, tables.tables[0].table.as_str(), is_synced(&report)), (1, "shop.t", false));
    assert!(report.findings.iter().all(|finding| finding.code != 51113), "{:?}", report.findings);

    task.crash_at("healing_repair", &["RENAME TABLE shop.t TO shop.renamed"]).await?;
    task.assert_healed().await?;
    assert_eq!(task.remedies().await?, [1, 0]);
    task.leader.wait_for_subtask("synced", CATCH_UP_TIMEOUT, is_synced).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missed_row_is_restored() -> Result<()> {
    let task = HealingTask::start(pairs::MYSQL_80_TO_84, &[], &[]).await?;
    for (table, remedies) in [("t", [1, 0]), ("keyless", [1, 1])] {
        task.fixture.target.run(&[&format!("DELETE FROM shop.{table} WHERE v = 1")]).await?;
        task.source(&[&format!("UPDATE shop.{table} SET v = 7 WHERE v = 1")]).await?;
        task.assert_healed().await?;
        assert_eq!(task.remedies().await?, remedies);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_statement_rebuilds_its_table_across_later_ddl_and_crashes() -> Result<()> {
    let child = [
        "CREATE TABLE shop.child (id INT PRIMARY KEY, t INT, FOREIGN KEY (t) REFERENCES shop.t (id) ON DELETE CASCADE)",
        "INSERT INTO shop.child VALUES (1, 1), (2, 2)",
    ];
    let mut task = HealingTask::start(pairs::MARIADB_TO_80, &child, &[]).await?;
    task.fixture.hold("rebuild_definitions")?;
    task.fixture.hold("rebuild_created")?;
    task.source(&["SET foreign_key_checks = 0", REJECTED, "INSERT INTO shop.t VALUES (4, 4)"]).await?;
    let later =
        ["ALTER TABLE shop.t ADD w INT", "DELETE FROM shop.t WHERE id = 1", "RENAME TABLE shop.t TO shop.u"];
    task.crash_at("rebuild_definitions", &later).await?;
    task.crash_at("rebuild_created", &["ALTER TABLE shop.u DROP w", "INSERT INTO shop.u VALUES (5, 5)"])
        .await?;
    task.assert_healed().await?;
    // The child's foreign key must refer to the new table.
    task.source(&["DELETE FROM shop.u WHERE id = 2"]).await?;
    task.assert_healed().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebuild_is_throttled_while_other_tables_replicate() -> Result<()> {
    let rows = ["INSERT INTO shop.t SELECT seq, seq FROM shop.seq_4_to_200000"];
    let task = HealingTask::start(pairs::MARIADB_TO_80, &rows, &[]).await?;
    let limit = LoadLimit { rows_per_second: 50, bytes_per_second: 0 };
    task.leader.update_subtask(|subtask| subtask.load_limit = Some(limit)).await?;
    task.leader.wait_until_healed().await?;
    task.source(&[REJECTED]).await?;
    let is_copying = |report: &SubtaskReport| {
        report.unit == "Load"
            && report.load.as_ref().is_some_and(|load| (1..199_999).contains(&load.rows_done))
    };
    task.leader.wait_for_subtask("the copy", CATCH_UP_TIMEOUT, is_copying).await?;
    task.assert_other_tables_replicate(1).await?;
    assert!(task.target_count("shop.t").await? < 199_999);
    task.leader.update_subtask(|subtask| subtask.load_limit = None).await?;
    task.assert_healed().await?;
    assert_eq!(task.remedies().await?, [0, 1]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_of_another_client_are_neither_repaired_nor_rebuilt_away() -> Result<()> {
    let task = HealingTask::start(pairs::MARIADB_TO_MARIADB, &[], &[]).await?;
    task.fixture
        .target
        .run(&["INSERT INTO shop.t VALUES (9, 9)", "INSERT INTO shop.keyless VALUES (3)"])
        .await?;
    task.source(&[RANDOM_COLUMN]).await?;
    let report = task.settle().await?;
    let finding = report.findings.iter().find(|finding| finding.code == 51112).context("no finding")?;
    assert!(finding.message.contains("another client") && !is_synced(&report), "{report:?}");

    // The insert hides the foreign row from a plain comparison of the counts.
    task.fixture.pause(&task.leader).await?;
    task.source(&["ALTER TABLE shop.keyless ADD UNIQUE (v)", "INSERT INTO shop.keyless VALUES (4)"]).await?;
    task.fixture.resume(&task.leader).await?;
    task.assert_stops("the source never had 1 of its rows").await?;
    assert_eq!((task.target_count("shop.t").await?, task.target_count("shop.keyless").await?), (4, 4));
    assert_eq!(task.remedies().await?, [0, 0]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_had_rows_before_the_load_stops_the_task_under_any_name() -> Result<()> {
    let existing = [SCHEMA[0], SCHEMA[1], "INSERT INTO shop.t VALUES (9, 9)"];
    let task = HealingTask::start(pairs::MARIADB_TO_MARIADB, &[], &existing).await?;
    task.source(&["RENAME TABLE shop.t TO shop.u", &RANDOM_COLUMN.replace("shop.t", "shop.u")]).await?;
    task.assert_stops("it had rows or other writers when it was loaded").await?;
    assert_eq!(task.target_count("shop.u").await?, 4);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_users_indexes_and_skips_are_kept() -> Result<()> {
    let task = HealingTask::start(pairs::MARIADB_TO_80, &[], &[]).await?;
    let own_index = "information_schema.STATISTICS WHERE INDEX_NAME = 'reports'";
    task.fixture
        .target
        .run(&["ALTER TABLE shop.t ADD KEY reports (v, id)", "UPDATE shop.t SET v = 0 WHERE id = 1"])
        .await?;
    task.source(&["ALTER TABLE shop.t MODIFY v DECIMAL(5)"]).await?;
    task.settle().await?;
    assert_same_rows(&task.fixture, "SELECT * FROM shop.t ORDER BY id", "SELECT * FROM shop.t ORDER BY id")
        .await?;

    task.source(&[REJECTED]).await?;
    task.assert_stops("only the target has index `reports`").await?;
    let at = wait_for_stop_point(&task.leader, 10006).await?;
    set_operator(&task.leader, binlog_operator(1, OperatorKind::OperatorSkip, &at, &[])).await?;
    wait_for_operator_consumed(&task.leader, 1).await?;
    task.source(&["ALTER TABLE shop.t MODIFY v BIGINT"]).await?;
    let report = task.settle().await?;
    assert_eq!(report.verification.map(|tables| tables.outdated), Some(1));
    assert_eq!((task.target_count("shop.t").await?, task.target_count(own_index).await?), (3, 2));
    assert_eq!(task.remedies().await?, [1, 0]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_the_target_cannot_create_is_not_dropped() -> Result<()> {
    let task = HealingTask::start(pairs::MARIADB_TO_80, &[], &[]).await?;
    task.source(&["ALTER TABLE shop.t ADD address INET6"]).await?;
    task.assert_stops("the target cannot create `shop`.`t`").await?;
    assert_eq!(task.target_count("shop.t").await?, 3);
    // The statement is still rejected, but the source's table can be created again.
    task.source(&["ALTER TABLE shop.t MODIFY address CHAR(39)"]).await?;
    task.fixture.resume(&task.leader).await?;
    task.assert_healed().await
}

/// TiDB reports a syntax error before it runs the first statement of a request.
#[tokio::test(flavor = "multi_thread")]
async fn a_definition_that_tidb_cannot_parse_is_named() -> Result<()> {
    let mut fixture = WorkerFixture::start(Server::MariaDb, Server::MySql80, true).await?;
    fixture.target.run(&[&format!("GRANT PROCESS ON *.* TO {TARGET_USER}")]).await?;
    let tidb = StandIn::start(fixture.target.port(), &Switch::tidb_8()).await?;
    fixture.target_port = Some(tidb.port());
    let task = HealingTask::start_in(fixture, &[], &[]).await?;

    let dynamic_column = "ALTER TABLE shop.t ADD a INT AS (COLUMN_GET(COLUMN_CREATE('a', v), 'a' AS INT))";
    task.source(&[dynamic_column]).await?;
    task.assert_stops("the target cannot create `shop`.`t`").await?;
    assert_eq!(task.target_count("shop.t").await?, 3);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_task_stops_with_the_cause_after_two_attempts() -> Result<()> {
    let padded = ["CREATE TABLE shop.p (name VARCHAR(5))", "INSERT INTO shop.p VALUES ('a ')"];
    let task = HealingTask::start(pairs::MYSQL_80_TO_57, &padded, &[]).await?;
    // MySQL 5.7 has no collation in which the space counts.
    task.source(&["ALTER TABLE shop.p ADD is_a INT AS (name = 'a') STORED"]).await?;
    let error = task.leader.wait_for_stage(Stage::Paused).await?.errors.remove(0);
    assert!(error.code == 51161 && error.raw_cause.contains("1 missing, 1 extra"), "{error:?}");
    assert_eq!(task.remedies().await?, [1, 1]);

    task.fixture.resume(&task.leader).await?;
    let report = task.settle().await?;
    assert_eq!((is_synced(&report), report.verification.map(|tables| tables.different)), (false, Some(1)));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn ddl_during_a_switch_is_healed_before_the_task_drains() -> Result<()> {
    let task = HealingTask::start(pairs::MYSQL_80_TO_84, &[], &[]).await?;
    task.fixture.hold("healing_repair")?;
    // The binlog lacks this variable, so the target numbers the rows differently.
    task.source(&[
        "SET old_alter_table = 1, auto_increment_increment = 3",
        "ALTER TABLE shop.t ADD n SERIAL",
    ])
    .await?;
    let position = CutoverPosition { gtid: task.fixture.gtids().await?, ..CutoverPosition::default() };
    let drain = DrainRequest { id: 1, position: Some(position), stop: false };
    task.leader.update_subtask(|subtask| subtask.drain = Some(drain)).await?;
    task.assert_other_tables_replicate(1).await?;
    task.unhold("healing_repair").await?;
    task.leader.wait_for_subtask("the drain", CATCH_UP_TIMEOUT, |report| report.drained == 1).await?;
    let diff = task.fixture.compare(&["shop"]).await?;
    assert!(diff.is_equal(), "{diff}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_are_healed_while_the_application_writes_to_them() -> Result<()> {
    let rows = [
        "INSERT INTO shop.t SELECT seq, seq FROM shop.seq_4_to_2000",
        "ALTER TABLE shop.keyless ENGINE = MyISAM, ORDER BY v DESC",
        "GRANT LOCK TABLES ON *.* TO dm_source",
    ];
    let task = HealingTask::start(pairs::MARIADB_TO_80, &rows, &[]).await?;
    let done = tokio_util::sync::CancellationToken::new();
    let writing = async {
        let mut conn = task.fixture.source.conn().await?;
        let mut pace = tokio::time::interval(std::time::Duration::from_millis(20));
        for n in 4.. {
            pace.tick().await;
            conn.query_drop(format!(
                "UPDATE shop.t SET v = -v WHERE id = {n} + 500; DELETE FROM shop.t WHERE id = {n}; \
                 INSERT INTO shop.t (id, v) VALUES ({n} + 2000, {n} + 2000); \
                 DELETE FROM shop.keyless WHERE v = {n} - 3; INSERT INTO shop.keyless (v) VALUES ({n})"
            ))
            .await?;
            if done.is_cancelled() {
                break;
            }
        }
        anyhow::Ok(conn.disconnect().await?)
    };
    let altering = async {
        let _done = done.drop_guard_ref();
        for statement in [
            "ALTER TABLE shop.t ADD made DOUBLE DEFAULT (RAND())",
            REJECTED,
            "ALTER TABLE shop.keyless ADD id INT AUTO_INCREMENT PRIMARY KEY",
        ] {
            task.source(&[statement]).await?;
            task.settle().await?;
        }
        Ok(())
    };
    tokio::try_join!(writing, altering)?;
    task.assert_healed().await
}

#[tokio::test(flavor = "multi_thread")]
async fn unchecked_generated_columns_are_a_finding_only_in_a_large_or_busy_table() -> Result<()> {
    let tables = [
        "CREATE TABLE shop.quiet (a INT, g INT AS (a) STORED)",
        "CREATE TABLE shop.busy LIKE shop.quiet",
        "CREATE TABLE shop.large LIKE shop.quiet",
        "INSERT INTO shop.large (a) SELECT seq FROM shop.seq_1_to_10000",
    ];
    let task = HealingTask::start(pairs::MARIADB_TO_MARIADB, &tables, &[]).await?;
    task.source(&["INSERT INTO shop.quiet (a) VALUES (1)", "INSERT INTO shop.large (a) VALUES (1)"]).await?;
    task.source(&["INSERT INTO shop.busy (a) VALUES (1)"; 101]).await?;
    task.assert_healed().await?;
    let findings = task.settle().await?.findings;
    assert!(
        findings.iter().any(|finding| finding.message.ends_with("source's: `shop`.`busy`, `shop`.`large`")),
        "{findings:?}"
    );
    Ok(())
}
