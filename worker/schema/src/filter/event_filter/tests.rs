use proptest::prelude::*;

use super::*;
use crate::ddl::{DdlStatement, parse};
use crate::filter::events::NEVER;
use crate::model::{TableDefaults, TableModel};
use crate::sql_mode::SqlMode;

fn rule(schema: &str, table: &str, events: &[&str], sql: &[&str], action: FilterAction) -> EventRule {
    EventRule {
        name: format!("{schema}/{table}"),
        schema_pattern: schema.into(),
        table_pattern: table.into(),
        events: events.iter().map(ToString::to_string).collect(),
        sql_patterns: sql.iter().map(ToString::to_string).collect(),
        action,
    }
}

fn statement(sql: &str) -> DdlStatement {
    parse(sql, SqlMode::default(), "d").unwrap().remove(0)
}

/// Returns the event types of a statement on `t`. Commas separate the types of one clause, and `|` separates
/// clauses.
fn types(sql: &str) -> String {
    let create = "CREATE TABLE t (a INT NOT NULL AUTO_INCREMENT, b VARCHAR(20) DEFAULT 'x', c DECIMAL(10,4), e \
                  ENUM('p','q'), PRIMARY KEY (a), UNIQUE KEY u (b), KEY k (c))";
    let before =
        TableModel::parse_create(create, SqlMode::default(), "d", &TableDefaults::default()).unwrap();
    let part = statement(sql);
    let mut after = before.clone();
    if sql.starts_with("ALTER TABLE") || sql.contains(" INDEX ") {
        after.apply_alter(part.canonical(), SqlMode::default()).unwrap();
    }
    let events = EventTypes::for_statement(&part, Some((&before, &after)));
    let covered = |e: &EventTypes| {
        let named = |n: &&&str| {
            e.covered_by(n) == Some(true)
                && !n.starts_with("all")
                && !n.contains("schema")
                && !["alter table", "set default value", "incompatible ddl changes", "multi schema change"]
                    .contains(n)
        };
        let mut names: Vec<&str> = EVENT_NAMES.iter().filter(named).copied().collect();
        names.sort_unstable();
        names.join(",")
    };
    events.iter().map(covered).collect::<Vec<_>>().join("|")
}

#[test]
fn event_types_follow_from_the_clauses() {
    for (sql, want) in [
        ("CREATE DATABASE x", "create database"),
        ("CREATE TABLE t2 (a INT)", "create table"),
        ("CREATE TABLE t2 LIKE t", "create table"),
        ("TRUNCATE t", "truncate table"),
        ("DROP TABLE t", "drop table"),
        ("RENAME TABLE t TO t9", "rename table"),
        ("CREATE INDEX i ON t (b)", "create index"),
        ("DROP INDEX k ON t", "drop index"),
        ("DROP INDEX u ON t", "drop index,drop unique key"),
        ("ALTER TABLE t ADD COLUMN z INT, DROP COLUMN b", "add column|drop column"),
        ("ALTER TABLE t ADD z INT", "add column"),
        ("ALTER TABLE t ADD INDEX z (c), ADD UNIQUE (c)", "create index|create index"),
        ("ALTER TABLE t ADD CONSTRAINT fk FOREIGN KEY (a) REFERENCES o (id)", "add foreign key"),
        ("ALTER TABLE t DROP PRIMARY KEY", "drop primary key"),
        ("ALTER TABLE t DROP KEY u", "drop index,drop unique key"),
        ("ALTER TABLE t RENAME COLUMN b TO bb", "rename column"),
        ("ALTER TABLE t RENAME INDEX k TO kk", "rename index"),
        ("ALTER TABLE t RENAME TO t9", "rename table"),
        ("ALTER TABLE t ENGINE=InnoDB", "modify storage engine"),
        ("ALTER TABLE t MODIFY b VARCHAR(30) DEFAULT 'x'", "modify column"),
        ("ALTER TABLE t MODIFY b VARCHAR(10) DEFAULT 'x'", "modify column,value range decrease"),
        ("ALTER TABLE t MODIFY b VARCHAR(20) DEFAULT 'y'", "modify column,modify default value"),
        ("ALTER TABLE t MODIFY a INT NOT NULL", "modify column,remove auto increment"),
        ("ALTER TABLE t MODIFY c DECIMAL(10,2)", "modify column,precision decrease"),
        ("ALTER TABLE t CHANGE e f ENUM('p')", "modify column,rename column,value range decrease"),
        ("ALTER TABLE t MODIFY e ENUM('p','q') FIRST", "modify column,modify columns order"),
        ("ALTER TABLE t ALTER COLUMN b SET DEFAULT 'z'", "modify default value"),
    ] {
        assert_eq!(types(sql), want, "{sql}");
    }
    let alter = EventTypes::for_statement(&statement("ALTER DATABASE d CHARACTER SET utf8mb4"), None);
    assert_eq!(alter[0].covered_by("modify schema charset and collation"), Some(true));
    assert_eq!(alter[0].covered_by("alter schema"), Some(true));
    assert!(NEVER.iter().all(|n| EVENT_NAMES.contains(n)));
}

