//! Defers the secondary indexes of new tables until their rows are loaded. A sorted index build costs the
//! target less than row-by-row maintenance, and far less if the table is larger than its memory.
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    iter,
};

use dm_proto::error::Scope;
use dm_schema::{Dialect, Key, TableModel, TableName, quote_identifier};
use dm_target::{Attachment, DdlClass, DdlStep, DdlTracking};
use dm_worker_core::{
    context::SubtaskContext,
    rules::Rules,
    scan::{Progress, parse_definition},
    target_server::TargetCatalog,
    translation::{self, rename_definition},
};
use dm_worker_db::failure::Failure;
use futures::FutureExt as _;
use tokio::sync::mpsc::UnboundedReceiver;
use tracing::info;

use super::{
    errors::{ddl_error, target_error},
    manifest::{LoadManifest, ManifestTable},
    plan::LoadPlan,
};
use crate::create_tables::definition_session;

/// For a smaller table, the `ALTER TABLE` costs more than it saves.
const MIN_ROWS_TO_DEFER: u64 = 2000;
/// Tables whose rows are committed share one DDL record and its round trips, up to this many rows. Beyond
/// that, the index build takes longer than the round trips.
const MAX_BATCH_ROWS: u64 = 500_000;
const MAX_BATCH_TABLES: usize = 20;

/// A table whose rows have all been queued for the target.
pub struct CopiedTable {
    pub source: TableName,
    /// The table's index in the progress, with which its batches are tagged.
    pub progress_index: usize,
    pub estimated_rows: u64,
}

/// Marks in the manifest the tables whose secondary indexes are deferred. Such a table is not small, is
/// created by the load, has no other writer, and is not part of any foreign key.
pub async fn choose_deferred_indexes(
    context: &SubtaskContext,
    plan: &LoadPlan,
    manifest: &mut LoadManifest,
) -> Result<(), Failure> {
    for (entry, table) in
        manifest.tables.iter_mut().zip(&plan.tables).filter(|(t, _)| t.created_by_load && t.may_empty)
    {
        let (model, small) =
            (table.model(), table.chunks.len() <= 1 && table.rows_estimate < MIN_ROWS_TO_DEFER);
        entry.defers_indexes =
            !small && model.foreign_keys.is_empty() && model.keys.iter().any(|key| is_deferrable(key, model));
    }
    if !manifest.tables.iter().any(|t| t.defers_indexes) {
        return Ok(());
    }
    let mut parents = BTreeSet::new();
    for entry in manifest.tables.iter().filter(|t| t.create.contains("FOREIGN KEY")) {
        for key in parse_definition(&entry.create, &entry.source())?.foreign_keys {
            parents
                .insert(TableName::new(key.parent_schema.unwrap_or(entry.schema.clone()), key.parent_table));
        }
    }
    // The target may already have a child table that references a table which does not exist yet.
    let target_parents = TargetCatalog::new(context).foreign_keys().await?;
    let target_parents: BTreeSet<TableName> =
        target_parents.into_iter().map(|(_, parent, _)| parent).collect();
    for entry in &mut manifest.tables {
        entry.defers_indexes &=
            !parents.contains(&entry.source()) && !target_parents.contains(&entry.target());
    }
    Ok(())
}

/// Returns whether an index can be added later, because its absence only slows down reads.
fn is_deferrable(key: &Key, model: &TableModel) -> bool {
    let first = key.parts.first().and_then(|part| part.column.as_ref());
    // The server requires an index on an AUTO_INCREMENT column.
    let is_auto_increment =
        first.and_then(|name| model.column(name)).is_some_and(|column| column.auto_increment);
    !key.unique && !key.special && !is_auto_increment
}

/// Returns the name of the deferrable index that a line of `SHOW CREATE TABLE` defines, if any.
fn deferrable_index_name<'m>(line: &str, model: &'m TableModel) -> Option<&'m str> {
    let key = line.strip_prefix("  KEY ")?;
    let matches_line = |k: &&Key| key.starts_with(&(quote_identifier(&k.name) + " "));
    model.keys.iter().filter(|k| is_deferrable(k, model)).find(matches_line).map(|k| k.name.as_str())
}

/// Removes the deferrable indexes from the output of `SHOW CREATE TABLE`.
pub fn without_deferred_indexes(create: &str, model: &TableModel) -> String {
    let mut kept: Vec<&str> = Vec::new();
    let mut open = true;
    for line in create.lines().filter(|line| deferrable_index_name(line, model).is_none()) {
        if open && line.starts_with(')') {
            open = false;
            if let Some(last) = kept.last_mut() {
                *last = last.strip_suffix(',').unwrap_or(last);
            }
        }
        kept.push(line);
    }
    kept.join("\n")
}

/// Adds the deferred indexes to the target tables.
pub struct IndexBuilder<'a> {
    pub context: &'a SubtaskContext,
    pub attachment: &'a Attachment,
    pub rules: &'a Rules,
    pub progress: &'a Progress,
}

