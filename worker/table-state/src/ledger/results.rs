//! The part of the ledger that records the results of comparisons, and the differences that the user has acknowledged.
use dm_schema::TableName;
use serde::{Deserialize, Serialize};

use super::{ALL_TABLES, Ledger, TableRecord, TableState};
use crate::difference::Difference;

/// The result of comparing one table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Equal,
    Different,
    /// The rows are equal, but the definitions are not.
    OnlyDefinitionDiffers,
    NotCompared,
}

/// The part of a table that a result of [`Outcome::NotCompared`] has found equal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Coverage {
    /// The comparison has skipped rows that another attempt may find different.
    Interrupted,
    /// Like `AllThatRulesAllow`, but some columns cannot be compared.
    SomeColumns,
    /// All rows, apart from those whose difference a filter or another owner explains.
    AllThatRulesAllow,
}

/// The result of a comparison for one target table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableResult {
    pub table: TableName,
    pub outcome: Outcome,
    /// The serial from before the table's comparison began.
    pub serial: u64,
    /// The Unix time at which the comparison began. No row was read earlier.
    pub began_at_ms: u64,
    pub difference: Difference,
    /// Why rows were not compared, if any were not.
    pub reason: String,
    pub is_background: bool,
    /// Whether the comparison has not searched for extra rows, because they may have another owner.
    pub ignores_extra_rows: bool,
    pub coverage: Coverage,
}

impl TableResult {
    /// Creates the result of a diff or of healing, without the details of a difference.
    pub fn new(table: TableName, outcome: Outcome, serial: u64, began_at_ms: u64) -> Self {
        Self {
            table,
            outcome,
            serial,
            began_at_ms,
            difference: Difference::default(),
            reason: String::new(),
            is_background: false,
            ignores_extra_rows: false,
            coverage: Coverage::Interrupted,
        }
    }
}

/// The last comparison that has found a table different.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct DifferingResult {
    difference: Difference,
    serial: u64,
    began_at_ms: u64,
    /// Whether only the background verification has found the table different.
    is_background: bool,
}

impl TableRecord {
    pub(super) fn is_acknowledged(&self) -> bool {
        match (&self.acknowledged, &self.differing_result) {
            (Some(acknowledged), Some(found)) => acknowledged.covers(&found.difference),
            _ => false,
        }
    }

    /// Returns whether the last comparison has found rows that only the target has.
    pub fn has_extra_rows(&self) -> bool {
        self.differing_result.as_ref().is_some_and(|found| found.difference.extra.count > 0)
    }

    /// Returns whether the table has a difference that may be deliberate, so that healing must leave it alone. Missing
    /// and wrong rows that only the background verification has seen do not count, because it merely reports.
    pub(super) fn may_differ_deliberately(&self) -> bool {
        let is_only_reported = self
            .background_difference()
            .is_some_and(|difference| difference.extra.count == 0 && difference.definitions.is_empty());
        self.different && !is_only_reported
    }

    fn background_difference(&self) -> Option<&Difference> {
        let found = self.differing_result.as_ref()?;
        (found.is_background && !self.is_acknowledged()).then_some(&found.difference)
    }

    /// Returns whether the extra rows that a diff has found may still be there, although `result` reports none.
    fn may_keep_extra_rows(&self, result: &TableResult) -> bool {
        let may_have_had_some = self.differing_result.is_none() || self.has_extra_rows();
        result.ignores_extra_rows
            && self.different
            && self.background_difference().is_none()
            && may_have_had_some
    }

    fn clear_difference(&mut self) {
        self.different = false;
        self.differing_result = None;
        self.acknowledged = None;
    }

    fn mark_verified(&mut self, serial: u64, began_at_ms: u64) {
        self.cleared_serial = self.cleared_serial.max(serial);
        self.verified_at_ms = Some(began_at_ms);
    }
}

impl Ledger {
    /// Records the result of a finished comparison.
    pub fn add_result(&mut self, result: &TableResult) {
        self.start_using();
        if result.is_background && self.is_superseded(&result.table, result.serial) {
            self.mark_compared(&result.table);
            return;
        }
        if self.is_healing(&result.table) && result.outcome != Outcome::Equal {
            // The task is about to remove the difference, or else reports it itself.
            self.mark_compared(&result.table);
            return;
        }

        let is_current = !self.is_obsolete(&result.table, result.serial);
        let has_equal_rows = matches!(result.outcome, Outcome::Equal | Outcome::OnlyDefinitionDiffers);
        if has_equal_rows && is_current && !self.is_healing(&result.table) {
            self.clear_suspicion(&result.table, result.serial);
        }

        self.mark_compared(&result.table);
        let record = self.edit(&result.table);
        record.uncompared = (result.outcome == Outcome::NotCompared).then(|| result.reason.clone());
        if is_current && !result.is_background {
            // Even an incomplete diff counts as an attempt. A table that no diff can compare would otherwise block the
            // switch for ever.
            record.attempted_serial = record.attempted_serial.max(result.serial);
        }

        match result.outcome {
            Outcome::Different | Outcome::OnlyDefinitionDiffers => self.add_difference(result, is_current),
            Outcome::Equal if is_current => self.add_equality(result),
            Outcome::NotCompared if is_current => self.add_partial_equality(result),
            Outcome::Equal | Outcome::NotCompared => {}
        }
    }

