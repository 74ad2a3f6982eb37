//! Tests of the rewritten text.

use super::{assert_items, rule, table};
use crate::{
    SqlMode, TableModel,
    ddl::{self, DdlStatement},
    reshape::{ReshapeError, Strictness, TableRule, wider_target_columns},
};

const GENERAL: &str = "CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci";

fn statement(sql: &str) -> DdlStatement {
    ddl::parse(sql, SqlMode::default(), "d").unwrap().remove(0)
}

/// Describes the result of a rewrite without backticks, and an ALTER TABLE only by its clauses.
fn outcome(result: Result<Option<DdlStatement>, ReshapeError>) -> String {
    match result {
        Ok(Some(rewritten)) => rewritten.canonical().replace('`', "").replace("ALTER TABLE d.t ", ""),
        Ok(None) => "nothing".to_owned(),
        Err(ReshapeError::Unproven(_)) => "unproven".to_owned(),
        Err(ReshapeError::ForbiddenChange(_)) => "forbidden".to_owned(),
        Err(error) => panic!("{error}"),
    }
}

/// Checks the outcome of each statement, or of each list of clauses. `~` abbreviates the converted character set.
#[track_caller]
fn assert_outcomes(rule: &TableRule, before: &TableModel, cases: &[(&str, &str)]) {
    let mut wrong = Vec::new();
    for (sql, expected) in cases {
        let is_complete =
            ["CREATE", "DROP INDEX k ON", "ALTER DATABASE"].iter().any(|start| sql.starts_with(start));
        let sql = if is_complete { (*sql).to_owned() } else { format!("ALTER TABLE t {sql}") };

        let found =
            outcome(rule.rewrite_statement(&statement(&sql), Some(before), None, Strictness::Unknown));
        if found != expected.replace('~', GENERAL) {
            wrong.push(format!("{sql}\n    {found}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_printed_definition_keeps_its_layout() {
    let create = "CREATE TABLE `t` (
  `id` int(11) NOT NULL AUTO_INCREMENT COMMENT 'int',
  `card` char(16) DEFAULT '4111',
  `body` text,
  `token` varchar(20) CHARACTER SET ascii COLLATE ascii_bin NOT NULL,
  `raw` varbinary(9) DEFAULT NULL,
  PRIMARY KEY (`id`),
  KEY `by_card` (`token`,`card`),
  KEY `hidden` (`raw`) /*!80000 INVISIBLE */
) ENGINE=InnoDB DEFAULT CHARSET=latin1 COMMENT='CHARSET=latin1'";
    let expected = "CREATE TABLE `t` (
  `id` BIGINT NOT NULL AUTO_INCREMENT COMMENT 'int',
  `body` MEDIUMTEXT,
  `token` varchar(20) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL,
  `raw` varbinary(9) DEFAULT NULL,
  PRIMARY KEY (`id`),
  KEY `hidden` (`raw`) /*!80000 INVISIBLE */,
  KEY `token` (`token`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci COMMENT='CHARSET=latin1'";

    let all = rule("utf8mb4; MODIFY id BIGINT NOT NULL AUTO_INCREMENT; -card; ADD INDEX (token)");
    assert_eq!(all.rewrite_definition(create).unwrap(), expected);
    assert_eq!(TableRule::default().rewrite_definition(create).unwrap(), create);
    assert!(matches!(rule("-id").rewrite_definition(create), Err(ReshapeError::ForbiddenChange(_))));
    assert_eq!(
        all.rewrite_definition(
            "CREATE DATABASE `d` /*!40100 DEFAULT CHARACTER SET latin1 COLLATE latin1_bin */"
        )
        .unwrap(),
        "CREATE DATABASE `d` /*!40100 DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin */"
    );
}

#[test]
fn later_text_is_converted() {
    let before = table("id INT KEY, v VARCHAR(9), t TEXT, b BLOB, w VARCHAR(20000)");
    let cases = [
        ("ADD a TINYTEXT, ADD c INT", "ADD a TEXT, ADD c INT"),
        ("ADD a NATIONAL CHAR VARYING(5) NOT NULL", "ADD a VARCHAR(5) ~ NOT NULL"),
        ("ADD a CHAR ASCII, ADD c CHAR UNICODE", "ADD a CHAR ~, ADD c CHAR ~"),
        ("ADD a CHAR(5) BINARY", "ADD a CHAR(5) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin"),
        ("ADD a SET('x') NOT NULL COLLATE utf8_general_ci", "ADD a SET('x') ~ NOT NULL"),
        ("ADD a CHAR(5) CHARSET binary, ADD c BINARY(5)", "ADD a CHAR(5) CHARSET binary, ADD c BINARY(5)"),
        ("ADD a CHAR(1) DEFAULT 0xE9", "ADD a CHAR(1) DEFAULT _latin1 0xE9"),
        ("ADD a ENUM(0xE9)", "unproven"),
        ("ADD a VARCHAR(20000) DEFAULT 'x'", "ADD a MEDIUMTEXT DEFAULT ('x')"),
        ("ALTER w SET DEFAULT 'x'", "ALTER w SET DEFAULT ('x')"),
        (
            "ADD CHECK (v COLLATE latin1_bin > _latin1'a' COLLATE latin1_bin)",
            "ADD CHECK (v COLLATE utf8mb4_bin > _latin1'a' COLLATE latin1_bin)",
        ),
        ("ADD a INT AS (length(v))", "forbidden"),
        ("ADD CHECK (length(v) <= 3)", "forbidden"),
        ("ADD a CHAR(32) DEFAULT (md5(v))", "unproven"),
        ("ADD a CHAR(32) DEFAULT (md5(id))", "ADD a CHAR(32) DEFAULT (md5(id))"),
        ("MODIFY v VARCHAR(99), ALGORITHM=INPLACE, LOCK=NONE", "MODIFY v VARCHAR(99)"),
        ("MODIFY v VARCHAR(3)", "MODIFY v VARCHAR(3)"),
        ("MODIFY v VARBINARY(9)", "unproven"),
        ("MODIFY b TEXT", "unproven"),
        ("MODIFY t TINYTEXT", "unproven"),
        ("MODIFY v VARCHAR(9) CHARSET ascii", "unproven"),
        ("CHARSET utf8, COLLATE utf8_bin", "DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin"),
        ("CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci", "CONVERT TO ~"),
        (
            "CONVERT TO CHARSET latin1 COLLATE latin1_bin",
            "CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_bin",
        ),
        ("CONVERT TO CHARSET binary", "unproven"),
        ("CHANGE v x VARCHAR(9), RENAME TO u", "CHANGE v x VARCHAR(9), RENAME TO d.u"),
        (
            "CREATE TABLE u (a TEXT) CHARSET latin1",
            "CREATE TABLE d.u (a MEDIUMTEXT) DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci",
        ),
        ("CREATE TABLE u (a TEXT BINARY)", "CREATE TABLE d.u (a MEDIUMTEXT BINARY)"),
        ("CREATE DATABASE e", "CREATE DATABASE e DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci"),
        (
            "ALTER DATABASE COLLATE utf8_unicode_ci",
            "ALTER DATABASE d DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_unicode_ci",
        ),
        ("ALTER DATABASE d READ ONLY = 1", "ALTER DATABASE d READ ONLY = 1"),
    ];
    assert_outcomes(&rule("utf8mb4"), &before, &cases);
}

#[test]
fn a_wider_type_survives_later_statements() {
    let rule = rule("MODIFY n BIGINT; MODIFY m DECIMAL(20,4); MODIFY at DATETIME(6); MODIFY v VARCHAR(50)");
    let before = table("id INT KEY, n INT, m DECIMAL(9,2), at DATETIME, v VARCHAR(9)");
    let cases = [
        (
            "MODIFY n INT NOT NULL DEFAULT 5 COMMENT 'cents'",
            "MODIFY n BIGINT NOT NULL DEFAULT 5 COMMENT 'cents'",
        ),
        ("CHANGE n N INT(11) FIRST", "CHANGE n N BIGINT FIRST"),
        ("MODIFY n DECIMAL(30)", "MODIFY n DECIMAL(30)"),
        ("MODIFY m DECIMAL(12,3)", "MODIFY m DECIMAL(20,4)"),
        (
            "MODIFY at DATETIME DEFAULT NOW() ON UPDATE NOW()",
            "MODIFY at DATETIME(6) DEFAULT CURRENT_TIMESTAMP(6) ON UPDATE CURRENT_TIMESTAMP(6)",
        ),
        ("DROP n", "DROP n"),
        // The source clips, rounds or formats values that the target would keep.
        ("MODIFY n SMALLINT", "unproven"),
        ("MODIFY m DECIMAL(9,1)", "unproven"),
        ("MODIFY m DECIMAL(9,2) DEFAULT 1.550", "MODIFY m DECIMAL(20,4) DEFAULT 1.550"),
        ("MODIFY m DECIMAL(9,2) DEFAULT 1.555", "unproven"),
        ("ALTER at SET DEFAULT '2020-01-01 10:00:00.5'", "unproven"),
        ("MODIFY v CHAR(9)", "unproven"),
        ("DROP at, ADD at DATETIME DEFAULT NOW()", "unproven"),
        ("MODIFY m VARCHAR(30)", "forbidden"),
        ("MODIFY m DECIMAL(12,5)", "forbidden"),
        ("MODIFY n BIGINT UNSIGNED", "forbidden"),
        ("RENAME COLUMN n TO x", "forbidden"),
        ("DROP n, CHANGE id n INT", "forbidden"),
        ("EXCHANGE PARTITION p WITH TABLE u", "forbidden"),
    ];
    assert_outcomes(&rule, &before, &cases);

    let strictly = |clause: &str| {
        outcome(rule.rewrite_statement(
            &statement(&format!("ALTER TABLE t {clause}")),
            Some(&before),
            None,
            Strictness::Strict,
        ))
    };
    assert_eq!(strictly("MODIFY n INT UNSIGNED"), "MODIFY n BIGINT");
    assert_eq!(strictly("MODIFY m DECIMAL(9,1)"), "unproven");
}

#[test]
fn nothing_of_an_excluded_column_reaches_the_target() {
    let before = table("id INT KEY, a INT, card CHAR(16), b INT, KEY k (a, card), KEY b (b, card)");
    let cases = [
        ("MODIFY card CHAR(20) DEFAULT '4111', ALGORITHM=COPY", "nothing"),
        ("ALTER card SET DEFAULT '4111', ADD c INT", "ADD c INT"),
        ("ADD (KEY (card), c INT), ADD (KEY ((lower(card))))", "ADD ( c INT)"),
        ("ADD c INT AFTER card, ADD e INT AFTER a", "ADD c INT AFTER a, ADD e INT AFTER a"),
        ("MODIFY card CHAR(16) FIRST, MODIFY b INT AFTER card", "MODIFY b INT FIRST"),
        ("ADD INDEX (b)", "ADD INDEX b_2 (b)"),
        ("RENAME INDEX k TO j, ALTER INDEX b INVISIBLE", "nothing"),
        ("DROP INDEX k, ADD INDEX k (a)", "ADD INDEX k (a)"),
        ("DROP INDEX k ON t", "nothing"),
        ("CREATE INDEX j ON t (card)", "nothing"),
        ("CREATE INDEX j ON t (a)", "CREATE INDEX j ON d.t (a)"),
        ("DROP card", "ADD KEY k (a), ADD KEY b (b)"),
        ("ORDER BY card", "nothing"),
        ("ADD UNIQUE (card)", "forbidden"),
        ("DROP PRIMARY KEY", "forbidden"),
        ("CHANGE card pan CHAR(16)", "forbidden"),
        ("ADD g CHAR(4) AS (right(card, 4))", "forbidden"),
        ("ADD CHECK (card <> '4111')", "forbidden"),
        ("PARTITION BY KEY (card)", "forbidden"),
        ("CREATE TABLE t (id INT KEY, card INT DEFAULT 4111)", "CREATE TABLE d.t (id INT KEY)"),
    ];
    assert_outcomes(&rule("-card"), &before, &cases);

    let child = table("id INT KEY, p INT, card INT, KEY k (p, card), FOREIGN KEY (p) REFERENCES parent (id)");
    assert_items(&rule("-card").changes(&child), "is excluded|`k` loses its excluded columns", "");
    assert_outcomes(&rule("-card"), &child, &[("RENAME INDEX k TO j", "ADD KEY j (p), DROP INDEX k")]);
}

#[test]
fn an_added_index_yields_to_the_source() {
    let cases = [
        ("ADD INDEX k (b)", "DROP INDEX k, ADD INDEX k (b)"),
        ("CREATE UNIQUE INDEX k ON t (b)", "ADD UNIQUE KEY k (b), DROP INDEX k"),
        ("DROP b", "DROP INDEX k, DROP b"),
    ];
    let rule = rule("ADD INDEX k (a, b)");
    assert_outcomes(&rule, &table("a INT, b INT"), &cases);
    assert_outcomes(&rule, &table("a INT"), &[("ADD b INT", "ADD KEY k (a,b), ADD b INT")]);
    assert_outcomes(
        &rule,
        &table("a INT, b INT, KEY k (b)"),
        &[("DROP INDEX k ON t", "ADD KEY k (a,b), DROP INDEX k")],
    );
}

#[test]
fn a_type_that_was_widened_by_hand_is_kept_unless_the_source_changes_its_own() {
    let before = table("n INT, v VARCHAR(9), c CHAR, k VARCHAR(20)");
    let target = table("n bigint(20), v varchar(50) CHARSET utf8mb4, c char(1), k text");
    assert_eq!(wider_target_columns(&before, &target), ["n", "v", "k"]);

    for (clauses, expected, narrowed) in [
        ("MODIFY n INT COMMENT 'cents'", "MODIFY n BIGINT COMMENT 'cents'", ""),
        ("CHANGE n m INT(11) NOT NULL", "CHANGE n m BIGINT NOT NULL", ""),
        ("MODIFY v VARCHAR(9) DEFAULT 'x'", "MODIFY v VARCHAR(50) ~ DEFAULT 'x'", ""),
        ("CHANGE n m INT, ADD n INT", "CHANGE n m BIGINT, ADD n INT", ""),
        (
            "MODIFY v VARCHAR(9) COLLATE latin1_bin",
            "MODIFY v VARCHAR(50) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin",
            "",
        ),
        ("MODIFY k VARCHAR(20) DEFAULT 'x'", "MODIFY k VARCHAR(20) DEFAULT 'x'", "`k` changes from TEXT"),
        (
            "MODIFY k VARCHAR(20), ADD INDEX (k)",
            "MODIFY k VARCHAR(20), ADD INDEX (k)",
            "`k` changes from TEXT",
        ),
        ("MODIFY n INT UNSIGNED", "MODIFY n INT UNSIGNED", "`n` changes from BIGINT to INT UNSIGNED"),
        ("MODIFY n BIGINT, MODIFY c CHAR", "MODIFY n BIGINT, MODIFY c CHAR", ""),
    ] {
        let statement = statement(&format!("ALTER TABLE t {clauses}"));
        let mut after = before.clone();
        after.apply_alter(statement.canonical(), SqlMode::default()).unwrap();

        let kept = TableRule::default().keeping_types(&statement, &before, &after, &target);
        let found =
            outcome(kept.rule.rewrite_statement(&statement, Some(&before), Some(&after), Strictness::Strict));
        assert_eq!(found, expected.replace('~', GENERAL));
        assert_items(&kept.narrowed, narrowed, clauses);
    }
}
