//! Effects of statements that are not visible in their text. The task starts after the statements have run,
//! so the source's current definitions are newer than the rows.
use std::time::Duration;

use anyhow::{Context, Result};
use dm_proto::worker::MetaStage;
use dm_tests::{Database, DatabaseOptions, Flavor, Pair, pairs};
use mysql_async::prelude::Queryable;

use crate::harness::fixture::{WorkerFixture, assert_same_rows, run_pre_check};

/// Runs the statements in one session, so that session settings persist.
async fn run_in_session(database: &Database, statements: &[&str]) -> Result<()> {
    let mut conn = database.conn().await?;
    for sql in statements {
        conn.query_drop(*sql).await.with_context(|| (*sql).to_owned())?;
    }
    Ok(conn.disconnect().await?)
}

const COMMON_STATEMENTS: &[&str] = &[
    "SET sql_mode = ''",
    "CREATE DATABASE made CHARACTER SET utf8mb4",
    "USE made",
    // The server promotes a string column that outgrows its type.
    "CREATE TABLE grown (id INT PRIMARY KEY, c VARCHAR(20000), d TEXT, e TINYTEXT) CHARSET latin1",
    "INSERT INTO grown VALUES (1, 'caf\u{e9}', '\u{fc}', 'x')",
    "ALTER TABLE grown CONVERT TO CHARACTER SET utf8mb4",
    "INSERT INTO grown VALUES (2, REPEAT('\u{1f600}', 17000), '\u{1f600}', REPEAT('\u{1f600}', 200))",
    "CREATE TABLE wide (id INT PRIMARY KEY, c VARCHAR(64000), b VARBINARY(70000))",
    "INSERT INTO wide VALUES (1, REPEAT('\u{e9}', 60000), REPEAT(x'FF00', 35000))",
    "UPDATE wide SET c = '\u{1f600}'",
    "ALTER TABLE wide MODIFY c VARCHAR(100)",
    "INSERT INTO wide VALUES (2, 'z', 'z')",
    // In a binary database, text types become binary types.
    "CREATE DATABASE bytes CHARACTER SET binary",
    "CREATE TABLE bytes.t (id INT PRIMARY KEY, a VARCHAR(10), b TEXT, c CHAR(3), d ENUM('a','b'), UNIQUE KEY (c))",
    "INSERT INTO bytes.t VALUES (1, x'FF00FE', x'C328', 'a', 2), (2, 'b', NULL, x'620000', 1), (3, '', '', 'c', 'b')",
    "UPDATE bytes.t SET a = x'80' WHERE c = x'610000'",
    "DELETE FROM bytes.t WHERE c = x'630000'",
    "CREATE TABLE bytes.keyless (c CHAR(4), v INT)",
    "INSERT INTO bytes.keyless VALUES ('a', 1), ('b', 2)",
    "UPDATE bytes.keyless SET v = 3 WHERE v = 1",
    "ALTER TABLE bytes.t ADD n VARCHAR(9) CHARACTER SET utf8mb4, ADD m CHAR(2)",
    "INSERT INTO bytes.t VALUES (4, 'x', 'y', 'z', 1, '\u{1f600}', x'FF')",
    "CREATE TABLE numbers (a BIGINT AUTO_INCREMENT NULL UNIQUE, b INT)",
    "INSERT INTO numbers (b) VALUES (1), (2)",
    // A foreign key is recreated with more columns.
    "CREATE TABLE parent (a INT PRIMARY KEY, b INT NOT NULL, UNIQUE KEY (a, b))",
    "CREATE TABLE child (id INT PRIMARY KEY, a INT, b INT, CONSTRAINT f FOREIGN KEY (a) REFERENCES parent (a))",
    "INSERT INTO parent VALUES (1, 2)",
    "INSERT INTO child VALUES (1, 1, 2)",
    "ALTER TABLE child DROP FOREIGN KEY f",
    "ALTER TABLE child ADD CONSTRAINT f FOREIGN KEY (a, b) REFERENCES parent (a, b)",
    "INSERT INTO child VALUES (2, 1, 2)",
];

