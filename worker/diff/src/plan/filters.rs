//! Determines which differences the task's filters may have caused.
//!
//! A filter on changes makes the target depend on the history of a row, which a diff does not know. The servers
//! therefore compute flags for each inspected row, and a difference that its flags may explain counts as not compared.
use std::collections::BTreeSet;

use dm_schema::{
    FilterDecision,
    diff::{ShardDefinition, Side},
};
use dm_worker_core::rules::RowImageKind;
use dm_worker_db::failure::Failure;
use dm_worker_scan::hide_from_optimiser;

use super::TableGroup;
use crate::servers::Servers;

/// The load excludes this source row. It is on the target only if it was changed or inserted later.
pub(crate) const EXCLUDED: u8 = 1;
/// The INSERT of this source row may have been skipped.
pub(crate) const INSERT_SKIPPED: u8 = 2;
/// An UPDATE of this row may have been skipped.
pub(crate) const UPDATE_SKIPPED: u8 = 4;
/// The DELETE of this target row may have been skipped.
pub(crate) const DELETE_SKIPPED: u8 = 8;

/// The filters of one table, as SQL.
pub(crate) struct RowFilters {
    /// For each shard, the conditions that the load's rows meet.
    load_conditions: Vec<Vec<String>>,
    /// The row condition of each shard.
    selections: Vec<Option<Selection>>,
    shard_flags: Vec<String>,
    target_flags: String,
}

/// A row condition. A source row that does not match counts as absent, so the condition explains no difference.
struct Selection {
    sql: String,
    /// The mask of the columns that the condition uses.
    columns: u64,
}

impl RowFilters {
    pub(crate) fn new(
        servers: &Servers,
        group: &TableGroup,
        shards: &[ShardDefinition],
    ) -> Result<Self, Failure> {
        let mut load_conditions = Vec::new();
        let mut selections = Vec::new();
        let mut shard_flags = Vec::new();
        let mut on_target = BTreeSet::new();
        for (shard, ShardDefinition { model, .. }) in group.shards.iter().zip(shards) {
            let rules = &servers.sources[shard.source].rules;
            let subtask = &servers.sources[shard.source].subtask;

            let loaded = rules.load_conditions(model)?;
            let mut on_source: BTreeSet<_> =
                loaded.iter().map(|kept| (EXCLUDED, format!("{kept} IS NOT TRUE"))).collect();

            if subtask.task_mode.syncs() {
                // A rule that skips a kind of change applies to every row.
                let [skips_inserts, skips_updates, skips_deletes] = rules
                    .dml_verdicts(&shard.name)
                    .map(|verdict| verdict != FilterDecision::Keep || !rules.migrates(&shard.name));
                let is_loaded = rules.selects_for_load(&shard.name);
                let always = [
                    (INSERT_SKIPPED, skips_inserts || !is_loaded),
                    (UPDATE_SKIPPED, skips_updates),
                    (DELETE_SKIPPED, skips_deletes),
                ];
                for (flag, is_skipped) in always {
                    if is_skipped {
                        on_source.insert((flag, "TRUE".to_owned()));
                        on_target.insert((flag, "TRUE".to_owned()));
                    }
                }

                let matching = |flag, image| {
                    let conditions = rules.expressions.conditions(model, image, subtask.timezone.as_deref());
                    conditions
                        .map(|conditions| conditions.into_iter().map(move |condition| (flag, condition)))
                };
                // After a skipped change, the target has its before image and the source its after image.
                on_source.extend(matching(UPDATE_SKIPPED, RowImageKind::UpdateNew)?);
                on_target.extend(matching(UPDATE_SKIPPED, RowImageKind::UpdateOld)?);
                on_target.extend(matching(DELETE_SKIPPED, RowImageKind::Delete)?);
            }

            let columns = rules.transform.condition_mask(model);
            let condition = rules.transform.bind_condition(model)?;
            selections.push(condition.map(|condition| Selection { sql: condition.to_sql(), columns }));
            load_conditions.push(loaded);
            shard_flags.push(flags_sql(&on_source));
        }
        Ok(Self { load_conditions, selections, shard_flags, target_flags: flags_sql(&on_target) })
    }

    /// Keeps the conditions from adding scans to a query, on the sources where one scan can truncate the next.
    pub(crate) async fn avoid_truncated_scans(
        &mut self,
        servers: &Servers,
        group: &TableGroup,
    ) -> Result<(), Failure> {
        for (shard, conditions) in group.shards.iter().zip(&mut self.load_conditions) {
            let server = &servers.sources[shard.source].server;
            if !conditions.is_empty() && server.identity().await?.truncates_scans() {
                *conditions = vec![hide_from_optimiser(&conditions.join(" AND "))];
            }
        }
        Ok(())
    }

    /// Returns the conditions that select the rows which must be on the target.
    pub(crate) fn required_rows(&self, side: Side) -> &[String] {
        match side {
            Side::Shard(shard) => &self.load_conditions[shard],
            Side::Target => &[],
        }
    }

    /// Returns the condition that selects the rows which may be on the target.
    pub(crate) fn selected_rows(&self, side: Side) -> Option<&String> {
        match side {
            Side::Shard(shard) => self.selections[shard].as_ref().map(|selection| &selection.sql),
            Side::Target => None,
        }
    }

    /// Returns the mask of the columns whose change can make a row of a shard appear on the target, or disappear.
    pub(crate) fn condition_mask(&self, shard: usize) -> u64 {
        self.selections[shard].as_ref().map_or(0, |selection| selection.columns)
    }

    /// Returns the SQL expression for the flags of a row.
    pub(crate) fn flags(&self, side: Side) -> &str {
        match side {
            Side::Shard(shard) => &self.shard_flags[shard],
            Side::Target => &self.target_flags,
        }
    }
}

fn flags_sql(flags: &BTreeSet<(u8, String)>) -> String {
    flags.iter().fold("0".to_owned(), |sql, (flag, condition)| format!("{sql}|IF({condition},{flag},0)"))
}
