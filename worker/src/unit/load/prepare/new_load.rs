//! The beginning of a load: its plan, and what is noted beside it in the target.
use dm_schema::extract_misfits;
use dm_target::Attachment;
use tracing::info;

use super::nontransactional::NontransactionalTables;
use crate::{
    catalog::Occupancy,
    checkpoint::{followed::AddedTo, start::proof_of},
    context::SubtaskContext,
    failure::Failure,
    rules::{Rules, stored::copy_rules_text},
    scan::{Snapshot, table_changed_error},
    target::TargetDefinitions,
    translation::{self, no_extract_target},
    unit::load::{
        deferred_indexes::postpone,
        errors::{not_twice, target_error},
        manifest::{LoadManifest, ManifestTable, SnapshotPoint},
        overwrite::{ExistingRows, TargetWriters, check_replayable, former_sources, target_occupancies},
        plan::LoadPlan,
    },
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
    pub added: Option<&'a AddedTo>,
}

impl NewLoadPlanner<'_> {
    /// Plans everything, and stores it before the first row is read.
    pub async fn plan(
        &self,
        taken: Vec<SnapshotPoint>,
        snapshot: &mut Snapshot,
    ) -> Result<(LoadManifest, LoadPlan), Failure> {
        let plan = LoadPlan::make(snapshot, self.context.identity.flavor, self.rules).await?;
        has_extracted(self.context, &plan).await?;
        let mut note = self.note(&plan, taken).await?;
        postpone(self.context, &plan, &mut note).await?;
        let records: Vec<_> = plan.tables.iter().flat_map(|t| t.records()).collect();
        info!(tables = plan.tables.len(), chunks = records.len(), "the load is planned");
        let encoded = note.encode(self.attachment.max_packet())?;
        self.attachment.plan_load(&records, &encoded).await.map_err(|e| target_error(self.context, &e))?;
        Ok((note, plan))
    }

    /// Looks which targets are absent or empty.
    async fn note(&self, plan: &LoadPlan, taken: Vec<SnapshotPoint>) -> Result<LoadManifest, Failure> {
        let writers = TargetWriters::new(self.context, plan.feeders.clone())?;
        let last = taken.len().saturating_sub(1);
        let whole_rows = taken.iter().all(|t| t.whole_rows);
        let file = taken.first().map(|t| t.point.at.position.file.clone()).unwrap_or_default();
        let proof = proof_of(self.context, &file).await?;
        let mut there = TargetDefinitions::new(self.context);
        let mut note = LoadManifest {
            snapshots: taken,
            tables: Vec::new(),
            rules: Some(copy_rules_text(&self.context.subtask)),
            proof,
            added: self.added.cloned(),
            strangers: former_sources(self.context).await?,
        };
        let former = ExistingRows::new(self.rules, translation::of(self.context), &note.strangers);
        for (table, found) in plan.tables.iter().zip(target_occupancies(self.context, &plan.targets()).await?)
        {
            let target = &table.target;
            if found == Occupancy::Missing {
                table.definition.check_creatable(&table.source, target)?;
            }
            let alone = writers.only(&table.source, target);
            if alone && found == Occupancy::HasRows && table.model().identity_key().is_none() {
                return Err(not_twice(target));
            }
            let asked = alone && found == Occupancy::HasRows && self.replaces;
            let replaces = asked && former.give_way(table, &mut there).await?;
            if replaces {
                info!(table = %target, "the table has rows already: the load's take their place");
            }
            let noted = ManifestTable {
                schema: table.source.schema.clone(),
                table: table.source.table.clone(),
                target_schema: target.schema.clone(),
                target_table: target.table.clone(),
                create: table.definition.create.clone(),
                first: table.chunks.first().map_or(0, |c| c.id),
                end: table.chunks.last().map_or(0, |c| c.id + 1),
                may_empty: alone && found != Occupancy::HasRows,
                replaces,
                made: found == Occupancy::Missing,
                // A locked one is the same at all of them.
                from: if self.nontransactional.lock.has(&table.source) { last } else { 0 },
                to: last,
                moves: self.nontransactional.moves(&table.source),
                ..ManifestTable::default()
            };
            if noted.moves || noted.from < last {
                let found = there.model(target).await?;
                let repeats =
                    check_replayable(self.context, self.rules, table, &noted, found.as_ref(), whole_rows);
                // Both ends were looked at before.
                repeats.map_err(
                    |failure| if noted.moves { table_changed_error(&table.source) } else { failure },
                )?;
            }
            note.tables.push(noted);
        }
        Ok(note)
    }
}

/// Tables to which a route adds columns are made by a person: their keys usually hold these columns.
async fn has_extracted(context: &SubtaskContext, plan: &LoadPlan) -> Result<(), Failure> {
    let mut definitions = TargetDefinitions::new(context);
    for table in plan.tables.iter().filter(|t| !t.extracted.is_empty()) {
        let Some(there) = definitions.model(&table.target).await? else {
            return Err(no_extract_target(&table.source, &table.target, &table.extracted));
        };
        if let Some(error) = extract_misfits(table.model(), &there, &table.extracted).into_iter().next() {
            return Err(crate::tables::unwritable(&table.source, &table.target, error));
        }
    }
    Ok(())
}