const MYSQL_STATEMENTS: &[&str] = &[
    "USE made",
    "SET sql_generate_invisible_primary_key = ON",
    "CREATE TABLE unseen (a INT, b INT)",
    "INSERT INTO unseen VALUES (1, 2)",
    "ALTER TABLE unseen ADD c INT FIRST",
    "INSERT INTO unseen VALUES (30, 10, 20)",
    "ALTER TABLE unseen MODIFY b BIGINT FIRST, ADD d INT FIRST",
    "INSERT INTO unseen VALUES (400, 200, 300, 100)",
    "UPDATE unseen SET a = 11 WHERE a = 10",
    "SET sql_generate_invisible_primary_key = OFF",
    "CREATE TABLE serial (a SERIAL NULL, b INT)",
    "INSERT INTO serial (b) VALUES (1), (2)",
];

/// Returns the names, types and positions of all columns.
async fn column_definitions(database: &Database) -> Result<Vec<String>> {
    let sql = "SELECT TABLE_NAME, ORDINAL_POSITION, COLUMN_NAME, COLUMN_TYPE, IS_NULLABLE, CHARACTER_SET_NAME \
               FROM information_schema.COLUMNS WHERE TABLE_SCHEMA IN ('made', 'bytes')";
    database.rows(sql).await
}

