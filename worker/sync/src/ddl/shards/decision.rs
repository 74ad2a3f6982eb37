//! Decides what the target executes for a shard's DDL statement during its turn.
use std::collections::BTreeSet;

use dm_proto::worker::{ShardDdl, ShardGroup, ShardTurn, ShardVerdict};
use dm_schema::{
    ConflictRemedy, MergeTurn, OtherShard, PlannedReset, ShardMerge, ShardMergeState, ShardSourceState,
    SqlMode, TableDefaults, TableModel, TableName, added_columns, is_staging_column, recreated_column,
};
use dm_target::{DdlStep, strip_auto_increment};
use dm_worker_core::{checkpoint::StoredTable, tables::SchemaTracker};
use dm_worker_db::failure::Failure;

use super::request::{ShardDdlRequest, creates_table};
use crate::{
    ddl::{
        facts::{Facts, RuleError},
        plan::Plan,
        planning::target_only_rows::{may_lose_values, obstacle_to_losing_values},
    },
    pending_operators::is_operator_step,
    shard_state::{end_staging, store_merge_state, stored_merge_state},
};

/// The result of one turn.
pub(super) enum TurnOutcome {
    Execute(Box<ShardDecision>),
    /// The statement can run once these sources have paused their writes to the table.
    Pause(BTreeSet<String>),
    Blocked(BlockedDdl),
}

/// Why a statement cannot run, and what the operator can do.
pub(super) struct BlockedDdl {
    pub reason: String,
    /// Whether the statement stays blocked even if the other shards reach it.
    pub is_conflict: bool,
    pub remedy: ConflictRemedy,
}

/// The SQL to execute on the target, and the merge state to store.
#[derive(Default)]
pub(super) struct ShardDecision {
    /// The new SQL of each step, or `None` for a skipped step. Without the list, all steps run unchanged.
    step_sql: Option<Vec<Option<String>>>,
    /// The shard's new merge state.
    notes: ShardMergeState,
    /// The old and new names of the columns that are renamed on the target.
    renames: Vec<(String, String)>,
    /// The columns whose values may differ between the shard and the target afterwards.
    pub doubtful_columns: BTreeSet<String>,
    /// The columns that must first get their default in the shard's rows.
    pub resets: Vec<PlannedReset>,
    /// Whether the user's statements would invalidate the SQL of a source that is still writing.
    disturbs_writers: bool,
}

/// Decides whether a shard's DDL can run, and in which form, from the other shards and any request of the
/// operator to skip or force it. The leader must have granted `turn`, so that no other shard changes
/// meanwhile.
pub(super) fn decide_shard_ddl(
    facts: &Facts<'_>,
    request: &ShardDdlRequest,
    steps: &[DdlStep],
    turn: &ShardTurn,
) -> Result<TurnOutcome, RuleError> {
    let verdict = request.verdict.unwrap_or(turn.verdict());
    let Some(create) = facts.target_create_table(&request.target, request.set_time_zone.as_deref())? else {
        // The first shard creates the target table.
        let step_sql = if verdict == ShardVerdict::ShardSkip { Some(Vec::new()) } else { None };
        let notes = stored_merge_state(request.after.as_ref());
        return Ok(TurnOutcome::Execute(Box::new(ShardDecision {
            step_sql,
            notes,
            ..ShardDecision::default()
        })));
    };

    // An ADD COLUMN replaces a column that the shard has dropped, if the target has kept that column. So any statement
    // of a shard with dropped columns may destroy values.
    let has_dropped_columns = !stored_merge_state(facts.catalog.get(&request.shard)).drop_counts.is_empty();
    let may_destroy =
        has_dropped_columns || steps.iter().any(|step| may_lose_values(&String::from_utf8_lossy(&step.sql)));
    let obstacle = if may_destroy && verdict == ShardVerdict::ShardOpen {
        obstacle_to_losing_values(facts, &request.target)?
    } else {
        None
    };
    Ok(merge_with_other_shards(
        facts.catalog,
        request,
        steps,
        &strip_auto_increment(create),
        turn,
        verdict,
        obstacle.map(|obstacle| obstacle.to_string()),
    )?)
}

