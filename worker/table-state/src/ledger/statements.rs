//! The part of the ledger that follows the records through a statement, in one step before it runs and one after.
use std::collections::BTreeMap;

use dm_schema::TableName;

use super::{Ledger, Risk, TableEvent, TableRecord};
use crate::suspicion::Suspicion;

const SHARD_REASON: &str = "the DDL of a shard has computed values that the binlog does not contain";

/// The effects that a statement has once it has run. [`Ledger::finish`] applies them.
#[derive(Debug, Default)]
pub struct PendingEvents {
    /// The records of the tables that are renamed or receive rows, and `None` for names that disappear.
    records: BTreeMap<TableName, Option<TableRecord>>,
    risks: Vec<(TableName, String)>,
    suspicions: Vec<(TableName, Suspicion)>,
    truncated: Vec<TableName>,
}

impl Ledger {
    /// Records the events of a statement that is about to run. This only makes states worse, so the result is
    /// safe whether the statement runs, fails or is repeated after a crash.
    pub fn begin(&mut self, events: &[TableEvent]) -> PendingEvents {
        for event in events {
            match event {
                TableEvent::ColumnRisk(table, columns) => {
                    self.edit(table).risk.get_or_insert_default().columns.extend(columns.iter().cloned())
                }
                TableEvent::RowsKept(table, reason) => self.edit(table).kept_rows = Some(reason.clone()),
                TableEvent::HasForeignRows(table, reason) => {
                    self.edit(table).foreign_rows = Some(reason.clone())
                }
                TableEvent::HasForeignDefinition(table, reason) => {
                    self.edit(table).foreign_definition = Some(reason.clone())
                }
                _ => {}
            }
        }

        let pending = self.effects_of(events);
        for (table, next) in &pending.records {
            if let Some(TableRecord { suspicion: Some(inherited), .. }) = next {
                self.suspect(table, inherited);
            }
        }
        for (table, suspicion) in &pending.suspicions {
            self.suspect(table, suspicion);
        }
        for (table, reason) in &pending.risks {
            self.add_risk(table, reason);
            // The user has intervened, so the table is theirs to verify, and its suspicion ends unless it is abandoned.
            self.edit(table).suspicion.take_if(|suspicion| !suspicion.is_abandoned);
        }
        if !self.is_in_use() {
            return pending;
        }

        // Until the statement is known to have run, each name keeps the worse of its present and its next state.
        let serial = self.next_serial();
        for (table, next) in &pending.records {
            let record = self.edit(table);
            record.verified_at_ms = None;
            let Some(next) = next else { continue };

            record.replaced_serial = serial;
            record.foreign_rows = record.foreign_rows.take().or_else(|| next.foreign_rows.clone());
            record.foreign_definition =
                record.foreign_definition.take().or_else(|| next.foreign_definition.clone());
            record.kept_rows = record.kept_rows.take().or_else(|| next.kept_rows.clone());
            record.ignored_delete_serial = record.ignored_delete_serial.max(next.ignored_delete_serial);
            if let Some(reason) = next.inherited_reason() {
                record.risk = Some(Risk { serial, reason, ..Risk::default() });
            }
        }
        pending
    }

    /// Applies the effects of a statement that has run. Its risks are recorded again, because a comparison that
    /// began while the statement was running may have read the previous rows.
    pub fn finish(&mut self, pending: PendingEvents) {
        if !self.is_in_use() {
            return;
        }

        let replaced_serial = self.next_serial();
        for (table, record) in pending.records {
            self.unsaved.insert(table.clone());
            match record {
                Some(record) => self.records.insert(table, TableRecord { replaced_serial, ..record }),
                None => self.records.remove(&table),
            };
        }

        for table in &pending.truncated {
            let record = self.edit(table);
            record.kept_rows = None;
            record.ignored_delete_serial = 0;
            record.foreign_rows = None;
        }

        for (table, suspicion) in &pending.suspicions {
            self.suspect(table, suspicion);
        }
        for (table, reason) in &pending.risks {
            self.add_risk(table, reason);
        }
    }

    /// Follows the records through `events` in order, as a RENAME TABLE that swaps two tables requires.
    fn effects_of(&self, events: &[TableEvent]) -> PendingEvents {
        let mut pending = PendingEvents::default();
        for event in events {
            let current = |table: &TableName| {
                let changed = pending.records.get(table).cloned();
                changed.unwrap_or_else(|| self.records.get(table).cloned()).unwrap_or_default()
            };

            match event {
                TableEvent::Risk(table, reason) => pending.risks.push((table.clone(), reason.clone())),
                TableEvent::ColumnRisk(table, _) => {
                    pending.risks.push((table.clone(), SHARD_REASON.to_owned()))
                }
                TableEvent::Suspect(table, suspicion) => {
                    pending.suspicions.push((table.clone(), suspicion.clone()))
                }
                TableEvent::RowsRemoved
                | TableEvent::RowsKept(..)
                | TableEvent::HasForeignRows(..)
                | TableEvent::HasForeignDefinition(..) => {}
                TableEvent::Truncated(table) => pending.truncated.push(table.clone()),
                TableEvent::Dropped(database) if database.is_schema() => {
                    let tables = self.records.keys().filter(|table| table.schema == database.schema);
                    pending.records.extend(tables.map(|table| (table.clone(), None)));
                }
                TableEvent::Dropped(table) => pending.records.extend([(table.clone(), None)]),
                TableEvent::Renamed { from, to } => {
                    let record = current(from);
                    pending.records.extend([(from.clone(), None), (to.clone(), Some(record))]);
                }
                TableEvent::RowsReceived { from, to } => {
                    let origin = from.as_ref().map(current).unwrap_or_default();
                    let mut record = current(to);
                    record.verified_at_ms = record.verified_at_ms.min(origin.verified_at_ms);
                    record.cleared_serial = record.cleared_serial.min(origin.cleared_serial);
                    record.risk = current(to).open_risk().cloned();
                    record.kept_rows = record.kept_rows.or_else(|| origin.kept_rows.clone());
                    record.ignored_delete_serial =
                        record.ignored_delete_serial.max(origin.ignored_delete_serial);
                    record.foreign_rows = record.foreign_rows.or_else(|| origin.foreign_rows.clone());

                    if let Some(suspicion) = &origin.suspicion {
                        pending.suspicions.push((to.clone(), suspicion.clone()));
                    }
                    if let Some(reason) = origin.inherited_reason() {
                        pending.risks.push((to.clone(), reason));
                    }
                    pending.records.insert(to.clone(), Some(record));
                }
            }
        }
        pending
    }
}
