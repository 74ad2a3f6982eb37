//! Builds and stores the plan and the manifest of a new load.
use dm_schema::extracted_column_errors;
use dm_target::Attachment;
use dm_worker_core::{
    checkpoint::{rule_history::BaseStream, start::read_fingerprint_text},
    context::SubtaskContext,
    rules::{Rules, stored::load_rules_text},
    scan::{Snapshot, table_changed_error},
    target_server::TargetCatalog,
    translation::{self, missing_extract_table_error},
};
use dm_worker_db::{catalog::Occupancy, failure::Failure};
use tracing::info;

use super::nontransactional::NontransactionalTables;
use crate::{
    deferred_indexes::choose_deferred_indexes,
    duplicates::keeps_target_rows,
    errors::{keyless_table_not_empty_error, target_error},
    manifest::{LoadManifest, ManifestTable, SnapshotPoint},
    overwrite::{ExistingRows, TargetWriters, check_replayable, list_removed_sources, target_occupancies},
    plan::LoadPlan,
};

/// Plans a load that starts from scratch.
pub struct NewLoadPlanner<'a> {
    pub context: &'a SubtaskContext,
    pub attachment: &'a Attachment,
    pub rules: &'a Rules,
    pub nontransactional: &'a NontransactionalTables,
    /// Whether loaded rows may replace target rows that have the same key.
    pub replaces: bool,
    /// Set if the load copies only tables that were added to an existing task.
    pub added: Option<&'a BaseStream>,
}

impl NewLoadPlanner<'_> {
    /// Plans all tables and stores the result on the target. `points` contains the snapshot's position,
    /// followed by its upper bound if the position is inexact.
    pub async fn plan(
        &self,
        points: Vec<SnapshotPoint>,
        snapshot: &mut Snapshot,
    ) -> Result<(LoadManifest, LoadPlan), Failure> {
        let plan = LoadPlan::from_snapshot(snapshot, self.context.identity.flavor, self.rules).await?;
        check_extracted_columns(self.context, &plan).await?;
        let mut manifest = self.build_manifest(&plan, points).await?;
        choose_deferred_indexes(self.context, &plan, &mut manifest).await?;
        let records: Vec<_> = plan.tables.iter().flat_map(|t| t.chunk_records()).collect();
        info!(tables = plan.tables.len(), chunks = records.len(), "planned the load");
        let encoded = manifest.encode(self.attachment.max_packet())?;
        self.attachment.plan_load(&records, &encoded).await.map_err(|e| target_error(self.context, &e))?;
        Ok((manifest, plan))
    }

    /// Builds the manifest, which records for each target table whether the load may empty or overwrite it.
    /// Fails if a table cannot be loaded safely.
    async fn build_manifest(
        &self,
        plan: &LoadPlan,
        points: Vec<SnapshotPoint>,
    ) -> Result<LoadManifest, Failure> {
        let writers = TargetWriters::new(self.context, plan.routed_tables.clone())?;
        let last = points.len().saturating_sub(1);
        let full_row_images = points.iter().all(|t| t.full_row_images);
        let file = points.first().map(|t| t.point.at.position.file.clone()).unwrap_or_default();
        let source_fingerprint = read_fingerprint_text(self.context, &file).await?;
        let mut target_catalog = TargetCatalog::new(self.context);
        let mut manifest = LoadManifest {
            snapshots: points,
            tables: Vec::new(),
            rules: Some(load_rules_text(&self.context.subtask)),
            source_fingerprint,
            added: self.added.cloned(),
            removed_sources: list_removed_sources(self.context).await?,
        };
        let existing_rows = ExistingRows::new(
            self.rules,
            translation::binlog_dialect(self.context),
            &manifest.removed_sources,
        );
        for (table, found) in plan.tables.iter().zip(target_occupancies(self.context, &plan.targets()).await?)
        {
            let target = &table.target;
            if found == Occupancy::Missing {
                table.definition.check_creatable(&table.source, target)?;
            }
            let sole_writer = writers.is_sole_writer(&table.source, target);
            if sole_writer && found == Occupancy::HasRows && table.model().identity_key().is_none() {
                return Err(keyless_table_not_empty_error(target));
            }
            let wants_replace = sole_writer && found == Occupancy::HasRows && self.replaces;
            let replaces = wants_replace && existing_rows.can_replace(table, &mut target_catalog).await?;
            if replaces {
                info!(table = %target, "the target table is not empty; replacing rows that have the same key");
            }
            let entry = ManifestTable {
                schema: table.source.schema.clone(),
                table: table.source.table.clone(),
                target_schema: target.schema.clone(),
                target_table: target.table.clone(),
                create: table.definition.create.clone(),
                first_chunk: table.chunks.first().map_or(0, |c| c.id),
                end_chunk: table.chunks.last().map_or(0, |c| c.id + 1),
                may_empty: sole_writer && found != Occupancy::HasRows,
                replaces,
                keeps_rows: sole_writer && found == Occupancy::HasRows && keeps_target_rows(self.context),
                created_by_load: found == Occupancy::Missing,
                // A locked table does not change between the snapshot's bounds.
                first_snapshot: if self.nontransactional.lock.covers(&table.source) { last } else { 0 },
                last_snapshot: last,
                changes_during_read: self.nontransactional.changes_during_read(&table.source),
                ..ManifestTable::default()
            };
            if entry.changes_during_read || entry.first_snapshot < last {
                let found = target_catalog.read_model(target).await?;
                let replayable = check_replayable(
                    self.context,
                    self.rules,
                    table,
                    &entry,
                    found.as_ref(),
                    full_row_images,
                );
                // A non-transactional table passed this check before the snapshot, so it must have changed
                // since.
                replayable.map_err(|failure| {
                    if entry.changes_during_read { table_changed_error(&table.source) } else { failure }
                })?;
            }
            manifest.tables.push(entry);
        }
        Ok(manifest)
    }
}

/// Checks that each target table to which a route adds columns exists and has suitable columns. The operator
/// creates such tables, because their keys usually include these columns.
async fn check_extracted_columns(context: &SubtaskContext, plan: &LoadPlan) -> Result<(), Failure> {
    let mut definitions = TargetCatalog::new(context);
    for table in plan.tables.iter().filter(|t| !t.extracted.is_empty()) {
        let Some(target) = definitions.read_model(&table.target).await? else {
            return Err(missing_extract_table_error(&table.source, &table.target, &table.extracted));
        };
        if let Some(error) =
            extracted_column_errors(table.model(), &target, &table.extracted).into_iter().next()
        {
            return Err(dm_worker_core::tables::unwritable_table_error(&table.source, &table.target, error));
        }
    }
    Ok(())
}