impl IndexBuilder<'_> {
    /// Adds the indexes of each table from `copied` as soon as its rows are committed. When the channel
    /// closes, adds the indexes that an earlier attempt left missing.
    pub async fn run(
        &self,
        manifest: &LoadManifest,
        mut copied: UnboundedReceiver<CopiedTable>,
    ) -> Result<(), Failure> {
        let dialect = translation::binlog_dialect(self.context);
        let deferred = manifest.tables.iter().filter(|t| t.defers_indexes && !t.dropped);
        let mut pending: BTreeMap<TableName, &ManifestTable> = deferred.map(|t| (t.source(), t)).collect();
        let mut definitions = TargetCatalog::new(self.context);
        // A TiDB DDL job can be found again only if its statement has its own record.
        let max_tables = if self.context.profile.ddl == DdlTracking::Jobs { 1 } else { MAX_BATCH_TABLES };
        let mut waiting = VecDeque::new();
        loop {
            let first = match waiting.pop_front() {
                Some(first) => first,
                None => match copied.recv().await {
                    Some(first) => first,
                    None => break,
                },
            };
            if !pending.contains_key(&first.source) {
                continue;
            }
            self.attachment
                .drain_tables(&[first.progress_index as u64])
                .await
                .map_err(|e| target_error(self.context, &e))?;
            waiting
                .extend(iter::from_fn(|| copied.try_recv().ok()).filter(|t| pending.contains_key(&t.source)));
            let mut ready = vec![first];
            while let Some(next) = waiting.front() {
                let rows = next.estimated_rows + ready.iter().map(|t| t.estimated_rows).sum::<u64>();
                let is_committed = matches!(
                    self.attachment.drain_tables(&[next.progress_index as u64]).now_or_never(),
                    Some(Ok(()))
                );
                if !is_committed || rows > MAX_BATCH_ROWS || ready.len() >= max_tables {
                    break;
                }
                ready.extend(waiting.pop_front());
            }
            let tables: Vec<&ManifestTable> =
                ready.iter().filter_map(|t| pending.remove(&t.source)).collect();
            for tables in Vec::from_iter(tables.chunk_by(|a, b| a.target().schema == b.target().schema)) {
                self.add_indexes(tables, &dialect, &mut definitions).await?;
            }
            ready.iter().for_each(|table| self.progress.mark_indexes_built(table.progress_index));
        }
        for entry in pending.into_values() {
            self.add_indexes(&[entry], &dialect, &mut definitions).await?;
        }
        Ok(())
    }

    /// Adds the missing deferred indexes of `tables`, which share a database, with one `ALTER TABLE` per table.
    async fn add_indexes(
        &self,
        tables: &[&ManifestTable],
        dialect: &Dialect,
        definitions: &mut TargetCatalog,
    ) -> Result<(), Failure> {
        let targets: Vec<TableName> = tables.iter().map(|entry| entry.target()).collect();
        definitions.prefetch_definitions(targets.iter().collect()).await?;
        let (mut names, mut statements) = (Vec::new(), Vec::new());
        for (entry, target) in tables.iter().zip(&targets) {
            let existing =
                definitions.read_model(target).await?.map(|existing| existing.keys).unwrap_or_default();
            let mut changes = missing_index_clauses(entry, &existing, self.rules, dialect)?;
            if changes.is_empty() {
                continue;
            }
            if self.context.retry_hints.builds_indexes_by_table_copy() {
                changes.push("ALGORITHM=COPY".to_owned());
            }
            info!(table = %target, changes = %changes.join(", "), "adding the deferred secondary indexes");
            names.push(target.to_string());
            statements.push(format!("ALTER TABLE {} {}", target.quoted(), changes.join(", ")));
        }
        let Some((first, more)) = statements.split_first() else { return Ok(()) };
        self.progress.set_indexing_tables(Some(names.join(", ")));
        let step = DdlStep {
            txn: None,
            ordinal: 0,
            last: true,
            sql: first.clone().into_bytes(),
            // After a crash, the load checks again which indexes are missing.
            class: DdlClass::Neither,
            objects: Vec::new(),
            session: definition_session(&targets[0]),
            concurrent: true,
        };
        self.attachment.execute_load_ddl(step, more).await.map_err(|e| {
            let name = names.get(self.attachment.rejected_statement()).unwrap_or(&names[0]);
            let message = format!("cannot add the secondary indexes of table {name} on the target");
            ddl_error(self.context, &e, message).scope(Scope::Downstream)
        })?;
        self.progress.set_indexing_tables(None);
        Ok(())
    }
}

/// Returns an `ADD KEY` clause for each deferred index of the table that is not in `existing`.
fn missing_index_clauses(
    entry: &ManifestTable,
    existing: &[Key],
    rules: &Rules,
    dialect: &Dialect,
) -> Result<Vec<String>, Failure> {
    let source = entry.source();
    let model = parse_definition(&entry.create, &source)?;
    let create =
        translation::translate(dialect, &rename_definition(&entry.create, &source, &entry.target(), rules)?);
    let is_missing = |line: &&str| {
        deferrable_index_name(line, &model)
            .is_some_and(|name| !existing.iter().any(|k| k.name.eq_ignore_ascii_case(name)))
    };
    let add = |line: &str| format!("ADD {}", line.trim_start().trim_end_matches(','));
    Ok(create.lines().filter(is_missing).map(add).collect())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn model(create: &str) -> TableModel {
        parse_definition(create, &TableName::new("d", "t")).unwrap()
    }

    #[test]
    fn only_ordinary_secondary_indexes_are_deferred() {
        let create = "CREATE TABLE `t` (\n  `id` int NOT NULL AUTO_INCREMENT,\n  `a` int DEFAULT NULL COMMENT '),\\n  KEY `a` (`a`)',\n  \
                      `b` text,\n  PRIMARY KEY (`a`),\n  UNIQUE KEY `u` (`b`(9)),\n  KEY `count` (`id`),\n  KEY `a` (`a`),\n  \
                      FULLTEXT KEY `f` (`b`),\n  KEY `a``b` (`a`,`b`(3))\n) ENGINE=InnoDB";
        let without = without_deferred_indexes(create, &model(create));
        let kept = create.replace(",\n  KEY `a` (`a`),\n  FULLTEXT", ",\n  FULLTEXT");
        assert_eq!(without, kept.replace(",\n  KEY `a``b` (`a`,`b`(3))\n", "\n"));
        assert_eq!(model(&without).keys.len(), 4);
    }
}
