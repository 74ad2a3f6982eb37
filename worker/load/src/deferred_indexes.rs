//! Defers the secondary indexes of new tables until their rows are loaded. A sorted index build costs the
//! target less than row-by-row maintenance, and far less if the table is larger than its memory.
use std::collections::BTreeSet;

use dm_proto::error::Scope;
use dm_schema::{Dialect, Key, TableName};
use dm_target::{Attachment, DdlClass, DdlStep, DdlTracking};
use dm_worker_core::{
    checkpoint::stored::StoredTable,
    context::SubtaskContext,
    rules::Rules,
    scan::parse_definition,
    tables::{names::table_number, target_definitions::Alteration},
    target_server::TargetCatalog,
    translation::{self, rename_definition},
};
use dm_worker_db::failure::Failure;
use tokio_util::sync::CancellationToken;
use tracing::info;

use super::{
    errors::{ddl_error, target_error},
    manifest::ManifestTable,
    plan::LoadPlan,
};
use crate::{
    create_tables::definition_session,
    deferrable_indexes::{deferrable_index_name, has_deferrable_indexes},
    ledger::{Ledger, table::TableState},
};

/// For a smaller table, the `ALTER TABLE` costs more than it saves.
const MIN_ROWS_TO_DEFER: u64 = 2000;
/// Tables whose rows are committed share one DDL record and its round trips, up to this many rows. Beyond
/// that, the index build takes longer than the round trips.
const MAX_BATCH_ROWS: u64 = 500_000;
const MAX_BATCH_TABLES: usize = 20;

/// Marks in the manifest the tables whose secondary indexes are deferred. Such a table is not small, is
/// created by the load, has no other writer, and is not part of any foreign key.
pub async fn choose_deferred_indexes(
    context: &SubtaskContext,
    plan: &LoadPlan,
    entries: &mut [ManifestTable],
) -> Result<(), Failure> {
    for (entry, table) in
        entries.iter_mut().zip(&plan.tables).filter(|(t, _)| t.created_by_load && t.may_empty)
    {
        let is_small = table.is_small || (1..MIN_ROWS_TO_DEFER).contains(&table.rows_estimate);
        entry.defers_indexes = !is_small && has_deferrable_indexes(table.model());
    }
    if !entries.iter().any(|t| t.defers_indexes) {
        return Ok(());
    }
    let mut parents = BTreeSet::new();
    for entry in entries.iter().filter(|t| t.create.contains("FOREIGN KEY")) {
        for key in parse_definition(&entry.create, &entry.source())?.foreign_keys {
            parents
                .insert(TableName::new(key.parent_schema.unwrap_or(entry.schema.clone()), key.parent_table));
        }
    }
    // The target may already have a child table that references a table which does not exist yet.
    let target_parents = TargetCatalog::new(context).foreign_keys().await?;
    let target_parents: BTreeSet<TableName> =
        target_parents.into_iter().map(|(_, parent, _)| parent).collect();
    for entry in entries {
        entry.defers_indexes &=
            !parents.contains(&entry.source()) && !target_parents.contains(&entry.target());
    }
    Ok(())
}

/// Adds the deferred indexes to the target tables.
pub struct IndexBuilder<'a> {
    pub context: &'a SubtaskContext,
    pub attachment: &'a Attachment,
    pub rules: &'a Rules,
    pub ledger: &'a Ledger<'a>,
    /// Held during a build, so that no table is renamed or built twice meanwhile.
    pub turn: tokio::sync::Mutex<()>,
}

