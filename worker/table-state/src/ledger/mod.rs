//! Records the diff result of each target table, and the events that have put a table at risk since.
//!
//! Events are numbered by a *serial*. A comparison carries the serial from before its start, so its result never
//! clears a later event.
mod conditions;
mod definitions;
mod events;
mod healing;
mod passes;
mod results;
mod statements;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use dm_schema::{TableName, quote_identifier};
use serde::{Deserialize, Serialize};

pub use self::{
    conditions::Shutdown,
    events::TableEvent,
    passes::Passes,
    results::{Coverage, Outcome, TableResult},
    statements::PendingEvents,
};
use self::{
    conditions::{Conditions, FAILOVER_REASON, RULES_REASON, RulesStamp},
    results::DifferingResult,
};
use crate::{difference::Difference, fingerprint::DefinitionFingerprint, suspicion::Suspicion};

/// The key of the record whose risk applies to every table.
pub static ALL_TABLES: TableName = TableName { schema: String::new(), table: String::new() };

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Risk {
    serial: u64,
    reason: String,
    /// The columns of [`TableEvent::ColumnRisk`], which `reason` ends with.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    columns: BTreeSet<String>,
    /// Whether the cause is a failover or a crash rather than an action of the user.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_failover: bool,
}

/// The state of one table. The target stores it as JSON, so the field names must not change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TableRecord {
    /// The latest risk, which may have been cleared.
    risk: Option<Risk>,
    /// An equal result has cleared the risks up to this serial.
    cleared_serial: u64,
    /// The serial at which rows of another table last arrived under this name. For [`ALL_TABLES`], the serial at which
    /// the task's rules last changed.
    replaced_serial: u64,
    /// When the last comparison began that found the table equal. Earlier releases stored when it ended.
    verified_at_ms: Option<u64>,
    different: bool,
    /// The table differs only in its definition.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    has_equal_rows: bool,
    /// For [`ALL_TABLES`]: the source and the target to which the results apply.
    #[serde(skip_serializing_if = "String::is_empty")]
    servers: String,
    /// The Unix times at which the source and the target started. Only the record of [`ALL_TABLES`] has them.
    #[serde(skip_serializing_if = "Option::is_none")]
    source_started_at: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    target_started_at: Option<u32>,
    /// The binlog file that the last crash of the source has ended. Only the record of [`ALL_TABLES`] has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    crashed_file: Option<String>,
    /// The progress of the background verification. Only the record of [`ALL_TABLES`] has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    passes: Option<Passes>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rules: Option<RulesStamp>,
    /// The serial at which the rules for this table last changed.
    #[serde(skip_serializing_if = "is_zero")]
    rules_changed_serial: u64,
    /// The serial at which the last diff of the table began, whatever its result.
    #[serde(skip_serializing_if = "is_zero")]
    attempted_serial: u64,
    /// The serial at which statement-format DML was last skipped. Only the record of [`ALL_TABLES`] has it.
    #[serde(skip_serializing_if = "is_zero")]
    statements_skipped_serial: u64,
    /// The serial at which the last comparison began that found all rows equal in the columns that can be compared.
    #[serde(skip_serializing_if = "is_zero")]
    partly_equal_serial: u64,
    /// The number of the pass during which the table's last comparison ended.
    #[serde(skip_serializing_if = "is_zero")]
    compared_in_pass: u64,
    /// Why the last comparison was incomplete.
    #[serde(skip_serializing_if = "Option::is_none")]
    uncompared: Option<String>,
    /// The details of `different`, which earlier releases did not store.
    #[serde(skip_serializing_if = "Option::is_none")]
    differing_result: Option<DifferingResult>,
    /// The difference that the user has accepted. It ends when the table is found equal.
    #[serde(skip_serializing_if = "Option::is_none")]
    acknowledged: Option<Difference>,
    /// Whether the table has several writers, and a load has found it empty before any of them wrote.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub was_merged_from_empty: bool,
    /// Whether healing has emptied the table without a count of its rows. Only an acknowledgement clears this.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    was_rebuilt_uncounted: bool,
    /// The serial of the first DELETE that a filter has ignored, or 0. An equal result clears this, and unlike `kept_rows`,
    /// it does not restrict a repair: the user may have removed the filter.
    #[serde(skip_serializing_if = "is_zero")]
    ignored_delete_serial: u64,
    /// Why the table has rows that the source has removed. No diff clears this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kept_rows: Option<String>,
    /// See [`TableEvent::HasForeignRows`].
    #[serde(skip_serializing_if = "Option::is_none")]
    foreign_rows: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    suspicion: Option<Suspicion>,
    /// The table's definition as the worker has last left or seen it.
    #[serde(skip_serializing_if = "Option::is_none")]
    definition: Option<DefinitionFingerprint>,
    /// Whether a statement of the worker may have changed the table since `definition` was recorded.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_altering: bool,
    /// How somebody else has changed the definition.
    #[serde(skip_serializing_if = "Option::is_none")]
    foreign_definition: Option<String>,
    /// The serial at which the latest suspicion ended.
    #[serde(skip)]
    healed_serial: u64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl TableRecord {
    /// Returns whether the table has kept rows because a filter has ignored their DELETE.
    pub fn has_ignored_deletes(&self) -> bool {
        self.ignored_delete_serial > 0
    }

    fn risk_after(&self, serial: u64) -> Option<&Risk> {
        self.risk.as_ref().filter(|risk| risk.serial > serial)
    }

    fn open_risk(&self) -> Option<&Risk> {
        self.risk_after(self.cleared_serial)
    }

    /// Returns why a table that receives these rows needs a diff, if it does.
    fn inherited_reason(&self) -> Option<String> {
        if let Some(risk) = self.open_risk() {
            return Some(risk.reason.clone());
        }
        self.different.then(|| "it received the rows of a table that differed".to_owned())
    }
}

