//! Decides whether a diff is equal, for `dmctl`, the HTTP API and the web page alike.
//!
//! A diff is equal only if it has finished, has compared at least one table and every table that the user has
//! selected, has left no row or object uncompared, and has found no difference.
use std::collections::HashSet;

use crate::pb::{DiffProgress, DiffStage, DiffTable, DiffTableState, GetDiffResponse};

/// What the result of a diff means. A diff can have differences and be incomplete at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiffVerdict {
    stage: DiffStage,
    /// A row, a table definition or another object is known to differ.
    pub has_differences: bool,
    /// The diff has finished, and has compared everything that it should.
    pub is_complete: bool,
}

impl DiffVerdict {
    /// Judges a response that includes its tables. `selection` has the entries of `--tables`, if any.
    pub fn from_tables(diff: &GetDiffResponse, selection: &[String]) -> Self {
        let has_differences = diff.tables.iter().any(DiffTable::has_differences)
            || diff.sources.iter().any(|source| source.objects_different > 0);

        let is_complete = diff.stage() == DiffStage::DiffFinished
            && !diff.tables.is_empty()
            && diff.tables.iter().all(DiffTable::is_fully_compared)
            && diff.sources.iter().all(|source| source.objects_not_compared == 0)
            && unmatched_entries(selection, &diff.tables).is_empty();

        Self { stage: diff.stage(), has_differences, is_complete }
    }

    /// Returns the state of all tables and objects together.
    pub fn state(self) -> DiffTableState {
        if self.stage == DiffStage::DiffRunning {
            DiffTableState::DiffTableRunning
        } else if self.has_differences {
            DiffTableState::DiffTableDifferent
        } else if self.is_complete {
            DiffTableState::DiffTableEqual
        } else {
            DiffTableState::DiffTableNotCompared
        }
    }
}

/// Returns [`DiffVerdict::state`] for a response without its tables, which can be many. Returns `None` if the totals
/// of the sources are not enough: only the tables show whether every selected name was compared.
pub fn state_from_totals(diff: &GetDiffResponse) -> Option<DiffTableState> {
    let differs = |source: &DiffProgress| {
        let rows = source.missing + source.extra + source.different;
        rows > 0 || source.tables_different > 0 || source.objects_different > 0
    };
    let is_equal =
        |source: &DiffProgress| source.tables_equal == source.tables && source.objects_not_compared == 0;

    // The totals prove completeness only if every table is equal. The state of a diff that differs does not need it.
    let is_complete = diff.stage() == DiffStage::DiffFinished
        && diff.sources.iter().any(|source| source.tables > 0)
        && diff.sources.iter().all(is_equal);
    let has_differences = diff.sources.iter().any(differs);
    let state = DiffVerdict { stage: diff.stage(), has_differences, is_complete }.state();

    if state == DiffTableState::DiffTableEqual && !diff.selected_tables.is_empty() {
        return None;
    }
    Some(state)
}

impl DiffTable {
    /// Counts the rows that are missing, extra or different.
    pub fn differing_rows(&self) -> u64 {
        self.missing + self.extra + self.different
    }

    /// Returns whether the rows or the definition differ, even if the comparison has not reached the end.
    pub fn has_differences(&self) -> bool {
        self.state() == DiffTableState::DiffTableDifferent || self.differing_rows() > 0
    }

    /// Returns whether every row was compared.
    pub fn is_fully_compared(&self) -> bool {
        match self.state() {
            DiffTableState::DiffTableEqual => self.not_compared == 0,
            DiffTableState::DiffTableDifferent => self.not_compared == 0 && self.reason.is_empty(),
            _ => false,
        }
    }
}

/// Returns the two entries of `--tables` that select a table: `database.table` and `database.*`.
pub fn selecting_entries(database: &str, table: &str) -> [String; 2] {
    [format!("{database}.{table}"), format!("{database}.*")]
}

/// Returns whether `selection` has one of the [`selecting_entries`] of a table. Letter case matters.
pub fn selects_table(selection: &[String], database: &str, table: &str) -> bool {
    selecting_entries(database, table).iter().any(|entry| selection.contains(entry))
}

