use dm_schema::TableName;

use super::{
    ALL_TABLES, Coverage, Ledger, Outcome, Shutdown, TableEvent, TableRecord, TableResult,
    TableState::{Different, NeverVerified, Outdated, VerifiedAt},
};
use crate::{Difference, DifferingRows, PrintedDefinition};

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
    ledger.add_result(&TableResult::new(table(name), outcome, serial, 7));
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
fn only_a_later_comparison_of_all_rows_accounts_for_skipped_statements() {
    let mut ledger = ledger_of(&["a", "b"]);
    let before = ledger.serial();
    ledger.record_skipped_statements();
    let after = ledger.serial();

    compare(&mut ledger, "a", Outcome::Equal, before);
    compare(&mut ledger, "b", Outcome::NotCompared, after);
    assert!(ledger.may_lack_statements(&table("a")) && ledger.may_lack_statements(&table("b")));

    compare(&mut ledger, "a", Outcome::Equal, after);
    let partial = TableResult::new(table("b"), Outcome::NotCompared, after, 7);
    ledger.add_result(&TableResult { coverage: Coverage::SomeColumns, ..partial });
    assert!(!ledger.may_lack_statements(&table("a")) && !ledger.may_lack_statements(&table("b")));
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

/// Returns a ledger that has read what `ledger` stores, as on another worker.
fn reopen(ledger: &Ledger) -> Ledger {
    let stored = |record: &TableRecord| serde_json::from_value(serde_json::json!(record)).unwrap();
    let records = ledger.records.iter().map(|(table, record)| (table.clone(), stored(record)));
    let mut reopened = Ledger { heals: true, ..Ledger::default() };
    reopened.restore(2, Some(ledger.serial()), records.collect());
    reopened
}

fn set_rules(ledger: &mut Ledger, task: u64, tables: [u64; 2]) {
    ledger.set_task_rules(task);
    ledger.set_tables([table("a"), table("b")].into_iter().zip(tables).collect());
}

fn find_missing_row(ledger: &mut Ledger, digest: u64, is_background: bool) {
    let missing = DifferingRows { count: 1, digest };
    let difference = Difference { missing, is_complete: true, ..Difference::default() };
    ledger.end_pass(0);
    ledger.begin_pass();
    let result = TableResult::new(table("a"), Outcome::Different, ledger.serial(), 7);
    ledger.add_result(&TableResult { difference, is_background, ..result });
}

#[test]
fn other_rules_outdate_only_the_tables_that_they_affect() {
    let mut ledger = ledger_of(&[]);
    set_rules(&mut ledger, 1, [10, 20]);
    compare(&mut ledger, "a", Outcome::Equal, 0);
    compare(&mut ledger, "b", Outcome::Equal, 0);
    // The source has created a shard.
    set_rules(&mut ledger, 1, [10, 21]);

    let mut ledger = reopen(&ledger);
    set_rules(&mut ledger, 2, [11, 21]);
    compare(&mut ledger, "a", Outcome::Equal, 0);
    assert!(ledger.has_changed_rules(&table("a")) && ledger.facts(&table("a")).may_heal());
    assert_eq!(ledger.state_of(&table("b")), VerifiedAt(7));

    let serial = ledger.serial();
    compare(&mut ledger, "a", Outcome::Equal, serial);
    assert_eq!(ledger.state_of(&table("a")), VerifiedAt(7));
}

#[test]
fn a_record_without_conditions_adopts_the_present_ones() {
    let mut ledger = ledger_of(&[]);
    compare(&mut ledger, "a", Outcome::Equal, 0);

    let mut ledger = reopen(&ledger);
    set_rules(&mut ledger, 1, [10, 20]);
    ledger.record_source_start(100, true, Shutdown::Unknown);
    ledger.record_target_start(100);
    assert_eq!(ledger.state_of(&table("a")), VerifiedAt(7));

    let mut ledger = reopen(&ledger);
    ledger.record_target_start(200);
    assert!(matches!(ledger.state_of(&table("a")), Outdated(_)));
}

#[test]
fn only_a_clean_restart_of_the_source_keeps_the_results() {
    for previous_end in [Shutdown::Clean, Shutdown::Crash("b.1".to_owned()), Shutdown::Unknown] {
        let mut ledger = ledger_of(&[]);
        ledger.record_source_start(100, true, Shutdown::Unknown);
        compare(&mut ledger, "a", Outcome::Equal, 0);

        let mut ledger = reopen(&ledger);
        ledger.record_source_start(200, true, previous_end.clone());
        let is_verified = ledger.state_of(&table("a")) == VerifiedAt(7);
        assert_eq!(is_verified, previous_end == Shutdown::Clean, "{previous_end:?}");
        assert!(ledger.facts(&table("a")).may_heal());

        let serial = ledger.serial();
        ledger.record_source_start(200, true, previous_end);
        assert_eq!(ledger.serial(), serial, "a resumed stream has passed the same start");

        ledger.record_source_start(201, true, Shutdown::Crash("b.2".to_owned()));
        assert!(matches!(ledger.state_of(&table("a")), Outdated(_)), "a crash has followed within a second");
    }
}

#[test]
fn an_acknowledged_table_raises_nothing_until_it_differs_in_another_way() {
    let mut ledger = reopen(&ledger_of(&["a"]));
    assert!(!ledger.acknowledge(&table("a")));
    find_missing_row(&mut ledger, 1, true);
    assert!(ledger.facts(&table("a")).may_heal(), "the background verification only reports");

    assert!(ledger.acknowledge(&table("a")));
    let mut ledger = reopen(&ledger);
    find_missing_row(&mut ledger, 1, true);
    assert_eq!(ledger.state_of(&table("a")), VerifiedAt(7));
    assert!(!ledger.facts(&table("a")).may_heal());

    find_missing_row(&mut ledger, 2, true);
    assert_eq!(ledger.state_of(&table("a")), Different);
}

#[test]
fn an_unfinished_comparison_reports_rows_of_a_table_that_had_only_another_definition() {
    let mut ledger = ledger_of(&["a"]);
    let mut result = TableResult::new(table("a"), Outcome::OnlyDefinitionDiffers, ledger.serial(), 7);
    result.is_background = true;
    result.difference.definitions.insert(1);
    ledger.begin_pass();
    ledger.add_result(&result);
    assert!(ledger.has_equal_rows(&table("a")));

    ledger.end_pass(0);
    ledger.begin_pass();
    result.outcome = Outcome::Different;
    result.difference.missing.count = 1;
    ledger.add_partial_difference(&result);

    assert!(!ledger.has_equal_rows(&table("a")));
    assert_eq!(ledger.background_difference(&table("a")), Some(&result.difference));
}

#[test]
fn the_background_verification_cannot_take_over_what_a_diff_has_found() {
    let mut ledger = ledger_of(&["a"]);
    find_missing_row(&mut ledger, 1, false);
    find_missing_row(&mut ledger, 1, true);
    assert_eq!(ledger.background_difference(&table("a")), None);

    let mut with_extra_row = TableResult::new(table("a"), Outcome::Different, 0, 7);
    with_extra_row.difference.extra.count = 1;
    ledger.add_result(&with_extra_row);
    ledger.end_pass(0);
    ledger.begin_pass();
    let equal = TableResult::new(table("a"), Outcome::Equal, 0, 7);
    ledger.add_result(&TableResult { is_background: true, ignores_extra_rows: true, ..equal });
    assert_eq!(ledger.state_of(&table("a")), Different);
}

#[test]
fn a_table_that_cannot_be_found_equal_loses_its_findings_with_its_differences() {
    let mut ledger = ledger_of(&["a"]);
    find_missing_row(&mut ledger, 1, false);
    ledger.add_risk(&table("a"), "a risk");
    let result = TableResult::new(table("a"), Outcome::NotCompared, ledger.serial(), 7);

    for (coverage, expected) in [
        (Coverage::Interrupted, Different),
        (Coverage::SomeColumns, Outdated("a risk")),
        (Coverage::AllThatRulesAllow, NeverVerified),
    ] {
        ledger.add_result(&TableResult { coverage, ..result.clone() });
        assert_eq!(ledger.state_of(&table("a")), expected);
    }
}

#[test]
fn only_a_later_equal_result_ends_the_mark_of_an_ignored_delete() {
    let mut ledger = ledger_of(&["a"]);
    let earlier = ledger.serial();
    ledger.record_ignored_delete(&table("a"));

    for (serial, is_marked) in [(earlier, true), (ledger.serial(), false)] {
        ledger.add_result(&TableResult::new(table("a"), Outcome::Equal, serial, 7));
        assert_eq!(ledger.record(&table("a")).unwrap().has_ignored_deletes(), is_marked);
    }
}

#[test]
fn a_repair_during_a_pass_supersedes_the_rows_that_the_pass_has_read() {
    let mut ledger = ledger_of(&["a"]);
    ledger.begin_pass();
    compare(&mut ledger, "a", Outcome::Equal, 0);
    let stale = TableResult::new(table("a"), Outcome::Different, 0, 1);
    ledger.add_result(&TableResult { is_background: true, ..stale });
    assert_eq!(ledger.state_of(&table("a")), VerifiedAt(7));
}

#[test]
fn a_pass_begins_with_the_outdated_tables_and_ends_with_the_latest_result() {
    let mut ledger = ledger_of(&[]);
    for (name, began_at_ms) in [("recent", 2), ("old", 1), ("outdated", 3)] {
        ledger.add_result(&TableResult::new(table(name), Outcome::Equal, 0, began_at_ms));
    }
    ledger.add_risk(&table("outdated"), "skipped");

    let mut names = ["recent", "old", "never", "outdated"];
    names.sort_by_key(|name| ledger.pass_order(&table(name)));
    assert_eq!(names, ["outdated", "never", "old", "recent"]);
}