/// Merges the steps with the target's definition `create` and the other shards. `kept_rows` is the reason why the table has
/// rows that belong to none of them, if it does.
fn merge_with_other_shards(
    catalog: &SchemaTracker,
    request: &ShardDdlRequest,
    steps: &[DdlStep],
    create: &str,
    turn: &ShardTurn,
    verdict: ShardVerdict,
    kept_rows: Option<String>,
) -> Result<TurnOutcome, Failure> {
    let target = StoredTable::from_create(&request.target, create.to_owned()).model()?;
    let extracted = catalog.rules.extracted_columns(&request.shard)?;
    let extracted: Vec<String> = extracted.into_iter().map(|e| e.column).collect();

    let mut notes = stored_merge_state(catalog.get(&request.shard));
    let mut after = request.after.clone();
    if catalog.get(&request.shard).is_none()
        && let Some(new_shard) = &mut after
    {
        // A new shard may still use the old names of columns that were renamed on the target.
        for (from, to) in columns_renamed_on_target(catalog, &request.target)? {
            if target.column(from).is_none() {
                new_shard.rename_target_column(from, to)?;
            }
        }
        notes.renamed.clone_from(&new_shard.merge.renamed);
    }

    let own_after = after.as_ref().map(StoredTable::model).transpose()?;
    let after = after.as_ref().map(StoredTable::model_with_target_names).transpose()?;
    let before = request.before.as_ref().map(StoredTable::model).transpose()?;

    let numbers = MergeTurn { arrival: turn.since, latest: turn.seen, created_columns: turn.made.clone() };
    let start_merge = |others: Vec<OtherShard>| {
        ShardMerge::new(target.clone(), create, others, extracted.clone(), notes.clone())
            .with_turn(numbers.clone())
            .with_staging(turn.allows_staging)
            .with_resets(request.allows_resets && verdict == ShardVerdict::ShardOpen)
            .with_kept_rows(kept_rows.clone())
            .with_definition(before.clone())
    };

    let try_merge = |others: Vec<OtherShard>| -> Result<ShardDecision, String> {
        let mut merge = start_merge(others);
        if steps.is_empty() {
            merge.skip_alter(&request.report.ddl);
        }
        let mut step_sql = Vec::new();
        for step in steps {
            step_sql.push(merge_step(&mut merge, step, verdict, after.as_ref())?);
        }
        if let (Some(sql), Some(after)) = (&request.replaced_sql, &own_after) {
            merge.record_replaced(sql, after);
        }

        Ok(ShardDecision {
            step_sql: Some(step_sql),
            disturbs_writers: request.has_user_steps && merge.disturbs_writers(&target),
            renames: merge.renames().to_vec(),
            doubtful_columns: merge.doubtful_columns().clone(),
            resets: merge.resets().to_vec(),
            notes: merge.into_state(),
        })
    };

    let own = &catalog.rules.source_id;
    let others = |paused: &BTreeSet<String>| {
        let convert = |group: &ShardGroup| {
            let is_paused = group.paused || paused.contains(&group.source_id);
            other_shard_from_group(group, &turn.others, own, is_paused)
        };
        Vec::from_iter(turn.others.iter().map(convert))
    };

    let writing = writing_sources(turn, own);
    let mut pausable = writing.clone();
    if !request.has_user_steps {
        let awaited = sources_behind(turn, request)?;
        pausable.retain(|id| !awaited.contains(id));
    }

    // Merge as things are, and as if the pausable sources had paused, to learn whether a pause changes anything.
    let reason = match (try_merge(others(&BTreeSet::new())), try_merge(others(&pausable))) {
        (Ok(now), Ok(paused))
            if now.step_sql != paused.step_sql || now.disturbs_writers != paused.disturbs_writers =>
        {
            return Ok(TurnOutcome::Pause(pausable));
        }
        (Ok(now), _) => return Ok(TurnOutcome::Execute(Box::new(now))),
        (Err(_), Ok(_)) => return Ok(TurnOutcome::Pause(pausable)),
        (Err(_), Err(reason)) => reason,
    };

    let statements = Vec::from_iter(steps.iter().map(|step| String::from_utf8_lossy(&step.sql).into_owned()));
    let remedy = match &own_after {
        Some(after) => start_merge(others(&writing)).find_remedy(&statements, &request.shard, after),
        None => ConflictRemedy::Skip,
    };

    let mut remaining = others(&pausable);
    remaining.retain(|other| !may_catch_up(other, &request.report, &notes));
    Ok(TurnOutcome::Blocked(match try_merge(remaining) {
        Ok(_) => BlockedDdl { reason, is_conflict: false, remedy },
        Err(reason) => BlockedDdl { reason, is_conflict: true, remedy },
    }))
}

