use std::collections::BTreeSet;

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

/// Returns the event types of each clause of a statement on `t`.
fn event_types(sql: &str) -> Vec<EventTypes> {
    let create = "CREATE TABLE t (a INT NOT NULL AUTO_INCREMENT, b VARCHAR(20) DEFAULT 'x', c DECIMAL(10,4), \
        e ENUM('p','q'), n INT DEFAULT NULL, at DATETIME(3), g INT AS (n * 2), PRIMARY KEY (a), UNIQUE KEY u (b), \
        KEY k (c), CONSTRAINT f FOREIGN KEY (n) REFERENCES o (id), CONSTRAINT ck CHECK (c > 0)) CHARSET=utf8mb4";
    let before =
        TableModel::parse_create(create, SqlMode::default(), "d", &TableDefaults::default()).unwrap();
    let part = statement(sql);
    let mut after = before.clone();
    if sql.starts_with("ALTER TABLE") || sql.contains(" INDEX ") {
        after.apply_alter(part.canonical(), SqlMode::default()).unwrap();
    }
    EventTypes::for_statement(&part, Some((&before, &after)))
}

#[test]
fn each_event_name_stops_its_statements_and_no_others() {
    let mut unused = BTreeSet::from_iter(EVENT_NAMES.iter().copied());
    let mut wrong = Vec::new();
    for line in include_str!("event_names.txt").lines().skip(1).filter(|line| !line.is_empty()) {
        let (sql, names) = line.split_once(" =>").unwrap();
        let names = names.split(',').map(str::trim).filter(|name| !name.is_empty());
        let mut expected = BTreeSet::from_iter(
            names.map(|name| if name == "!" { "incompatible ddl changes" } else { name }),
        );
        let is_dml = !sql.contains(' ');
        expected.extend(["all", if is_dml { "all dml" } else { "all ddl" }]);
        expected.extend(sql.starts_with("ALTER TABLE").then_some("alter table"));
        let events = if is_dml { vec![EventTypes::dml(sql)] } else { event_types(sql) };
        let stops = |name: &&str| {
            let filter =
                EventFilter::new(&[rule("d", "t", &[name], &[], FilterAction::Error)], false).unwrap();
            events.iter().any(|event| filter.decide("d", "t", Some(event), &[]) != FilterDecision::Keep)
        };
        let actual = BTreeSet::from_iter(EVENT_NAMES.iter().copied().filter(stops));
        if actual != expected {
            wrong.push(format!("{sql}: extra {:?}, missing {:?}", &actual - &expected, &expected - &actual));
        }
        unused = &unused - &actual;
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert_eq!(unused, NEVER.into_iter().chain(["none", "none dml", "none ddl"]).collect());
}

#[test]
fn each_clause_has_its_own_event_types() {
    let events = event_types("ALTER TABLE t ADD COLUMN z INT, LOCK = NONE, DROP COLUMN e");
    let found = events.iter().map(|event| ["add column", "drop column"].map(|name| event.covered_by(name)));
    assert_eq!(Vec::from_iter(found), [[Some(true), None], [None, Some(true)]]);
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
    assert!(matches!(f(&["modify column"]).decide("d", "t", Some(&event), &[]), FilterDecision::Unknown(_)));
    assert!(matches!(f(&["alter table"]).decide("d", "t", Some(&event), &[]), FilterDecision::Skip(_)));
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