/// Returns the entries of `selection` that match none of the `tables` of a result, by source or target name. A worker
/// cannot reject such an entry, because it may name a table of another source.
pub fn unmatched_entries<'a>(selection: &'a [String], tables: &[DiffTable]) -> Vec<&'a str> {
    if selection.is_empty() {
        return Vec::new();
    }

    // The servers may ignore the letter case of names.
    let mut matching = HashSet::new();
    for name in tables.iter().flat_map(|table| table.source_tables.iter().chain([&table.table])) {
        let name = name.to_lowercase();
        // A result has unquoted names, so any dot may be the one that follows the database.
        for (dot, _) in name.match_indices('.') {
            matching.extend(selecting_entries(&name[..dot], &name[dot + 1..]));
        }
    }

    selection.iter().map(String::as_str).filter(|entry| !matching.contains(&entry.to_lowercase())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pb::DiffTableState::{
        DiffTableDifferent, DiffTableEqual, DiffTableNotCompared, DiffTableRunning,
    };

    fn table(name: &str, state: DiffTableState) -> DiffTable {
        DiffTable { table: name.into(), state: state.into(), ..DiffTable::default() }
    }

    /// Returns the response for one source, with the totals that its worker would report.
    fn response(stage: DiffStage, tables: Vec<DiffTable>) -> GetDiffResponse {
        let count = |state| tables.iter().filter(|table| table.state() == state).count() as u64;
        let source = DiffProgress {
            tables: tables.len() as u64,
            tables_equal: count(DiffTableEqual),
            tables_different: count(DiffTableDifferent),
            missing: tables.iter().map(|table| table.missing).sum(),
            ..DiffProgress::default()
        };
        GetDiffResponse { stage: stage.into(), sources: vec![source], tables, ..GetDiffResponse::default() }
    }

    fn state_from_tables(diff: &GetDiffResponse) -> DiffTableState {
        DiffVerdict::from_tables(diff, &diff.selected_tables).state()
    }

    #[test]
    fn the_totals_and_the_tables_agree() {
        let equal = table("d.a", DiffTableEqual);
        let interrupted = DiffTable { missing: 1, ..table("d.b", DiffTableRunning) };
        for (stage, tables, expected) in [
            (DiffStage::DiffFinished, vec![equal.clone()], DiffTableEqual),
            (DiffStage::DiffFinished, vec![], DiffTableNotCompared),
            (DiffStage::DiffFinished, vec![table("d.b", DiffTableDifferent)], DiffTableDifferent),
            (DiffStage::DiffFinished, vec![table("d.b", DiffTableNotCompared)], DiffTableNotCompared),
            (DiffStage::DiffStopped, vec![equal], DiffTableNotCompared),
            (DiffStage::DiffRunning, vec![interrupted.clone()], DiffTableRunning),
            (DiffStage::DiffStopped, vec![interrupted.clone()], DiffTableDifferent),
            (DiffStage::DiffFailed, vec![interrupted], DiffTableDifferent),
        ] {
            let diff = response(stage, tables);
            assert_eq!(state_from_tables(&diff), expected, "{diff:?}");
            assert_eq!(state_from_totals(&diff), Some(expected), "{diff:?}");
        }
    }

    #[test]
    fn a_selected_table_that_was_not_compared_is_not_equal() {
        let mut diff = response(DiffStage::DiffFinished, vec![table("d.a", DiffTableEqual)]);
        diff.selected_tables = vec!["d.a".into()];
        assert_eq!(state_from_tables(&diff), DiffTableEqual);

        diff.selected_tables.push("d.dropped".into());
        assert_eq!(state_from_tables(&diff), DiffTableNotCompared);
        assert_eq!(state_from_totals(&diff), None);
    }

    #[test]
    fn entries_match_source_and_target_names() {
        let tables = [DiffTable { source_tables: vec!["old.v1.A".into()], ..table("d.a", DiffTableEqual) }];
        let selection = ["d.a", "D.*", "old.v1.a", "old.v1.*", "d.b", "e.*", "d.a*"].map(String::from);
        assert_eq!(unmatched_entries(&selection, &tables), ["d.b", "e.*", "d.a*"]);
    }
}