async fn assert_implicit_effects_replicate((source, target): Pair) -> Result<()> {
    let fixture = WorkerFixture::start(source, target, true).await?;
    let (source, target) = (source.flavor(), target.flavor());
    run_in_session(&fixture.source, COMMON_STATEMENTS).await?;
    if source == Flavor::MySql {
        run_in_session(&fixture.source, MYSQL_STATEMENTS).await?;
    }
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.wait_caught_up().await?;
    let diff = fixture.compare(&["made", "bytes"]).await?;
    assert!(diff.is_equal() && diff.tables_compared >= 7, "{diff}");
    if source == target {
        assert_eq!(column_definitions(&fixture.source).await?, column_definitions(&fixture.target).await?);
    } else if source == Flavor::MySql {
        let order = "SELECT ORDINAL_POSITION, COLUMN_NAME FROM information_schema.COLUMNS WHERE TABLE_NAME = 'unseen'";
        assert_same_rows(&fixture, order, order).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn implicit_results_of_ddl_from_mysql_80_to_84() -> Result<()> {
    assert_implicit_effects_replicate(pairs::MYSQL_80_TO_84).await
}

#[tokio::test(flavor = "multi_thread")]
async fn implicit_results_of_ddl_from_mariadb_to_mariadb() -> Result<()> {
    assert_implicit_effects_replicate(pairs::MARIADB_TO_MARIADB).await
}

/// The load explicitly creates the indexes that the source generated for foreign keys, so the target does not
/// replace them automatically.
#[tokio::test(flavor = "multi_thread")]
async fn a_loaded_foreign_key_is_recreated_with_more_columns() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    run_in_session(&fixture.source, COMMON_STATEMENTS.get(..3).unwrap()).await?;
    run_in_session(
        &fixture.source,
        &[
            "CREATE TABLE made.parent (a INT PRIMARY KEY, b INT NOT NULL, UNIQUE KEY (a, b))",
            "CREATE TABLE made.child (id INT PRIMARY KEY, a INT, b INT, CONSTRAINT f FOREIGN KEY (a) REFERENCES parent (a))",
            "INSERT INTO made.parent VALUES (1, 2)",
            "INSERT INTO made.child VALUES (1, 1, 2)",
            "CREATE TABLE made.numbers (a BIGINT AUTO_INCREMENT NULL UNIQUE, b INT)",
            "INSERT INTO made.numbers (b) VALUES (1), (2)",
        ],
    )
    .await?;
    fixture.load_first();
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    run_in_session(
        &fixture.source,
        &[
            "ALTER TABLE made.child DROP FOREIGN KEY f",
            "ALTER TABLE made.child ADD CONSTRAINT f FOREIGN KEY (a, b) REFERENCES made.parent (a, b) ON DELETE CASCADE",
            "INSERT INTO made.child VALUES (2, 1, 2)",
            "INSERT INTO made.numbers (b) VALUES (3)",
        ],
    )
    .await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM made.child", "SELECT * FROM made.child").await?;
    assert_same_rows(&fixture, "SELECT * FROM made.numbers", "SELECT * FROM made.numbers").await?;
    assert_same_rows(&fixture, "SHOW CREATE TABLE made.child", "SHOW CREATE TABLE made.child").await?;
    assert_eq!(column_definitions(&fixture.source).await?, column_definitions(&fixture.target).await?);
    Ok(())
}

/// Types, names and settings that only sessions of MariaDB have.
#[tokio::test(flavor = "multi_thread")]
async fn mariadb_session_syntax_is_replicated() -> Result<()> {
    for target in Flavor::ALL {
        let fixture = WorkerFixture::start(Flavor::MariaDb, target, true).await?;
        run_in_session(
            &fixture.source,
            &[
                "CREATE DATABASE made CHARACTER SET utf8mb4",
                "USE made",
                "SET sql_mode = 'ORACLE'",
                "CREATE TABLE ora (id NUMBER(9) PRIMARY KEY, \"on\" DATE, v VARCHAR2(10), c CLOB, n NUMBER, r RAW(4), b BLOB)",
                "INSERT INTO ora VALUES (1, '2020-01-02 03:04:05', 'v', 'c', 1.5, x'FF00', x'FE')",
                "ALTER TABLE ora ADD d DATE, MODIFY v VARCHAR2(20)",
                "INSERT INTO ora VALUES (2, '2021-01-02 03:04:05', 'w', 'c', 2.5, NULL, NULL, '2022-01-02 03:04:05')",
                "SET sql_mode = ''",
                "SET old_mode = ''",
                "CREATE TABLE utf (id INT PRIMARY KEY, a VARCHAR(9), t TEXT) CHARSET utf8",
                "INSERT INTO utf VALUES (1, '\u{1f600}', '\u{1f600}')",
                "SET old_mode = 'UTF8_IS_UTF8MB3'",
                "CREATE TABLE utf3 (id INT PRIMARY KEY, a VARCHAR(9) CHARACTER SET utf8)",
                "INSERT INTO utf3 VALUES (1, '\u{e9}')",
                "CREATE TABLE .dot (id INT PRIMARY KEY, .a INT, dot.b INT AS (dot.a + 1))",
                "ALTER TABLE .`dot` ADD c INT",
                "ALTER TABLE dot CHANGE dot.c dot.d BIGINT, ADD .e INT",
            ],
        )
        .await?;
        let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
        run_in_session(&fixture.source, &["INSERT INTO made.dot (id, d) VALUES (1, 5000000000)"]).await?;
        fixture.wait_caught_up().await?;
        let diff = fixture.compare(&["made"]).await?;
        assert!(diff.is_equal() && diff.tables_compared == 4, "{target:?}: {diff}");
        let charsets = "SELECT TABLE_NAME, COLUMN_NAME, CHARACTER_SET_NAME FROM information_schema.COLUMNS \
                        WHERE TABLE_SCHEMA = 'made' AND TABLE_NAME LIKE 'utf%'";
        assert_same_rows(&fixture, charsets, charsets).await?;
    }
    Ok(())
}

/// The source session disabled CHECK constraints. Both the load and the sync write the violating rows.
#[tokio::test(flavor = "multi_thread")]
async fn rows_that_violate_a_check_reach_a_mariadb_target() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    let breaking = [
        "SET check_constraint_checks = 0",
        "INSERT INTO made.c VALUES (2, -1)",
        "UPDATE made.c SET v = -v WHERE v = 1",
    ];
    run_in_session(
        &fixture.source,
        &[
            "CREATE DATABASE made",
            "CREATE TABLE made.c (id INT PRIMARY KEY, v INT CHECK (v > 0))",
            "INSERT INTO made.c VALUES (1, 1)",
        ],
    )
    .await?;
    run_in_session(&fixture.source, &breaking).await?;
    fixture.load_first();
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    run_in_session(
        &fixture.source,
        &[
            "SET check_constraint_checks = 0",
            "INSERT INTO made.c VALUES (3, -3)",
            "UPDATE made.c SET v = -4 WHERE id = 1",
            "ALTER TABLE made.c ADD CONSTRAINT later CHECK (id > 2)",
        ],
    )
    .await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM made.c", "SELECT * FROM made.c").await?;
    assert_same_rows(&fixture, "SHOW CREATE TABLE made.c", "SHOW CREATE TABLE made.c").await
}

