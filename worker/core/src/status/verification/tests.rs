use dm_schema::TableName;

use super::{
    ALL_TABLES, Ledger, Outcome, Summary, TableEvent, TableRecord, TableResult,
    ledger::TableState::{Different, NeverVerified, Outdated, VerifiedAt},
};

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
fn the_advised_command_names_only_tables_that_the_flag_can_express() {
    for (name, command) in [("a b", "`dmctl diff t --tables 'd.a b'`"), ("a,b", "`dmctl diff t`")] {
        let mut ledger = ledger_of(&[name, "other"]);
        ledger.add_risk(&table(name), "missed");
        let findings = Summary::new(&ledger, "t").findings;
        assert!(findings.len() == 1 && findings[0].workaround.contains(command), "{findings:?}");
    }
}