/// Returns the other sources that write to the table.
fn writing_sources(turn: &ShardTurn, own: &str) -> BTreeSet<String> {
    let writing =
        turn.others.iter().filter(|group| !group.stopped && !group.paused && group.source_id != own);
    writing.map(|group| group.source_id.clone()).collect()
}

/// Returns the sources with a shard that still has this shard's previous definition. They are awaited instead of paused,
/// so that the target converts their rows at the same point as they do.
fn sources_behind(turn: &ShardTurn, request: &ShardDdlRequest) -> Result<BTreeSet<String>, Failure> {
    let before = request.before.as_ref().map(StoredTable::model_with_target_names).transpose()?;
    let after = parse_shape(&request.report.shape);
    let is_behind = |group: &&ShardGroup| {
        let Some(shape) = parse_shape(&group.shape) else { return true };
        let equals = |own: &Option<TableModel>| own.as_ref().is_some_and(|own| shape.has_same_shape(own));
        equals(&before) && !equals(&after)
    };
    Ok(turn.others.iter().filter(is_behind).map(|group| group.source_id.clone()).collect())
}

fn parse_shape(shape: &str) -> Option<TableModel> {
    if shape.is_empty() {
        return None;
    }
    TableModel::parse_create(shape, SqlMode::default(), "", &TableDefaults::default()).ok()
}

/// Returns the SQL to run for one step, if any. `after` is the shard's definition after the statement. The error is the
/// reason why the step cannot run.
fn merge_step(
    merge: &mut ShardMerge,
    step: &DdlStep,
    verdict: ShardVerdict,
    after: Option<&TableModel>,
) -> Result<Option<String>, String> {
    let sql = String::from_utf8_lossy(&step.sql);
    let verdict = if is_operator_step(step.ordinal) { ShardVerdict::ShardExec } else { verdict };
    if creates_table(&sql) {
        if verdict == ShardVerdict::ShardOpen
            && let Some(shard) = after
        {
            merge.check_new_shard(shard)?;
        }
        return Ok(None);
    }

    match verdict {
        ShardVerdict::ShardOpen => merge.merge_alter(&sql),
        ShardVerdict::ShardExec => Ok(merge.force_alter(&sql)),
        ShardVerdict::ShardSkip => {
            merge.skip_alter(&sql);
            Ok(None)
        }
    }
}

/// Returns whether waiting gives another shard the chance to make the same change. That is not so for a shard of the
/// same source, whose DDL comes later in the blocked binlog, or for a shard that has already added the new columns.
fn may_catch_up(other: &OtherShard, ddl: &ShardDdl, own: &ShardMergeState) -> bool {
    let added = added_columns(&ddl.ddl);
    let has_added = match recreated_column(&ddl.shape, &ddl.ddl) {
        Some(column) => {
            let own_drops = own.drop_counts.get(&column.to_lowercase()).copied().unwrap_or(0);
            other.has_added_again(&column, own_drops)
        }
        None => {
            !added.is_empty()
                && other
                    .shape
                    .as_ref()
                    .is_some_and(|shape| added.iter().all(|name| shape.column(name).is_some()))
        }
    };
    other.source != ShardSourceState::Same && !has_added
}

/// Converts a group of shards from the leader's report to the input of the merge.
fn other_shard_from_group(
    group: &ShardGroup,
    all: &[ShardGroup],
    own_source_id: &str,
    is_paused: bool,
) -> OtherShard {
    let ours = group.source_id == own_source_id;
    let blocked = all.iter().find(|other| other.at_ddl && other.source_id == group.source_id);
    OtherShard {
        name: match group.tables.as_slice() {
            [] => format!("source {} (which has not reported its shards yet)", group.source_id),
            tables => format!("{} of source {}", tables.join(", "), group.source_id),
        },
        shape: parse_shape(&group.shape),
        added_columns: if group.ddl.is_empty() { None } else { Some(added_columns(&group.ddl)) },
        drop_counts: group.drops.clone(),
        is_waiting: group.at_ddl,
        writer_is_informed: ours || group.stopped || is_paused,
        source: match blocked.and_then(|blocked| parse_shape(&blocked.shape)) {
            _ if ours => ShardSourceState::Same,
            Some(after) => ShardSourceState::Waiting(after),
            None if is_paused && !group.stopped => ShardSourceState::Paused,
            None => ShardSourceState::Running,
        },
    }
}

