//! Resets the tables whose copied rows the stream cannot keep current.
//!
//! A reset is correct at any position, because an empty table without ranges equals any source. The load therefore
//! checks its state after every round, DDL statement and crash, instead of predicting what they do.
use std::collections::BTreeSet;

use dm_schema::TableName;
use dm_table_state::{Consent, Obstacle, Permit, action::Empty};
use dm_target::CheckpointUpdate;
use dm_worker_core::{
    checkpoint::{StoredRules, StoredTable},
    context::foreign_key_checks,
    tables::{SchemaTracker, read_provenance},
    target_server::TargetCatalog,
    verification,
};
use dm_worker_db::{catalog::Occupancy, failure::Failure};
use tracing::warn;

use super::{
    order::ForeignKeyOrder,
    state::{Phase, Rounds},
};
use crate::{
    attempt::Load,
    errors::{rules_changed_error, target_error},
    ledger::table::{MAX_RESETS, TableState},
    manifest::ManifestTable,
    target_queries::target_occupancies,
};

impl Rounds<'_> {
    /// Brings the ledger up to date with the stream's position and the task's rules, at the start of an attempt.
    pub(super) async fn recover(&self, definitions: &SchemaTracker) -> Result<(), Failure> {
        self.resolve_moves().await?;
        self.forget_excluded_tables().await?;

        let names: Vec<TableName> =
            self.load.ledger.lock().incomplete().map(|(name, _)| name.clone()).collect();
        for name in &names {
            self.describe(name, definitions)?;
        }
        if self.load.may_have_foreign_keys() {
            self.read_foreign_keys().await?;
        }
        self.settle(definitions).await
    }

    /// Removes the tables that the task no longer loads into their target tables.
    async fn forget_excluded_tables(&self) -> Result<(), Failure> {
        let Load { context, attachment, ledger, rules, .. } = *self.load;
        let mut excluded = BTreeSet::new();
        for (name, table) in &ledger.lock().tables {
            match rules.load_target_of(name)?.or(rules.target_of(name)?) {
                Some(target) if target == table.entry.target() => {}
                Some(_) if !table.ranges.is_complete() || table.lacks_indexes => {
                    return Err(rules_changed_error(context));
                }
                _ => {
                    excluded.insert(name.clone());
                }
            }
        }

        if excluded.is_empty() {
            return Ok(());
        }

        self.load.indexes.build(|table| excluded.contains(&table.entry.source())).await?;
        // Replace the stored rules with the current rules. Including these tables again then counts as adding them,
        // even if no change was missed.
        let update = CheckpointUpdate {
            rules: Some(StoredRules::from_config(&context.subtask).encode()),
            ..CheckpointUpdate::default()
        };
        attachment.checkpoint(update).await.map_err(|e| target_error(context, &e))?;

        for name in &excluded {
            ledger.remove(name);
        }
        ledger.store().await
    }

    /// Updates the shape of a table from its tracked definition.
    pub(super) fn describe(&self, name: &TableName, definitions: &SchemaTracker) -> Result<(), Failure> {
        // Without a usable definition, the table gets one from the source when a round opens it.
        if let Some(Ok(model)) = definitions.get(name).map(StoredTable::model) {
            self.load.ledger.lock().table_mut(name)?.set_definition(&model, self.load.rules);
        }
        Ok(())
    }

    /// Reads the foreign keys from the target, which has those of the stream's position.
    pub(super) async fn read_foreign_keys(&self) -> Result<(), Failure> {
        let context = self.load.context;
        let keys = TargetCatalog::new(context).foreign_keys().await?;
        let often_reset = self.targets_where(|table| table.entry.resets >= MAX_RESETS);
        let is_checked =
            |child: &TableName| foreign_key_checks(&context.subtask) || often_reset.contains(&child.folded());
        *self.order.lock() = ForeignKeyOrder::new(&keys, context.identity.logs_cascades(), is_checked);
        Ok(())
    }

    /// Returns the target names, in lower case, of the ledger's tables that are `selected`.
    pub(super) fn targets_where(&self, selected: impl Fn(&TableState) -> bool) -> BTreeSet<TableName> {
        let state = self.load.ledger.lock();
        state
            .tables
            .values()
            .filter(|table| selected(table))
            .map(|table| table.entry.target().folded())
            .collect()
    }

    /// Resets every table with invalid ranges, and every table that has rows although a parent is incomplete.
    pub(super) async fn settle(&self, definitions: &SchemaTracker) -> Result<(), Failure> {
        let ledger = self.load.ledger;
        let copying = match &*self.phase.lock() {
            Phase::Copying { tables, .. } => tables.clone(),
            _ => BTreeSet::new(),
        };

        let invalid: Vec<(TableName, &str)> = ledger
            .lock()
            .incomplete()
            .filter_map(|(name, table)| Some((name.clone(), table.invalid_ranges_reason()?)))
            .collect();
        for (name, reason) in invalid.iter().filter(|(name, _)| !copying.contains(name)) {
            self.reset_table(name, reason, definitions).await?;
        }

        let incomplete = self.targets_where(|table| !table.ranges.is_complete());
        let exempt =
            &self.empty_targets() | &self.targets_where(|table| copying.contains(&table.entry.source()));
        let orphans: Vec<TableName> = {
            let graph = &self.order.lock().prerequisites;
            let is_orphan = |child: &TableName| {
                graph.reachable(child).into_iter().any(|parent| incomplete.contains(parent))
            };
            graph.origins().filter(|child| !exempt.contains(child) && is_orphan(child)).cloned().collect()
        };

        let reason = "a table that its foreign keys refer to is incomplete";
        let mut kept = Vec::new();
        for child in orphans {
            if !self.load.lacking_parents.lock().contains(&child) {
                kept.extend(self.reset_target(&child, reason, definitions).await?.kept);
            }
        }

        ledger.empty_tables().await?;
        if !kept.is_empty()
            && let Some(rebuild) = self.load.request_rebuild(&kept, reason).await?
        {
            return Err(rebuild);
        }
        self.find_exposed_tables();
        Ok(())
    }

    /// Finds the tables with rows that would miss the cascades of an incomplete table.
    fn find_exposed_tables(&self) {
        let incomplete = self.targets_where(|table| !table.ranges.is_complete());
        let empty = self.empty_targets();
        let order = self.order.lock();
        let parents = order.cascades.origins().filter(|parent| incomplete.contains(parent));
        let children = parents.flat_map(|parent| order.cascades.reachable(parent));
        *self.exposed.lock() = children.filter(|child| !empty.contains(child)).cloned().collect();
    }

    /// Marks for verification the tables in which the target may not repeat the cascades of a change of the source
    /// table `parent`. Each table is marked once, because it is removed from `exposed`.
    pub(super) async fn doubt_exposed_tables(
        &self,
        parent: &TableName,
        definitions: &SchemaTracker,
    ) -> Result<(), Failure> {
        let Load { context, rules, .. } = *self.load;
        let Some(parent) = rules.target_of(parent)? else { return Ok(()) };
        let affected: Vec<TableName> = {
            let order = self.order.lock();
            let mut exposed = self.exposed.lock();
            order.cascades.reachable(&parent).into_iter().filter_map(|child| exposed.take(child)).collect()
        };
        if affected.is_empty() {
            return Ok(());
        }

        read_provenance(context).await?;
        let reason = format!("it may have missed cascades from {parent} during a load");
        let mut events = Vec::new();
        let sources = Vec::from_iter(affected.iter().flat_map(|child| self.sources_of(child, definitions)));
        for (source, target) in rules.routed_tables(sources.iter())? {
            let facts = definitions.table_facts(&context.status, &source, &target)?;
            events.push(verification::doubt_event(&facts, &reason));
        }
        verification::begin_events(context, &events).await.map(drop)
    }

    /// Returns the target tables, in lower case, that have no copied row.
    pub(super) fn empty_targets(&self) -> BTreeSet<TableName> {
        &self.targets_where(|table| !table.ranges.is_started)
            - &self.targets_where(|table| table.ranges.is_started)
    }

    /// Returns the source tables that are routed to a target table, whose name is in lower case.
    pub(super) fn sources_of(&self, target: &TableName, definitions: &SchemaTracker) -> BTreeSet<TableName> {
        let rules = self.load.rules;
        let is_routed = |name: &&TableName| {
            let routed = rules.target_of(name).ok().flatten().or_else(|| rules.load_target_of(name).ok()?);
            routed.is_some_and(|to| to.folded() == *target)
        };
        definitions.known_names().filter(is_routed).cloned().collect()
    }

    /// Resets the source tables of a target table, as far as the load may.
    pub(super) async fn reset_target(
        &self,
        target: &TableName,
        reason: &str,
        definitions: &SchemaTracker,
    ) -> Result<ResetTables, Failure> {
        let mut tables = ResetTables::default();
        for name in self.sources_of(&target.folded(), definitions) {
            if self.reset_table(&name, reason, definitions).await? {
                tables.reset.push(name);
            } else {
                self.load.lacking_parents.lock().insert(target.folded());
                tables.kept.push(name);
            }
        }
        Ok(tables)
    }

    /// Resets a table in the ledger. A table that the ledger does not list is complete, and joins the load if it may be
    /// emptied. Returns false if it may not.
    pub(super) async fn reset_table(
        &self,
        name: &TableName,
        reason: &str,
        definitions: &SchemaTracker,
    ) -> Result<bool, Failure> {
        let Load { ledger, rules, .. } = *self.load;
        let Some(target) = rules.load_target_of(name)?.or(rules.target_of(name)?) else { return Ok(true) };

        if !ledger.lock().tables.contains_key(name) {
            let permit = match Box::pin(self.joining_permit(name, &target, definitions)).await? {
                Ok(permit) => permit,
                Err(obstacle) => {
                    warn!(table = %target, reason, %obstacle, "keeping the rows of a table instead of copying it again");
                    return Ok(false);
                }
            };
            ledger.insert(ManifestTable { may_empty: true, ..ManifestTable::new(name, permit.table()) });
            // The table is complete, so it counts as started. Otherwise the reset below would not empty it.
            ledger.lock().table_mut(name)?.ranges.is_started = true;
        }

        // Another shard may have been created since the manifest was stored, so check again that the table has one
        // writer.
        let is_sole_writer = !definitions.others_write_to(&target)
            && self.sources_of(&target.folded(), definitions).iter().all(|source| source == name);
        ledger.lock().table_mut(name)?.entry.may_empty &= is_sole_writer;

        ledger.reset(name, reason)?;
        if let Phase::Window(window) = &mut *self.phase.lock() {
            window.spoil(name);
        }
        self.describe(name, definitions)?;
        Ok(true)
    }

    /// Returns the permit to empty a table that the load does not list, or the obstacle.
    async fn joining_permit(
        &self,
        name: &TableName,
        target: &TableName,
        definitions: &SchemaTracker,
    ) -> Result<Result<Permit<Empty>, Obstacle>, Failure> {
        let Load { context, ledger, rules, .. } = *self.load;
        read_provenance(context).await?;
        let mut facts = definitions.table_facts(&context.status, name, target)?;
        facts.add_if(ledger.lock().header.is_live, Obstacle::NotInReload);
        // A table that the filters restrict never counts as empty, because a copy would add the rows that the filters
        // have kept out of it.
        facts.is_empty = rules.selects_for_load(name)
            && rules.keeps_all_rows(name)
            && target_occupancies(context, &[target]).await? != [Occupancy::HasRows];
        Ok(facts.permit(Consent::JoinLoad))
    }
}

/// The source tables of one target table, after the attempt to reset them.
#[derive(Default)]
pub(super) struct ResetTables {
    pub reset: Vec<TableName>,
    /// The tables that the load may not empty.
    pub kept: Vec<TableName>,
}