    /// Reports the rows that a background comparison has found different so far, because it may need days to finish.
    pub fn add_partial_difference(&mut self, result: &TableResult) {
        // A table that has differed only in its definition does not block a switch back, whereas these rows must.
        let is_reported =
            self.records.get(&result.table).is_some_and(|record| record.different && !record.has_equal_rows);
        if !is_reported && !self.is_superseded(&result.table, result.serial) {
            self.add_difference(result, false);
        }
    }

    fn add_equality(&mut self, result: &TableResult) {
        let record = self.edit(&result.table);
        if record.may_keep_extra_rows(result) {
            if record.is_acknowledged() {
                record.mark_verified(result.serial, result.began_at_ms);
            }
            return;
        }

        record.clear_difference();
        record.mark_verified(result.serial, result.began_at_ms);
        if !result.ignores_extra_rows && record.ignored_delete_serial <= result.serial {
            record.ignored_delete_serial = 0;
        }
    }

    /// Ends the findings of a table that no comparison can find equal, such as an archive. They would otherwise stay for ever.
    fn add_partial_equality(&mut self, result: &TableResult) {
        let record = self.edit(&result.table);
        if result.coverage == Coverage::Interrupted || record.may_keep_extra_rows(result) {
            return;
        }
        record.clear_difference();
        if result.coverage == Coverage::SomeColumns {
            record.partly_equal_serial = record.partly_equal_serial.max(result.serial);
        }

        let is_outdated = matches!(self.state_of(&result.table), TableState::Outdated(_));
        if is_outdated && result.coverage == Coverage::AllThatRulesAllow {
            let record = self.edit(&result.table);
            record.cleared_serial = record.cleared_serial.max(result.serial);
            record.verified_at_ms = None;
        }
    }

    fn add_difference(&mut self, result: &TableResult, is_current: bool) {
        let record = self.edit(&result.table);
        let is_known_to_user =
            record.different && !record.is_acknowledged() && record.background_difference().is_none();
        let mut difference = result.difference.clone();
        if result.ignores_extra_rows
            && record.background_difference().is_none()
            && let Some(earlier) = &record.differing_result
        {
            difference.extra = earlier.difference.extra;
        }

        record.different = true;
        record.has_equal_rows = result.outcome == Outcome::OnlyDefinitionDiffers && is_current;
        // Healing reports no details. Such a result is not stored, so that no acknowledgement can cover it.
        record.differing_result = (difference != Difference::default()).then_some(DifferingResult {
            difference,
            serial: result.serial,
            began_at_ms: result.began_at_ms,
            is_background: result.is_background && !is_known_to_user,
        });
        if record.is_acknowledged() && result.difference.is_complete && is_current {
            record.mark_verified(result.serial, result.began_at_ms);
        }
    }

    /// Accepts the difference that the last comparison has found in `table`, and an uncounted rebuild. Returns false if
    /// there is neither, or if healing or an earlier release has recorded the difference without its details.
    pub fn acknowledge(&mut self, table: &TableName) -> bool {
        let was_rebuilt = self.records.get(table).is_some_and(|record| record.was_rebuilt_uncounted);
        if was_rebuilt {
            self.edit(table).was_rebuilt_uncounted = false;
        }

        let Some(found) = self.records.get(table).and_then(|record| record.differing_result.clone()) else {
            return was_rebuilt;
        };
        if !self.is_healing(table) {
            // A remaining suspicion is one that healing has given up. It withholds `synced` until the user decides, so
            // the acknowledgement ends it.
            self.clear_suspicion(table, self.serial);
        }

        let is_current = !self.is_obsolete(table, found.serial);
        let record = self.edit(table);
        if found.difference.is_complete && is_current {
            record.mark_verified(found.serial, found.began_at_ms);
        }
        record.acknowledged = Some(found.difference);
        true
    }

    /// Returns whether a comparison that began at `serial` has read other rows than the table has now, or under other
    /// rules.
    fn is_obsolete(&self, table: &TableName, serial: u64) -> bool {
        let is_replaced =
            |name: &TableName| self.records.get(name).is_some_and(|record| record.replaced_serial > serial);
        // A serial from the future belongs to records that were deleted. Its result would clear risks yet to come, so
        // it is obsolete too.
        is_replaced(table) || is_replaced(&ALL_TABLES) || serial > self.serial
    }

    /// Returns whether the rows that a background comparison has read since `serial` may have been repaired or replaced.
    pub fn is_superseded(&self, table: &TableName, serial: u64) -> bool {
        self.is_obsolete(table, serial) || self.is_suspected_since(table, serial) || !self.is_due(table)
    }

    /// Returns whether the last diff found a different table's rows equal.
    pub fn has_equal_rows(&self, table: &TableName) -> bool {
        self.records.get(table).is_some_and(|record| record.different && record.has_equal_rows)
    }

    pub fn is_acknowledged(&self, table: &TableName) -> bool {
        self.records.get(table).is_some_and(TableRecord::is_acknowledged)
    }

    /// Returns the table's difference if only the background verification has found it.
    pub fn background_difference(&self, table: &TableName) -> Option<&Difference> {
        self.records.get(table)?.background_difference()
    }

    /// Returns why the last comparison of a table was incomplete, if it was.
    pub fn uncompared_reason(&self, table: &TableName) -> Option<&str> {
        self.records.get(table)?.uncompared.as_deref()
    }

    /// Returns when the last comparison began that found the table equal, whatever has happened since.
    pub fn last_equal_at_ms(&self, table: &TableName) -> Option<u64> {
        self.records.get(table)?.verified_at_ms
    }
}