/// A target that always enforces CHECK constraints pauses the task, and the workaround fixes the error.
#[tokio::test(flavor = "multi_thread")]
async fn rows_that_violate_a_check_are_rejected_by_a_mysql_target() -> Result<()> {
    let fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MySql, true).await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    run_in_session(
        &fixture.source,
        &[
            "CREATE DATABASE made",
            "CREATE TABLE made.c (id INT PRIMARY KEY, v INT, CONSTRAINT positive CHECK (v > 0))",
            "SET check_constraint_checks = 0",
            "INSERT INTO made.c VALUES (1, -1)",
        ],
    )
    .await?;
    let seen = leader
        .wait_for_subtask("the row is rejected", Duration::from_secs(60), |s| !s.errors.is_empty())
        .await?;
    let advice = &seen.errors[0].workaround;
    let (_, select) = advice.split_once('`').context("no query")?;
    let (select, rest) = select.split_once("`, and alter").with_context(|| advice.clone())?;
    assert_eq!(fixture.target.rows(select).await?, ["'made', 'c'"]);
    let (_, alter) = rest.split_once("with `").with_context(|| advice.clone())?;
    let (alter, _) = alter.split_once("`. Then").with_context(|| advice.clone())?;
    run_in_session(&fixture.target, &[&format!("ALTER TABLE made.c {alter}")]).await?;
    fixture.resume(&leader).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM made.c", "SELECT * FROM made.c").await
}

/// Sequences, and columns that take their values from them.
#[tokio::test(flavor = "multi_thread")]
async fn sequences_continue_on_a_mariadb_target() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
    fixture.set_rules(
        "    route-rules: [move]\n",
        "routes:\n  move:\n    schema-pattern: made\n    target-schema: moved\n",
    );
    run_in_session(
        &fixture.source,
        &[
            "CREATE DATABASE made",
            "USE made",
            "CREATE SEQUENCE before_load START WITH 100 INCREMENT BY 10 CACHE 2",
            "DO NEXTVAL(before_load), NEXTVAL(before_load), NEXTVAL(before_load)",
            "CREATE TABLE t (id BIGINT PRIMARY KEY DEFAULT NEXTVAL(before_load), v INT)",
            "INSERT INTO t (v) VALUES (1), (2)",
        ],
    )
    .await?;
    fixture.load_first();
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    run_in_session(
        &fixture.source,
        &[
            "USE made",
            "INSERT INTO t (v) VALUES (3), (4), (5), (6), (7)",
            "CREATE SEQUENCE later NOCACHE",
            "CREATE TABLE u (id BIGINT PRIMARY KEY DEFAULT (NEXT VALUE FOR later))",
            "INSERT INTO u VALUES (DEFAULT), (DEFAULT), (DEFAULT)",
            "ALTER SEQUENCE later MAXVALUE 1000",
            "DO NEXTVAL(later)",
            "CREATE SEQUENCE old",
            "RENAME TABLE old TO renamed",
            "DO NEXTVAL(renamed)",
            "CREATE SEQUENCE gone",
            "DO NEXTVAL(gone)",
            "DROP SEQUENCE gone",
        ],
    )
    .await?;
    fixture.wait_caught_up().await?;
    for table in ["t", "u", "before_load", "later", "renamed"] {
        let (source, target) =
            (format!("SELECT * FROM made.{table}"), format!("SELECT * FROM moved.{table}"));
        assert_same_rows(&fixture, &source, &target).await?;
    }
    // After the cutover, the target's sequences return unused values.
    fixture
        .target
        .run(&["INSERT INTO moved.t (v) VALUES (8)", "INSERT INTO moved.u VALUES (DEFAULT)"])
        .await?;
    let left = fixture.target.rows("SHOW FULL TABLES FROM moved WHERE Table_type = 'SEQUENCE'").await?;
    assert_eq!(left.len(), 3, "{left:?}");
    Ok(())
}

