//! Tests of what a rule reports about tables.

use dm_binlog::Flavor;

use super::{assert_items, latin1_create, parse_table, rule, table, try_rule};
use crate::{
    Dialect, TableModel, TableName,
    collation::KnownCollations,
    reshape::{CharsetRule, foreign_key_mismatches},
};

#[test]
fn only_wider_types_and_plain_indexes_are_accepted() {
    for parts in [
        "MODIFY id BIGINT NOT NULL AUTO_INCREMENT",
        "modify column `a b` decimal(20,4) unsigned default 1.5, ADD INDEX (a, b(5) DESC)",
        "MODIFY t DATETIME(6) DEFAULT CURRENT_TIMESTAMP(6) ON UPDATE CURRENT_TIMESTAMP(6)",
        "MODIFY u CHAR(36) CHARACTER SET ascii COLLATE ascii_bin",
        "ADD FULLTEXT KEY words (a) WITH PARSER ngram",
    ] {
        assert!(try_rule(parts).is_ok_and(|rule| rule.has_table_rules()), "{parts}");
    }

    for (parts, reason) in [
        ("ADD UNIQUE (a)", "could reject rows"),
        ("DROP a", "exclude-columns"),
        ("ADD a INT", "only MODIFY"),
        ("CHANGE a b BIGINT", "only MODIFY"),
        ("MODIFY a BIGINT, ENGINE=MyISAM", "only MODIFY"),
        ("MODIFY a BIGINT PARTITION BY KEY ()", "only MODIFY"),
        ("MODIFY a BIGINT;DROP TABLE t", "expected clauses"),
        ("MODIFY a BIGINT) x", "expected clauses"),
        ("MODIFY a", "a data type"),
        ("MODIFY a HUGEINT", "a data type"),
        ("MODIFY a BIGINT FIRST", "FIRST is not supported"),
        ("MODIFY a BIGINT DEFAULT 1 UNIQUE", "UNIQUE is not supported"),
        ("MODIFY a BIGINT COMMENT 'x'", "COMMENT is not supported"),
        ("MODIFY a BIGINT AS (1)", "AS is not supported"),
        ("MODIFY a BIGINT ZEROFILL", "ZEROFILL"),
        ("MODIFY a SERIAL", "unique key"),
        ("MODIFY a JSON", "JSON"),
        ("MODIFY a TEXT CHARSET 'x y'", "unknown"),
        ("MODIFY a BIGINT; MODIFY A BIGINT", "twice"),
        ("MODIFY a BIGINT; -A", "is excluded"),
        ("ADD INDEX (b, a); -a", "is excluded"),
        ("ADD INDEX (a); ADD KEY a (b)", "two added indexes"),
        ("ADD INDEX ((a + 1))", "not expressions"),
        ("ADD INDEX (a) REFERENCES p (id)", "index options"),
        ("utf8_bin", "not a collation of utf8mb4"),
    ] {
        let error = try_rule(parts).expect_err(parts).to_string();
        assert!(error.contains(reason), "{parts}: {error}");
    }
}

#[test]
fn a_collation_maps_to_its_counterpart_and_a_binary_one_stays_binary() {
    for (named, source, expected) in [
        (None, "latin1_swedish_ci", "utf8mb4_general_ci"),
        (None, "latin1_german2_ci", "utf8mb4_german2_ci"),
        (None, "latin1_general_cs", "utf8mb4_bin"),
        (None, "latin1_nopad_bin", "utf8mb4_nopad_bin"),
        (None, "latin1_swedish_nopad_ci", "utf8mb4_general_nopad_ci"),
        (None, "utf8_unicode_ci", "utf8mb4_unicode_ci"),
        (None, "utf8_general_mysql500_ci", "utf8mb4_general_ci"),
        (None, "uca1400_as_cs", "utf8mb4_uca1400_as_cs"),
        (None, "utf8mb4_0900_ai_ci", "utf8mb4_0900_ai_ci"),
        (Some("utf8mb4_0900_ai_ci"), "utf8mb4_general_ci", "utf8mb4_0900_ai_ci"),
        (Some("utf8mb4_0900_ai_ci"), "ascii_bin", "utf8mb4_bin"),
        (Some("utf8mb4_0900_bin"), "ascii_bin", "utf8mb4_0900_bin"),
    ] {
        let rule = CharsetRule { collation: named.map(str::to_owned) };
        assert_eq!(rule.collation_for(None, Some(source)), expected, "{source}");
    }
}

