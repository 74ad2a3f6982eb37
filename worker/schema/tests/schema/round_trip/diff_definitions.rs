//! A table that is created from a translated definition has no differences, and a damaged definition has.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use dm_schema::{
    DefaultCollations, Dialect, ServerVersion, SqlMode, TableDefaults, TableModel,
    collation::KnownCollations,
    convert_to_innodb, ddl,
    diff::{DefinitionPair, DefinitionReport, compare_definitions, find_restrictions},
    repair_show_create,
};
use dm_tests::{Database, DatabaseOptions, Pair, pairs};
use mysql_async::{Conn, prelude::Queryable as _};

use super::{connect_with_setup, flavor};
use crate::corpus::corpus;

const SETUP: &str = "SET NAMES utf8mb4, sql_mode='', foreign_key_checks=0, explicit_defaults_for_timestamp=ON; \
    CREATE DATABASE d CHARSET utf8mb4; USE d";

/// Definitions that servers print in different ways.
const SPELLINGS: [&str; 12] = [
    "a INT(4) ZEROFILL DEFAULT 7, b DECIMAL(30,4) DEFAULT -1.5, c FLOAT DEFAULT 1.2345678e20, d DOUBLE DEFAULT -1e-30",
    "a BIT(9) DEFAULT 5, b YEAR DEFAULT 0, c TIME(2) DEFAULT '-1:00', d DATETIME(3) DEFAULT 0, e BIGINT DEFAULT -9223372036854775807",
    r"a BINARY(4) DEFAULT 'a', b VARBINARY(4) DEFAULT X'FF00', c VARBINARY(4) DEFAULT '', d CHAR(9) DEFAULT 'é''\\\n\0'",
    "a CHAR(2) DEFAULT '😀', b CHAR(2) CHARSET utf16 DEFAULT 'é', c ENUM('😀','é') DEFAULT 'é', d CHAR(4) DEFAULT 'NULL'",
    "a TIMESTAMP(3) DEFAULT NOW(3) ON UPDATE NOW(3), b TIMESTAMP NOT NULL, c DATETIME DEFAULT NOW()",
    "a DATETIME DEFAULT (NOW()), b INT DEFAULT (-1), c CHAR(3) DEFAULT ('é'), d INT DEFAULT (NULL)",
    r"a TEXT DEFAULT ('é'), b BLOB DEFAULT ('a'), c JSON DEFAULT ('[]'), d TEXT DEFAULT (''), e TEXT DEFAULT ('a\\b')",
    "a INT DEFAULT (1+1), b DATE DEFAULT (CURDATE()), c CHAR(36) DEFAULT (UUID()), d DECIMAL(5,1) DEFAULT (1.25)",
    "a INT CHECK (a > 0), b INT, c JSON, CHECK (a < b OR b IN (1,2)), KEY (a DESC, b)",
    "a INT, b INT, FOREIGN KEY (a) REFERENCES p (id) ON DELETE RESTRICT ON UPDATE NO ACTION, \
     FOREIGN KEY (b) REFERENCES o.p (id) ON UPDATE CASCADE ON DELETE SET NULL",
    "a POINT NOT NULL, b TEXT, c GEOMETRYCOLLECTION, SPATIAL KEY (a), FULLTEXT (b), KEY (b(5))",
    "a INT, b INT AS (a + 1) STORED NOT NULL, c VARCHAR(5) CHARSET gb18030, d TEXT CHARSET gb18030",
];

fn compare(expected_sql: &str, actual_sql: &str, merged: bool) -> Result<DefinitionReport> {
    let parse = |sql| TableModel::parse_create(sql, SqlMode::default(), "d", &TableDefaults::default());
    let (expected, actual) = (&parse(expected_sql)?, &parse(actual_sql)?);
    Ok(compare_definitions(&DefinitionPair {
        expected,
        expected_sql,
        actual,
        actual_sql,
        extracted: &[],
        merged,
    }))
}

fn restrictions(expected_sql: &str, actual_sql: &str, same_product: bool) -> Result<Vec<String>> {
    let parse = |sql| TableModel::parse_create(sql, SqlMode::default(), "d", &TableDefaults::default());
    let expected = &parse(expected_sql)?;
    let actual = &parse(actual_sql)?;
    let pair = DefinitionPair { expected, expected_sql, actual, actual_sql, extracted: &[], merged: false };
    Ok(find_restrictions(&pair, same_product))
}

/// Creates the table `t` and returns its printed definition, or `None` if the server rejects the statement.
async fn print_definition(conn: &mut Conn, create: &str) -> Result<Option<String>> {
    match conn.query_drop(create).await {
        Err(mysql_async::Error::Server(_)) => return Ok(None),
        result => result?,
    }
    let (_, printed): (String, Vec<u8>) =
        conn.query_first("SHOW CREATE TABLE t").await?.context("no table")?;
    conn.query_drop("DROP TABLE t").await?;
    Ok(Some(repair_show_create(&printed).into_owned()))
}