#[test]
fn the_first_entry_and_the_first_rule_decide() {
    use FilterAction::*;
    let (insert, update) = (EventTypes::dml("insert"), EventTypes::dml("update"));
    let drop = EventTypes::for_statement(&statement("DROP TABLE t"), None).remove(0);
    let filter = |rules: &[EventRule]| EventFilter::new(rules, false).unwrap();
    let f = filter(&[rule("d*", "t", &["none ddl", "all"], &[], Ignore)]);
    assert_eq!(f.decide("D1", "T", Some(&insert), &[]), FilterDecision::Skip("d*/t"));
    assert_eq!(f.decide("d1", "t", Some(&drop), &["DROP TABLE t"]), FilterDecision::Keep);
    assert_eq!(f.decide("d1", "u", Some(&insert), &[]), FilterDecision::Keep);
    assert_eq!(f.decide("d1", "", Some(&drop), &[]), FilterDecision::Keep);
    let f = filter(&[rule("d", "", &["insert"], &[], Do), rule("d", "t", &["insert"], &[], Error)]);
    assert_eq!(f.decide("d", "t", Some(&update), &[]), FilterDecision::Skip("d/"));
    assert_eq!(f.decide("d", "t", Some(&insert), &[]), FilterDecision::Reject("d/t"));
    assert_eq!(f.decide("d", "", Some(&drop), &[]), FilterDecision::Skip("d/"));
    let f = filter(&[rule("d", "t", &[], &["^drop\\s+table", "x{2}"], Ignore)]);
    assert_eq!(f.decide("d", "t", Some(&drop), &["DROP  TABLE t"]), FilterDecision::Skip("d/t"));
    assert_eq!(f.decide("d", "t", None, &["anything xx"]), FilterDecision::Skip("d/t"));
    assert_eq!(f.decide("d", "t", None, &["anything"]), FilterDecision::Keep);
    let f = filter(&[rule("d", "t", &["all"], &["^create"], Do)]);
    assert_eq!(f.decide("d", "t", Some(&drop), &["DROP TABLE t"]), FilterDecision::Skip("d/t"));
    assert_eq!(f.decide("d", "t", Some(&insert), &[]), FilterDecision::Keep);
}

