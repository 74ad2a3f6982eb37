#![allow(clippy::unwrap_used)]

use super::*;
use crate::config::{TaskConfig, effective_config, without_secrets};

const EXAMPLE: &str = include_str!("example.yaml");

fn rules(file: &str) -> Vec<TransformConfig> {
    TaskConfig::parse(file).unwrap().subtasks.into_iter().map(|subtask| subtask.transform).collect()
}

#[test]
fn each_source_gets_its_entries() {
    let [one, two] = rules(EXAMPLE).try_into().unwrap();
    assert_eq!((one.tables.len(), one.reinterprets_latin1()), (1, false));
    assert_eq!((two.tables.len(), two.reinterprets_latin1()), (2, true));
    assert_eq!(
        two.to_flags(),
        "--charset utf8mb4:utf8mb4_bin --latin1 convert --alter 'shop.orders: MODIFY id BIGINT NOT NULL' \
         --where 'shop.orders: tenant_id = 7' --exclude-columns shop.customer.card \
         --latin1 'shop.customer.`password`=utf8' --latin1 shop.customer.security=convert"
    );
    assert_eq!(TransformConfig::from_value(&two.to_value()).unwrap(), two);
    assert_eq!(crate::masking::mask_passwords(&two.to_flags()), two.to_flags());
}

#[test]
fn a_column_with_the_name_of_a_secret_keeps_its_choice() {
    assert_eq!(rules(&effective_config(EXAMPLE).unwrap()), rules(EXAMPLE));
    assert_eq!(rules(&without_secrets(EXAMPLE).unwrap()), rules(EXAMPLE));
}

#[test]
fn rules_turn_online_ddl_on() {
    let task = TaskConfig::parse(&format!("{EXAMPLE}online-ddl: false")).unwrap();
    assert!(task.subtasks.iter().all(|subtask| subtask.online_ddl.is_some()));
    assert!(task.warnings[0].contains("`online-ddl: false` has no effect"));
}

#[test]
fn invalid_rules_and_conflicting_settings_are_refused() {
    let long_condition = format!("id IN ({}1)", "1,".repeat(1 << 19));
    let all = r#"task-mode: "all""#;
    let first_source = r#"- source-id: "one""#;
    let charset = "  charset: \"utf8mb4\"\n";
    let cases = [
        (r#""utf8mb4""#, "gbk", "`gbk` is not supported"),
        ("utf8mb4_bin", "latin1_bin", "not the name of a collation"),
        ("utf8mb4_bin", "utf8mb4_bin, DROP id", "not the name of a collation"),
        (charset, "", "a collation has no effect"),
        (&format!("{charset}  collation: \"utf8mb4_bin\"\n"), "", "latin1 values has no effect"),
        ("customer", "ORDERS", "`shop`.`ORDERS` is given twice"),
        ("customer", "", "lacks `schema` or `table`"),
        ("card", &"c".repeat(65), "longer than 64"),
        (r#""card""#, "card, CARD", "lists `card` twice"),
        ("security", "PASSWORD", "lists `password` twice"),
        ("tenant_id = 7", " ", "empty clause or condition"),
        ("MODIFY id BIGINT NOT NULL", "", "empty clause or condition"),
        ("  tables:\n", "  tables:\n    - {schema: a, table: b}\n", "`a`.`b` changes nothing"),
        ("      source-id: \"two\"", "      source-id: three", "the source `three`"),
        ("tenant_id = 7", &long_condition, "at most 1048576"),
        (all, "task-mode: all\nshard-mode: optimistic", "`shard-mode`"),
        (all, "task-mode: dump", "dump files"),
        (all, "task-mode: load", "dump files"),
        (all, "task-mode: load&sync", "dump files"),
        (all, "task-mode: incremental", "does not copy the existing rows"),
        ("reversed: false", "reversed: true", "needs task-mode `incremental`"),
        (first_source, "- {source-id: one, syncer: {safe-mode: true}}", "`safe-mode: true` would drop"),
        (first_source, "- {source-id: one, loader: {on-duplicate-logical: ignore}}", "ignore` would drop"),
        (first_source, "- {source-id: one, loader: {on-duplicate-logical: replace}}", "replace` would drop"),
    ];
    let assert_refused = |file: &str, expected: &str| {
        let error = TaskConfig::parse(file).unwrap_err();
        assert!(error.code == Code::TransformInvalid.number() && error.message.contains(expected), "{error}");
    };
    for (from, to, expected) in cases {
        assert_eq!(EXAMPLE.matches(from).count(), 1, "the case must change one place: {from}");
        assert_refused(&EXAMPLE.replace(from, to), expected);
    }

    let incremental = EXAMPLE.replace(all, "task-mode: incremental");
    let restored = "- {source-id: one, meta: {binlog-name: b.1, restored: true}}";
    assert_refused(&incremental.replace(first_source, restored), "restored backup");

    let reversed = incremental.replace("reversed: false", "reversed: true");
    assert_refused(&reversed, "cannot be reversed");
    let complete = reversed.replace(r#"where: "tenant_id = 7""#, "").replace(r#"["card"]"#, "[]");
    assert!(rules(&complete)[0].is_reversed);
}