#[test]
fn a_rule_that_does_not_fit_its_table_is_refused() {
    const KEYS: &str = "id INT PRIMARY KEY, u INT UNIQUE, f INT, v VARCHAR(9) DEFAULT 'x', FOREIGN KEY (f) REFERENCES p (id)";
    for (parts, definitions, expected) in [
        ("MODIFY id BIGINT NOT NULL; MODIFY v TEXT DEFAULT 'x'; MODIFY u INT; ADD INDEX (v)", KEYS, ""),
        ("MODIFY x BIGINT; -y; ADD INDEX (x)", KEYS, "no column `x`|no column `y`"),
        ("MODIFY id SMALLINT", KEYS, "SMALLINT is not wider than the type INT of column `id`: the range"),
        ("MODIFY id BIGINT UNSIGNED", KEYS, "not wider"),
        ("MODIFY v CHAR(20)", KEYS, "trailing spaces"),
        ("MODIFY v VARCHAR(20) CHARSET utf8mb4", KEYS, "cannot change the character set"),
        ("utf8mb4; MODIFY v VARCHAR(20) CHARSET utf8mb4", KEYS, ""),
        (
            "MODIFY u BIGINT NOT NULL; MODIFY v TEXT DEFAULT 'y'",
            KEYS,
            "NOT NULL in the rule|DEFAULT in the rule",
        ),
        ("MODIFY id BIGINT AUTO_INCREMENT", KEYS, "AUTO_INCREMENT in the rule"),
        ("ADD INDEX (u)", KEYS, "already has an index `u`"),
        ("-id; -u; -f; -v", KEYS, "the primary key|the unique key `u`|a foreign key"),
        ("-v", "u INT UNIQUE, v INT", "no primary key"),
        ("MODIFY e ENUM('b','a')", "e ENUM('a')", "must follow"),
        ("MODIFY u CHAR(36); MODIFY i VARCHAR(20)", "u UUID, i INET6", "column `i`"),
        ("-v", "id INT KEY, v INT, g INT AS (v + 1)", "expression of column `g`"),
        ("-v; -g", "id INT KEY, v INT, g INT AS (v + 1)", ""),
        ("-v", "id INT KEY, v INT, w INT DEFAULT (v)", "expression of column `w`"),
        ("-v", "id INT KEY, v INT, UNIQUE k ((v + 1))", "unique key `k`"),
        ("-v", "id INT KEY, v INT, CHECK (v > id)", "a CHECK constraint"),
        ("-v", "id INT KEY, v LONGTEXT CHECK (json_valid(v))", ""),
        ("utf8mb4", "v TEXT, g CHAR(32) AS (md5(v)), h TEXT AS (concat(v))", "generated column `g`"),
        ("utf8mb4", "v TEXT, g TEXT AS (upper(v)), h TEXT AS (lower(v))", "column `g`|column `h`"),
        ("utf8mb4", "v TEXT CHARSET utf8, g TEXT AS (upper(v)), h INT AS (v = 'y')", ""),
        ("utf8mb4", "v TEXT, n INT, g TEXT AS (if(n = 0, v, NULL)), h TEXT AS (nullif(v, ''))", ""),
        ("MODIFY v VARCHAR(9)", "v VARCHAR(5), g INT AS (v = 'y')", ""),
        ("utf8mb4", "v TEXT, CHECK (length(v) <= 3)", "the bytes of column `v`"),
        ("utf8mb4", "v TEXT, b BLOB, CHECK (length(v) > 0 AND length(b) < 3 AND v IN ('a'))", ""),
        ("utf8mb4", "v TEXT CHARSET utf8, g CHAR(32) AS (md5(v))", ""),
        ("utf8mb4", "v CHAR(5), g INT AS (v = 'y')", "generated column `g`"),
        ("utf8mb4_bin", "v CHAR(5), g INT AS (v = 'a'), h TEXT AS (concat(v))", "generated column `g`"),
        ("MODIFY v DECIMAL(9,4)", "v DECIMAL(5,2), g TEXT AS (concat(v))", "generated column `g`"),
    ] {
        assert_items(&rule(parts).definition_problems(&latin1_create(definitions)), expected, parts);
    }
}

#[test]
fn a_new_type_can_move_rows_to_other_partitions() {
    for (parts, partitioning, expected) in [
        ("MODIFY id BIGINT", "HASH (id) PARTITIONS 2", false),
        ("MODIFY id BIGINT", "KEY (id)", true),
        ("MODIFY id BIGINT", "KEY () PARTITIONS 2", true),
        ("utf8mb4", "RANGE (id) (PARTITION v VALUES LESS THAN (5))", false),
        ("utf8mb4", "RANGE COLUMNS (v) (PARTITION p VALUES LESS THAN ('m'))", true),
    ] {
        let create = format!("{} PARTITION BY {partitioning}", latin1_create("id INT KEY, v CHAR(5)"));
        assert_eq!(rule(parts).repartitions(&create), expected, "{parts} {partitioning}");
    }
}

