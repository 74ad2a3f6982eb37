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
        if let Some(reason) = &self.kept_rows {
            return Some(Obstacle::KeptRows(reason.clone()));
        }
        self.foreign_rows.clone().map(Obstacle::ForeignRows)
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
        let intervention = self.user_intervention(record);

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

    /// Returns how the user has caused or seen differences in the table of `record`, if they have.
    fn user_intervention<'a>(&'a self, record: &'a TableRecord) -> Option<&'a str> {
        if let Some(suspicion) = &record.suspicion
            && suspicion.is_abandoned
        {
            return Some(&suspicion.reason);
        }
        if let Some(risk) = record.open_risk() {
            return Some(&risk.reason);
        }
        if let Some(risk) = self.general_risk()
            && !risk.is_failover
            && risk.serial > record.cleared_serial
        {
            return Some(&risk.reason);
        }

        let has_other_rows =
            record.may_differ_deliberately() && !record.has_equal_rows && record.suspicion.is_none();
        has_other_rows.then_some("the last diff found differences that were not repaired")
    }

    /// Adds `event` to the table's suspicion, or starts a suspicion with it.
    pub fn suspect(&mut self, table: &TableName, event: &Suspicion) {
        let serial = self.next_serial();
        let record = self.edit(table);
        let may_be_deliberate = record.may_differ_deliberately();

        let suspicion = record.suspicion.get_or_insert_with(|| {
            let ownership = if may_be_deliberate {
                Ownership::User("the last diff found a difference that may be deliberate".to_owned())
            } else {
                Ownership::Unknown
            };
            Suspicion { ownership, ..Suspicion::default() }
        });
        suspicion.merge(event, serial);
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

    /// Ends a table's suspicion unless an event has followed `serial`. Returns whether a suspicion has ended.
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
