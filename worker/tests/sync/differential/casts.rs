//! Changes of a column's type that the servers carry out differently for some values.
use anyhow::Result;
use dm_tests::{Pair, pairs};

use super::regressions::assert_outcomes;

/// The old type, the new type, a value that the servers convert differently, and one that they convert alike.
type Cast = (&'static str, &'static str, &'static str, &'static str);

const BETWEEN_FAMILIES: [Cast; 14] = [
    ("VARCHAR(9)", "INT", "'1.5'", "'1.4'"),
    ("TEXT", "BIGINT", "'1e2'", "'12a'"),
    ("TEXT", "TIME", "'2025-07-01T10:11:12'", "'10:11:12'"),
    ("TEXT", "SET('a', 'b')", "'5'", "'a,b'"),
    ("TINYINT", "ENUM('0', '1')", "1", "NULL"),
    ("DECIMAL(5,2)", "ENUM('a', 'b')", "1", "NULL"),
    ("INT", "SET('a', 'b')", "5", "3"),
    ("INT", "TIME", "20250701", "101112"),
    ("DECIMAL(5,2)", "BIT(8)", "-1", "1"),
    ("DOUBLE", "YEAR", "1.5", "2025"),
    ("DOUBLE", "DATE", "1e-7", "20250701"),
    ("FLOAT", "BIGINT", "1e19", "1e9"),
    ("DATE", "YEAR", "'2025-07-01'", "NULL"),
    ("DATE", "TIME", "'2025-00-01'", "'2025-07-01'"),
];

const WITH_MYSQL_8: [Cast; 3] = [
    ("FLOAT", "TEXT", "9.99912e13", "123.5"),
    ("FLOAT", "VARCHAR(30)", "1.23457e-7", "0.0001"),
    ("TEXT", "DATETIME", "'2025-07-01 10:11:12+02:00'", "'2025-07-01 10:11:12'"),
];

async fn assert_stops_only_for_differing_values(pair: Pair, casts: &[Cast]) -> Result<()> {
    let mut scripts = Vec::new();
    for (from, to, differing, alike) in casts {
        for (value, outcome) in [(differing, "stopped 51101"), (alike, "equal")] {
            let script = format!(
                "SET sql_mode = '' ;; CREATE TABLE t (id INT PRIMARY KEY, c {from}) ;; INSERT INTO t VALUES (1, {value})
                 start
                 ALTER TABLE t MODIFY c {to}"
            );
            scripts.push((format!("{value} from {from} to {to}"), outcome, script));
        }
    }
    let cases: Vec<_> =
        scripts.iter().map(|(name, outcome, script)| (name.as_str(), *outcome, script.as_str())).collect();
    assert_outcomes(pair, &cases).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_57_to_80() -> Result<()> {
    assert_stops_only_for_differing_values(pairs::MYSQL_57_TO_80, &WITH_MYSQL_8).await
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_to_80() -> Result<()> {
        assert_stops_only_for_differing_values(
            pairs::MARIADB_TO_80,
            &[&BETWEEN_FAMILIES[..], &WITH_MYSQL_8].concat(),
        )
        .await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_80_to_mariadb() -> Result<()> {
        let from_mysql = [
            ("JSON", "DECIMAL(5,1)", "'true'", "'1.5'"),
            ("DATETIME(6)", "DATETIME", "'9999-12-31 23:59:59.9'", "'2025-12-31 23:59:59.9'"),
            ("DATETIME(6)", "TIMESTAMP(1) NULL", "'1000-01-01 00:00:00.9'", "'2025-12-31 23:59:59.9'"),
        ];
        assert_stops_only_for_differing_values(
            pairs::MYSQL_80_TO_MARIADB,
            &[&BETWEEN_FAMILIES[..], &from_mysql].concat(),
        )
        .await
    }
}
