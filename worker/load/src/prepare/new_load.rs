//! Adds tables to the manifest of a load.
use dm_binlog::BinlogLocation;
use dm_schema::{TableName, extracted_column_errors};
use dm_table_state::{Consent, Obstacle, action::Empty};
use dm_worker_core::{
    checkpoint::read_fingerprint_text,
    context::SubtaskContext,
    guards::loops::LoopGuard,
    rules::{Rules, load_rules_text},
    target_server::TargetCatalog,
    translation::{self, missing_extract_table_error},
};
use dm_worker_db::{
    catalog::{Occupancy, TableSize},
    failure::Failure,
};
use mysql_async::Conn;
use tracing::info;

use crate::{
    attempt::Load,
    deferred_indexes::choose_deferred_indexes,
    duplicates::keeps_target_rows,
    errors::keyless_table_not_empty_error,
    history::{EarlierWrites, list_removed_sources, release_switched_tables},
    manifest::{ManifestTable, SnapshotPoint},
    overwrite::{ExistingRows, TargetWriters},
    plan::LoadPlan,
    ruled_tables::check_ruled_tables,
    target_queries::target_occupancies,
};

/// The tables of the source, as the rules select and route them.
pub(crate) struct SourceTables {
    /// The tables that the load copies, each with its target name.
    pub copied: Vec<(TableSize, TableName)>,
    pub writers: TargetWriters,
}

impl SourceTables {
    /// Applies the rules to the source's tables. Fails if the task would copy a table onto itself.
    pub(crate) fn select(
        context: &SubtaskContext,
        rules: &Rules,
        all: Vec<TableSize>,
    ) -> Result<Self, Failure> {
        rules.set_loaded_lookalikes(rules.find_lookalikes(all.iter().map(|listed| &listed.name)));
        let writers =
            TargetWriters::new(context, rules.routed_tables(all.iter().map(|listed| &listed.name))?)?;

        let loops = LoopGuard::new(context);
        let mut copied = Vec::new();
        for listed in all {
            if !loops.copies(rules, &listed.name)? {
                continue;
            }
            if let Some(target) = rules.load_target_of(&listed.name)? {
                copied.push((listed, target));
            }
        }
        Ok(Self { copied, writers })
    }
}

/// Reads the definitions of the databases that the plan's tables and later tables need.
pub(crate) async fn read_databases(
    conn: &mut Conn,
    rules: &Rules,
    plan: &mut LoadPlan,
) -> Result<(), Failure> {
    for table in &plan.tables {
        plan.databases.read_if_missing(conn, &table.source.schema, &table.target.schema).await?;
    }
    plan.databases.read_remaining(conn, |schema| rules.databases_to_create(schema)).await
}

/// Adds the plan's tables, whose definitions are those at `start`, to the ledger. Records for each target table whether
/// the load may empty or overwrite it, and fails if a table cannot be loaded safely.
pub(crate) async fn add_tables(
    load: &Load<'_>,
    rules: &Rules,
    plan: &LoadPlan,
    writers: &TargetWriters,
    start: &BinlogLocation,
) -> Result<(), Failure> {
    let context = load.context;
    check_extracted_columns(context, plan).await?;
    let removed_sources = list_removed_sources(context).await?;

    let existing_rows = ExistingRows::new(rules, translation::binlog_dialect(context), &removed_sources);
    let mut target_catalog = TargetCatalog::new(context);
    let earlier_writes = EarlierWrites::read(context, &plan.targets()).await;
    let occupancies = target_occupancies(context, &plan.targets()).await?;
    Box::pin(check_ruled_tables(context, rules, plan, writers, &occupancies)).await?;

    let mut entries = Vec::new();
    let mut empty = Vec::new();
    let mut empty_merged = Vec::new();
    for (table, found) in plan.tables.iter().zip(occupancies) {
        let target = &table.target;
        if found == Occupancy::Missing {
            table.definition.check_creatable(&table.source, target)?;
        }

        let has_rows = found == Occupancy::HasRows;
        let is_sole_writer = writers.is_sole_writer(&table.source, target);
        let mut facts = writers.facts(&table.source, target);
        facts.add_if(has_rows, Obstacle::RowsBeforeLoad);
        if !has_rows {
            empty.push(target);
            if !is_sole_writer {
                empty_merged.push(target);
            }
        }

        let has_old_rows = is_sole_writer && has_rows;
        if has_old_rows && table.model().identity_key().is_none() {
            return Err(keyless_table_not_empty_error(target));
        }
        let replaces = has_old_rows
            && load.replaces
            && existing_rows.replace_permit(table, writers, &mut target_catalog).await?.is_some();
        if replaces {
            info!(table = %target, "the target table is not empty; replacing rows that have the same key");
        }

        entries.push(ManifestTable {
            create: table.definition.create.clone(),
            rows: table.rows_estimate,
            row_bytes: table.row_bytes,
            may_empty: facts.permit::<Empty>(Consent::Load).is_ok(),
            replaces,
            keeps_rows: has_old_rows && keeps_target_rows(context),
            created_by_load: found == Occupancy::Missing,
            changes_during_read: table.changes_during_read,
            ..ManifestTable::new(&table.source, target)
        });
    }

    if !empty_merged.is_empty() {
        let recording = dm_worker_core::verification::update_and_save(context, |ledger| {
            for table in &empty_merged {
                ledger.record_empty_merged_table(table);
            }
        });
        Box::pin(recording).await?;
    }

    choose_deferred_indexes(context, rules, plan, &mut entries).await?;
    Box::pin(release_switched_tables(context, &empty)).await?;
    let source_fingerprint = read_fingerprint_text(context, &start.position.file).await?;

    info!(tables = entries.len(), "planned the load");
    for entry in entries {
        load.ledger.insert(entry);
    }

    let header = &mut load.ledger.lock().header;
    earlier_writes.end_for(&empty, &mut header.ended_runs);
    for table in empty {
        header.shared_targets.remove(&table.quoted());
    }
    header.snapshots = vec![SnapshotPoint::new(context, start)];
    header.rules = Some(load_rules_text(&context.subtask));
    header.source_fingerprint = source_fingerprint;
    header.removed_sources = removed_sources;
    header.added.clone_from(&load.added);
    header.databases.clone_from(&plan.databases);
    Ok(())
}

/// Checks that each target table to which a route adds columns exists and has suitable columns. The operator
/// creates such tables, because their keys usually include these columns.
async fn check_extracted_columns(context: &SubtaskContext, plan: &LoadPlan) -> Result<(), Failure> {
    let mut definitions = TargetCatalog::new(context);
    for table in plan.tables.iter().filter(|t| !t.values.extracted.is_empty()) {
        let Some(target) = definitions.read_model(&table.target).await? else {
            return Err(missing_extract_table_error(&table.source, &table.target, &table.values.extracted));
        };
        let errors = extracted_column_errors(table.model(), &target, &table.values.extracted);
        if let Some(error) = errors.into_iter().next() {
            return Err(dm_worker_core::tables::unwritable_table_error(&table.source, &table.target, error));
        }
    }
    Ok(())
}
