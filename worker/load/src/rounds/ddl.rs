//! Keeps the ledger valid across the DDL that the stream applies to partly copied tables.
use dm_proto::error::Code;
use dm_schema::{
    SqlMode, TableName,
    ddl::{DdlKind, DdlStatement},
    lex::tokenize_or_empty,
};
use dm_target::TxnId;
use dm_worker_core::{
    added::moves_partition,
    checkpoint::StoredOnlineDdl,
    rules::{OnlineDdlRole, Rules},
    tables::{NamedObjects, SchemaTracker},
    transaction::Statement,
};
use dm_worker_db::failure::Failure;

use super::state::Rounds;
use crate::{
    attempt::Load,
    manifest::{PendingMoves, StoredName},
    outside_tables::reload_advice,
};

impl Rounds<'_> {
    /// Returns whether a statement may change a table of the load, or the foreign keys that order the load.
    /// While tables are missing, any statement may need one of them.
    pub(super) fn concerns(&self, statement: &Statement) -> bool {
        let named = NamedObjects::of(&statement.statements);
        // Dropping a shadow table can abandon a swap whose original table is already gone, so that statement can remove
        // a table of the load without naming it.
        let names_shadow = named
            .iter()
            .any(|name| matches!(self.load.rules.online_ddl_role(name), OnlineDdlRole::Shadow(_)));
        let drops_shadow =
            names_shadow && statement.statements.iter().any(|part| part.kind == DdlKind::DropTable);

        let names_table = |name: &TableName| {
            let state = self.load.ledger.lock();
            state.tables.contains_key(name)
                || (name.is_schema() && state.tables.keys().any(|table| table.schema == name.schema))
        };

        let awaits_tables = self.load.ledger.lock().header.creates_late;
        awaits_tables
            || drops_shadow
            || named.iter().any(names_table)
            || self.may_change_foreign_keys(statement)
    }

    fn may_change_foreign_keys(&self, statement: &Statement) -> bool {
        // The rename that ends an online schema change executes its recorded statements, so any rename may add a key.
        let may_add_key =
            statement.statements.iter().any(|part| part.new_name.is_some() || part.tables.len() > 1)
                || statement.sql.to_ascii_uppercase().contains("REFERENCES");

        let order = self.order.lock();
        let named = NamedObjects::of(&statement.statements);
        let mut targets = named.iter().filter_map(|name| self.load.rules.target_of(name).ok()?);
        targets
            .any(|target| may_add_key || target.is_schema() || !order.related.neighbours(&target).is_empty())
    }

    /// Makes the statement's tables ready for it, and stores how it will change their names.
    pub(super) async fn prepare_ddl(
        &self,
        txn: &TxnId,
        statement: &Statement,
        definitions: &SchemaTracker,
    ) -> Result<(), Failure> {
        let Load { ledger, rules, .. } = *self.load;
        let _wait = self.load.context.status.stall.begin_stream_wait(
            "a DDL statement has to wait until the load has created its tables and their indexes".to_owned(),
        );
        self.announced.lock().clear();
        self.end_late_creation().await?;

        let keeps_indexes = |part: &&DdlStatement| {
            matches!(part.kind, DdlKind::TruncateTable | DdlKind::CreateDatabase | DdlKind::AlterDatabase)
        };
        let named = NamedObjects::of(&Vec::from_iter(
            statement.statements.iter().filter(|part| !keeps_indexes(part)).cloned(),
        ));
        // The statement may refer to a deferred index, or change the columns by which the manifest defines that index,
        // so the deferred indexes of its tables are built first.
        self.load.indexes.build(|table| named.contains(&table.entry.source())).await?;

        for part in statement.statements.iter().filter(|part| needs_all_rows(part)) {
            let tables = &part.tables;
            if ledger.lock().incomplete().any(|(name, _)| tables.contains(name)) {
                self.reset_for_statement(tables, definitions).await?;
            }
        }

        let online = definitions.online_ddls();
        for change in online.iter().filter(|change| swap_adds_unique_key(change, &statement.statements)) {
            let real = change.real_table();
            if ledger.lock().incomplete().any(|(name, _)| *name == real) {
                self.reset_table(&real, "an online schema change may have removed duplicates", definitions)
                    .await?;
            }
        }

        self.carry_ranges(statement, definitions).await?;
        self.settle(definitions).await?;

        let has_changed = {
            let mut state = ledger.lock();
            let mut has_changed = false;
            for (name, table) in &mut state.tables {
                if table.entry.defers_indexes && named.contains(name) {
                    table.entry.defers_indexes = false;
                    table.lacks_indexes = false;
                    ledger.progress.mark_indexes_built(table.progress_index);
                    has_changed = true;
                }
            }

            let names = moved_tables(state.tables.keys(), &statement.statements, rules, online);
            state.header.pending = if names.is_empty() {
                None
            } else {
                Some(PendingMoves { transaction: txn.to_string(), names })
            };
            has_changed || state.header.pending.is_some()
        };
        if has_changed {
            ledger.store().await?;
        }
        Ok(())
    }

    /// Resets the tables of a statement that needs all their rows. Fails if one of them may not be emptied.
    async fn reset_for_statement(
        &self,
        tables: &[TableName],
        definitions: &SchemaTracker,
    ) -> Result<(), Failure> {
        let reason = "a DDL statement needs all of its rows";
        let mut kept = Vec::new();
        for name in tables {
            if !self.reset_table(name, reason, definitions).await? {
                kept.push(name.clone());
            }
        }

        let Some(first) = kept.first() else { return Ok(()) };
        let message = format!(
            "a DDL statement exchanges rows between {first} and a table that is not completely copied"
        );
        let stop = Failure::new(Code::LoadNotRestartable, message).workaround(format!(
            "The running load may not empty all tables of the statement. {}",
            reload_advice(&kept)
        ));
        Err(self.load.request_rebuild(&kept, reason).await?.unwrap_or(stop.without_skip()))
    }

    pub(super) async fn complete_ddl(
        &self,
        statement: &Statement,
        definitions: &SchemaTracker,
    ) -> Result<(), Failure> {
        self.resolve_moves().await?;
        self.adopt_next_keys().await?;
        for name in NamedObjects::of(&statement.statements).iter() {
            if self.load.ledger.lock().tables.contains_key(name) {
                self.describe(name, definitions)?;
            }
        }
        if self.may_change_foreign_keys(statement) {
            self.read_foreign_keys().await?;
        }
        self.settle(definitions).await
    }

    /// Applies the pending moves if their statement is executed. Otherwise the stream reaches the statement again.
    pub(super) async fn resolve_moves(&self) -> Result<(), Failure> {
        let Load { attachment, ledger, rules, .. } = *self.load;
        let pending = ledger
            .lock()
            .header
            .pending
            .take_if(|pending| attachment.executed().contains_text(&pending.transaction));
        let Some(pending) = pending else { return Ok(()) };

        // All old names are removed before a new name is inserted, because two tables may swap their names.
        let mut renamed = Vec::new();
        for ((old_schema, old_table), new) in pending.names {
            let old = TableName::new(old_schema, old_table);
            if let Some(new) = new.map(|(schema, table)| TableName::new(schema, table))
                && let Some(target) = rules.target_of(&new)?
            {
                let table = ledger.lock().tables.remove(&old);
                renamed.extend(table.map(|table| (table, new, target)));
            } else {
                ledger.remove(&old);
            }
        }

        for (mut table, source, target) in renamed {
            table.entry.set_names(&source, &target);
            ledger.progress.rename_table(table.progress_index, &source);
            ledger.remove(&source);
            ledger.lock().tables.insert(source, table);
        }
        ledger.store().await
    }
}

