//! The part of the ledger that tells the worker's changes of a definition from anybody else's.
use dm_schema::TableName;

use super::Ledger;
use crate::fingerprint::PrintedDefinition;

impl Ledger {
    pub fn has_definition(&self, table: &TableName) -> bool {
        self.records.get(table).is_some_and(|record| record.definition.is_some())
    }

    /// Returns how somebody else has changed a table's definition, if they have.
    pub fn foreign_definition(&self, table: &TableName) -> Option<&str> {
        self.records.get(table)?.foreign_definition.as_deref()
    }

    /// Compares the definition that the target has now with the one that the worker left, and marks any change as
    /// somebody else's. Returns false, and records nothing, if there is neither a valid record nor `unexplained`.
    ///
    /// Without a valid record, `unexplained` decides if it is given. It describes a difference that the source's
    /// definition does not account for.
    pub fn compare_definition(
        &mut self,
        table: &TableName,
        found: &PrintedDefinition,
        unexplained: Option<impl FnOnce() -> Option<String>>,
    ) -> bool {
        let record = self.records.get(table);
        let may_be_own = record.is_some_and(|record| record.is_altering);
        let recorded =
            record.and_then(|record| record.definition.as_ref()).map(|left| found.change_since(left));
        // A change during the worker's own statement may be that statement's result, so the record cannot decide.
        let change = match (recorded, unexplained) {
            (Some(change), _) if change.is_none() || !may_be_own => change,
            (_, Some(unexplained)) => unexplained(),
            (_, None) => return false,
        };

        if let Some(change) = change {
            self.mark_foreign_definition(table, change);
        }
        self.record_definition(table, found);
        true
    }

    /// Records that somebody else has changed a table's definition. The description of the first change stays.
    pub fn mark_foreign_definition(&mut self, table: &TableName, change: String) {
        if self.foreign_definition(table).is_none() {
            self.edit(table).foreign_definition = Some(change);
        }
    }

    /// Announces a statement of the worker. [`Self::record_definition`] or [`Self::forget_table_definition`] must follow it.
    pub fn begin_alteration(&mut self, table: &TableName) {
        self.altering.insert(table.clone());
        if self.has_definition(table) {
            self.edit(table).is_altering = true;
        }
    }

    /// Returns whether a statement of this attempt has yet to record the table's definition.
    pub fn is_being_altered(&self, table: &TableName) -> bool {
        self.altering.contains(table)
    }

    /// Returns whether an earlier attempt has ended between a statement and the record of its result.
    pub fn has_interrupted_alteration(&self, table: &TableName) -> bool {
        !self.is_being_altered(table) && self.records.get(table).is_some_and(|record| record.is_altering)
    }

    /// Records that the statements of earlier attempts will not record their results.
    pub fn interrupt_alterations(&mut self) {
        self.altering.clear();
    }

    /// Records the definition that a statement of the worker has left. Earlier changes of others stay marked.
    pub fn record_definition(&mut self, table: &TableName, found: &PrintedDefinition) {
        self.altering.remove(table);
        let fingerprint = Some(found.fingerprint.clone());
        let is_recorded = self
            .records
            .get(table)
            .is_some_and(|record| !record.is_altering && record.definition == fingerprint);
        if !is_recorded {
            let record = self.edit(table);
            record.definition = fingerprint;
            record.is_altering = false;
        }
    }

    /// Records that a table has exactly the definition with which the worker creates it.
    pub fn record_own_definition(&mut self, table: &TableName, found: &PrintedDefinition) {
        self.forget_table_definition(table);
        self.record_definition(table, found);
    }

    /// Records that the target has no such table.
    pub fn forget_table_definition(&mut self, table: &TableName) {
        self.invalidate_definition(table);
        if self.foreign_definition(table).is_some() {
            self.edit(table).foreign_definition = None;
        }
    }

    /// Deletes the recorded definition before a statement whose result will not be recorded.
    pub fn invalidate_definition(&mut self, table: &TableName) {
        self.altering.remove(table);
        if self.has_definition(table) {
            let record = self.edit(table);
            record.definition = None;
            record.is_altering = false;
        }
    }
}
