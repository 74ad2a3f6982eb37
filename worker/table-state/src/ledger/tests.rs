use dm_schema::TableName;

use super::{
    ALL_TABLES, Ledger, Outcome, TableEvent, TableRecord, TableResult,
    TableState::{Different, NeverVerified, Outdated, VerifiedAt},
};
use crate::PrintedDefinition;

fn table(name: &str) -> TableName {
    TableName::new("d", name)
}

fn ledger_of(names: &[&str]) -> Ledger {
    let mut ledger = Ledger::default();
    ledger.restore(1, None, [].into());
    ledger.tables = Some(names.iter().copied().map(table).collect());
    ledger
}

fn compare(ledger: &mut Ledger, name: &str, outcome: Outcome, serial: u64) {
    ledger.add_result(&TableResult { table: table(name), outcome, serial }, 7);
}

#[test]
fn a_comparison_that_began_before_the_end_of_a_statement_does_not_clear_its_risk() {
    let mut ledger = ledger_of(&["a"]);
    let pending = ledger.begin(&[TableEvent::Risk(table("a"), "converted".to_owned())]);
    let during = ledger.serial();
    ledger.finish(pending);
    let after = ledger.serial();
    for (outcome, serial) in
        [(Outcome::Equal, during), (Outcome::NotCompared, after), (Outcome::Equal, after + 1)]
    {
        compare(&mut ledger, "a", outcome, serial);
        assert_eq!(ledger.state_of(&table("a")), Outdated("converted"));
    }
    compare(&mut ledger, "a", Outcome::Equal, after);
    assert_eq!(ledger.state_of(&table("a")), VerifiedAt(7));
    assert_eq!(
        [during, after].map(|serial| ledger.risk_since(&table("a"), serial)),
        [Some("converted"), None]
    );
}

#[test]
fn states_follow_a_swap_and_neither_table_is_verified_until_the_swap_has_run() {
    let mut ledger = ledger_of(&["a", "b"]);
    let states = |ledger: &Ledger| format!("{:?}", ["a", "b"].map(|name| ledger.state_of(&table(name))));
    compare(&mut ledger, "a", Outcome::Equal, 0);
    compare(&mut ledger, "b", Outcome::Different, 0);
    let swap = [("a", "x"), ("b", "a"), ("x", "b")]
        .map(|(from, to)| TableEvent::Renamed { from: table(from), to: table(to) });
    let pending = ledger.begin(&swap);
    assert!(!states(&ledger).contains("Verified"), "{}", states(&ledger));
    ledger.finish(pending);
    compare(&mut ledger, "a", Outcome::Equal, 0);
    assert_eq!(["a", "b"].map(|name| ledger.state_of(&table(name))), [Different, VerifiedAt(7)]);
    assert!(ledger.risk_since(&table("b"), 0).is_some());
}

#[test]
fn a_risk_to_all_tables_lasts_until_each_is_verified() {
    let mut ledger = ledger_of(&["a", "b"]);
    compare(&mut ledger, "b", Outcome::Equal, 0);
    ledger.add_risk(&ALL_TABLES, "skipped");
    compare(&mut ledger, "a", Outcome::Equal, 1);
    assert!(!ledger.can_clear_general_risk());
    compare(&mut ledger, "b", Outcome::Equal, 1);
    assert!(ledger.can_clear_general_risk());
    ledger.clear_general_risk();
    assert_eq!(ledger.state_of(&table("new")), NeverVerified);
}

#[test]
fn a_risk_from_before_the_load_follows_the_stored_events() {
    let stored = r#"{"risk":{"serial":3,"reason":"old"},"cleared_serial":9,"replaced_serial":2,"verified_at_ms":5,"different":false}"#;
    let record: TableRecord = serde_json::from_str(stored).unwrap();
    assert_eq!(serde_json::to_string(&record).unwrap(), stored);
    let mut ledger = Ledger::default();
    ledger.add_risk(&table("a"), "missed");
    ledger.restore(1, Some(9), [(table("a"), record)].into());
    assert_eq!((ledger.state_of(&table("a")), ledger.serial()), (Outdated("missed"), 10));
}

#[test]
fn a_foreign_change_stays_marked_through_own_statements_and_renames() {
    let printed = |comment: &str| {
        PrintedDefinition::new(&format!("CREATE TABLE t (a INT) COMMENT '{comment}'"), None, "8")
    };
    let no_fallback = None::<fn() -> Option<String>>;
    let mut ledger = ledger_of(&["a"]);
    assert!(!ledger.compare_definition(&table("a"), &printed("created"), no_fallback));
    ledger.record_own_definition(&table("a"), &printed("created"));
    ledger.begin_alteration(&table("a"));
    ledger.record_definition(&table("a"), &printed("own"));
    assert!(ledger.compare_definition(&table("a"), &printed("own"), no_fallback));
    assert_eq!(ledger.foreign_definition(&table("a")), None);

    assert!(ledger.compare_definition(&table("a"), &printed("foreign"), no_fallback));
    ledger.begin_alteration(&table("a"));
    let pending = ledger.begin(&[TableEvent::Renamed { from: table("a"), to: table("b") }]);
    ledger.finish(pending);
    ledger.record_definition(&table("b"), &printed("own again"));
    assert!(ledger.foreign_definition(&table("b")).is_some());
}

#[test]
fn after_an_interrupted_statement_the_source_must_explain_the_definition() {
    let printed = |column: &str| PrintedDefinition::new(&format!("CREATE TABLE t ({column} INT)"), None, "8");
    for unexplained in [None, Some("an index".to_owned())] {
        let mut ledger = ledger_of(&["a"]);
        ledger.record_own_definition(&table("a"), &printed("a"));
        ledger.begin_alteration(&table("a"));
        ledger.interrupt_alterations();
        assert!(ledger.has_interrupted_alteration(&table("a")));
        ledger.compare_definition(&table("a"), &printed("b"), Some(|| unexplained.clone()));
        assert_eq!(ledger.foreign_definition(&table("a")), unexplained.as_deref());
    }
}

#[test]
fn a_load_that_empties_a_table_ends_its_kept_rows() {
    let mut ledger = ledger_of(&["a"]);
    ledger.begin(&[TableEvent::RowsKept(table("a"), "filtered".to_owned())]);
    let pending = ledger
        .begin(&[TableEvent::Truncated(table("a")), TableEvent::RowsReceived { from: None, to: table("a") }]);
    ledger.finish(pending);
    assert!(!ledger.facts(&table("a")).obstacles().iter().any(crate::Obstacle::concerns_rows));
}