async fn connect(db: &Database) -> Result<(Conn, ServerVersion)> {
    let mut conn = connect_with_setup(db, SETUP).await?;
    let version: String = conn.query_first("SELECT VERSION()").await?.context("no version")?;
    Ok((conn, ServerVersion::parse(flavor(db), &version)))
}

async fn translated_tables_do_not_differ((from, to): Pair) -> Result<()> {
    let options = DatabaseOptions { gtid: false, binlog: false, ..DatabaseOptions::default() };
    let (from, to) = (Database::start(from, options.clone()).await?, Database::start(to, options).await?);
    let ((mut source, source_version), (mut target, target_version)) =
        (connect(&from).await?, connect(&to).await?);
    let collations: Vec<String> =
        target.query("SELECT collation_name FROM information_schema.collations").await?;
    let mut dialect = Dialect::between(flavor(&from), flavor(&to), KnownCollations::new(collations));
    (dialect.servers.source, dialect.servers.target, dialect.old_type_names) =
        (source_version, target_version, true);
    let translate = |sql: &str| {
        let collations = DefaultCollations { utf8mb4: Some("utf8mb4_general_ci"), database: None };
        let statements =
            ddl::parse(&collations.make_explicit(sql, SqlMode::default()), SqlMode::default(), "d")?;
        let quoted = ddl::quote_names(statements[0].canonical());
        anyhow::Ok(
            convert_to_innodb(&dialect.translate(&dialect.adapt(&quoted, |_| {}), |_, _| {}), |_| {})
                .into_owned(),
        )
    };
    let mut statements: BTreeSet<_> =
        corpus().into_iter().flat_map(|case| case.setup.into_iter().chain([case.sql])).collect();
    statements.retain(|sql| {
        sql.starts_with("CREATE TABLE t (")
            && !["START TRANSACTION", "SELECT", "UNION"].iter().any(|word| sql.contains(word))
    });
    statements.extend(SPELLINGS.map(|columns| format!("CREATE TABLE t ({columns})")));
    let (mut compared, mut failures) = (0, Vec::new());
    for sql in statements {
        let Some(printed) = print_definition(&mut source, &sql).await? else { continue };
        let expected = translate(&printed)?;
        // The load sends the printed definition, and replication sends the original statement.
        for create in [&expected, &translate(&sql)?] {
            let Some(actual) = print_definition(&mut target, create).await? else { continue };
            compared += 1;
            let report = compare(&expected, &actual, false)?;
            failures.extend(report.differences.iter().map(|difference| format!("{difference} {create:?}")));
            // Without the source's defaults, the original statement can get another collation.
            if *create == expected {
                let found = restrictions(&expected, &actual, flavor(&from) == flavor(&to))?;
                failures.extend(found.iter().map(|restriction| format!("{restriction} {create:?}")));
            }
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    ensure!(compared > 100, "only {compared} tables were compared");
    Ok(())
}

#[test]
fn a_loss_is_a_difference_and_a_compatible_change_is_a_note() -> Result<()> {
    const TABLE: &str = "CREATE TABLE t (id INT NOT NULL AUTO_INCREMENT, a VARCHAR(9) DEFAULT 'x', b INT NULL, \
        c DATETIME ON UPDATE NOW(), e ENUM('p','q'), PRIMARY KEY (id), UNIQUE KEY u (a), KEY k (b), KEY l (c), \
        CONSTRAINT f FOREIGN KEY (b) REFERENCES p (id) ON DELETE CASCADE, CHECK (`b` > 0)) CHARSET=utf8mb4";
    // Each case has a replacement, the numbers of differences and notes, and the differences of a merged table.
    let cases = [
        ("id INT", "ID INT(11)", [0, 0, 0]),
        ("KEY l (c)", "KEY other (c DESC)", [0, 0, 0]),
        ("CONSTRAINT f", "CONSTRAINT g", [0, 0, 0]),
        ("CASCADE", "CASCADE ON UPDATE NO ACTION", [0, 0, 0]),
        ("id INT", "id BIGINT", [0, 1, 0]),
        ("b INT NULL", "b INT NULL, z INT", [0, 1, 0]),
        ("(9)", "(9) COLLATE utf8mb4_bin", [0, 1, 0]),
        ("KEY l (c)", "KEY l (c,b)", [0, 1, 0]),
        ("utf8mb4", "utf8mb4 PARTITION BY HASH (id) PARTITIONS 2", [0, 1, 0]),
        ("e ENUM('p','q'),", "", [1, 0, 1]),
        (",'q'", "", [1, 0, 1]),
        ("(9)", "(8)", [1, 0, 1]),
        ("(9)", "(9) CHARSET latin1", [1, 0, 1]),
        ("INT NULL", "INT NOT NULL", [1, 0, 1]),
        ("'x'", "'X'", [1, 0, 0]),
        ("DEFAULT 'x'", "", [1, 0, 0]),
        ("AUTO_INCREMENT", "", [1, 0, 0]),
        ("ON UPDATE NOW()", "", [1, 0, 0]),
        ("KEY l (c),", "", [1, 0, 0]),
        ("UNIQUE", "", [1, 1, 0]),
        ("u (a)", "u (a,b)", [1, 1, 0]),
        ("CASCADE", "SET NULL", [2, 0, 1]),
        ("CHECK", "FOREIGN KEY (id) REFERENCES q (id) ON DELETE RESTRICT, CHECK", [0, 1, 0]),
        ("CHECK", "FOREIGN KEY (id) REFERENCES q (id) ON DELETE CASCADE, CHECK", [1, 0, 1]),
        ("CHECK", "FOREIGN KEY (b) REFERENCES q (id) ON UPDATE SET NULL, CHECK", [1, 0, 1]),
        ("> 0)", "> 0) /*!80016 NOT ENFORCED */", [1, 0, 0]),
    ];
    for (old, new, counts) in cases {
        let actual = TABLE.replace(old, new);
        let (report, merged) = (compare(TABLE, &actual, false)?, compare(TABLE, &actual, true)?);
        assert_eq!(
            [report.differences.len(), report.notes.len(), merged.differences.len()],
            counts,
            "{old}: {report:?}"
        );
    }
    let report = compare(TABLE, &TABLE.replace("(9)", "(8)"), false)?;
    assert_eq!(report.differences, ["Column `a` is VARCHAR(9) on the source, but VARCHAR(8) on the target."]);
    Ok(())
}

#[test]
fn only_what_can_reject_a_row_is_a_restriction() -> Result<()> {
    const TABLE: &str = "CREATE TABLE t (id INT NOT NULL, a VARCHAR(9) COLLATE utf8mb3_general_ci, b INT NULL, \
        c CHAR(3) COLLATE utf8mb4_bin, PRIMARY KEY (id), UNIQUE u (a), UNIQUE v (c), KEY k (b), CHECK (`b` > 0)) \
        PARTITION BY RANGE (id) (PARTITION p VALUES LESS THAN (5), PARTITION q VALUES LESS THAN (9))";
    let cases = [
        ("KEY k (b)", "UNIQUE k (b)", true),
        ("KEY k (b)", "UNIQUE k (b, id), KEY l (a, b)", false),
        ("u (a)", "u (a(5))", true),
        ("u (a)", "u (b, a)", false),
        ("utf8mb4_bin", "utf8mb4_general_ci", true),
        ("utf8mb3_general_ci", "utf8mb3_bin", false),
        ("utf8mb3_general_ci", "utf8mb4_general_ci", false),
        ("KEY k (b)", "FOREIGN KEY (b) REFERENCES p (id)", true),
        ("KEY k (b)", "CHECK (`id` > 0)", true),
        ("> 0)", "> 1)", true),
        ("> 0)", "> (0))", false),
        ("b INT NULL", "b INT NOT NULL", true),
        ("b INT NULL", "b SMALLINT", true),
        ("b INT NULL", "b BIGINT, z INT UNIQUE, y INT NOT NULL DEFAULT 0", false),
        ("b INT NULL", "b INT, z INT NOT NULL", true),
        ("b INT NULL", "b INT, z INT NOT NULL AUTO_INCREMENT UNIQUE", false),
        ("THAN (9)", "THAN (8)", true),
        ("THAN (9)", "THAN MAXVALUE", false),
        ("THAN (9)", "THAN (9), PARTITION r VALUES LESS THAN (20)", false),
    ];
    for (old, new, rejects) in cases {
        let found = restrictions(TABLE, &TABLE.replace(old, new), true)?;
        assert_eq!(found.len(), usize::from(rejects), "{new}: {found:?}");
    }

    let listed = |partitions: &str| format!("CREATE TABLE t (id INT) PARTITION BY LIST (id) ({partitions})");
    for (partitions, rejects) in [
        ("PARTITION p VALUES IN (1, 2)", true),
        ("PARTITION p VALUES IN (-2), PARTITION q VALUES IN (1, 3)", false),
        ("PARTITION p VALUES IN (1), PARTITION q DEFAULT", false),
    ] {
        let found = restrictions(&listed("PARTITION p VALUES IN (1, -2)"), &listed(partitions), true)?;
        assert_eq!(found.len(), usize::from(rejects), "{partitions}: {found:?}");
    }
    Ok(())
}

#[tokio::test]
async fn corpus_mysql_57_to_84() -> Result<()> {
    translated_tables_do_not_differ(pairs::MYSQL_57_TO_84).await
}

#[tokio::test]
async fn corpus_mysql_80_to_57() -> Result<()> {
    translated_tables_do_not_differ(pairs::MYSQL_80_TO_57).await
}

#[tokio::test]
async fn corpus_mysql_80_to_mariadb() -> Result<()> {
    translated_tables_do_not_differ(pairs::MYSQL_80_TO_MARIADB).await
}

#[tokio::test]
async fn corpus_mariadb_to_80() -> Result<()> {
    translated_tables_do_not_differ(pairs::MARIADB_TO_80).await
}
