//! The observed state of a subtask's diff.
use std::collections::BTreeMap;

use dm_proto::pb::{DiffProgress, DiffTable, DiffTableState};
use dm_schema::TableName;
use dm_target::TargetSpec;
use parking_lot::Mutex;

use super::change_signal::ChangeSignal;

#[derive(Default)]
struct State {
    /// The fields of the report that are not totals of the tables. `None` if the subtask has no diff.
    summary: Option<DiffProgress>,
    tables: BTreeMap<TableName, DiffTable>,
    script_location: Option<TargetSpec>,
}

/// The progress and the results of the running or the last diff.
pub struct DiffStatus {
    state: Mutex<State>,
    changes: ChangeSignal,
}

impl DiffStatus {
    pub fn new(changes: ChangeSignal) -> Self {
        Self { state: Mutex::default(), changes }
    }

    /// Sets what the running diff is waiting for. Does nothing if no diff is running, because healing waits in the same
    /// way, possibly after the last diff has ended.
    pub fn set_waiting(&self, reason: &str) {
        self.update(|summary| {
            if summary.stage() == dm_proto::pb::DiffStage::DiffRunning {
                reason.clone_into(&mut summary.waiting);
            }
        });
    }

    /// Discards the previous diff, and reports `summary` from now on.
    pub fn reset(&self, summary: Option<DiffProgress>) {
        *self.state.lock() = State { summary, ..State::default() };
        self.changes.notify();
    }

    /// Changes the diff's summary, and triggers a report if its stage has changed.
    pub fn update(&self, change: impl FnOnce(&mut DiffProgress)) {
        if let Some(summary) = &mut self.state.lock().summary {
            let stage = summary.stage;
            change(summary);
            if summary.stage != stage {
                self.changes.notify();
            }
        }
    }

    /// Replaces the report of a target table. `None` removes the table.
    pub fn set_table(&self, name: &TableName, report: Option<DiffTable>) {
        let tables = &mut self.state.lock().tables;
        match report {
            Some(report) => tables.insert(name.clone(), report),
            None => tables.remove(name),
        };
    }

    /// Removes the reports of all tables.
    pub fn clear_tables(&self) {
        self.state.lock().tables.clear();
    }

    /// Records on which target the diff's complete script is stored.
    pub fn set_script_location(&self, target: TargetSpec) {
        self.state.lock().script_location = Some(target);
    }

    /// Returns the target on which the diff's script is stored, once the script is complete.
    pub fn script_location(&self) -> Option<TargetSpec> {
        self.state.lock().script_location.clone()
    }

    pub fn stage(&self) -> dm_proto::pb::DiffStage {
        self.state.lock().summary.as_ref().map(DiffProgress::stage).unwrap_or_default()
    }

    /// Returns the diff's stage and totals, or `None` if the subtask has no diff.
    pub fn progress(&self) -> Option<DiffProgress> {
        self.state.lock().progress()
    }

    /// Returns [`Self::progress`] together with the tables, which include differing rows only if `samples` is set.
    pub fn details(&self, samples: bool) -> Option<(DiffProgress, Vec<DiffTable>)> {
        let state = self.state.lock();
        let mut tables: Vec<DiffTable> = state.tables.values().cloned().collect();
        if !samples {
            for table in &mut tables {
                table.samples.clear();
            }
        }
        Some((state.progress()?, tables))
    }
}

impl State {
    fn progress(&self) -> Option<DiffProgress> {
        let mut total = self.summary.clone()?;
        for table in self.tables.values() {
            total.tables += 1;
            match table.state() {
                DiffTableState::DiffTableEqual => total.tables_equal += 1,
                DiffTableState::DiffTableDifferent => total.tables_different += 1,
                DiffTableState::DiffTableNotCompared => total.tables_not_compared += 1,
                DiffTableState::DiffTablePending | DiffTableState::DiffTableRunning => {}
            }
            total.rows += table.rows;
            total.estimated_rows += table.estimated_rows.max(table.rows);
            total.missing += table.missing;
            total.extra += table.extra;
            total.different += table.different;
            total.repaired += table.repaired;
        }
        Some(total)
    }
}