/// The state of a table as the status shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TableState<'a> {
    Different,
    Outdated(&'a str),
    NeverVerified,
    VerifiedAt(u64),
}

/// The records of one source's target tables.
#[derive(Debug, Default)]
pub struct Ledger {
    serial: u64,
    records: BTreeMap<TableName, TableRecord>,
    /// The tables whose records the target does not have yet.
    unsaved: BTreeSet<TableName>,
    /// The serial on the target, or `None` while the target has no row for this source.
    stored_serial: Option<u64>,
    conditions: Conditions,
    /// The tables on which this attempt is running a statement.
    altering: BTreeSet<TableName>,
    /// Whether the task has `auto-repair`.
    pub heals: bool,
    /// The epoch in which the records were read from the target.
    pub loaded_epoch: Option<u64>,
    /// The target names of the tables that the source has now, once they are listed.
    pub tables: Option<BTreeSet<TableName>>,
}

impl Ledger {
    pub fn serial(&self) -> u64 {
        self.serial
    }

    pub fn record(&self, table: &TableName) -> Option<&TableRecord> {
        self.records.get(table)
    }

    pub fn stored_serial(&self) -> Option<u64> {
        self.stored_serial
    }

    /// Returns whether a diff has started or a risk has occurred. Until then, nothing needs to be stored.
    fn is_in_use(&self) -> bool {
        self.stored_serial.is_some() || !self.unsaved.is_empty()
    }

    /// Makes the target store the serial from now on.
    pub fn start_using(&mut self) {
        if !self.is_in_use() {
            self.edit(&ALL_TABLES);
        }
    }

    /// Replaces the records with those of the target. Unsaved risks are kept, and get new serials.
    pub fn restore(&mut self, epoch: u64, serial: Option<u64>, records: BTreeMap<TableName, TableRecord>) {
        let previous = std::mem::replace(&mut self.records, records);

        // A running diff may have a serial that the target has lost. Its results must not clear an unsaved risk to all
        // tables, so the serial does not go back while there is such a risk.
        let has_unsaved_general_risk = self.unsaved.contains(&ALL_TABLES)
            && previous.get(&ALL_TABLES).is_some_and(|all| all.open_risk().is_some());
        let lowest_serial = if has_unsaved_general_risk { self.serial } else { 0 };
        self.loaded_epoch = Some(epoch);
        self.stored_serial = serial;
        self.serial = serial.unwrap_or(0).max(lowest_serial);

        if let Some(risk) = self.records.get_mut(&ALL_TABLES).and_then(|all| all.risk.as_mut()) {
            // Release f0aa9b84 did not store `is_failover`, so the flag is derived from the reason.
            risk.is_failover |= risk.reason == FAILOVER_REASON;
        }

        let stored_servers = self.records.get(&ALL_TABLES).map(|all| all.servers.clone()).unwrap_or_default();
        for table in std::mem::take(&mut self.unsaved) {
            if let Some(risk) = previous.get(&table).and_then(TableRecord::open_risk) {
                self.edit(&table).risk = Some(Risk { serial: self.next_serial(), ..risk.clone() });
            }
            if let Some(suspicion) = previous.get(&table).and_then(|record| record.suspicion.as_ref()) {
                self.suspect(&table, suspicion);
            }
        }

        self.compare_conditions(&stored_servers);
    }

    pub fn has_unsaved(&self) -> bool {
        !self.unsaved.is_empty()
    }

    /// Returns the records to store. `None` means that the table's record must be deleted. [`ALL_TABLES`] comes first
    /// if the serial has changed.
    pub fn unsaved(&self) -> Vec<(TableName, Option<TableRecord>)> {
        self.unsaved.iter().map(|table| (table.clone(), self.records.get(table).cloned())).collect()
    }

    /// Records that the target has stored `records` at `serial`. Records that have changed since stay unsaved.
    pub fn mark_saved(&mut self, serial: u64, records: &[(TableName, Option<TableRecord>)]) {
        self.stored_serial = Some(serial);
        for (table, record) in records {
            if self.records.get(table) == record.as_ref() && (*table != ALL_TABLES || serial == self.serial) {
                self.unsaved.remove(table);
            }
        }
    }

