use super::*;
use crate::model::TableDefaults;

fn table(create: &str) -> TableModel {
    TableModel::parse_create(create, SqlMode::default(), "d", &TableDefaults::default()).unwrap()
}

const TARGET_TABLE: &str = "CREATE TABLE `t` (\n  `id` int(11) NOT NULL,\n  `a` int(11) DEFAULT NULL,\n  \
     `x` varchar(9) NOT NULL DEFAULT 'q',\n  `u` char(36) DEFAULT uuid(),\n  PRIMARY KEY (`id`),\n  KEY `a` (`a`),\n  UNIQUE KEY `x` (`x`),\n  \
     CONSTRAINT `f` FOREIGN KEY (`a`) REFERENCES `p` (`id`) ON DELETE CASCADE,\n  \
     CONSTRAINT `c` CHECK (`a` > 0)\n) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci";

/// Describes the part of `sql` that remains to be run on [`TARGET_TABLE`].
fn remaining(sql: &str) -> String {
    let sql = if sql.starts_with("ALTER") {
        sql.replacen("ALTER", "ALTER TABLE `d`.`t`", 1)
    } else {
        sql.to_owned()
    };
    match remaining_ddl(&sql, &table(TARGET_TABLE), TARGET_TABLE, None, Some(&table(TARGET_TABLE))) {
        Ok(RemainingDdl::All) => "all".to_owned(),
        Ok(RemainingDdl::Nothing) => String::new(),
        Ok(RemainingDdl::Partial(rest)) => rest.replacen("ALTER TABLE `d`.`t` ", "", 1),
        Err(differs) => differs.to_string(),
    }
}

#[test]
fn applied_clauses_are_skipped() {
    for (sql, want) in [
        ("ALTER ADD y INT", "all"),
        ("ALTER ADD a INT, ADD y INT", "ADD y INT"),
        ("ALTER ADD COLUMN (a INT, y INT), ALGORITHM=INSTANT", "ADD y INT, ALGORITHM=INSTANT"),
        ("ALTER ADD a INT FIRST, LOCK=NONE", ""),
        ("ALTER ADD a INT, ADD y INT AFTER a, ADD INDEX i (y)", "ADD y INT AFTER a, ADD INDEX i (y)"),
        ("ALTER ADD x VARCHAR(9) NOT NULL DEFAULT 'q' UNIQUE", ""),
        ("ALTER ADD u CHAR(36) DEFAULT (UUID())", ""),
        ("ALTER ADD COLUMN IF NOT EXISTS a INT", "all"),
        ("ALTER DROP a, ADD a INT", "all"),
        ("ALTER DROP gone", ""),
        ("ALTER DROP gone, DROP a", "DROP a"),
        ("ALTER CHANGE former a INT", ""),
        ("ALTER RENAME COLUMN former TO a", ""),
        ("ALTER CHANGE a b INT", "all"),
        ("ALTER MODIFY a BIGINT", "all"),
        ("ALTER ADD INDEX a (a)", ""),
        ("ALTER ADD INDEX (a)", ""),
        ("ALTER ADD INDEX (a), ADD INDEX (id)", "ADD INDEX (id)"),
        ("CREATE INDEX a ON `d`.`t` (a)", ""),
        ("CREATE INDEX i ON `d`.`t` (a)", "all"),
        ("DROP INDEX gone ON `d`.`t`", ""),
        ("DROP INDEX a ON `d`.`t`", "all"),
        ("ALTER DROP INDEX x, ADD INDEX x (id)", "all"),
        ("ALTER ADD INDEX a (a, id)", "all"),
        ("ALTER RENAME INDEX former TO a", ""),
        ("ALTER ADD PRIMARY KEY (id)", ""),
        ("ALTER ADD CONSTRAINT f FOREIGN KEY (a) REFERENCES p (id) ON DELETE CASCADE", ""),
        ("ALTER ADD FOREIGN KEY (a) REFERENCES `d`.`p` (id) ON DELETE CASCADE", ""),
        ("ALTER DROP FOREIGN KEY F", "all"),
        ("ALTER DROP FOREIGN KEY gone", ""),
        ("ALTER ADD CONSTRAINT c CHECK (a > 0)", ""),
        ("ALTER ADD CHECK (a > 0)", "all"),
        ("ALTER DROP CONSTRAINT c", "all"),
        ("ALTER ENGINE=InnoDB", "all"),
    ] {
        assert_eq!(remaining(sql), want, "{sql}");
    }
}

