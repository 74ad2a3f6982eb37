//! DDL is replayed with the session in which it ran on the source.
use anyhow::{Context, Result};
use dm_proto::worker::{MetaStage, OperatorKind, Stage, StopPoint};
use dm_tests::{Database, Pair, Server, pairs};

use crate::{
    harness::{
        fixture::{CATCH_UP_TIMEOUT, WorkerFixture, assert_same_rows},
        leader::Leader,
    },
    repair::operators::{binlog_operator, set_operator, wait_for_operator_consumed, wait_for_stop_point},
};

pub(super) const DDL_CONTEXT_ERROR: i32 = 51101;

/// Starts the task and creates the database `d` on the source.
pub(super) async fn start_replicating(fixture: &WorkerFixture) -> Result<Leader> {
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&["CREATE DATABASE d CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci"]).await?;
    Ok(leader)
}

async fn start((source, target): Pair) -> Result<(WorkerFixture, Leader)> {
    let fixture = WorkerFixture::start(source, target, true).await?;
    let leader = start_replicating(&fixture).await?;
    Ok((fixture, leader))
}

/// Runs the statements in one session in `d`, and waits until the target has them. Fails at once if the task stops.
pub(super) async fn replicate(fixture: &WorkerFixture, leader: &Leader, statements: &[&str]) -> Result<()> {
    fixture.source.run(&[&["USE d"], statements].concat()).await?;
    let stop =
        leader.wait_for_subtask("a stop", 2 * CATCH_UP_TIMEOUT, |report| report.stage() == Stage::Paused);
    tokio::select! {
        caught_up = fixture.wait_caught_up() => caught_up,
        report = stop => anyhow::bail!("the task has stopped: {:?}", report?.errors),
    }
}

pub(super) async fn assert_same(fixture: &WorkerFixture, queries: &[&str]) -> Result<()> {
    for query in queries {
        assert_same_rows(fixture, query, query).await?;
    }
    Ok(())
}

/// Runs the statements in `d`, and asserts that the task stops with error 51101 and `fragment` in the
/// message.
pub(super) async fn assert_ddl_rejected(
    fixture: &WorkerFixture,
    leader: &Leader,
    statements: &[&str],
    fragment: &str,
) -> Result<StopPoint> {
    fixture.source.run(&[&["USE d"], statements].concat()).await?;
    let at = wait_for_stop_point(leader, DDL_CONTEXT_ERROR).await?;
    let report = leader.wait_for_stage(Stage::Paused).await?;
    let error = report.errors.first().context("no error")?;
    assert!(error.message.contains(fragment), "{error:?}");
    Ok(at)
}

async fn resume_and_catch_up(fixture: &WorkerFixture, leader: &Leader) -> Result<()> {
    fixture.resume(leader).await?;
    fixture.wait_caught_up().await
}

/// Adds a named zone that is five hours behind UTC, and four from 2025-03-09 07:00 to 2025-11-02 06:00 UTC. With
/// `older_summer` it also has daylight saving time in 2001.
async fn load_zone(server: &Database, older_summer: bool) -> Result<()> {
    let older = if older_summer { "(1, 986108400, 1), (1, 1004248800, 0), " } else { "" };
    server
        .run(&[
            "SET sql_log_bin = 0",
            "INSERT INTO mysql.time_zone VALUES (1, 'N')",
            "INSERT INTO mysql.time_zone_name VALUES ('Test/West', 1)",
            "INSERT INTO mysql.time_zone_transition_type VALUES (1, 0, -18000, 0, 'WST'), (1, 1, -14400, 1, 'WDT')",
            &format!("INSERT INTO mysql.time_zone_transition VALUES {older}(1, 1741503600, 1), (1, 1762063200, 0)"),
        ])
        .await
}

const IN_WEST: &str = "SET time_zone = 'Test/West'";
const WINTER_AND_SUMMER: &str = "INSERT INTO t VALUES (1, '2025-01-15 12:00:00'), (2, '2025-07-15 12:00:00')";
const TO_TIMESTAMP: &str = "ALTER TABLE t MODIFY d TIMESTAMP NULL";
const INSTANTS: &str = "SELECT id, UNIX_TIMESTAMP(d) FROM d.t";

