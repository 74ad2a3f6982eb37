//! Decides what the target executes for a shard's DDL statement during its turn.
use dm_proto::worker::{ShardDdl, ShardGroup, ShardTurn, ShardVerdict};
use dm_schema::{
    Merge, MergeNotes, MergeTurn, OtherShard, SourceOf, SqlMode, TableDefaults, TableModel, TableName,
    ddl::{DdlKind, parse},
    renames_of,
};
use dm_target::{DdlStep, without_counter};

use crate::{
    checkpoint::stored::StoredTable,
    failure::Failure,
    tables::catalog::Catalog,
    unit::sync::ddl::{
        facts::{Facts, Stop},
        plan::Plan,
    },
};

/// A shard's DDL statement that awaits a decision.
pub struct Request {
    pub shard: TableName,
    pub target: TableName,
    /// The shard's definition after the statement, if known.
    pub after: Option<StoredTable>,
    /// The SET statement for the time zone in which the statement's TIMESTAMP defaults are written.
    pub zone: Option<String>,
    /// The statement as it is reported to the leader.
    pub asked: ShardDdl,
}

/// The result of one turn.
pub enum Decided {
    Runs(Decision),
    /// The statement must wait for other shards, for this reason.
    Waits(String),
}

/// The SQL to execute on the target, and the merge state to store.
pub struct Decision {
    /// The new SQL of each step, or `None` for a skipped step. Without the list, all steps run unchanged.
    run: Option<Vec<Option<String>>>,
    /// The shard's new merge state, or `None` if it is unchanged.
    notes: Option<MergeNotes>,
    /// The old and new names of the columns that are renamed on the target.
    renames: Vec<(String, String)>,
}

/// Decides whether a shard's DDL can run, and in which form, from the other shards and the operator's
/// verdict. The caller must hold the turn, so that no shard changes.
pub fn in_turn(
    facts: &Facts<'_>,
    request: &Request,
    steps: &[DdlStep],
    turn: &ShardTurn,
) -> Result<Decided, Stop> {
    let verdict = turn.verdict();
    let create = facts.target_text(&request.target, request.zone.as_deref())?.map(without_counter);
    let renames = || steps.iter().flat_map(|step| renames_of(&String::from_utf8_lossy(&step.sql)));
    let numbers = MergeTurn { since: turn.since, seen: turn.seen, made: turn.made.clone() };
    if verdict == ShardVerdict::ShardSkip {
        let mut notes = notes_of(request.after.as_ref());
        steps.iter().for_each(|step| notes.skip(&String::from_utf8_lossy(&step.sql), &numbers));
        let run = Some(vec![None; steps.len()]);
        let mut renames: Vec<_> = renames().collect();
        if let Some(create) = create {
            // A rename that another source has executed also applies to this source's other shards.
            let on_target = StoredTable::of(&request.target, create).model()?;
            renames.retain(|(from, to)| on_target.column(from).is_none() && on_target.column(to).is_some());
        }
        return Ok(Decided::Runs(Decision { run, notes: Some(notes), renames }));
    }
    let Some(create) = create else {
        // The first shard creates the target table.
        let notes = Some(notes_of(request.after.as_ref()));
        return Ok(Decided::Runs(Decision { run: None, notes, renames: Vec::new() }));
    };
    let others = if verdict == ShardVerdict::ShardExec { &[] } else { turn.others.as_slice() };
    Ok(match judge(facts.catalog, request, steps, &create, (others, &numbers))? {
        Ok(decision) => Decided::Runs(decision),
        Err(_) if verdict == ShardVerdict::ShardExec => {
            // The operator has forced the execution, so the target reports any conflict.
            Decided::Runs(Decision { run: None, notes: None, renames: renames().collect() })
        }
        Err(reason) => Decided::Waits(reason),
    })
}

