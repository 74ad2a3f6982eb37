//! How rows of each table are written, as far as it was found out before.
use std::{collections::HashMap, sync::Arc};

use dm_binlog::TableMap;
use dm_schema::{RowWriter, TableName, TableTokenReason};

use super::{
    names::{lower, table_number},
    table::Table,
    token_modes::{TokenModes, Unify},
};
use crate::checkpoint::stored::PendingDdl;

/// Table maps with a known answer; forgotten whole beyond this.
const REMEMBERED: usize = 4096;

/// Tables that were found for a TABLE_MAP.
#[derive(Default)]
pub struct Writers {
    /// By the number of the table map; a map that is not the same object is looked at again. `None`: the table is filtered out.
    by_map: HashMap<u64, (Arc<TableMap>, Option<Arc<Table>>)>,
    by_name: HashMap<TableName, Arc<Table>>,
    modes: TokenModes,
    /// Set when tables changed from key tokens to the table's: those given out before do not conflict with it.
    to_drain: Option<ToDrain>,
}

/// The tables of a target have changed from key tokens to the table's.
#[derive(Debug, Clone, Copy)]
pub struct ToDrain {
    /// It stands in no change that was read before.
    pub token: u64,
    /// Of the target's table: its changes have to be applied before any change with the token is sent.
    pub table: u64,
}

impl Writers {
    /// The answer that was given for the map of the same statement.
    pub fn of_map(&self, map: &Arc<TableMap>) -> Option<Option<Arc<Table>>> {
        self.by_map.get(&map.table_id).filter(|(known, _)| known == map).map(|(_, t)| t.clone())
    }

    pub fn remember(&mut self, map: &Arc<TableMap>, table: Option<Arc<Table>>) {
        if self.by_map.len() >= REMEMBERED {
            self.by_map.clear();
        }
        self.by_map.insert(map.table_id, (Arc::clone(map), table));
    }

    pub fn get(&self, name: &TableName) -> Option<&Arc<Table>> {
        self.by_name.get(name)
    }

    pub fn insert(&mut self, table: &Arc<Table>) {
        self.by_name.insert(table.source.clone(), Arc::clone(table));
    }

    /// Gives all tables of one target the same kind of tokens.
    pub fn unify(&mut self, target: &TableName, writer: &mut RowWriter) {
        const REASON: TableTokenReason = TableTokenReason::Asked("another table of the same target");
        match self.modes.unify(target, writer.token_mode()) {
            Unify::Agrees => {}
            Unify::Follow(token) => writer.use_table_token(REASON, Some(token)),
            Unify::Change(token) => {
                let same = |table: &Table| lower(table.writer.target()) == lower(target);
                for table in self.by_name.values_mut().filter(|t| same(t)) {
                    let mut changed = Table::clone(table);
                    changed.writer.use_table_token(REASON, Some(token));
                    *table = Arc::new(changed);
                }
                // They are found by name again.
                self.by_map.clear();
                self.to_drain = Some(ToDrain { token, table: table_number(target) });
            }
        }
    }

    pub fn take_to_drain(&mut self) -> Option<ToDrain> {
        self.to_drain.take()
    }

    /// Definitions may be others now.
    pub fn forget(&mut self) {
        self.by_map.clear();
        self.by_name.clear();
        self.modes.forget();
    }

    /// Only those of these tables of the target (in lower case), and of what a DDL has changed, may be others now.
    pub fn forget_of(&mut self, targets: &[TableName], ddl: &PendingDdl) {
        let named = |name: &TableName| {
            ddl.after.iter().any(|t| t.name() == *name)
                || ddl.gone.iter().any(|(s, t)| *s == name.schema && *t == name.table)
        };
        let other = |table: &Table| !targets.contains(&lower(table.writer.target())) && !named(&table.source);
        self.by_map.retain(|_, (_, table)| table.as_deref().is_none_or(other));
        self.by_name.retain(|_, table| other(table));
        for target in targets {
            self.modes.forget_one(target);
        }
    }
}