#[test]
fn the_changes_are_listed_and_a_target_must_have_them() {
    let rule = rule("utf8mb4; MODIFY id BIGINT; -card; ADD INDEX (a, b)");
    let source =
        table("id INT KEY, a CHAR(5), b CHAR(5), c CHAR(5) BINARY, t TEXT, card INT, KEY k (a, card)");
    assert_eq!(
        rule.changes(&source),
        [
            "the default collation becomes utf8mb4_general_ci",
            "column `id` changes from INT to BIGINT",
            "column `t` changes from TEXT CHARACTER SET latin1 to MEDIUMTEXT CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci",
            "column `card` is excluded",
            "columns `a`, `b` are converted from latin1_swedish_ci to utf8mb4_general_ci",
            "column `c` is converted from latin1_bin to utf8mb4_bin",
            "index `k` is dropped",
            "KEY `a_b` (`a`,`b`) is added",
        ]
    );

    let dialect = Dialect::between(Flavor::MySql, Flavor::MySql, KnownCollations::new([]));
    let missing_in = |target: &TableModel| rule.missing_results(&source, target, &dialect);
    assert_items(&missing_in(&rule.apply(&source)), "", "the result");
    let everything = "excluded column `card`|default character set|`id`|`a`|`b`|`c`|`t`|lacks the added KEY";
    assert_items(&missing_in(&source), everything, "a plain copy");

    let by_hand = |c: &str| {
        parse_table(&format!(
            "CREATE TABLE t (id bigint(20) KEY, a CHAR(5), b CHAR(9), {c}, t LONGTEXT, KEY own (a, b)) COLLATE utf8mb4_0900_ai_ci"
        ))
    };
    assert_items(&missing_in(&by_hand("c CHAR(5) BINARY")), "", "other spellings");
    assert_items(&missing_in(&by_hand("c CHAR(5)")), "`c`", "no binary collation");
}

#[test]
fn a_named_collation_is_required_as_the_target_spells_it() {
    let rule = rule("utf8mb4_0900_ai_ci");
    let known = KnownCollations::new(["utf8mb4_uca1400_nopad_ai_ci".to_owned()]);
    let dialect = Dialect::between(Flavor::MySql, Flavor::MariaDb, known);
    for (collation, expected) in [("utf8mb4_uca1400_nopad_ai_ci", ""), ("utf8mb4_general_ci", "`v`")] {
        let target = parse_table(&format!("CREATE TABLE t (v CHAR(5)) COLLATE {collation}"));
        assert_items(&rule.missing_results(&table("v CHAR(5)"), &target, &dialect), expected, collation);
    }
}

#[test]
fn the_other_end_of_a_foreign_key_gets_a_remedy() {
    let parent = parse_table("CREATE TABLE p (id INT KEY, u UUID, v CHAR(5), KEY (v)) CHARSET=ascii");
    let child = table(
        "a INT REFERENCES p (id), u UUID REFERENCES d.P (u), v VARCHAR(9) CHARSET ascii REFERENCES p (v), \
         x INT REFERENCES elsewhere (id)",
    );
    for (parent_rule, child_rule, expected) in [
        ("utf8mb4; MODIFY id BIGINT; MODIFY v CHAR(9)", "utf8mb4; MODIFY a BIGINT; MODIFY x BIGINT", vec![]),
        ("MODIFY id BIGINT", "", vec![Some(("t", "MODIFY `a` BIGINT"))]),
        ("", "MODIFY a BIGINT", vec![Some(("p", "MODIFY `id` BIGINT"))]),
        ("MODIFY u CHAR(36)", "", vec![Some(("t", "MODIFY `u` CHAR(36) CHARACTER SET ascii"))]),
        ("-v", "", vec![None]),
    ] {
        let mismatches =
            foreign_key_mismatches(&[(&parent, &rule(parent_rule)), (&child, &rule(child_rule))]);
        let remedies: Vec<_> = mismatches.into_iter().map(|mismatch| mismatch.remedy).collect();
        let expected: Vec<_> = (expected.into_iter())
            .map(|remedy| remedy.map(|(table, clause)| (TableName::new("d", table), clause.to_owned())))
            .collect();
        assert_eq!(remedies, expected, "{parent_rule} / {child_rule}");
    }
}
