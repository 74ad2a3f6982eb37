//! The result of a diff, with its totals, its error and its exit code. `dm_proto::diff` decides whether it is equal.

use super::DiffScope;
use dm_proto::diff::{DiffVerdict, unmatched_entries};
use dm_proto::error::{Code, Error};
use dm_proto::pb::{
    DiffMode, DiffObject, DiffObjectState, DiffProgress, DiffStage, DiffTable, DiffTableState,
    GetDiffResponse,
};
use std::collections::BTreeMap;

/// The progress or the result of a diff.
#[derive(Clone, Debug, Default)]
pub(crate) struct DiffReport {
    pub scope: DiffScope,
    pub response: GetDiffResponse,
}

/// The row counts of all tables.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Totals {
    pub rows: u64,
    pub missing: u64,
    pub extra: u64,
    pub different: u64,
    pub not_compared: u64,
    pub repaired: u64,
}

/// The counts of the views, stored programs and accounts of all sources.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ObjectTotals {
    pub all: u64,
    pub different: u64,
    pub not_compared: u64,
}

impl DiffReport {
    /// Creates the report for `response`, which may select other tables than the user has requested.
    pub(crate) fn new(requested: &DiffScope, response: GetDiffResponse) -> Self {
        Self { scope: requested.with_tables(response.selected_tables.clone()), response }
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.response.stage() == DiffStage::DiffFinished
    }

    pub(crate) fn totals(&self) -> Totals {
        let sum = |count: fn(&DiffTable) -> u64| self.response.tables.iter().map(count).sum();
        Totals {
            rows: sum(|table| table.rows),
            missing: sum(|table| table.missing),
            extra: sum(|table| table.extra),
            different: sum(|table| table.different),
            not_compared: sum(|table| table.not_compared),
            repaired: sum(|table| table.repaired),
        }
    }

    pub(crate) fn object_totals(&self) -> ObjectTotals {
        let sum = |count: fn(&DiffProgress) -> u64| self.response.sources.iter().map(count).sum();
        ObjectTotals {
            all: sum(|source| source.objects),
            different: sum(|source| source.objects_different),
            not_compared: sum(|source| source.objects_not_compared),
        }
    }

    /// Returns the first objects that are not equal, each with its source.
    pub(crate) fn unequal_objects(&self) -> impl Iterator<Item = (&str, &DiffObject)> {
        self.response
            .sources
            .iter()
            .flat_map(|s| s.object_differences.iter().map(|object| (s.source.as_str(), object)))
    }

    /// Returns the tables that a repair would change.
    pub(crate) fn repairable_tables(&self) -> impl Iterator<Item = &DiffTable> {
        self.response.tables.iter().filter(|table| table.differing_rows() > 0)
    }

    /// Returns whether this is a repair that has left rows different, each for a reason that its table names.
    pub(crate) fn has_only_rejected_repairs(&self) -> bool {
        self.response.mode() == DiffMode::DiffRepair
            && self.repairable_tables().next().is_some()
            && self.repairable_tables().all(|table| !table.reason.is_empty())
    }

    /// Returns the names of the tables that differ or were not compared.
    pub(crate) fn unequal_tables(&self) -> Vec<String> {
        let tables = self.response.tables.iter().filter(|t| t.state() != DiffTableState::DiffTableEqual);
        tables.map(|table| table.table.clone()).collect()
    }

    /// Counts the tables of which some or all rows were not compared.
    pub(crate) fn incomplete_tables(&self) -> usize {
        self.response.tables.iter().filter(|table| !table.is_fully_compared()).count()
    }

    /// Counts the tables whose rows or definition differ.
    pub(crate) fn different_tables(&self) -> usize {
        self.response.tables.iter().filter(|table| table.has_differences()).count()
    }

    /// Judges by the scope's selection, because a merged report has the response of a later diff of fewer tables.
    fn verdict(&self) -> DiffVerdict {
        DiffVerdict::from_tables(&self.response, &self.scope.tables)
    }

    /// Returns the state of all tables and objects together.
    pub(crate) fn state(&self) -> DiffTableState {
        self.verdict().state()
    }

    /// Returns 2 unless everything was compared, else 1 if something differs, else 0.
    pub(crate) fn exit_code(&self) -> u8 {
        let verdict = self.verdict();
        if verdict.is_complete { u8::from(verdict.has_differences) } else { 2 }
    }

