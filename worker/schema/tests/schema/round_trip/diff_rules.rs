//! The rules of the diff that need no server.

use std::sync::Arc;

use dm_binlog::Value;
use dm_schema::{
    ExtractedColumn, SqlMode, TableDefaults, TableModel, ValueRules,
    diff::{ChangeKeys, RowRepair, ShardDefinition, Side, TableComparison},
};

const SOURCE: Side = Side::Shard(0);

fn table(columns: &str) -> TableModel {
    let sql = format!("CREATE TABLE t ({columns}) CHARSET=utf8mb4");
    TableModel::parse_create(&sql, SqlMode::default(), "d", &TableDefaults::default()).unwrap()
}

fn comparison(source: &str, target: &TableModel) -> TableComparison {
    TableComparison::new(&[ShardDefinition { model: table(source), values: ValueRules::default() }], target)
        .unwrap()
}

fn row(values: &[&str]) -> Vec<Option<Vec<u8>>> {
    values.iter().map(|value| Some(value.as_bytes().to_vec())).collect()
}

#[test]
fn merged_shards_are_told_apart_by_extracted_columns() {
    let shard = |columns, value: &str| ShardDefinition {
        model: table(columns),
        values: ValueRules {
            extracted: vec![ExtractedColumn { column: "s".into(), value: value.into(), unmatched: false }],
            ..ValueRules::default()
        },
    };
    let shards = [shard("id INT PRIMARY KEY, a INT", "01"), shard("b INT, a INT, id INT PRIMARY KEY", "02")];
    let target = table("s INT, id INT, a INT UNIQUE, b INT, own INT, PRIMARY KEY (s,id)");
    let comparison = Arc::new(TableComparison::new(&shards, &target).unwrap());
    assert_eq!(comparison.select_list(Side::Shard(1)), "X'32',`id`,`a`");
    assert_eq!(comparison.uncompared_columns(), ["b"]);
    assert_eq!((comparison.key_columns(), comparison.is_unique()), (&[1, 0][..], true));
    let (source, damaged) = (row(&["2", "5", "6", "7"]), row(&["2", "5", "0"]));
    assert_eq!([0, 1].map(|shard| comparison.may_belong_to(shard, &damaged)), [false, true]);
    assert_eq!(comparison.lookup_condition(Side::Target, SOURCE, &[&damaged]), "(`id` IN (5))");
    assert_eq!(comparison.lookup_condition(Side::Shard(1), Side::Target, &[&source]), "(`id`=5 AND `s`=2)");
    let repair = RowRepair::new(comparison, &shards, &target).unwrap();
    assert_eq!([0, 1].map(|shard| repair.extra_select_items(shard)), ["", ",`b`"]);
    assert_eq!(
        repair.insert(1, &source, None).unwrap().sql,
        "INSERT INTO `d`.`t` (`b`,`a`,`id`,`s`) VALUES (7,6,5,2)"
    );
    let update = repair.update(1, &source, &damaged, &[2], Some("@g")).unwrap().unwrap();
    assert_eq!(update.sql, "UPDATE `d`.`t` SET `a`=6 WHERE `s`=2 AND `id`=5 AND `a`=0 AND (@g)");
    assert!(!repair.needs_reinsert(&[2]), "the target's own column would be lost");
}

