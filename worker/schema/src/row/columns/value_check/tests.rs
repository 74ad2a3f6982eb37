use super::super::plan::incompatible_columns;
use super::*;
use crate::model::{TableDefaults, TableModel};
use crate::sql_mode::SqlMode;

fn model(definition: &str) -> TableModel {
    let sql = format!("CREATE TABLE t (c {definition})");
    TableModel::parse_create(&sql, SqlMode::default(), "d", &TableDefaults::default()).unwrap()
}

fn narrow(from: &str, to: &str) -> Option<ValueCheck> {
    let (from, to) = (model(from), model(to));
    assert!(ColumnFit::between(&from.columns[0], &to.columns[0]).is_err());
    ValueCheck::for_columns(&from.columns[0], &to.columns[0], Misfit::default()).map(|(_, narrow)| narrow)
}

#[test]
fn only_values_that_are_stored_unchanged_pass() {
    for (from, to, good, bad) in [
        ("BIGINT", "SMALLINT", "-32768 0 32767", "32768 -32769"),
        ("INT", "INT UNSIGNED", "0 7", "-1"),
        ("INT", "FLOAT", "16777216 -5", "16777217"),
        ("BIGINT", "DOUBLE", "9007199254740992", "9007199254740993"),
        ("INT", "DECIMAL(5,2)", "999 -999", "1000"),
        ("DECIMAL(10,4)", "DECIMAL(6,2)", "1234.5600 -0.10", "12345.0000 0.0010"),
        ("DECIMAL(10,2)", "INT", "12.00", "12.50"),
        (
            "DECIMAL(30,10)",
            "DOUBLE",
            "1.5000000000 123456789012345.0000000000",
            "1234567890123456.5000000000",
        ),
        ("DOUBLE", "FLOAT", "0.5 -3", "0.1"),
        ("BIT(8)", "BIT(4)", "15", "16"),
        ("DATETIME(6)", "DATETIME(3)", "2024-01-01|10:00:00.120000", "2024-01-01|10:00:00.000100"),
        ("TIMESTAMP(6) NULL", "TIMESTAMP NULL", "2024-01-01|10:00:00.000000", "2024-01-01|10:00:00.5"),
        ("DATETIME", "DATE", "2024-01-01|00:00:00", "2024-01-01|00:00:01"),
        ("VARCHAR(20)", "VARCHAR(3)", "abc \u{e9}\u{e9}\u{e9}", "abcd"),
        ("VARCHAR(20)", "CHAR(20)", "abc", "abc|"),
        ("LONGTEXT", "TINYTEXT", "abc", &"x".repeat(256)),
        ("VARCHAR(9) CHARACTER SET utf8mb4", "VARCHAR(9) CHARACTER SET latin1", "\u{e9}\u{20ac}", "\u{416}"),
        ("VARCHAR(9) CHARACTER SET utf8mb4", "VARCHAR(9) CHARACTER SET utf8", "\u{416}", "\u{1f600}"),
        ("VARCHAR(9) CHARACTER SET utf8mb4", "VARCHAR(9) CHARACTER SET cp1251", "\u{416}", "\u{416}\u{e9}"),
        (
            "CHAR(36)",
            "UUID",
            "123e4567-e89b-12d3-a456-426614174000",
            "123E4567-E89B-12D3-A456-426614174000 123e4567e89b12d3a456426614174000",
        ),
        ("VARCHAR(39)", "INET6", "::1 1::2:3:4:5:6:7 ::ffff:1.2.3.4", "0::1 1.2.3.4 A::1"),
        ("VARCHAR(15)", "INET4", "1.2.3.4", "01.2.3.4 ::1"),
        ("VARBINARY(8)", "BINARY(3)", "abc", "ab abcd"),
        ("BLOB", "VARBINARY(3)", "abc a", "abcd"),
        ("ENUM('a','b','c')", "ENUM('c','a')", "1 3", "2"),
        ("SET('a','b','c')", "SET('c','a')", "1 5", "2 7"),
        ("INT", "VARCHAR(3)", "123", "1234"),
        ("VARCHAR(9)", "INT", "12 -5 0", "012 5x 99999999999 1.5 +5 |5"),
        ("VARCHAR(9)", "DECIMAL(5,2)", "1.5 1.50", "1.505 abc"),
        ("DATETIME", "VARCHAR(19)", "2024-01-01|10:00:00", "2024-01-01|10:00:00.5"),
    ] {
        let narrow = narrow(from, to).unwrap_or_else(|| panic!("{from} to {to}"));
        let text = |word: &str| word.replace('|', " ").into_bytes();
        for good in good.split(' ') {
            assert_eq!(narrow.text_misfit(Some(&text(good))), None, "{from} to {to}: {good}");
        }
        for bad in bad.split(' ') {
            assert!(narrow.text_misfit(Some(&text(bad))).is_some(), "{from} to {to}: {bad}");
        }
        assert_eq!(narrow.value_misfit(&Value::Null), None);
    }
    let strict = narrow("INT", "INT NOT NULL").unwrap();
    assert!(strict.value_misfit(&Value::Null).is_some_and(|m| m.reason.contains("NULL")));
    assert_eq!(strict.value_misfit(&Value::Int(i64::MAX)), None);
}

#[test]
fn unsupported_conversions_reject_the_whole_column() {
    for (from, to) in [
        ("INT", "INT AS (1) STORED"),
        ("FLOAT", "FLOAT(7,2)"),
        ("TIMESTAMP NULL", "DATETIME"),
        ("DATETIME", "TIMESTAMP NULL"),
        ("BINARY(8)", "BINARY(9)"),
        ("BLOB", "TEXT"),
        ("ENUM('a')", "VARCHAR(10)"),
        ("VECTOR(4)", "VECTOR(3)"),
        ("YEAR", "DATE"),
    ] {
        assert_eq!(narrow(from, to), None, "{from} to {to}");
        assert_eq!(incompatible_columns(&model(from), &model(to), &crate::ValueRules::default()).len(), 1);
    }
}

#[test]
fn only_ascii_passes_if_the_charset_is_uncertain() {
    let mut narrow = narrow("VARCHAR(9) CHARACTER SET utf8mb4", "VARCHAR(9) CHARACTER SET latin1").unwrap();
    let e = "\u{e9}".as_bytes();
    assert_eq!(narrow.text_misfit(Some(e)), None);
    narrow.distrust_charset();
    assert_eq!(narrow.text_misfit(Some(b"e")), None);
    assert!(narrow.text_misfit(Some(e)).is_some_and(|m| m.kind == MisfitKind::Charset));
}
