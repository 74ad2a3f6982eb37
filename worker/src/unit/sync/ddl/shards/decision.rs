//! Decides what the target executes for a shard's DDL statement during its turn.
use dm_proto::worker::{ShardDdl, ShardGroup, ShardTurn, ShardVerdict};
use dm_schema::{
    MergeTurn, OtherShard, ShardMerge, ShardMergeState, ShardSourceState, SqlMode, TableDefaults, TableModel,
    TableName, column_renames,
    ddl::{DdlKind, parse},
};
use dm_target::{DdlStep, strip_auto_increment};

use crate::{
    checkpoint::stored::StoredTable,
    failure::Failure,
    tables::schema_tracker::SchemaTracker,
    unit::sync::ddl::{
        facts::{Facts, RuleError},
        plan::Plan,
    },
};

/// A shard's DDL statement that awaits a decision.
pub struct ShardDdlRequest {
    pub shard: TableName,
    pub target: TableName,
    /// The shard's definition after the statement, if known.
    pub after: Option<StoredTable>,
    /// The SET statement for the time zone in which the statement's TIMESTAMP defaults are written.
    pub set_time_zone: Option<String>,
    /// The statement as it is reported to the leader.
    pub report: ShardDdl,
}

/// The result of one turn.
pub enum TurnOutcome {
    Execute(ShardDecision),
    /// The statement must wait for other shards, for this reason.
    Wait(String),
}

/// The SQL to execute on the target, and the merge state to store.
pub struct ShardDecision {
    /// The new SQL of each step, or `None` for a skipped step. Without the list, all steps run unchanged.
    step_sql: Option<Vec<Option<String>>>,
    /// The shard's new merge state, or `None` if it is unchanged.
    notes: Option<ShardMergeState>,
    /// The old and new names of the columns that are renamed on the target.
    renames: Vec<(String, String)>,
}

/// Decides whether a shard's DDL can run, and in which form, from the other shards and any request of the
/// operator to skip or force it. The leader must have granted `turn`, so that no other shard changes
/// meanwhile.
pub fn decide_shard_ddl(
    facts: &Facts<'_>,
    request: &ShardDdlRequest,
    steps: &[DdlStep],
    turn: &ShardTurn,
) -> Result<TurnOutcome, RuleError> {
    let verdict = turn.verdict();
    let create = facts
        .target_create_table(&request.target, request.set_time_zone.as_deref())?
        .map(strip_auto_increment);
    let renames = || steps.iter().flat_map(|step| column_renames(&String::from_utf8_lossy(&step.sql)));
    let numbers = MergeTurn { arrival: turn.since, latest: turn.seen, created_columns: turn.made.clone() };
    if verdict == ShardVerdict::ShardSkip {
        let mut notes = stored_merge_state(request.after.as_ref());
        steps.iter().for_each(|step| notes.record_skipped(&String::from_utf8_lossy(&step.sql), &numbers));
        let step_sql = Some(vec![None; steps.len()]);
        let mut renames: Vec<_> = renames().collect();
        if let Some(create) = create {
            // A rename that another source has executed also applies to this source's other shards.
            let on_target = StoredTable::from_create(&request.target, create).model()?;
            renames.retain(|(from, to)| on_target.column(from).is_none() && on_target.column(to).is_some());
        }
        return Ok(TurnOutcome::Execute(ShardDecision { step_sql, notes: Some(notes), renames }));
    }
    let Some(create) = create else {
        // The first shard creates the target table.
        let notes = Some(stored_merge_state(request.after.as_ref()));
        return Ok(TurnOutcome::Execute(ShardDecision { step_sql: None, notes, renames: Vec::new() }));
    };
    let others = if verdict == ShardVerdict::ShardExec { &[] } else { turn.others.as_slice() };
    Ok(match merge_with_other_shards(facts.catalog, request, steps, &create, (others, &numbers))? {
        Ok(decision) => TurnOutcome::Execute(decision),
        Err(_) if verdict == ShardVerdict::ShardExec => {
            // The operator has forced the execution, so the target reports any conflict.
            TurnOutcome::Execute(ShardDecision { step_sql: None, notes: None, renames: renames().collect() })
        }
        Err(reason) => TurnOutcome::Wait(reason),
    })
}