    /// Returns a table's record for a change, creating it if necessary, and marks it as unsaved.
    fn edit(&mut self, table: &TableName) -> &mut TableRecord {
        self.unsaved.insert(table.clone());
        let record = self.records.entry(table.clone()).or_default();
        self.conditions.stamp(table, record);
        record
    }

    /// Advances the serial and returns it. Also marks the record of `ALL_TABLES` as unsaved, so that the serial is
    /// stored.
    fn next_serial(&mut self) -> u64 {
        self.edit(&ALL_TABLES);
        self.serial += 1;
        self.serial
    }

    pub fn add_risk(&mut self, table: &TableName, reason: &str) {
        let serial = self.next_serial();
        let record = self.edit(table);
        let columns = record.risk.take().map(|risk| risk.columns).unwrap_or_default();

        let reason = if columns.is_empty() {
            reason.to_owned()
        } else {
            let names = Vec::from_iter(columns.iter().map(|name| quote_identifier(name)));
            format!("{reason}; these columns may differ: {}", names.join(", "))
        };
        record.risk = Some(Risk { serial, reason, columns, is_failover: false });
    }

    /// Outdates all tables, because a statement can write to any of them through a trigger or a function.
    pub fn record_skipped_statements(&mut self) {
        self.add_risk(&ALL_TABLES, "changes that were logged as statements were skipped");
        self.edit(&ALL_TABLES).statements_skipped_serial = self.serial;
    }

    /// Returns whether statements were skipped, and no comparison has found the table equal since.
    pub fn may_lack_statements(&self, table: &TableName) -> bool {
        let skipped = self.records.get(&ALL_TABLES).map_or(0, |all| all.statements_skipped_serial);
        let record = self.records.get(table);
        skipped > record.map_or(0, |record| record.cleared_serial.max(record.partly_equal_serial))
    }

    /// Records that a load has found a table with several writers empty, so that all its rows are the task's.
    pub fn record_empty_merged_table(&mut self, table: &TableName) {
        self.start_using();
        self.edit(table).was_merged_from_empty = true;
    }

    /// Records that a filter has ignored a DELETE, so that the target has the only copy of its rows.
    pub fn record_ignored_delete(&mut self, table: &TableName) {
        self.edit(table).ignored_delete_serial = self.next_serial();
    }

    /// Returns why a comparison of `table` that began at `serial` is no longer valid, if it is not.
    pub fn risk_since(&self, table: &TableName, serial: u64) -> Option<&str> {
        let risk = [table, &ALL_TABLES].into_iter().find_map(|key| self.records.get(key)?.risk_after(serial));
        if let Some(risk) = risk {
            return Some(&risk.reason);
        }

        let is_replaced =
            |name: &TableName| self.records.get(name).is_some_and(|record| record.replaced_serial > serial);
        if is_replaced(table) {
            return Some("it received the rows of another table");
        }

        let has_other_rules = is_replaced(&ALL_TABLES)
            || self.records.get(table).is_some_and(|record| record.rules_changed_serial > serial);
        has_other_rules.then_some("the task's rules have changed")
    }

    pub fn state_of(&self, table: &TableName) -> TableState<'_> {
        let record = self.records.get(table);
        let is_different = record.is_some_and(|record| record.different && !record.is_acknowledged());
        if is_different && !self.is_healing(table) {
            return TableState::Different;
        }
        if let Some(suspicion) = self.suspicion(table) {
            return TableState::Outdated(&suspicion.reason);
        }

        let cleared = record.map_or(0, |record| record.cleared_serial);
        if record.is_some_and(|record| record.rules_changed_serial > cleared) {
            return TableState::Outdated(RULES_REASON);
        }

        let general_risk = self.general_risk().filter(|risk| risk.serial > cleared);
        if let Some(risk) = record.and_then(TableRecord::open_risk).or(general_risk) {
            return TableState::Outdated(&risk.reason);
        }

        match record.and_then(|record| record.verified_at_ms) {
            Some(at) => TableState::VerifiedAt(at),
            None => TableState::NeverVerified,
        }
    }

    fn general_risk(&self) -> Option<&Risk> {
        self.records.get(&ALL_TABLES)?.open_risk()
    }

    /// Returns whether a risk to all tables is recorded and not yet cleared.
    pub fn has_general_risk(&self) -> bool {
        self.general_risk().is_some()
    }

    /// Returns whether there is a risk to all tables, and every table has been verified since.
    pub fn can_clear_general_risk(&self) -> bool {
        // Diffs proceed roughly by name, so a search from the end finds an unverified table at once.
        let all_verified = |tables: &BTreeSet<TableName>| {
            !tables.is_empty()
                && tables.iter().rev().all(|t| matches!(self.state_of(t), TableState::VerifiedAt(_)))
        };
        self.has_general_risk() && self.tables.as_ref().is_some_and(all_verified)
    }

    /// Clears the risk to all tables, so that it does not apply to tables that are created later.
    pub fn clear_general_risk(&mut self) {
        self.edit(&ALL_TABLES).cleared_serial = self.serial;
    }
}
