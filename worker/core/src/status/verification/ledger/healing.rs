//! The part of the ledger that a task with `auto-repair` works through.
use dm_schema::TableName;

use super::{FAILOVER_REASON, Ledger, TableRecord};
use crate::status::verification::suspicion::{Ownership, Suspicion};

impl Ledger {
    pub fn suspicion(&self, table: &TableName) -> Option<&Suspicion> {
        self.records.get(table)?.suspicion.as_ref()
    }

    pub fn suspicions(&self) -> impl Iterator<Item = (&TableName, &Suspicion)> {
        self.records.iter().filter_map(|(table, record)| Some((table, record.suspicion.as_ref()?)))
    }

    /// Returns the tables that the task is going to verify by itself.
    pub fn healing_tables(&self) -> impl Iterator<Item = (&TableName, &Suspicion)> {
        self.suspicions().filter(|(_, suspicion)| self.heals && !suspicion.is_abandoned)
    }

    pub fn is_healing(&self, table: &TableName) -> bool {
        self.heals && self.suspicion(table).is_some_and(|suspicion| !suspicion.is_abandoned)
    }

    /// Returns whether a suspicion keeps the task from being `synced` and from being switched.
    pub fn withholds_synced(&self) -> bool {
        self.heals && (self.loaded_epoch.is_none() || self.suspicions().next().is_some())
    }

    /// Returns why the task must leave a table as it is: the user has caused or seen its differences.
    pub fn healing_obstacle(&self, table: &TableName) -> Option<&str> {
        let general = self.general_risk().filter(|risk| risk.reason != FAILOVER_REASON);
        let Some(record) = self.records.get(table) else { return general.map(|risk| risk.reason.as_str()) };
        let risk = record.open_risk().or(general.filter(|risk| risk.serial > record.cleared_serial));
        let abandoned = record.suspicion.as_ref().filter(|suspicion| suspicion.is_abandoned);
        let has_other_rows = record.different && !record.has_equal_rows && record.suspicion.is_none();
        (record.kept_rows.as_deref().or(record.foreign_rows.as_deref()))
            .or(abandoned.map(|suspicion| suspicion.reason.as_str()))
            .or(risk.map(|risk| risk.reason.as_str()))
            .or(has_other_rows.then_some("the last diff found differences that were not repaired"))
    }

    pub fn suspect(&mut self, table: &TableName, event: &Suspicion) {
        let serial = self.next_serial();
        let TableRecord { suspicion, different, .. } = self.edit(table);
        let known = || Ownership::User("the last diff found a difference that may be deliberate".to_owned());
        let first =
            || Suspicion { ownership: different.then(known).unwrap_or_default(), ..Suspicion::default() };
        suspicion.get_or_insert_with(first).merge(event, serial);
    }

    /// Changes the suspicion of a table, if it still has one.
    pub fn edit_suspicion(&mut self, table: &TableName, edit: impl FnOnce(&mut Suspicion)) {
        if self.suspicion(table).is_some()
            && let Some(suspicion) = &mut self.edit(table).suspicion
        {
            edit(suspicion);
        }
    }

    /// Ends a table's suspicion unless an event has followed `serial`, and returns whether it did.
    pub fn clear_suspicion(&mut self, table: &TableName, serial: u64) -> bool {
        let is_current = self.suspicion(table).is_some_and(|suspicion| suspicion.serial <= serial);
        if is_current {
            let ended = self.next_serial();
            let record = self.edit(table);
            record.suspicion = None;
            record.healed_serial = ended;
        }
        is_current
    }

    /// Ends the suspicion of a name that the source does not have, and deletes a record that has nothing else.
    pub fn forget_suspicion(&mut self, table: &TableName, serial: u64) {
        if self.clear_suspicion(table, serial)
            && self.records.get(table)
                == Some(&TableRecord { healed_serial: self.serial(), ..TableRecord::default() })
        {
            self.records.remove(table);
        }
    }

    /// Returns whether healing may have changed a table since `serial`, or is going to.
    pub fn is_suspected_since(&self, table: &TableName, serial: u64) -> bool {
        self.is_healing(table) || self.records.get(table).is_some_and(|record| record.healed_serial > serial)
    }
}
