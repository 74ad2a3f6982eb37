//! The beginning of a load: its plan, and what is noted beside it in the target.
use dm_binlog::BinlogLocation;
use tracing::info;

use super::{
    definitions, dialect,
    former_rows::FormerRows,
    found::{Found, look_at_all, not_twice},
    job::Load,
    late_keys::postpone,
    nontransactional::Nontransactional,
    note::{Note, NotedTable, Taken},
    other_writers::{OtherWriters, former_sources},
    plan::Plan,
    snapshot::Snapshot,
    source_tables::changed,
};
use crate::{
    failure::Failure,
    rules::Rules,
    source::ServerLocation,
    target::TargetDefinitions,
    unit::{copy_rules_text, start::proof_of},
};

impl Load<'_> {
    /// Plans everything, and stores it before the first row is read.
    pub(super) async fn begin(
        &self,
        taken: Vec<Taken>,
        snapshot: &mut Snapshot,
        rules: &Rules,
        plain: &Nontransactional,
    ) -> Result<(Note, Plan), Failure> {
        let plan = Plan::make(snapshot, self.context.identity.flavor, rules).await?;
        definitions::has_extracted(self.context, &plan).await?;
        let mut note = self.note(&plan, taken, rules, plain).await?;
        postpone(self.context, &plan, &mut note).await?;
        let records: Vec<_> = plan.tables.iter().flat_map(|t| t.records()).collect();
        info!(tables = plan.tables.len(), chunks = records.len(), "the load is planned");
        let encoded = note.encode(self.attachment.max_packet())?;
        self.attachment.plan_load(&records, &encoded).await.map_err(|e| self.target(&e))?;
        Ok((note, plan))
    }

    /// Not with MariaDB's FULL_NODUP, which leaves columns out.
    pub(super) fn logs_whole_rows(&self) -> bool {
        let identity = &self.context.identity;
        identity.variable("binlog_row_image").eq_ignore_ascii_case("FULL")
            && identity.variable("binlog_row_value_options").is_empty()
    }

    pub(super) fn taken(&self, at: &BinlogLocation) -> Taken {
        let mut at = at.clone();
        if !self.context.gtid_mode() {
            at.gtids.clear();
        }
        let point = ServerLocation { server: self.context.identity.text(), at };
        Taken { point, whole_rows: self.logs_whole_rows() }
    }

    /// Looks which targets are absent or empty.
    async fn note(
        &self,
        plan: &Plan,
        taken: Vec<Taken>,
        rules: &Rules,
        plain: &Nontransactional,
    ) -> Result<Note, Failure> {
        let writers = OtherWriters::new(self.context, plan.feeders.clone())?;
        let last = taken.len().saturating_sub(1);
        let whole_rows = taken.iter().all(|t| t.whole_rows);
        let file = taken.first().map(|t| t.point.at.position.file.clone()).unwrap_or_default();
        let proof = proof_of(self.context, &file).await?;
        let mut there = TargetDefinitions::new(self.context);
        let mut note = Note {
            snapshots: taken,
            tables: Vec::new(),
            rules: Some(copy_rules_text(&self.context.subtask)),
            proof,
            added: self.added.clone(),
            strangers: former_sources(self.context).await?,
        };
        let former = FormerRows::new(rules, dialect::of(self.context), &note.strangers);
        for (table, found) in plan.tables.iter().zip(look_at_all(self.context, &plan.targets()).await?) {
            let target = &table.target;
            if found == Found::Nothing {
                table.check_creatable()?;
            }
            let alone = writers.only(&table.source, target);
            if alone && found == Found::Rows && table.model.identity_key().is_none() {
                return Err(not_twice(target));
            }
            let asked = alone && found == Found::Rows && self.replaces;
            let replaces = asked && former.give_way(table, &mut there).await?;
            if replaces {
                info!(table = %target, "the table has rows already: the load's take their place");
            }
            let noted = NotedTable {
                schema: table.source.schema.clone(),
                table: table.source.table.clone(),
                target_schema: target.schema.clone(),
                target_table: target.table.clone(),
                create: table.create.clone(),
                first: table.chunks.first().map_or(0, |c| c.id),
                end: table.chunks.last().map_or(0, |c| c.id + 1),
                may_empty: alone && found != Found::Rows,
                replaces,
                made: found == Found::Nothing,
                // A locked one is the same at all of them.
                from: if plain.lock.has(&table.source) { last } else { 0 },
                to: last,
                moves: plain.moves(&table.source),
                ..NotedTable::default()
            };
            if noted.moves || noted.from < last {
                let found = there.model(target).await?;
                let repeats = self.may_repeat(rules, table, &noted, found.as_ref(), whole_rows);
                // Both ends were looked at before.
                repeats.map_err(|failure| if noted.moves { changed(&table.source) } else { failure })?;
            }
            note.tables.push(noted);
        }
        Ok(note)
    }
}
