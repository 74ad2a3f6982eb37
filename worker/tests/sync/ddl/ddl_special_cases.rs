//! DDL that must not reach the target as it is written.
use anyhow::Result;
use dm_proto::worker::OperatorKind;
use dm_tests::{Pair, Server, StandIn, Switch, TARGET_USER, pairs};

use crate::{
    ddl::ddl_context::{assert_ddl_rejected, assert_same, replicate, start_replicating},
    harness::fixture::{WorkerFixture, assert_no_rows},
    repair::operators::{binlog_operator, set_operator, wait_for_operator_consumed},
};

const COLUMNS: &str = "SELECT TABLE_NAME, COLUMN_NAME, ORDINAL_POSITION, DATA_TYPE FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = 'd'";
const INDEXES: &str = "SELECT TABLE_NAME, INDEX_NAME, COLUMN_NAME, NON_UNIQUE FROM information_schema.STATISTICS WHERE TABLE_SCHEMA = 'd'";
const CONSTRAINTS: &str =
    "SELECT TABLE_NAME, CONSTRAINT_NAME FROM information_schema.TABLE_CONSTRAINTS WHERE TABLE_SCHEMA = 'd'";

async fn start_with_tidb_target() -> Result<(WorkerFixture, StandIn)> {
    let mut fixture = WorkerFixture::start(Server::MySql80, Server::MySql80, true).await?;
    fixture.target.run(&[&format!("GRANT PROCESS ON *.* TO {TARGET_USER}")]).await?;
    let tidb = StandIn::start(fixture.target.port(), &Switch::tidb_8()).await?;
    fixture.target_port = Some(tidb.port());
    Ok((fixture, tidb))
}

/// Returns the worker's metric of skipped DDL for this type of object.
async fn skipped_ddl_count(fixture: &WorkerFixture, object: &str) -> Result<Option<String>> {
    let text = fixture.metrics().await?;
    let label = format!("type=\"{object}\"");
    let line =
        text.lines().find(|l| l.starts_with("dm_syncer_skipped_object_ddl_total") && l.contains(&label));
    Ok(line.and_then(|line| line.rsplit(' ').next()).map(str::to_owned))
}