/// Merges the steps with the target's definition `create` and the other shards. The inner error is the reason
/// why the statement must wait.
fn judge(
    catalog: &Catalog,
    request: &Request,
    steps: &[DdlStep],
    create: &str,
    (others, turn): (&[ShardGroup], &MergeTurn),
) -> Result<Result<Decision, String>, Failure> {
    let target = StoredTable::of(&request.target, create.to_owned()).model()?;
    let extracted = catalog.rules.extracted(&request.shard)?;
    let extracted: Vec<String> = extracted.into_iter().map(|e| e.column).collect();
    let mut notes = notes_of(catalog.get(&request.shard));
    let mut after = request.after.clone();
    if let Some(new_shard) = after.as_mut().filter(|_| catalog.get(&request.shard).is_none()) {
        // A new shard may still use the old names of columns that were renamed on the target.
        for (from, to) in renamed(catalog, &request.target)? {
            if target.column(from).is_none() {
                new_shard.rename_at_target(from, to)?;
            }
        }
        notes.renamed.clone_from(&new_shard.merge.renamed);
    }
    let after = after.as_ref().map(StoredTable::written).transpose()?;
    let try_merge = |others: Vec<OtherShard>| -> Result<Decision, String> {
        let notes = notes.clone();
        let merge = Merge::new(target.clone(), create, others, extracted.clone(), notes);
        let mut merge = merge.in_turn(turn.clone());
        let mut run = Vec::with_capacity(steps.len());
        for step in steps {
            let sql = String::from_utf8_lossy(&step.sql);
            if creates_table(&sql) {
                after.as_ref().map_or(Ok(()), |shard| merge.takes(shard))?;
                run.push(None);
            } else {
                run.push(merge.alter(&sql)?);
            }
        }
        let renames = merge.renames().to_vec();
        Ok(Decision { run: Some(run), notes: Some(merge.into_notes()), renames })
    };
    let own = &catalog.rules.source_id;
    let decided = try_merge(others.iter().map(|group| other(group, others, own)).collect());
    let Err(reason) = decided else { return Ok(decided) };
    // Waiting cannot resolve a conflict with a shard of this source, whose DDL comes later in the blocked
    // binlog.
    let without_own = others.iter().filter(|group| group.source_id != *own);
    Ok(Err(match try_merge(without_own.map(|group| other(group, others, own)).collect()) {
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
fn other(group: &ShardGroup, all: &[ShardGroup], own_source_id: &str) -> OtherShard {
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
        stopped: group.at_ddl,
        ours: ours || group.stopped,
        source: match blocked.and_then(|blocked| parse(&blocked.shape)) {
            _ if ours => SourceOf::Same,
            Some(after) => SourceOf::Stands(after),
            None => SourceOf::Goes,
        },
    }
}

/// Returns the merge state that is stored with a shard's definition, or an empty state.
pub fn notes_of(stored: Option<&StoredTable>) -> MergeNotes {
    let merge = stored.map(|stored| stored.merge.clone()).unwrap_or_default();
    // An unknown time counts as the most recent one.
    let when = |column: &String| merge.left_when.get(column).copied().unwrap_or(u64::MAX);
    let left = merge.left.iter().map(|column| (column.clone(), when(column))).collect();
    MergeNotes { loose: merge.loose, left, made: merge.made, renamed: merge.renamed }
}

impl Decision {
    /// Replaces the plan's SQL by the decided SQL, and adds the new merge state to the plan's pending
    /// definitions.
    pub fn enter(self, plan: &mut Plan, request: &Request, catalog: &Catalog) -> Result<(), Failure> {
        if let Some(run) = self.run {
            let mut run = run.into_iter();
            plan.steps.retain_mut(|step| match run.next().flatten() {
                Some(sql) => {
                    step.sql = sql.into_bytes();
                    true
                }
                None => false,
            });
        }
        for shard in behind(catalog, request, &self.renames)? {
            plan.pending.after.retain(|t| t.name() != shard.name());
            plan.pending.after.push(shard);
        }
        let Some(mut table) = request.after.clone() else { return Ok(()) };
        if let Some(notes) = self.notes {
            let merge = &mut table.merge;
            merge.left = notes.left.keys().cloned().collect();
            (merge.loose, merge.left_when, merge.made) = (notes.loose, notes.left, notes.made);
            merge.renamed = notes.renamed;
        }
        table.merge.ddl.clone_from(&request.asked.ddl);
        table.merge.ddls += 1;
        plan.pending.after.retain(|t| t.name() != table.name());
        plan.pending.after.push(table);
        Ok(())
    }
}

/// Returns the source and target names of the columns that the target has renamed ahead of some shards of
/// this source.
fn renamed<'a>(catalog: &'a Catalog, target: &TableName) -> Result<Vec<(&'a String, &'a String)>, Failure> {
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
fn behind(
    catalog: &Catalog,
    request: &Request,
    renames: &[(String, String)],
) -> Result<Vec<StoredTable>, Failure> {
    let mut behind = Vec::new();
    for name in catalog.names().filter(|name| !renames.is_empty() && **name != request.shard) {
        if catalog.rules.target_of(name)?.as_ref() != Some(&request.target) {
            continue;
        }
        let Some(mut shard) = catalog.get(name).cloned() else { continue };
        for (from, to) in renames {
            shard.rename_at_target(from, to)?;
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