/// The pre-check rejects a target that does not support sequences, and its advice fixes the failure.
#[tokio::test(flavor = "multi_thread")]
async fn sequences_are_rejected_before_a_load_to_mysql() -> Result<()> {
    let mut fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MySql, true).await?;
    run_in_session(
        &fixture.source,
        &[
            "CREATE DATABASE made",
            "CREATE SEQUENCE made.s",
            "CREATE TABLE made.t (id BIGINT PRIMARY KEY DEFAULT NEXTVAL(made.s), v INT)",
            "INSERT INTO made.t (v) VALUES (1), (2)",
        ],
    )
    .await?;
    fixture.load_first();
    let item = |answer: dm_proto::worker::CheckResponse| {
        answer.items.into_iter().find(|i| i.name == "sequences").unwrap()
    };
    let refused = item(run_pre_check(&fixture).await?);
    assert_eq!(refused.state, "failure", "{refused:?}");
    assert!(refused.message.contains("`made`.`s`") && refused.message.contains("`made`.`t`"), "{refused:?}");
    fixture
        .target
        .run(&["CREATE DATABASE made", "CREATE TABLE made.t (id BIGINT PRIMARY KEY, v INT)"])
        .await?;
    fixture.set_rules(
        "    block-allow-list: some\n",
        "block-allow-list:\n  some:\n    do-dbs: [made, marker]\n    ignore-tables:\n      - {db-name: made, tbl-name: s}\n",
    );
    assert_eq!(item(run_pre_check(&fixture).await?).state, "success");
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    run_in_session(&fixture.source, &["INSERT INTO made.t (v) VALUES (3)", "DO NEXTVAL(made.s)"]).await?;
    fixture.wait_caught_up().await?;
    assert_same_rows(&fixture, "SELECT * FROM made.t", "SELECT * FROM made.t").await
}

/// Covers every form of default value, with row images that omit the columns.
#[tokio::test(flavor = "multi_thread")]
async fn binary_defaults_arrive_with_minimal_row_images() -> Result<()> {
    for source in Flavor::ALL {
        let options = DatabaseOptions::default().line("binlog-row-image=MINIMAL");
        let fixture = WorkerFixture::start_with(source, options, Flavor::MariaDb).await?;
        let create = "CREATE TABLE made.d (id INT PRIMARY KEY, a BINARY(3) DEFAULT 0x41, b BINARY(3) DEFAULT 'b', c VARBINARY(3) DEFAULT x'4300', \
                      d VARCHAR(9) DEFAULT _latin1 0xE9, e VARCHAR(9) DEFAULT _latin1'e', f VARCHAR(9) DEFAULT '\u{1f600}', g BOOL DEFAULT TRUE, \
                      h VARCHAR(9) CHARACTER SET latin1 DEFAULT '\u{fc}', i BIT(8) DEFAULT b'101', j INT DEFAULT 0x41, \
                      k CHAR(3) CHARACTER SET ucs2 DEFAULT 'k')";
        run_in_session(&fixture.source, &["CREATE DATABASE made CHARACTER SET utf8mb4", create]).await?;
        run_in_session(&fixture.source, &["INSERT INTO made.d (id) VALUES (1), (2)"]).await?;
        let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
        fixture.wait_caught_up().await?;
        let forget =
            "ALTER TABLE made.d ALTER a DROP DEFAULT, ALTER b SET DEFAULT 'x', ALTER f SET DEFAULT 'x'";
        fixture.target.run(&[forget]).await?;
        run_in_session(
            &fixture.source,
            &["INSERT INTO made.d (id) VALUES (3)", "UPDATE made.d SET b = 'c' WHERE id = 1"],
        )
        .await?;
        fixture.wait_caught_up().await?;
        let diff = fixture.compare(&["made"]).await?;
        assert!(diff.is_equal(), "{source:?}: {diff}");
    }
    Ok(())
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn implicit_results_of_ddl_from_mysql_80_to_mariadb() -> Result<()> {
        assert_implicit_effects_replicate(pairs::MYSQL_80_TO_MARIADB).await
    }
}