#[test]
fn a_duplicate_index_is_added_if_the_source_has_both() {
    let source = table(&TARGET_TABLE.replace("  KEY `a` (`a`),", "  KEY `a` (`a`),\n  KEY `a_2` (`a`),"));
    let left = |source: Option<&TableModel>| {
        remaining_ddl("ALTER TABLE `d`.`t` ADD INDEX (a)", &table(TARGET_TABLE), TARGET_TABLE, None, source)
            .unwrap()
    };
    assert_eq!(left(Some(&source)), RemainingDdl::All);
    assert_eq!(left(Some(&table(TARGET_TABLE))), RemainingDdl::Nothing);
    assert_eq!(left(None), RemainingDdl::Nothing, "a missing duplicate index is harmless");
}

/// A generated name such as `t_ibfk_1` differs if the table is routed to another name.
#[test]
fn a_foreign_key_with_another_name_on_the_target_does_not_count_as_dropped() {
    let drop = |source: &str| {
        let sql = "ALTER TABLE `d`.`t` DROP FOREIGN KEY t_ibfk_1";
        remaining_ddl(sql, &table(TARGET_TABLE), TARGET_TABLE, None, Some(&table(source))).unwrap()
    };
    assert_eq!(drop("CREATE TABLE t (id INT PRIMARY KEY, a INT)"), RemainingDdl::All);
    assert_eq!(drop(TARGET_TABLE), RemainingDdl::Nothing);
}

#[test]
fn a_conflict_reports_both_definitions() {
    for (sql, actual) in [
        ("ALTER ADD a BIGINT", "`a` int(11) DEFAULT NULL"),
        ("ALTER ADD a INT NOT NULL", "`a` int(11) DEFAULT NULL"),
        ("ALTER ADD a INT DEFAULT 5", "`a` int(11) DEFAULT NULL"),
        ("ALTER ADD a INT UNIQUE", "`a` int(11) DEFAULT NULL"),
        (
            "ALTER ADD x VARCHAR(9) CHARACTER SET latin1 NOT NULL DEFAULT 'q'",
            "`x` varchar(9) NOT NULL DEFAULT 'q'",
        ),
        ("ALTER CHANGE former a BIGINT", "`a` int(11) DEFAULT NULL"),
        ("ALTER ADD INDEX x (id)", "UNIQUE KEY `x` (`x`)"),
        ("ALTER ADD INDEX x (x)", "UNIQUE KEY `x` (`x`)"),
        ("ALTER ADD PRIMARY KEY (a)", "PRIMARY KEY (`id`)"),
        (
            "ALTER ADD CONSTRAINT f FOREIGN KEY (a) REFERENCES q (id)",
            "CONSTRAINT `f` FOREIGN KEY (`a`) REFERENCES `p` (`id`) ON DELETE CASCADE",
        ),
        ("ALTER ADD CONSTRAINT c CHECK (a > 1)", "CONSTRAINT `c` CHECK (`a` > 0)"),
    ] {
        let expected = sql.strip_prefix("ALTER ").unwrap();
        let want = format!("the statement defines [{expected}], but the target has [{actual}]");
        assert_eq!(remaining(sql), want, "{sql}");
    }
}

#[test]
fn tables_are_compared_as_a_whole() {
    let same = |asked: &str| describe_table_mismatch(&table(asked), &table(TARGET_TABLE));
    let columns =
        "id INT PRIMARY KEY, a INT, x VARCHAR(9) NOT NULL DEFAULT 'q' UNIQUE, u CHAR(36) DEFAULT (uuid())";
    let foreign = "CONSTRAINT f FOREIGN KEY (a) REFERENCES p (id) ON DELETE CASCADE";
    assert_eq!(same(&format!("CREATE TABLE t ({columns}, {foreign})")), None);
    assert!(same(&format!("CREATE TABLE t ({columns})")).unwrap().contains("foreign keys"));
    assert!(same(&format!("CREATE TABLE t ({columns}, z INT, {foreign})")).unwrap().contains("no column z"));
    assert!(
        same("CREATE TABLE t (id INT PRIMARY KEY)").unwrap().contains("only the target table has column a")
    );
    assert!(
        same(&format!("CREATE TABLE t ({columns}, UNIQUE (a), {foreign})"))
            .unwrap()
            .contains("no index equivalent to a")
    );
}
