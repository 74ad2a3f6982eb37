//! Caches the resolved tables and their row writers.
use std::{collections::HashMap, sync::Arc};

use dm_binlog::TableMap;
use dm_schema::{RowWriter, TableName, TableTokenReason};

use super::{
    names::{lower, table_number},
    table::Table,
    token_modes::{TokenModes, Unify},
};
use crate::checkpoint::stored::PendingDdl;

/// The cache of table maps is cleared when it reaches this size.
const REMEMBERED: usize = 4096;

/// The tables that TABLE_MAP events have been resolved to.
#[derive(Default)]
pub struct Writers {
    /// The tables by table id, with `None` for a table that is filtered out. A different map with the same id
    /// is resolved again.
    by_map: HashMap<u64, (Arc<TableMap>, Option<Arc<Table>>)>,
    by_name: HashMap<TableName, Arc<Table>>,
    modes: TokenModes,
    /// Set when tables switch from key tokens to a table token, which does not conflict with the earlier
    /// tokens.
    to_drain: Option<ToDrain>,
}

/// A target table's switch from key tokens to a table token.
#[derive(Debug, Clone, Copy)]
pub struct ToDrain {
    /// The new token, which no earlier change has.
    pub token: u64,
    /// The number of the target table. Its earlier changes must be applied before any change with the token
    /// is sent.
    pub table: u64,
}

impl Writers {
    /// Returns the cached result for a table map. The inner `None` means that the table is filtered out.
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

    /// Makes `writer` and all cached writers for `target` use the same kind of conflict token.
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
                // The updated tables are looked up by name again.
                self.by_map.clear();
                self.to_drain = Some(ToDrain { token, table: table_number(target) });
            }
        }
    }

    pub fn take_to_drain(&mut self) -> Option<ToDrain> {
        self.to_drain.take()
    }

    /// Clears the cache, because definitions may have changed.
    pub fn forget(&mut self) {
        self.by_map.clear();
        self.by_name.clear();
        self.modes.forget();
    }

    /// Evicts the tables that write to `targets` (in lower case) or that `ddl` has changed.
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