#[test]
fn values_are_compared_regardless_of_their_spelling() {
    let cases = [
        ("JSON", "JSON", false, r#"[1, 1e15, "\u0041"]"#, r#"[1.0, 1000000000000000, "A"]"#, true),
        ("JSON", "JSON", true, r#"{"b": 1, "aa": 2}"#, r#"{"aa": 2, "b": 1}"#, true),
        ("JSON", "LONGTEXT", false, "[1, 2]", "[1 2]", false),
        ("LONGTEXT", "LONGTEXT", false, "[1, 2]", "[1,2]", false),
        ("INT", "CHAR(20)", false, "007", "7", true),
        ("INT", "CHAR(20)", false, "7", "007", false),
        ("DOUBLE", "DOUBLE", false, "-0", "0", true),
        ("BINARY(2)", "BINARY(3)", false, "a\0", "a\0\0", true),
        ("BINARY(2)", "VARBINARY(3)", false, "a\0", "a", false),
        ("VECTOR(1)", "VECTOR(1)", true, "\0\0\0\x40", "[2]", true),
        ("VECTOR(1)", "VECTOR(1)", true, "\x01\0\0\x40", "[2]", false),
    ];
    for (from, to, utf8_only, source, target, is_equal) in cases {
        let comparison =
            comparison(&format!("v {from}"), &TableModel { utf8_only, ..table(&format!("v {to}")) });
        let hash = |side, value| comparison.hash_row(side, &row(&[value]), 1, &mut Vec::new());
        assert_eq!(hash(SOURCE, source) == hash(Side::Target, target), is_equal, "{source} {target}");
    }
}

#[test]
fn hashing_plain_columns_does_not_allocate() {
    let columns = "id INT PRIMARY KEY, a DECIMAL(5,2), b DOUBLE, c DATETIME, d TEXT";
    let (comparison, mut scratch) = (comparison(columns, &table(columns)), Vec::with_capacity(256));
    let row = row(&["1", "1.50", "0.1", "2020-01-01 10:00:00", &"x".repeat(5000)]);
    assert_eq!(
        allocation_counter::measure(|| _ = comparison.hash_row(SOURCE, &row, 1, &mut scratch)).count_total,
        0
    );
}

#[test]
fn non_deterministic_virtual_columns_are_skipped() {
    let columns = "a INT, b INT AS (`a` + rand()), c INT AS (`b` + 1), d INT AS (`a` + 1)";
    assert_eq!(comparison(columns, &table(columns)).column_names(), ["a", "d"]);
}

#[test]
fn columns_sort_alike_only_under_the_same_rules() {
    let source = "a INT, b CHAR(5), c CHAR(5), d UUID, e INT";
    let target = table(
        "a BIGINT, b CHAR(9) COLLATE utf8mb4_general_ci, c CHAR(5) COLLATE utf8mb4_bin, d UUID, e CHAR(20)",
    );
    let alike = |target: &TableModel| {
        ["a", "b", "c", "d", "e"].map(|name| comparison(source, target).sorts_alike(name))
    };
    assert_eq!(alike(&target), [true, true, false, false, false]);
    assert_eq!(alike(&TableModel { utf8_only: true, ..target }), [true, false, false, false, false]);
}

#[test]
fn a_key_that_the_source_cannot_hold_is_not_looked_up() {
    for (source, key) in [("v CHAR(9) CHARSET utf8 PRIMARY KEY", "😀"), ("v INT PRIMARY KEY", "1) OR (1")] {
        let comparison = comparison(source, &table("v CHAR(20)"));
        assert_eq!(comparison.lookup_condition(Side::Target, SOURCE, &[&row(&[key])]), "FALSE");
    }
}

#[test]
fn an_update_touches_its_columns_or_both_keys() {
    let columns = "id INT PRIMARY KEY, a INT, b INT, g INT AS (`a`)";
    let (keys, comparison) = (ChangeKeys::new(&table(columns)), comparison(columns, &table(columns)));
    let touched = |before: [Option<i64>; 4], after: [Option<i64>; 4]| {
        let ([before, after], mut out) =
            ([before, after].map(|image| image.map(|n| n.map(Value::Int))), Vec::new());
        let is_known = keys.touched_rows(Some(&before), Some(&after), &mut out);
        is_known.then(|| out.iter().map(|row| (row.fingerprint, row.columns)).collect::<Vec<_>>())
    };
    let [one, two] = ["1", "2"].map(|id| comparison.fingerprint(0, SOURCE, &row(&[id, "", "", ""])).unwrap());
    assert_ne!(one, two);
    let mask = comparison.column_bit(0, 1) | comparison.column_bit(0, 3);
    assert_eq!(touched([1, 1, 1, 1].map(Some), [1, 2, 1, 1].map(Some)), Some(vec![(one, mask)]));
    assert_eq!(touched([Some(1), None, None, None], [None, Some(2), None, None]), Some(vec![(one, mask)]));
    assert_eq!(touched([Some(1); 4], [Some(2), None, None, None]), Some(vec![(one, !0), (two, !0)]));
    assert_eq!(touched([None, Some(1), None, None], [None, Some(2), None, None]), None);
}