/// Returns whether a statement's result for one row depends on rows that may not be copied yet.
fn needs_all_rows(part: &DdlStatement) -> bool {
    part.ignores_duplicates() || moves_partition(part)
}

/// Returns whether an event completes an online schema change that may add a unique key. Which duplicates the tool has
/// skipped depends on rows that may not be copied yet.
fn swap_adds_unique_key(change: &StoredOnlineDdl, parts: &[DdlStatement]) -> bool {
    let names_key = |sql: &str| {
        let tokens = tokenize_or_empty(sql, SqlMode::default());
        tokens.iter().any(|token| token.is_word("UNIQUE") || token.is_word("PRIMARY"))
    };
    parts.iter().any(|part| part.new_name.is_some() && part.subject() == Some(&change.shadow_table()))
        && change.statements.iter().any(|statement| names_key(&statement.sql))
}

/// Returns the `tables` that a statement renames or drops, each with its name afterwards.
fn moved_tables<'t>(
    tables: impl Iterator<Item = &'t TableName>,
    parts: &[DdlStatement],
    rules: &Rules,
    online: &[StoredOnlineDdl],
) -> Vec<(StoredName, Option<StoredName>)> {
    let stored = |name: &TableName| (name.schema.clone(), name.table.clone());
    let mut moved = Vec::new();
    if online.iter().any(|change| change.is_drop_swap(parts)) {
        // The target keeps the table, unless a later statement abandons the swap.
        return moved;
    }

    for table in tables {
        let after = parts.iter().try_fold(table, |name, part| name_after(name, part, rules, online));

        // A statement that renames a table to an excluded name and gives its old name to another table can only be
        // skipped. The ledger then keeps the old name, because the load must copy the table that has taken that name.
        let is_replaced = after.is_some_and(|after| !rules.migrates(after))
            && parts.iter().any(|part| part.new_name.as_ref().is_some_and(|new| new.name == *table));
        if after != Some(table) && !is_replaced {
            moved.push((stored(table), after.map(stored)));
        }
    }
    moved
}

/// Returns the name that a table has after one statement, or `None` if the statement drops the table.
fn name_after<'n>(
    name: &'n TableName,
    part: &'n DdlStatement,
    rules: &Rules,
    online: &[StoredOnlineDdl],
) -> Option<&'n TableName> {
    let drops_database = part.kind == DdlKind::DropDatabase
        && part.subject().is_some_and(|database| database.schema == name.schema);
    let abandons_swap =
        online.iter().any(|change| change.is_abandoned_by(part) && change.real_table() == *name);
    if drops_database || abandons_swap {
        return None;
    }
    if part.subject() != Some(name) {
        return Some(name);
    }
    if part.kind == DdlKind::DropTable {
        return None;
    }

    match &part.new_name {
        // An online schema change replaces the source's table, but only alters the target's table. A rename to one of
        // the tool's names therefore does not move the table.
        Some(new) if rules.online_ddl_role(&new.name) == OnlineDdlRole::Ordinary => Some(&new.name),
        _ => Some(name),
    }
}
