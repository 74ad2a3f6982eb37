use dm_binlog::Flavor;

use super::{Dialect, ServerVersion};
use crate::collation::KnownCollations;

const MYSQL_57: ServerVersion = ServerVersion::MySql([5, 7, 44]);
const MYSQL_80: ServerVersion = ServerVersion::MySql([8, 0, 33]);
const MARIADB: ServerVersion = ServerVersion::MariaDb([10, 11, 5]);

fn dialect(source: ServerVersion, target: ServerVersion) -> Dialect {
    let mut dialect = Dialect::between(Flavor::MySql, Flavor::MySql, KnownCollations::default());
    (dialect.servers.source, dialect.servers.target) = (source, target);
    dialect
}

fn adapted(source: ServerVersion, target: ServerVersion, sql: &str) -> String {
    dialect(source, target).adapt(sql, |_| {}).into_owned()
}

#[test]
fn removing_a_clause_keeps_commas_lines_and_comment_marks_valid() {
    for (sql, expected) in [
        ("ALTER TABLE `t` ADD CHECK (`a` > 0)", "ALTER TABLE `t`"),
        ("ALTER TABLE `t` ADD CHECK (`a`), ADD CHECK (`b`), ADD `c` INT", "ALTER TABLE `t` ADD `c` INT"),
        (
            "ALTER TABLE `t` ADD `c` INT CHECK(`c`)NOT NULL, ADD CHECK (`b`) PARTITION BY HASH (`a`)",
            "ALTER TABLE `t` ADD `c` INT NOT NULL PARTITION BY HASH (`a`)",
        ),
        (
            "CREATE TABLE `t` (\n  `a` int,\n  KEY `a` (`a`),\n  CONSTRAINT `c` CHECK (`a`) /*!80016 NOT ENFORCED */\n) TABLESPACE `s`, ENGINE=InnoDB",
            "CREATE TABLE `t` (\n  `a` int,\n  KEY `a` (`a`) /*!80016  */\n) ENGINE=InnoDB",
        ),
    ] {
        assert_eq!(adapted(MYSQL_80, MYSQL_57, sql), expected);
    }
}

#[test]
fn names_and_strings_that_look_like_keywords_stay() {
    let sql = "CREATE TABLE `tablespace` (`check` INT COMMENT 'CHECK (a) INVISIBLE', `compression` TEXT, `srid` INT) COMMENT='ENCRYPTION'";
    for source in [MYSQL_57, MYSQL_80, MARIADB] {
        for target in [MYSQL_57, MYSQL_80, MARIADB, ServerVersion::TiDb] {
            assert_eq!(adapted(source, target, sql), sql);
        }
    }
}

#[test]
fn encryption_is_translated_and_never_dropped() {
    let create = |options: &str| format!("CREATE TABLE `t` (`a` INT) {options}");
    assert_eq!(adapted(MARIADB, MYSQL_80, &create("`ENCRYPTED`='YES'")), create("ENCRYPTION='Y'"));
    assert_eq!(adapted(MYSQL_80, MARIADB, &create("ENCRYPTION='y'")), create("ENCRYPTED=YES"));
    let database = "CREATE DATABASE `d` DEFAULT ENCRYPTION='Y'";
    assert_eq!(adapted(MYSQL_80, MYSQL_57, database), database);
}

#[test]
fn a_column_whose_printed_definition_may_be_lossy_is_not_redefined() {
    let create =
        "CREATE TABLE `t` (\n  `a` enum('?','b') DEFAULT NULL,\n  `b` char(3) NOT NULL COMMENT 'why?'\n)";
    let renamed = |sql: &str| dialect(MYSQL_80, MYSQL_57).adapt_to_table(sql, create, |_| {});
    assert_eq!(renamed("ALTER TABLE `t` RENAME COLUMN `a` TO `z`"), None);
    assert_eq!(renamed("ALTER TABLE `t` RENAME COLUMN `b` TO `z`, CHARSET=ascii"), None);
    assert_eq!(
        renamed("ALTER TABLE `t` RENAME COLUMN `b` TO `z`").as_deref(),
        Some("ALTER TABLE `t` CHANGE COLUMN `b` `z` char(3) NOT NULL COMMENT 'why?'")
    );
}

/// The binlog holds only valid statements, but `binlog replace` takes any text.
#[test]
fn no_prefix_of_a_statement_causes_a_panic() {
    let create = "CREATE TABLE `t` (`a` TEXT DEFAULT 'x' CHECK (regexp_like(`a`,'b')) NOT ENFORCED, `s` TIMESTAMP(3) ON UPDATE NOW(), \
                  CONSTRAINT `c` CHECK (`a`), KEY (`a` DESC) NOT IGNORED) TABLESPACE = `x` ENCRYPTION = 'N'";
    let alter = "ALTER TABLE `t` RENAME COLUMN `a` TO `b`, DROP CHECK `c`, ALTER `a` SET DEFAULT 'x', ALTER CHECK `c` NOT ENFORCED, \
                 CHANGE `a` `b` INT SRID 0 NOT SECONDARY, ADD (`x` INT CHECK (`x` > `b`)), ALTER INDEX `k` INVISIBLE";
    let index = "CREATE FULLTEXT INDEX `f` ON `d`.`t` (`a`) ALGORITHM = COPY";
    for source in [MYSQL_57, MYSQL_80, MARIADB] {
        for target in [MYSQL_57, MYSQL_80, MARIADB, ServerVersion::TiDb] {
            let mut dialect = dialect(source, target);
            dialect.servers.implicit_timestamps = true;
            for sql in [create, alter, index] {
                for prefix in (0..=sql.len()).map(|end| &sql[..end]) {
                    dialect.adapt(prefix, |_| {});
                    dialect.adapt_to_table(prefix, create, |_| {});
                    dialect.rejection_reason(prefix);
                }
            }
        }
    }
}