impl IndexBuilder<'_> {
    /// Adds the indexes of each table as soon as it is complete. After `stop` is cancelled, returns once no complete table
    /// lacks indexes.
    pub async fn run(&self, stop: &CancellationToken) -> Result<(), Failure> {
        loop {
            let is_last = stop.is_cancelled();
            self.build(|table| table.ranges.is_complete()).await?;
            if is_last {
                return Ok(());
            }
            stop.run_until_cancelled(self.ledger.table_completed.notified()).await;
        }
    }

    /// Adds the missing indexes of the tables that are `selected`.
    pub async fn build(&self, selected: impl Fn(&TableState) -> bool) -> Result<(), Failure> {
        let dialect = translation::binlog_dialect(self.context);
        while !self.next_batch(&selected).is_empty() {
            let _turn = self.turn.lock().await;
            let tables = self.next_batch(&selected);
            let numbers: Vec<u64> = tables.iter().map(|entry| table_number(&entry.target())).collect();
            self.attachment.drain_tables(&numbers).await.map_err(|e| target_error(self.context, &e))?;
            let mut alteration = self.begin_alteration(&tables).await?;
            self.add_indexes(&tables, &dialect, &mut alteration).await?;
            alteration.finish(self.context).await?;
            let mut state = self.ledger.lock();
            for entry in tables {
                let table = state.table_mut(&entry.source())?;
                table.lacks_indexes = false;
                self.ledger.progress.mark_indexes_built(table.progress_index);
            }
        }
        Ok(())
    }

    /// Marks the changes that others have made to the tables since the load created them.
    async fn begin_alteration(&self, tables: &[ManifestTable]) -> Result<Alteration, Failure> {
        // Without a record, the missing indexes would look like the user's work.
        let is_recorded = |entry: &&ManifestTable| {
            self.context.status.verification.read(|ledger| ledger.has_definition(&entry.target()))
        };
        let with_source = |entry: &ManifestTable| {
            (entry.target(), StoredTable::from_create(&entry.source(), entry.create.clone()))
        };
        let sources = Vec::from_iter(tables.iter().filter(is_recorded).map(with_source));
        let tracked = Vec::from_iter(sources.iter().map(|(target, source)| (target.clone(), Some(source))));
        Box::pin(Alteration::begin(self.context, &tracked)).await
    }

    /// Returns `selected` tables of one database that lack indexes, as many as one DDL record should have.
    fn next_batch(&self, selected: impl Fn(&TableState) -> bool) -> Vec<ManifestTable> {
        // A TiDB DDL job can be found again only if its statement has its own record.
        let max_tables = if self.context.profile.ddl == DdlTracking::Jobs { 1 } else { MAX_BATCH_TABLES };
        let mut batch: Vec<ManifestTable> = Vec::new();
        let mut rows = 0;
        for table in self
            .ledger
            .lock()
            .tables
            .values()
            .filter(|table| table.lacks_indexes && selected(table))
            .take(max_tables)
        {
            rows += table.ranges.rows;
            if batch.first().is_some_and(|first| {
                rows > MAX_BATCH_ROWS || first.target_schema != table.entry.target_schema
            }) {
                break;
            }
            batch.push(table.entry.clone());
        }
        batch
    }

    /// Adds the missing deferred indexes of `tables`, which share a database, with one `ALTER TABLE` per table.
    async fn add_indexes(
        &self,
        tables: &[ManifestTable],
        dialect: &Dialect,
        alteration: &mut Alteration,
    ) -> Result<(), Failure> {
        let mut definitions = TargetCatalog::new(self.context);
        let targets: Vec<TableName> = tables.iter().map(|entry| entry.target()).collect();
        definitions.prefetch_definitions(targets.iter().collect()).await?;
        let (mut names, mut statements) = (Vec::new(), Vec::new());
        for (entry, target) in tables.iter().zip(&targets) {
            // A table that was dropped on the target is reported by the first statement that needs it.
            let Some(existing) = definitions.read_model(target).await? else { continue };
            let mut changes = missing_index_clauses(entry, &existing.keys, self.rules, dialect)?;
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
        statements.iter().for_each(|sql| alteration.add_statement(sql));
        let Some((first, more)) = statements.split_first() else { return Ok(()) };
        self.ledger.progress.set_indexing_tables(Some(names.join(", ")));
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
        self.ledger.progress.set_indexing_tables(None);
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
