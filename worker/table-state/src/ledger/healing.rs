//! The part of the ledger that a task with `auto-repair` works through.
use dm_schema::TableName;

use super::{Ledger, TableRecord};
use crate::{
    permit::{Obstacle, TableFacts},
    suspicion::{Ownership, Suspicion},
};

impl TableRecord {
    /// Returns why the table has rows that its source lacks, if it does.
    pub fn row_obstacle(&self) -> Option<Obstacle> {
        let kept = self.kept_rows.clone().map(Obstacle::KeptRows);
        kept.or_else(|| self.foreign_rows.clone().map(Obstacle::ForeignRows))
    }
}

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

    /// Returns what the ledger knows about a table. A permit also needs the facts from the task's rules and history.
    pub fn facts(&self, table: &TableName) -> TableFacts {
        let unrecorded = TableRecord::default();
        let record = self.records.get(table).unwrap_or(&unrecorded);
        let general =
            self.general_risk().filter(|risk| !risk.is_failover && risk.serial > record.cleared_serial);
        let risk = record.open_risk().or(general);
        let abandoned = record.suspicion.as_ref().filter(|suspicion| suspicion.is_abandoned);
        let has_other_rows =
            record.may_differ_deliberately() && !record.has_equal_rows && record.suspicion.is_none();
        let intervention = abandoned
            .map(|suspicion| suspicion.reason.as_str())
            .or(risk.map(|risk| risk.reason.as_str()))
            .or(has_other_rows.then_some("the last diff found differences that were not repaired"));

        let mut facts = TableFacts::new(table);
        facts.add_if(!self.heals, Obstacle::NoAutoRepair);
        facts.extend(record.row_obstacle());
        facts.extend(intervention.map(|reason| Obstacle::UserIntervention(reason.to_owned())));
        facts.extend(record.foreign_definition.clone().map(Obstacle::ForeignDefinition));
        if let Some(Suspicion { ownership: Ownership::User(reason), .. }) = &record.suspicion {
            facts.extend([Obstacle::ForeignDefinition(reason.clone())]);
        }
        facts
    }

    pub fn suspect(&mut self, table: &TableName, event: &Suspicion) {
        let serial = self.next_serial();
        let record = self.edit(table);
        let may_be_deliberate = record.may_differ_deliberately();
        let known = || Ownership::User("the last diff found a difference that may be deliberate".to_owned());
        let first = || Suspicion {
            ownership: may_be_deliberate.then(known).unwrap_or_default(),
            ..Suspicion::default()
        };
        record.suspicion.get_or_insert_with(first).merge(event, serial);
    }

    /// Records that healing is about to empty a table that it could not check for the rows of other clients.
    pub fn record_uncounted_rebuild(&mut self, table: &TableName) {
        self.edit(table).was_rebuilt_uncounted = true;
    }

    /// Returns the tables of [`Self::record_uncounted_rebuild`] that the user has not acknowledged.
    pub fn uncounted_rebuilds(&self) -> impl Iterator<Item = &TableName> {
        self.records.iter().filter(|(_, record)| record.was_rebuilt_uncounted).map(|(table, _)| table)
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
        if !self.clear_suspicion(table, serial) {
            return;
        }
        let mut empty = TableRecord { healed_serial: self.serial(), ..TableRecord::default() };
        empty.rules = self.records.get(table).and_then(|record| record.rules);
        if self.records.get(table) == Some(&empty) {
            self.records.remove(table);
        }
    }

    /// Returns whether healing may have changed a table since `serial`, or is going to.
    pub fn is_suspected_since(&self, table: &TableName, serial: u64) -> bool {
        self.is_healing(table) || self.records.get(table).is_some_and(|record| record.healed_serial > serial)
    }
}