/// Defaults and partition bounds in both seasons.
const LITERALS: [&str; 7] = [
    "CREATE TABLE l (id INT PRIMARY KEY, a TIMESTAMP NOT NULL DEFAULT '2025-07-01 12:00:00', \
     b TIMESTAMP(1) NOT NULL DEFAULT '2025-01-01 12:00:00.5', c TIMESTAMP NULL, e DATETIME DEFAULT '2025-07-01 12:00:00')",
    "INSERT INTO l (id) VALUES (1)",
    "ALTER TABLE l ALTER c SET DEFAULT '2025-08-01', ADD f TIMESTAMP NULL DEFAULT '2025-02-01 01:00:00'",
    "CREATE TABLE p (ts TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP PRIMARY KEY) PARTITION BY RANGE (UNIX_TIMESTAMP(ts)) (\
     PARTITION p0 VALUES LESS THAN (UNIX_TIMESTAMP('2025-02-01 00:00:00')), \
     PARTITION p1 VALUES LESS THAN (UNIX_TIMESTAMP('2025-08-01 00:00:00')), PARTITION p2 VALUES LESS THAN MAXVALUE)",
    "INSERT INTO p VALUES ('2025-01-31 23:30:00'), ('2025-02-01 00:30:00'), ('2025-07-31 23:30:00'), ('2025-08-01 00:30:00')",
    "ALTER TABLE p DROP PARTITION p1",
    "INSERT INTO p VALUES ('2025-05-01 00:00:00')",
];
const LITERAL_RESULTS: [&str; 2] = [
    "SELECT UNIX_TIMESTAMP(DEFAULT(a)), UNIX_TIMESTAMP(DEFAULT(b)), UNIX_TIMESTAMP(DEFAULT(c)), DEFAULT(e), \
     UNIX_TIMESTAMP(f) FROM d.l",
    "SELECT UNIX_TIMESTAMP(ts) FROM d.p",
];