#[test]
fn database_ddl_obeys_every_applicable_rule() {
    use DdlKind::{AlterDatabase as Alter, CreateDatabase as Create, DropDatabase as Drop};
    use FilterAction::*;
    // Returns which of CREATE, ALTER and DROP DATABASE are replicated.
    let runs = |table: &str, events: &[&str], sql: &[&str], action| {
        let filter = EventFilter::new(&[rule("zoo", table, events, sql, action)], false).unwrap();
        let kinds = [(Create, "CREATE"), (Alter, "ALTER"), (Drop, "DROP")];
        let kept = kinds.iter().filter(|(kind, verb)| {
            let text = format!("{verb} DATABASE `zoo`");
            assert_eq!(filter.decide_schema("other", *kind, &[&text]), FilterDecision::Keep);
            filter.decide_schema("zoo", *kind, &[&text]) == FilterDecision::Keep
        });
        kept.map(|(_, verb)| *verb).collect::<Vec<_>>().join(" ")
    };
    for table in ["", "*", "~.*"] {
        assert_eq!(runs(table, &["drop database"], &[], Ignore), "CREATE ALTER", "{table}");
        assert_eq!(runs(table, &[], &["^DROP\\s+DATABASE"], Ignore), "CREATE ALTER", "{table}");
        assert_eq!(runs(table, &["drop table"], &[], Ignore), "CREATE ALTER", "tables are kept");
        assert_eq!(runs(table, &[], &["^drop table"], Ignore), "CREATE ALTER", "tables are kept");
        assert_eq!(runs(table, &["all dml"], &[], Do), "", "{table}");
        assert_eq!(runs(table, &["all dml", "create table"], &[], Do), "CREATE", "{table}");
        assert_eq!(runs(table, &["all ddl"], &[], Ignore), "", "{table}");
        assert_eq!(runs(table, &["all dml"], &[], Ignore), "CREATE ALTER DROP", "{table}");
        assert_eq!(runs(table, &["incompatible ddl changes"], &[], Error), "CREATE", "{table}");
    }
    assert_eq!(runs("t1", &["all ddl"], &[], Ignore), "CREATE ALTER DROP", "the rule covers one table");
    assert_eq!(runs("t1", &["drop schema"], &[], Ignore), "CREATE ALTER", "the rule names database DDL");
}

#[test]
fn event_types_that_need_the_definition_are_not_guessed() {
    let modify = statement("ALTER TABLE t MODIFY b VARCHAR(10)");
    let event = EventTypes::for_statement(&modify, None).remove(0);
    let f = |events: &[&str]| {
        EventFilter::new(&[rule("d", "t", events, &[], FilterAction::Ignore)], false).unwrap()
    };
    assert!(matches!(
        f(&["precision decrease"]).decide("d", "t", Some(&event), &[]),
        FilterDecision::Unknown(_)
    ));
    assert!(matches!(f(&["modify column"]).decide("d", "t", Some(&event), &[]), FilterDecision::Skip(_)));
    assert!(matches!(f(&["drop column"]).decide("d", "t", Some(&event), &[]), FilterDecision::Keep));
}

#[test]
fn bad_rules_are_errors() {
    let new = |r: EventRule| EventFilter::new(&[r], false);
    assert!(new(rule("", "t", &[], &[], FilterAction::Do)).is_err());
    assert!(new(rule("d", "t", &["upsert"], &[], FilterAction::Do)).is_err());
    assert!(new(rule("d", "t", &[], &["("], FilterAction::Do)).is_err());
    assert!(new(rule("~(", "t", &[], &[], FilterAction::Do)).is_err());
}

proptest! {
    /// With the same `events`, a `Do` rule keeps exactly the changes that an `Ignore` rule skips.
    #[test]
    fn do_and_ignore_are_opposites(events in prop::collection::vec(prop::sample::select(EVENT_NAMES), 0..5), which in 0usize..3) {
        let event = EventTypes::dml(["insert", "update", "delete"][which]);
        let verdict = |action| {
            let f = EventFilter::new(&[rule("d", "t", &events, &[], action)], false).unwrap();
            f.decide("d", "t", Some(&event), &[]) == FilterDecision::Keep
        };
        prop_assert_ne!(verdict(FilterAction::Do), verdict(FilterAction::Ignore));
    }
}
