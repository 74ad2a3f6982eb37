//! Caches the resolved tables and their row writers.
use std::{collections::HashMap, sync::Arc};

use dm_binlog::TableMap;
use dm_schema::{RowWriter, TableName, TableTokenReason};

use super::{
    names::table_number,
    table::ReplicatedTable,
    token_modes::{TokenAdjustment, TokenModes},
};
use crate::checkpoint::PendingDdl;

/// The cache of table maps is cleared when it reaches this size.
const MAX_CACHED_TABLE_MAPS: usize = 4096;

/// The tables that TABLE_MAP events have been resolved to.
#[derive(Default)]
pub(super) struct WriterCache {
    /// The tables by table id, with `None` for a table that is filtered out. A different map with the same id
    /// is resolved again.
    by_map: HashMap<u64, (Arc<TableMap>, Option<Arc<ReplicatedTable>>)>,
    by_name: HashMap<TableName, Arc<ReplicatedTable>>,
    modes: TokenModes,
    /// Set when tables switch from key tokens to a table token, which does not conflict with the earlier
    /// tokens.
    token_switch: Option<TokenSwitch>,
}

/// A target table's switch from key tokens to a table token.
#[derive(Debug, Clone, Copy)]
pub struct TokenSwitch {
    /// The new token, which no earlier change has.
    pub token: u64,
    /// The number of the target table. Its earlier changes must be applied before any change with the token
    /// is sent.
    pub table: u64,
}

impl WriterCache {
    /// Returns the cached result for a table map. The inner `None` means that the table is filtered out.
    pub(super) fn get_by_map(&self, map: &Arc<TableMap>) -> Option<Option<Arc<ReplicatedTable>>> {
        let (known, table) = self.by_map.get(&map.table_id)?;
        if known == map { Some(table.clone()) } else { None }
    }

    pub(super) fn insert_map(&mut self, map: &Arc<TableMap>, table: Option<Arc<ReplicatedTable>>) {
        if self.by_map.len() >= MAX_CACHED_TABLE_MAPS {
            self.by_map.clear();
        }
        self.by_map.insert(map.table_id, (Arc::clone(map), table));
    }

    pub(super) fn get(&self, name: &TableName) -> Option<&Arc<ReplicatedTable>> {
        self.by_name.get(name)
    }

    pub(super) fn insert(&mut self, table: &Arc<ReplicatedTable>) {
        self.by_name.insert(table.source.clone(), Arc::clone(table));
    }

    /// Makes `writer` and all cached writers for `target` use the same kind of conflict token. If the cached
    /// writers have to switch, [`Self::take_token_switch`] reports it.
    pub(super) fn unify_token_modes(&mut self, target: &TableName, writer: &mut RowWriter) {
        const REASON: TableTokenReason = TableTokenReason::Requested("another table of the same target");
        match self.modes.unify(target, writer.token_mode()) {
            TokenAdjustment::Unchanged => {}
            TokenAdjustment::Adopt(token) => writer.use_table_token(REASON, Some(token)),
            TokenAdjustment::SwitchAll(token) => {
                let has_same_target =
                    |table: &ReplicatedTable| table.writer.target().folded() == target.folded();
                for table in self.by_name.values_mut().filter(|table| has_same_target(table)) {
                    let mut changed = ReplicatedTable::clone(table);
                    changed.writer.use_table_token(REASON, Some(token));
                    *table = Arc::new(changed);
                }
                // The updated tables are looked up by name again.
                self.by_map.clear();
                self.token_switch = Some(TokenSwitch { token, table: table_number(target) });
            }
        }
    }

    pub(super) fn take_token_switch(&mut self) -> Option<TokenSwitch> {
        self.token_switch.take()
    }

    /// Clears the cache, because definitions may have changed.
    pub(super) fn invalidate(&mut self) {
        self.by_map.clear();
        self.by_name.clear();
        self.modes.clear();
    }

    /// Evicts the tables that write to `targets` (in lower case) or that `ddl` has changed.
    pub(super) fn invalidate_tables(&mut self, targets: &[TableName], ddl: &PendingDdl) {
        let is_changed = |name: &TableName| {
            ddl.after.iter().any(|table| table.schema == name.schema && table.table == name.table)
                || ddl.gone.iter().any(|(schema, table)| *schema == name.schema && *table == name.table)
        };
        let is_unaffected = |table: &ReplicatedTable| {
            !targets.contains(&table.writer.target().folded()) && !is_changed(&table.source)
        };

        self.by_map.retain(|_, (_, table)| table.as_deref().is_none_or(is_unaffected));
        self.by_name.retain(|_, table| is_unaffected(table));
        for target in targets {
            self.modes.remove(target);
        }
    }
}