/// Both servers have the same system time zone, with daylight saving time.
async fn system_zones_convert_alike(pair: Pair) -> Result<()> {
    let (fixture, leader) = start(pair).await?;
    let conversions = [
        "CREATE TABLE t (id INT PRIMARY KEY, d DATETIME)",
        WINTER_AND_SUMMER,
        "INSERT INTO t VALUES (3, '2025-10-26 02:30:00'), (4, '2025-07-01 00:30:00')",
        TO_TIMESTAMP,
        "CREATE TABLE g LIKE t",
        "INSERT INTO g SELECT * FROM t",
        "ALTER TABLE g ADD local_hour INT AS (HOUR(d)) STORED",
        "CREATE TABLE back LIKE t",
        "INSERT INTO back SELECT * FROM t",
        "ALTER TABLE back CHANGE d text VARCHAR(30)",
    ];
    replicate(&fixture, &leader, &[&conversions[..], &LITERALS].concat()).await?;
    assert_same(&fixture, &[INSTANTS, "SELECT id, local_hour FROM d.g", "SELECT * FROM d.back"]).await?;
    assert_same(&fixture, &LITERAL_RESULTS).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_zone_that_the_target_lacks_stops_only_conversions_across_seasons() -> Result<()> {
    let (fixture, leader) = start(pairs::MYSQL_57_TO_80).await?;
    load_zone(&fixture.source, true).await?;
    let possible = [
        "ALTER TABLE l ADD plain INT, ALGORITHM=COPY",
        "CREATE TABLE winters (id INT PRIMARY KEY, d DATETIME)",
        "INSERT INTO winters VALUES (1, '2025-01-15 12:00:00'), (2, '2025-12-15 12:00:00'), (3, NULL)",
        "ALTER TABLE winters MODIFY d TIMESTAMP NULL DEFAULT '2025-07-01 12:00:00'",
        "ALTER TABLE l ADD added DATETIME DEFAULT CURRENT_TIMESTAMP",
        "CREATE TABLE t (id INT PRIMARY KEY, d DATETIME)",
        WINTER_AND_SUMMER,
    ];
    replicate(&fixture, &leader, &[&[IN_WEST], &LITERALS[..], &possible].concat()).await?;
    assert_same(&fixture, &LITERAL_RESULTS).await?;
    let winters = "SELECT id, UNIX_TIMESTAMP(d), UNIX_TIMESTAMP(DEFAULT(d)) FROM d.winters";
    assert_same(&fixture, &[winters, "SELECT added FROM d.l"]).await?;

    assert_ddl_rejected(
        &fixture,
        &leader,
        &[IN_WEST, TO_TIMESTAMP],
        "`d`.`t` depends on the source's time zone Test/West",
    )
    .await?;
    let kind =
        "SELECT DATA_TYPE FROM information_schema.COLUMNS WHERE TABLE_NAME = 't' AND COLUMN_NAME = 'd'";
    assert_eq!(fixture.target.rows(kind).await?, ["'datetime'"]);
    // The target's tables differ from the source's, but not in the year of the rows.
    load_zone(&fixture.target, false).await?;
    resume_and_catch_up(&fixture, &leader).await?;
    assert_same(&fixture, &[INSTANTS]).await?;

    let generated = "ALTER TABLE t ADD local_hour INT AS (HOUR(d)) STORED";
    let at = assert_ddl_rejected(
        &fixture,
        &leader,
        &[IN_WEST, "INSERT INTO t VALUES (3, '2001-07-15')", generated],
        "Test/West",
    )
    .await?;
    set_operator(&leader, binlog_operator(1, OperatorKind::OperatorReplace, &at, &[generated])).await?;
    wait_for_operator_consumed(&leader, 1).await?;
    assert_eq!(fixture.target.rows("SELECT local_hour FROM d.t").await?.len(), 3);
    Ok(())
}

/// The shadow table is empty when it is altered, so that event carries no time zone.
#[tokio::test(flavor = "multi_thread")]
async fn an_online_schema_change_converts_in_the_source_zone() -> Result<()> {
    let (fixture, leader) = start(pairs::MARIADB_TO_MARIADB).await?;
    let change = [
        "CREATE TABLE t (id INT PRIMARY KEY, d DATETIME)",
        WINTER_AND_SUMMER,
        "CREATE TABLE _t_new LIKE t",
        "ALTER TABLE _t_new MODIFY d TIMESTAMP NULL",
        "INSERT INTO _t_new SELECT * FROM t",
        "RENAME TABLE t TO _t_old, _t_new TO t",
    ];
    replicate(&fixture, &leader, &change).await?;
    assert_same(&fixture, &[INSTANTS]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn session_variables_of_the_event_are_replayed() -> Result<()> {
    let (fixture, leader) = start((Server::MySql80, Server::MySql84)).await?;
    fixture.source.run(&["SET GLOBAL div_precision_increment = 12, GLOBAL default_week_format = 3"]).await?;
    let statements = [
        "CREATE TABLE t (k INT PRIMARY KEY, d DATE, c CHAR(5))",
        "INSERT INTO t VALUES (1, '2023-01-01', 'a'), (2, '2025-07-15', 'b')",
        "CREATE TABLE later LIKE t",
        "INSERT INTO later SELECT * FROM t",
        "SET auto_increment_increment = 5, auto_increment_offset = 2, lc_time_names = 'de_DE'",
        "SET sql_mode = 'PAD_CHAR_TO_FULL_LENGTH', default_collation_for_utf8mb4 = utf8mb4_general_ci",
        "SET collation_connection = utf8mb4_bin",
        "ALTER TABLE t ADD id INT AUTO_INCREMENT UNIQUE, MODIFY c VARCHAR(9) CHARACTER SET utf8mb4",
        "ALTER TABLE t ADD name VARCHAR(20) DEFAULT (MONTHNAME(d)), ADD third DECIMAL(30, 20) DEFAULT (k / 3), \
         ADD w INT DEFAULT (WEEK(d)), ADD equal INT DEFAULT ('a' = 'A')",
    ];
    replicate(&fixture, &leader, &statements).await?;
    assert_same(&fixture, &["SELECT *, COLLATION(c) FROM d.t"]).await?;
    // The next statement has a session of its own.
    fixture
        .source
        .run(&["SET GLOBAL div_precision_increment = DEFAULT, GLOBAL default_week_format = DEFAULT"])
        .await?;
    let plain = "ALTER TABLE later ADD id INT AUTO_INCREMENT UNIQUE, ADD name VARCHAR(20) DEFAULT (MONTHNAME(d)), \
                 ADD third DECIMAL(30, 20) DEFAULT (k / 3), ADD w INT DEFAULT (WEEK(d))";
    replicate(&fixture, &leader, &[plain]).await?;
    assert_same(&fixture, &["SELECT * FROM d.later"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn strings_of_a_latin1_session_keep_their_bytes() -> Result<()> {
    let (fixture, leader) = start(pairs::MYSQL_57_TO_80).await?;
    // The server reads the two UTF-8 bytes of each letter as two latin1 characters.
    let statements = [
        "CREATE TABLE t (id INT PRIMARY KEY)",
        "INSERT INTO t VALUES (1)",
        "SET NAMES latin1",
        "ALTER TABLE t ADD b VARBINARY(9) DEFAULT 'é', ADD i VARCHAR(9) DEFAULT _utf8mb4'é', ADD v VARCHAR(9) DEFAULT 'é'",
    ];
    replicate(&fixture, &leader, &statements).await?;
    assert_same(&fixture, &["SELECT HEX(b), HEX(i), HEX(v) FROM d.t"]).await
}

const FRACTIONS: [&str; 2] = [
    "CREATE TABLE t (id INT PRIMARY KEY, d DATETIME(1), tm TIME(3), v VARCHAR(30), last DATETIME(1))",
    "INSERT INTO t VALUES (1, '2025-12-31 23:59:59.9', '10:00:59.996', '2025-12-31 23:59:59.9', '2025-12-31 23:59:59.9')",
];
const SHORTEN: &str = "ALTER TABLE t MODIFY d DATETIME, MODIFY tm TIME(2), MODIFY v DATETIME, ADD n DATETIME DEFAULT '2025-12-31 23:59:59.9'";

#[tokio::test(flavor = "multi_thread")]
async fn mysql_truncates_fractional_seconds_as_mariadb_did() -> Result<()> {
    let (fixture, leader) = start(pairs::MARIADB_TO_80).await?;
    let empty = "ALTER TABLE t ADD e VARCHAR(3) DEFAULT '' COMMENT '', ADD m ENUM('', 'a') NOT NULL";
    let statements =
        [SHORTEN, "ALTER TABLE t MODIFY last DATE", "SET sql_mode = 'EMPTY_STRING_IS_NULL'", empty];
    replicate(&fixture, &leader, &[&FRACTIONS[..], &statements].concat()).await?;
    assert_eq!(fixture.target.rows("SELECT d FROM d.t").await?, ["'2025-12-31 23:59:59'"]);
    assert_same(&fixture, &["SELECT * FROM d.t"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_rounds_fractional_seconds_as_mysql_did() -> Result<()> {
    let (fixture, leader) = start(pairs::MYSQL_80_TO_MARIADB).await?;
    let now = [
        "SET timestamp = FLOOR(@@timestamp) + 0.9",
        "ALTER TABLE t ADD at DATETIME DEFAULT CURRENT_TIMESTAMP",
    ];
    replicate(&fixture, &leader, &[&FRACTIONS[..], &[SHORTEN], &now].concat()).await?;
    assert_same(&fixture, &["SELECT * FROM d.t"]).await?;
    // No mode makes MariaDB round to the next DATE.
    assert_ddl_rejected(&fixture, &leader, &["ALTER TABLE t MODIFY last DATE"], "column `last` of `d`.`t`")
        .await?;
    fixture.target.run(&["UPDATE d.t SET last = '2026-01-01'"]).await?;
    resume_and_catch_up(&fixture, &leader).await?;
    assert_same(&fixture, &["SELECT * FROM d.t"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_57_stops_only_where_it_would_round_up() -> Result<()> {
    let (fixture, leader) = start(pairs::MYSQL_80_TO_57).await?;
    let truncate = "SET sql_mode = 'TIME_TRUNCATE_FRACTIONAL'";
    let harmless = [
        truncate,
        "UPDATE t SET tm = '10:00:59.994'",
        "ALTER TABLE t MODIFY tm TIME(2), MODIFY last DATETIME(3)",
    ];
    replicate(&fixture, &leader, &[&FRACTIONS[..], &harmless].concat()).await?;
    assert_ddl_rejected(
        &fixture,
        &leader,
        &[truncate, "ALTER TABLE t MODIFY d DATETIME"],
        "the target would round them",
    )
    .await?;
    fixture.target.run(&["UPDATE d.t SET d = '2025-12-31 23:59:59'"]).await?;
    resume_and_catch_up(&fixture, &leader).await?;
    assert_same(&fixture, &["SELECT * FROM d.t"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn alter_ignore_deletes_the_rows_that_the_source_deleted() -> Result<()> {
    let (fixture, leader) = start(pairs::MARIADB_TO_MARIADB).await?;
    let statements = [
        "CREATE TABLE t (id INT PRIMARY KEY)",
        "INSERT INTO t VALUES (-1), (1), (100)",
        "ALTER IGNORE TABLE t ADD CHECK (id > 0)",
        "SET check_constraint_checks = 0",
        "ALTER IGNORE TABLE t ADD CHECK (id < 10)",
    ];
    replicate(&fixture, &leader, &statements).await?;
    assert_eq!(fixture.source.rows("SELECT id FROM d.t").await?, ["'1'", "'100'"]);
    assert_same(&fixture, &["SELECT id FROM d.t"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_that_depend_on_the_order_of_rows_stop_without_a_key() -> Result<()> {
    let (fixture, leader) = start(pairs::MARIADB_TO_MARIADB).await?;
    let unambiguous = [
        "CREATE TABLE u (a INT, b INT)",
        "INSERT INTO u VALUES (1, 1), (2, 2), (3, NULL), (4, NULL)",
        "ALTER IGNORE TABLE u ADD UNIQUE (b)",
        "ALTER TABLE u MODIFY a INT AUTO_INCREMENT UNIQUE",
        "CREATE TABLE t (a INT, b INT, c INT)",
        "INSERT INTO t VALUES (NULL, 1, 1), (NULL, 2, 1)",
    ];
    replicate(&fixture, &leader, &unambiguous).await?;
    assert_same(&fixture, &["SELECT * FROM d.u"]).await?;
    let ambiguous = [
        "ALTER TABLE t MODIFY a INT NULL AUTO_INCREMENT, ADD KEY (a)",
        "ALTER IGNORE TABLE t ADD UNIQUE (c)",
    ];
    for (id, sql) in (1..).zip(ambiguous) {
        let at = assert_ddl_rejected(&fixture, &leader, &[sql], "`d`.`t` has no key").await?;
        set_operator(&leader, binlog_operator(id, OperatorKind::OperatorReplace, &at, &[sql])).await?;
        wait_for_operator_consumed(&leader, id).await?;
        fixture.wait_caught_up().await?;
    }
    assert_eq!(fixture.target.rows("SELECT c FROM d.t").await?, ["'1'"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_default_character_set_is_that_of_the_source() -> Result<()> {
    for pair in [pairs::MYSQL_57_TO_84, pairs::MARIADB_TO_80] {
        let (fixture, leader) = start(pair).await?;
        let statements = [
            "CREATE DATABASE e COLLATE latin2_bin",
            "CREATE TABLE e.converted (c CHAR(1)) CHARSET ascii",
            "CREATE TABLE e.altered LIKE e.converted",
            "CREATE TABLE e.created (c CHAR(1)) CHARSET = DEFAULT",
            "ALTER TABLE e.converted CONVERT TO CHARACTER SET DEFAULT",
            "ALTER TABLE e.altered DEFAULT CHARSET = DEFAULT",
            "ALTER DATABASE e CHARACTER SET DEFAULT",
            "CREATE TABLE e.later (c CHAR(1))",
        ];
        replicate(&fixture, &leader, &statements).await?;
        assert_same(
            &fixture,
            &["SELECT TABLE_NAME, TABLE_COLLATION FROM information_schema.TABLES WHERE TABLE_SCHEMA = 'e'"],
        )
        .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebuild_accepts_old_dates_and_stops_before_it_truncates_text_differently() -> Result<()> {
    let (fixture, leader) = start(pairs::MYSQL_80_TO_57).await?;
    let statements = [
        "SET sql_mode = 'ALLOW_INVALID_DATES'",
        "CREATE TABLE t (id INT PRIMARY KEY, d DATE, short TEXT, wide TEXT)",
        "INSERT INTO t VALUES (1, '0000-00-00', 'a', REPEAT('a', 400)), (2, '2025-00-01', '', ''), (3, '2025-02-31', '', '')",
        "ALTER TABLE t MODIFY short TINYTEXT",
        "SET sql_mode = DEFAULT",
        "ALTER TABLE t ADD instant INT",
    ];
    replicate(&fixture, &leader, &statements).await?;
    let cut = ["SET sql_mode = 'ALLOW_INVALID_DATES'", "ALTER TABLE t MODIFY wide TINYTEXT"];
    assert_ddl_rejected(&fixture, &leader, &cut, "column `wide`").await?;
    fixture.target.run(&["UPDATE d.t SET wide = LEFT(wide, 255)"]).await?;
    resume_and_catch_up(&fixture, &leader).await?;
    assert_same(&fixture, &["SELECT * FROM d.t"]).await
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn ddl_runs_in_the_system_zone_from_mysql_57_to_80() -> Result<()> {
        system_zones_convert_alike(pairs::MYSQL_57_TO_80).await
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn ddl_runs_in_the_system_zone_from_mysql_80_to_mariadb() -> Result<()> {
        system_zones_convert_alike(pairs::MYSQL_80_TO_MARIADB).await
    }
}
