//! Tells which rows of one table the windows of a pair have changed.
use std::{collections::BTreeMap, sync::Arc};

use dm_schema::{
    TableModel, TableName,
    diff::{RowValues, Side},
};
use dm_worker_db::failure::Failure;

use super::window::{Window, read_keys};
use crate::{
    error::{Interruption, TableResult},
    plan::TablePlan,
    servers::Source,
};

/// The window of one source.
pub(crate) struct SourceWindow {
    pub window: Arc<Window>,
    /// Whether the task is not applying the window, so that a later pair would not help.
    pub is_stalled: bool,
    /// Whether a referential action may have changed any row of the table.
    pub has_cascades: bool,
}

/// How the windows have changed one row.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RowChanges {
    /// The mask of the changed columns. All bits are set if the row may have been inserted or deleted.
    pub columns: u64,
    /// Whether one of the changes is in a stalled window.
    pub is_stalled: bool,
}

/// The windows of all sources of a chunk, by the index of the source.
#[derive(Default)]
pub(crate) struct Unsettled(pub BTreeMap<usize, SourceWindow>);

impl Unsettled {
    /// Fails if a window has DDL on a source table of `target`, because the two snapshots are then not comparable.
    pub(crate) fn check_ddl(&self, target: &TableName) -> TableResult<()> {
        match self.0.values().find(|source| source.window.changes.alters(target)) {
            None => Ok(()),
            Some(source) if !source.is_stalled => Err(Interruption::Ddl),
            Some(_) => Err(Interruption::Incomparable(
                "the source has run DDL on the table that the task has not applied".to_owned(),
            )),
        }
    }

    /// Fails if a window may have DDL on a source table of `target`, also because its changes are unknown.
    pub(crate) fn rule_out_ddl(&self, target: &TableName) -> TableResult<()> {
        self.check_ddl(target)?;

        for source in self.0.values() {
            let Some(reason) = &source.window.changes.unknown else { continue };
            if !source.is_stalled {
                return Err(Interruption::Ddl);
            }
            return Err(Interruption::Incomparable(format!(
                "it is unknown whether the source has altered the table: {reason}"
            )));
        }
        Ok(())
    }

    /// Returns why the changes of a window are unknown, if they are.
    pub(crate) fn unknown_reason(&self) -> Option<&str> {
        self.0.values().find_map(|source| source.window.changes.unknown.as_deref())
    }

    /// Returns whether the target's snapshot contains a part of any window.
    pub(crate) fn is_partly_applied(&self) -> bool {
        self.0.values().any(|source| source.window.is_partly_applied)
    }

    /// Returns whether a window may have changed any row of the table.
    pub(crate) fn is_active_in(&self, plan: &TablePlan) -> bool {
        (0..plan.shards.len())
            .map(|shard| self.shard_changes(plan, shard, || None))
            .any(|row| row.columns != 0)
    }

    /// Adds the changes of a row that was read from `side` to `changes`.
    pub(crate) fn add_changes(
        &self,
        plan: &TablePlan,
        side: Side,
        row: &RowValues,
        changes: &mut RowChanges,
    ) {
        let shards = match side {
            Side::Shard(shard) => shard..shard + 1,
            Side::Target => 0..plan.shards.len(),
        };
        for shard in shards {
            let found = self.shard_changes(plan, shard, || plan.comparison.fingerprint(shard, side, row));
            if found.columns != 0 && (side != Side::Target || plan.comparison.may_belong_to(shard, row)) {
                changes.columns |= found.columns;
                changes.is_stalled |= found.is_stalled;
            }
        }
    }

    fn shard_changes(
        &self,
        plan: &TablePlan,
        shard: usize,
        fingerprint: impl FnOnce() -> Option<u64>,
    ) -> RowChanges {
        let condition_mask = plan.filters.condition_mask(shard);
        let shard = &plan.group.shards[shard];
        let Some(source) = self.0.get(&shard.source) else { return RowChanges::default() };
        let changes = &source.window.changes;
        let columns = if source.has_cascades || changes.unknown.is_some() {
            !0
        } else {
            changes.tables.get(&shard.name).map_or(0, |table| table.changed_columns(fingerprint()))
        };

        // The task applies an UPDATE of the row condition's columns as an INSERT or a DELETE if its result changes.
        let columns = if columns & condition_mask == 0 { columns } else { !0 };
        RowChanges { columns, is_stalled: source.is_stalled }
    }
}

/// Returns the tables whose changes can reach one of `tables` through referential actions.
pub(super) async fn cascade_ancestors(
    source: &Source,
    tables: &[&TableModel],
) -> Result<Vec<TableName>, Failure> {
    let parents = |child: &TableModel| -> Vec<TableName> {
        let cascading = child.foreign_keys.iter().filter(|key| key.cascades);
        cascading
            .map(|key| {
                TableName::new(key.parent_schema.as_ref().unwrap_or(&child.name.schema), &key.parent_table)
            })
            .collect()
    };

    let mut ancestors = Vec::new();
    let mut pending: Vec<_> = tables.iter().copied().flat_map(parents).collect();
    while let Some(table) = pending.pop() {
        if !ancestors.contains(&table) {
            if let Some(keys) = read_keys(source, &table).await? {
                pending.extend(parents(&keys.model));
            }
            ancestors.push(table);
        }
    }
    Ok(ancestors)
}