impl ShardDecision {
    /// Replaces the plan's SQL by the decided SQL, and adds the new merge state to the plan's pending
    /// definitions.
    pub(super) fn apply_to_plan(
        self,
        plan: &mut Plan,
        request: &ShardDdlRequest,
        catalog: &SchemaTracker,
    ) -> Result<(), Failure> {
        if let Some(run) = self.step_sql {
            let mut run = run.into_iter();
            plan.steps.retain_mut(|step| match run.next().flatten() {
                Some(sql) => {
                    step.sql = sql.into_bytes();
                    true
                }
                None => false,
            });
        }

        for shard in shards_with_old_column_names(catalog, request, &self.renames)? {
            plan.pending.after.retain(|t| t.name() != shard.name());
            plan.pending.after.push(shard);
        }

        let Some(mut table) = request.after.clone() else { return Ok(()) };
        store_merge_state(&mut table, self.notes);
        table.merge.ddl.clone_from(&request.report.ddl);
        table.merge.ddls += 1;
        plan.pending.after.retain(|t| t.name() != table.name());
        plan.pending.after.push(table);
        Ok(())
    }
}

/// Returns the source and target names of the columns that the target has renamed ahead of some shards of
/// this source.
fn columns_renamed_on_target<'a>(
    catalog: &'a SchemaTracker,
    target: &TableName,
) -> Result<Vec<(&'a String, &'a String)>, Failure> {
    let mut renamed = Vec::new();
    for name in catalog.names() {
        if let Some(stored) = catalog.get(name).filter(|stored| !stored.merge.renamed.is_empty())
            && catalog.rules.target_of(name)?.as_ref() == Some(target)
        {
            renamed.extend(&stored.merge.renamed);
        }
    }
    Ok(renamed)
}

/// Returns this source's other shards that still use the old names of `renames`, updated to write to the new
/// names.
fn shards_with_old_column_names(
    catalog: &SchemaTracker,
    request: &ShardDdlRequest,
    renames: &[(String, String)],
) -> Result<Vec<StoredTable>, Failure> {
    let after = request.after.as_ref().map(StoredTable::model).transpose()?;
    // A binlog operator may rename a column only on the target, to free its name. The shard then lacks the new name,
    // and the other shards must not follow that rename.
    let is_own =
        |to: &str| !request.has_user_steps || after.as_ref().is_none_or(|after| after.column(to).is_some());

    let mut behind = Vec::new();
    for name in catalog.names().filter(|name| !renames.is_empty() && **name != request.shard) {
        if catalog.rules.target_of(name)?.as_ref() != Some(&request.target) {
            continue;
        }
        let Some(mut shard) = catalog.get(name).cloned() else { continue };
        for (from, to) in renames {
            if is_staging_column(from) {
                end_staging(&mut shard, from, to)?;
            } else if is_own(to) {
                shard.rename_target_column(from, to)?;
            }
        }
        if catalog.get(name).is_some_and(|known| known.merge != shard.merge) {
            behind.push(shard);
        }
    }
    Ok(behind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn create_table_is_distinguished_from_index_statements() {
        for sql in [
            "CREATE TABLE `d`.`t` (id INT, INDEX i (id))",
            "CREATE TABLE IF NOT EXISTS `d`.`t` LIKE `d`.`o`",
            "CREATE OR REPLACE TABLE `d`.`t` (id INT)",
        ] {
            assert!(creates_table(sql), "{sql}");
        }
        for sql in ["CREATE INDEX `TABLE` ON `d`.`t` (id)", "ALTER TABLE `d`.`t` ADD INDEX i (id)"] {
            assert!(!creates_table(sql), "{sql}");
        }
    }
}