#[tokio::test(flavor = "multi_thread")]
async fn ddl_of_stored_objects_is_logged_and_counted() -> Result<()> {
    let mut fixture = WorkerFixture::start(Server::MySql57, Server::MariaDb, true).await?;
    fixture.set_rules("    block-allow-list: b\n", "block-allow-list:\n  b: {ignore-dbs: [other]}\n");
    let leader = start_replicating(&fixture).await?;
    let statements = [
        "CREATE TABLE t (id INT PRIMARY KEY)",
        "CREATE VIEW v AS SELECT 1 AS a",
        "CREATE TRIGGER tr BEFORE INSERT ON t FOR EACH ROW SET @a = 1",
        "CREATE PROCEDURE work() SELECT 'secret of the body'",
        "DROP PROCEDURE IF EXISTS d.work",
        "CREATE FUNCTION f() RETURNS INT DETERMINISTIC RETURN 1",
        "CREATE EVENT e ON SCHEDULE EVERY 1 DAY DISABLE DO SELECT 1",
        "CREATE DATABASE other",
        "CREATE VIEW other.excluded AS SELECT 1 AS a",
    ];
    replicate(&fixture, &leader, &statements).await?;
    for (object, count) in
        [("view", "1"), ("trigger", "1"), ("procedure", "2"), ("function", "1"), ("event", "1")]
    {
        assert_eq!(skipped_ddl_count(&fixture, object).await?.as_deref(), Some(count), "{object}");
    }
    let log = std::fs::read_to_string(fixture.log_path())?;
    assert!(
        log.lines().any(|line| line.contains("is not replicated") && line.contains("`d`.`work`")),
        "{log}"
    );
    assert!(!log.contains("secret of the body") && !log.contains("excluded`"), "{log}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn renamed_views_are_skipped_and_renamed_tables_are_not() -> Result<()> {
    let mut fixture = WorkerFixture::start(Server::MySql80, Server::MariaDb, true).await?;
    fixture.source.run(&["CREATE DATABASE old", "CREATE VIEW old.v AS SELECT 1 AS a"]).await?;
    fixture.load_first();
    let leader = start_replicating(&fixture).await?;
    let statements = [
        "RENAME TABLE old.v TO old.w",
        "CREATE VIEW v AS SELECT 1 AS a",
        "CREATE TABLE t (id INT PRIMARY KEY)",
        "INSERT INTO t VALUES (1)",
        "RENAME TABLE v TO swapped, t TO v, swapped TO t",
        "INSERT INTO v VALUES (2)",
        "RENAME TABLE t TO gone",
        "DROP VIEW gone",
    ];
    replicate(&fixture, &leader, &statements).await?;
    assert_same(&fixture, &["SELECT * FROM d.v", "SHOW TABLES FROM d"]).await?;
    assert_eq!(skipped_ddl_count(&fixture, "view").await?.as_deref(), Some("6"));
    Ok(())
}

async fn drop_database_keeps_hidden_objects((source, target): Pair, revoked: &str) -> Result<()> {
    let fixture = WorkerFixture::start(source, target, true).await?;
    fixture.target.run(&[&format!("REVOKE {revoked} ON `%`.* FROM {TARGET_USER}")]).await?;
    let leader = start_replicating(&fixture).await?;
    replicate(
        &fixture,
        &leader,
        &["CREATE TABLE t (id INT PRIMARY KEY)", "CREATE TABLE u (id INT PRIMARY KEY)"],
    )
    .await?;
    let (create, list) = match revoked {
        "EVENT" => (
            "CREATE EVENT d.work ON SCHEDULE EVERY 1 DAY DISABLE DO SELECT 1",
            "SELECT EVENT_NAME FROM information_schema.EVENTS",
        ),
        _ => (
            "CREATE PROCEDURE d.work() SELECT 1",
            "SELECT ROUTINE_NAME FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA = 'd'",
        ),
    };
    fixture.target.run(&[create]).await?;
    let again = [
        "DROP DATABASE d",
        "CREATE DATABASE d CHARACTER SET latin2",
        "CREATE TABLE d.t (v CHAR(1))",
        "INSERT INTO d.t VALUES ('a')",
    ];
    replicate(&fixture, &leader, &again).await?;
    assert_same(&fixture, &[COLUMNS, "SELECT CHARSET(v) FROM d.t"]).await?;
    assert_eq!(fixture.target.rows(list).await?, ["'work'"]);
    assert!(std::fs::read_to_string(fixture.log_path())?.contains("the database is kept on the target"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn drop_database_keeps_routines_that_the_account_cannot_see() -> Result<()> {
    drop_database_keeps_hidden_objects(pairs::MYSQL_57_TO_80, "EXECUTE").await
}

#[tokio::test(flavor = "multi_thread")]
async fn drop_database_keeps_events_that_the_account_cannot_see() -> Result<()> {
    drop_database_keeps_hidden_objects(pairs::MARIADB_TO_MARIADB, "EVENT").await?;
    drop_database_keeps_hidden_objects((Server::MySql57, Server::MySql57), "EVENT").await
}

/// MySQL 5.7 logs a zero default for `at`, in a session whose sql_mode forbids one.
#[tokio::test(flavor = "multi_thread")]
async fn create_table_select_of_mysql_57_is_accepted() -> Result<()> {
    let fixture = WorkerFixture::start(Server::MySql57, Server::MySql80, false).await?;
    let leader = start_replicating(&fixture).await?;
    replicate(&fixture, &leader, &["CREATE TABLE t AS SELECT 1 AS id, NOW() AS at, CURDATE() AS today"])
        .await?;
    assert_same(&fixture, &["SELECT * FROM d.t"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_read_only_option_of_a_database_stays_on_the_source() -> Result<()> {
    let fixture = WorkerFixture::start(Server::MySql80, Server::MySql84, true).await?;
    let leader = start_replicating(&fixture).await?;
    let options = "SELECT OPTIONS FROM information_schema.SCHEMATA_EXTENSIONS WHERE SCHEMA_NAME = 'd'";
    replicate(&fixture, &leader, &["ALTER DATABASE d READ ONLY = 1"]).await?;
    assert_eq!(fixture.target.rows(options).await?, ["''"]);
    replicate(
        &fixture,
        &leader,
        &["ALTER DATABASE READ ONLY DEFAULT", "ALTER DATABASE READ ONLY 1 COLLATE latin1_bin"],
    )
    .await?;
    assert_eq!(fixture.target.rows(options).await?, ["''"]);
    assert_same(
        &fixture,
        &["SELECT DEFAULT_COLLATION_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME = 'd'"],
    )
    .await
}

async fn conditional_clauses((source, target): Pair) -> Result<()> {
    let fixture = WorkerFixture::start(source, target, true).await?;
    let leader = start_replicating(&fixture).await?;
    let statements = [
        "CREATE TABLE parent (id INT PRIMARY KEY)",
        "CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT, c INT)",
        "INSERT INTO t VALUES (1, NULL, 3, 4)",
        "ALTER TABLE t ADD COLUMN IF NOT EXISTS a BIGINT",
        "ALTER TABLE t WAIT 5 ADD COLUMN IF NOT EXISTS e INT DEFAULT 5, ADD IF NOT EXISTS e BIGINT, DROP IF EXISTS missing",
        "ALTER ONLINE TABLE t ADD IF NOT EXISTS (a INT, f INT), MODIFY IF EXISTS missing INT",
        // Conditions refer to the table before the statement, so `b` is not added again.
        "ALTER TABLE t DROP COLUMN IF EXISTS b, ADD IF NOT EXISTS b INT, CHANGE IF EXISTS c c2 BIGINT",
        "INSERT INTO t (id, c2) VALUES (2, 7)",
        "ALTER TABLE t ADD KEY IF NOT EXISTS (e), ADD UNIQUE KEY IF NOT EXISTS u (c2), ADD PRIMARY KEY IF NOT EXISTS (id)",
        "ALTER TABLE t ADD INDEX IF NOT EXISTS (e), DROP KEY IF EXISTS missing, DROP CONSTRAINT IF EXISTS u",
        "ALTER TABLE t ADD FOREIGN KEY IF NOT EXISTS fk (a) REFERENCES parent (id)",
        "ALTER TABLE t ADD CONSTRAINT fk FOREIGN KEY IF NOT EXISTS (a) REFERENCES parent (id)",
        "ALTER TABLE t DROP FOREIGN KEY IF EXISTS fk, DROP FOREIGN KEY IF EXISTS missing",
        "CREATE INDEX IF NOT EXISTS i ON t (f)",
        "CREATE INDEX IF NOT EXISTS i ON t (e)",
        "CREATE OR REPLACE UNIQUE INDEX i ON t (f, c2)",
        "DROP INDEX IF EXISTS e ON t",
        "DROP INDEX IF EXISTS missing ON t",
        "ALTER TABLE IF EXISTS missing ADD a INT",
        "ALTER TABLE IF EXISTS t ADD g INT",
        "RENAME TABLE IF EXISTS parent TO p1, missing TO p3, p1 TO p2",
        "CREATE TABLE r (id INT PRIMARY KEY)",
        "INSERT INTO r VALUES (1)",
        "CREATE OR REPLACE TABLE r (id BIGINT PRIMARY KEY) PARTITION BY RANGE (id) \
         (PARTITION p0 VALUES LESS THAN (10), PARTITION p1 VALUES LESS THAN (20))",
        "ALTER TABLE r ADD PARTITION IF NOT EXISTS (PARTITION p1 VALUES LESS THAN (25))",
        "ALTER TABLE r ADD PARTITION IF NOT EXISTS (PARTITION p2 VALUES LESS THAN (30))",
        "INSERT INTO r VALUES (2), (12), (22)",
        "ALTER TABLE r DROP PARTITION IF EXISTS missing, p1",
        "ALTER IGNORE TABLE r ADD v INT",
        "CREATE DATABASE e",
        "CREATE TABLE e.t (id INT PRIMARY KEY)",
        "CREATE OR REPLACE DATABASE e",
    ];
    replicate(&fixture, &leader, &statements).await?;
    assert_same(&fixture, &[COLUMNS, INDEXES, CONSTRAINTS, "SELECT * FROM d.t", "SELECT * FROM d.r"]).await?;
    assert_no_rows(&fixture, "SHOW TABLES FROM e", "SHOW TABLES FROM e").await
}

#[tokio::test(flavor = "multi_thread")]
async fn conditional_clauses_of_mariadb_work_on_mysql() -> Result<()> {
    conditional_clauses(pairs::MARIADB_TO_80).await
}

#[tokio::test(flavor = "multi_thread")]
async fn conditional_clauses_of_mariadb_work_on_mariadb() -> Result<()> {
    conditional_clauses(pairs::MARIADB_TO_MARIADB).await
}

async fn constraints_are_dropped(fixture: &WorkerFixture) -> Result<()> {
    let leader = start_replicating(fixture).await?;
    let statements = [
        "CREATE TABLE parent (id INT PRIMARY KEY)",
        "CREATE TABLE t (id INT PRIMARY KEY, a INT, p INT, CONSTRAINT u UNIQUE (a), CONSTRAINT c1 CHECK (a > 0), \
         CONSTRAINT c2 CHECK (a < 9), CONSTRAINT fk FOREIGN KEY (p) REFERENCES parent (id))",
        "ALTER TABLE t DROP CONSTRAINT u",
        "ALTER TABLE t DROP CONSTRAINT fk, DROP CONSTRAINT c1",
        "ALTER TABLE t DROP CHECK c2",
        "INSERT INTO t VALUES (1, 10, 5), (2, 10, 5)",
    ];
    replicate(fixture, &leader, &statements).await?;
    assert_same(fixture, &[CONSTRAINTS, "SELECT * FROM d.t"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn drop_constraint_works_on_tidb() -> Result<()> {
    let (fixture, _tidb) = start_with_tidb_target().await?;
    constraints_are_dropped(&fixture).await
}

#[tokio::test(flavor = "multi_thread")]
async fn drop_constraint_works_on_mysql_57_and_mariadb() -> Result<()> {
    for target in [Server::MySql57, Server::MariaDb] {
        constraints_are_dropped(&WorkerFixture::start(Server::MySql80, target, true).await?).await?;
    }
    Ok(())
}

/// Truncates a partition of one table per method: those of `alike` are replicated, and each of `different` stops the task.
async fn truncate_partitions(fixture: &WorkerFixture, alike: &[&str], different: &[&str]) -> Result<()> {
    let leader = start_replicating(fixture).await?;
    for (number, method) in (1..).zip(alike.iter().chain(different)) {
        let create = format!(
            "CREATE TABLE t{number} (id INT, d DATE, s VARCHAR(9)) PARTITION BY {method} PARTITIONS 3"
        );
        let values: Vec<String> = (1..=12).map(|n| format!("({n}, '2025-01-{n}', 's{n}')")).collect();
        let insert = format!("INSERT INTO t{number} VALUES {}", values.join(", "));
        let truncate = format!("ALTER TABLE t{number} TRUNCATE PARTITION p1");
        let all = format!("SELECT * FROM d.t{number}");
        if alike.contains(method) {
            replicate(fixture, &leader, &[&create, &insert, &truncate]).await?;
            assert!(fixture.source.rows(&all).await?.len() < values.len(), "{method}");
            assert_same(fixture, &[&all]).await?;
        } else {
            // An empty table has no rows to lose.
            replicate(fixture, &leader, &[&create, &truncate, &insert]).await?;
            let at = assert_ddl_rejected(
                fixture,
                &leader,
                &[&truncate],
                &format!("the partitions of `d`.`t{number}`"),
            )
            .await?;
            assert_eq!(fixture.target.rows(&all).await?.len(), values.len(), "{method}");
            set_operator(&leader, binlog_operator(number, OperatorKind::OperatorSkip, &at, &[])).await?;
            wait_for_operator_consumed(&leader, number).await?;
            replicate(fixture, &leader, &[&truncate.replace("p1", "ALL")]).await?;
            assert_no_rows(fixture, &all, &all).await?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn truncate_partition_stops_where_tidb_hashes_differently() -> Result<()> {
    let (fixture, _tidb) = start_with_tidb_target().await?;
    truncate_partitions(&fixture, &["HASH (id)"], &["KEY (id)", "LINEAR HASH (id)"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn truncate_partition_stops_where_mariadb_hashes_differently() -> Result<()> {
    let fixture = WorkerFixture::start(Server::MySql57, Server::MariaDb, true).await?;
    truncate_partitions(&fixture, &["KEY (id)", "KEY (s)", "LINEAR HASH (id)"], &["KEY (d)"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn drop_partition_stops_where_strings_sort_differently() -> Result<()> {
    let fixture = WorkerFixture::start(Server::MySql80, Server::MySql57, true).await?;
    let leader = start_replicating(&fixture).await?;
    let statements = [
        "CREATE TABLE t (s VARCHAR(9) COLLATE utf8mb4_0900_ai_ci) PARTITION BY RANGE COLUMNS (s) (PARTITION p0 VALUES \
         LESS THAN ('b'), PARTITION p1 VALUES LESS THAN ('m'), PARTITION p2 VALUES LESS THAN (MAXVALUE))",
        "INSERT INTO t VALUES ('2025-01'), ('A'), ('c'), ('X')",
        "ALTER TABLE t DROP PARTITION p0",
    ];
    replicate(&fixture, &leader, &statements).await?;
    assert_same(&fixture, &["SELECT * FROM d.t"]).await?;
    assert_ddl_rejected(
        &fixture,
        &leader,
        &["INSERT INTO t VALUES ('~')", "ALTER TABLE t DROP PARTITION p1"],
        "another collation",
    )
    .await
    .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn myisam_tables_get_no_foreign_keys_and_are_not_numbered() -> Result<()> {
    let fixture = WorkerFixture::start(Server::MySql57, Server::MariaDb, true).await?;
    let leader = start_replicating(&fixture).await?;
    let statements = [
        "CREATE TABLE parent (id INT PRIMARY KEY)",
        "CREATE TABLE named (id INT PRIMARY KEY, p INT, CONSTRAINT fk FOREIGN KEY (p) REFERENCES parent (id) ON DELETE CASCADE, \
         FOREIGN KEY (id) REFERENCES parent (id)) ENGINE=MyISAM",
        "SET default_storage_engine = MyISAM",
        "CREATE TABLE t (k INT NOT NULL UNIQUE, p INT, q INT, FOREIGN KEY (p) REFERENCES parent (id) ON DELETE SET NULL)",
        "ALTER TABLE t ADD FOREIGN KEY (k) REFERENCES parent (id), ADD FOREIGN KEY (q) REFERENCES parent (id)",
        "INSERT INTO parent VALUES (1)",
        "INSERT INTO t VALUES (2, 1, 1), (1, 1, 1)",
        "DELETE FROM parent",
    ];
    replicate(&fixture, &leader, &statements).await?;
    assert_same(&fixture, &[INDEXES, CONSTRAINTS, "SELECT * FROM d.t"]).await?;
    assert_ddl_rejected(
        &fixture,
        &leader,
        &["ALTER TABLE t ADD id INT AUTO_INCREMENT PRIMARY KEY"],
        "is not InnoDB",
    )
    .await
    .map(drop)
}