/// Merges the steps with the target's definition `create` and the other shards. The inner error is the reason
/// why the statement must wait.
fn merge_with_other_shards(
    catalog: &SchemaTracker,
    request: &ShardDdlRequest,
    steps: &[DdlStep],
    create: &str,
    (others, turn): (&[ShardGroup], &MergeTurn),
) -> Result<Result<ShardDecision, String>, Failure> {
    let target = StoredTable::from_create(&request.target, create.to_owned()).model()?;
    let extracted = catalog.rules.extracted_columns(&request.shard)?;
    let extracted: Vec<String> = extracted.into_iter().map(|e| e.column).collect();
    let mut notes = stored_merge_state(catalog.get(&request.shard));
    let mut after = request.after.clone();
    if let Some(new_shard) = after.as_mut().filter(|_| catalog.get(&request.shard).is_none()) {
        // A new shard may still use the old names of columns that were renamed on the target.
        for (from, to) in columns_renamed_on_target(catalog, &request.target)? {
            if target.column(from).is_none() {
                new_shard.rename_target_column(from, to)?;
            }
        }
        notes.renamed.clone_from(&new_shard.merge.renamed);
    }
    let after = after.as_ref().map(StoredTable::model_with_target_names).transpose()?;
    let try_merge = |others: Vec<OtherShard>| -> Result<ShardDecision, String> {
        let notes = notes.clone();
        let merge = ShardMerge::new(target.clone(), create, others, extracted.clone(), notes);
        let mut merge = merge.with_turn(turn.clone());
        let mut run = Vec::with_capacity(steps.len());
        for step in steps {
            let sql = String::from_utf8_lossy(&step.sql);
            if creates_table(&sql) {
                after.as_ref().map_or(Ok(()), |shard| merge.check_new_shard(shard))?;
                run.push(None);
            } else {
                run.push(merge.merge_alter(&sql)?);
            }
        }
        let renames = merge.renames().to_vec();
        Ok(ShardDecision { step_sql: Some(run), notes: Some(merge.into_state()), renames })
    };
    let own = &catalog.rules.source_id;
    let decided = try_merge(others.iter().map(|group| other_shard_from_group(group, others, own)).collect());
    let Err(reason) = decided else { return Ok(decided) };
    // Waiting cannot resolve a conflict with a shard of this source, whose DDL comes later in the blocked
    // binlog.
    let without_own = others.iter().filter(|group| group.source_id != *own);
    Ok(Err(match try_merge(without_own.map(|group| other_shard_from_group(group, others, own)).collect()) {
        Ok(_) => format!(
            "{reason}; waiting cannot resolve this, because that shard's DDL comes later in the binlog of \
             the same source"
        ),
        Err(_) => reason,
    }))
}

/// Returns whether the SQL is a CREATE TABLE statement.
pub fn creates_table(sql: &str) -> bool {
    let kinds = [DdlKind::CreateTable, DdlKind::CreateTableLike];
    parse(sql, SqlMode::default(), "").is_ok_and(|parts| parts.iter().any(|part| kinds.contains(&part.kind)))
}

/// Converts a group of shards from the leader's report to the input of the merge.
fn other_shard_from_group(group: &ShardGroup, all: &[ShardGroup], own_source_id: &str) -> OtherShard {
    let parse = |shape: &str| {
        let shape = Some(shape).filter(|shape| !shape.is_empty())?;
        TableModel::parse_create(shape, SqlMode::default(), "", &TableDefaults::default()).ok()
    };
    let ours = group.source_id == own_source_id;
    let blocked = all.iter().find(|other| other.at_ddl && other.source_id == group.source_id);
    OtherShard {
        name: match group.tables.as_slice() {
            [] => format!("source {} (which has not reported its shards yet)", group.source_id),
            tables => format!("{} of source {}", tables.join(", "), group.source_id),
        },
        shape: parse(&group.shape),
        is_waiting: group.at_ddl,
        writer_is_informed: ours || group.stopped,
        source: match blocked.and_then(|blocked| parse(&blocked.shape)) {
            _ if ours => ShardSourceState::Same,
            Some(after) => ShardSourceState::Waiting(after),
            None => ShardSourceState::Running,
        },
    }
}

/// Returns the merge state that is stored with a shard's definition, or an empty state.
pub fn stored_merge_state(stored: Option<&StoredTable>) -> ShardMergeState {
    let merge = stored.map(|stored| stored.merge.clone()).unwrap_or_default();
    // An unknown time counts as the most recent one.
    let when = |column: &String| merge.left_when.get(column).copied().unwrap_or(u64::MAX);
    let dropped_columns = merge.left.iter().map(|column| (column.clone(), when(column))).collect();
    ShardMergeState {
        unreliable_columns: merge.loose,
        dropped_columns,
        created_columns: merge.made,
        renamed: merge.renamed,
    }
}

impl ShardDecision {
    /// Replaces the plan's SQL by the decided SQL, and adds the new merge state to the plan's pending
    /// definitions.
    pub fn apply_to_plan(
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
        if let Some(notes) = self.notes {
            let merge = &mut table.merge;
            merge.left = notes.dropped_columns.keys().cloned().collect();
            (merge.loose, merge.left_when, merge.made) =
                (notes.unreliable_columns, notes.dropped_columns, notes.created_columns);
            merge.renamed = notes.renamed;
        }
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
    let mut behind = Vec::new();
    for name in catalog.names().filter(|name| !renames.is_empty() && **name != request.shard) {
        if catalog.rules.target_of(name)?.as_ref() != Some(&request.target) {
            continue;
        }
        let Some(mut shard) = catalog.get(name).cloned() else { continue };
        for (from, to) in renames {
            shard.rename_target_column(from, to)?;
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