    /// Returns the error of a diff that has failed, or that has finished without a table that it should have
    /// compared.
    pub(crate) fn error(&self) -> Option<Error> {
        let task = &self.scope.task;
        if self.response.stage() == DiffStage::DiffFailed {
            let failed = self.response.sources.iter().filter(|s| s.stage() == DiffStage::DiffFailed);
            let mut errors = failed.filter_map(|progress| {
                let context = format!("the diff of task {task} failed on source {}", progress.source);
                Some(Error::from(progress.error.clone()?).annotate(context))
            });
            let unexplained = || Code::DiffFailed.error(format!("the diff of task {task} failed"));
            return Some(errors.next().unwrap_or_else(unexplained));
        }
        if !self.is_finished() {
            return None;
        }

        let message = match unmatched_entries(&self.scope.tables, &self.response.tables).as_slice() {
            [] if self.response.tables.is_empty() => format!("task {task} has no tables to compare"),
            [] => return None,
            names => format!("task {task} migrates no table that matches {}", names.join(", ")),
        };
        Some(Code::DiffRejected.error(message).with_workaround("Check the names, and the task's filters."))
    }

    /// Combines this report with a later diff of some of its tables. A table that the later diff has not
    /// completed keeps its earlier differences, and so do the objects unless it has compared them.
    #[must_use]
    pub(crate) fn merge(self, mut later: Self) -> Self {
        for earlier in self.response.sources {
            let lacks_objects = |s: &&mut DiffProgress| {
                s.source == earlier.source && s.objects + s.objects_different + s.objects_not_compared == 0
            };
            if let Some(source) = later.response.sources.iter_mut().find(lacks_objects) {
                source.objects = earlier.objects;
                source.objects_different = earlier.objects_different;
                source.objects_not_compared = earlier.objects_not_compared;
                source.object_differences = earlier.object_differences;
            }
        }
        let mut tables: BTreeMap<_, _> =
            self.response.tables.into_iter().map(|table| (table.table.clone(), table)).collect();
        for table in later.response.tables {
            match (table.state(), tables.get_mut(&table.table)) {
                (DiffTableState::DiffTablePending | DiffTableState::DiffTableRunning, Some(compared)) => {
                    compared.repaired = table.repaired;
                }
                _ => drop(tables.insert(table.table.clone(), table)),
            }
        }
        let response = GetDiffResponse { tables: tables.into_values().collect(), ..later.response };
        Self { scope: self.scope, response }
    }

    /// Adds the rows that an `earlier` repair has changed to the counts of this report.
    pub(crate) fn add_repaired(&mut self, earlier: &Self) {
        let counts: BTreeMap<_, _> = earlier.response.tables.iter().map(|t| (&t.table, t.repaired)).collect();
        for table in &mut self.response.tables {
            table.repaired += counts.get(&table.table).unwrap_or(&0);
        }
    }
}

pub(crate) fn state_name(state: DiffTableState) -> &'static str {
    match state {
        DiffTableState::DiffTablePending => "pending",
        DiffTableState::DiffTableRunning => "running",
        DiffTableState::DiffTableEqual => "equal",
        DiffTableState::DiffTableDifferent => "different",
        DiffTableState::DiffTableNotCompared => "not-compared",
    }
}

pub(crate) fn object_state_name(state: DiffObjectState) -> &'static str {
    match state {
        DiffObjectState::DiffObjectDifferent => "different",
        DiffObjectState::DiffObjectMissing => "missing",
        DiffObjectState::DiffObjectExtra => "extra",
        DiffObjectState::DiffObjectNotCompared => "not-compared",
    }
}

/// Returns the progress of unfinished work. The estimate may be too low, so the result stays below 100.
pub(crate) fn percent_read(rows: u64, estimated_rows: u64) -> f64 {
    (rows as f64 * 100.0 / estimated_rows.max(1) as f64).min(99.0)
}

/// Returns why the running diff of one source makes no progress.
pub(crate) fn waiting_reason(progress: &DiffProgress) -> Option<String> {
    let source = &progress.source;
    match &progress.error {
        _ if progress.stage() != DiffStage::DiffRunning => None,
        Some(error) => {
            let text = format!("{}: {}", error.message, error.raw_cause);
            let text = text.trim_end_matches(": ");
            Some(format!("source {source} is retrying after error {}: {text}", error.err_code))
        }
        None if progress.waiting.is_empty() => None,
        None => Some(format!("source {source} is waiting: {}", progress.waiting)),
    }
}
