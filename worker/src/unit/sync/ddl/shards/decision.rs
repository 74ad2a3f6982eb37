//! What becomes of a DDL of a merged shard that has its turn.
use dm_proto::worker::{ShardDdl, ShardGroup, ShardTurn, ShardVerdict};
use dm_schema::{
    Merge, MergeNotes, MergeTurn, OtherShard, SourceOf, SqlMode, TableDefaults, TableModel, TableName,
    ddl::{DdlKind, parse},
    renames_of,
};
use dm_target::{DdlStep, without_counter};

use crate::{
    failure::Failure,
    unit::sync::{
        ddl::{
            facts::{Facts, Stop},
            plan::Plan,
        },
        tables::{catalog::Catalog, stored::StoredTable},
    },
};

/// One shard's statement, while it is decided what becomes of it.
pub struct Request {
    pub shard: TableName,
    pub target: TableName,
    /// The shard's definition after it, as far as it is known.
    pub after: Option<StoredTable>,
    /// The statement that sets the time zone in which its defaults are meant.
    pub zone: Option<String>,
    pub asked: ShardDdl,
}

pub enum Decided {
    Runs(Decision),
    /// For this reason it has to wait.
    Waits(String),
}

/// What runs at the target, and what is remembered.
pub struct Decision {
    /// Of each statement what is executed; `None`: all of them are, as they are.
    run: Option<Vec<Option<String>>>,
    /// `None`: they stay.
    notes: Option<MergeNotes>,
    /// Columns that have another name at the target than before.
    renames: Vec<(String, String)>,
}

/// Looks at the statements together with all other shards, of which none changes meanwhile.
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
            // What another source has had executed counts for this one's other shards as well.
            let there = StoredTable::of(&request.target, create).model()?;
            renames.retain(|(from, to)| there.column(from).is_none() && there.column(to).is_some());
        }
        return Ok(Decided::Runs(Decision { run, notes: Some(notes), renames }));
    }
    let Some(create) = create else {
        // The first shard makes it.
        let notes = Some(notes_of(request.after.as_ref()));
        return Ok(Decided::Runs(Decision { run: None, notes, renames: Vec::new() }));
    };
    let others = if verdict == ShardVerdict::ShardExec { &[] } else { turn.others.as_slice() };
    Ok(match judge(facts.catalog, request, steps, &create, (others, &numbers))? {
        Ok(decision) => Decided::Runs(decision),
        Err(_) if verdict == ShardVerdict::ShardExec => {
            // The target says what is wrong with it.
            Decided::Runs(Decision { run: None, notes: None, renames: renames().collect() })
        }
        Err(why) => Decided::Waits(why),
    })
}

/// What of each statement is executed, or why the DDL has to wait.
fn judge(
    catalog: &Catalog,
    request: &Request,
    steps: &[DdlStep],
    create: &str,
    (others, turn): (&[ShardGroup], &MergeTurn),
) -> Result<Result<Decision, String>, Failure> {
    let target = StoredTable::of(&request.target, create.to_owned()).model()?;
    let filled = catalog.rules.extracted(&request.shard)?;
    let filled: Vec<String> = filled.into_iter().map(|e| e.column).collect();
    let mut notes = notes_of(catalog.get(&request.shard));
    let mut after = request.after.clone();
    if let Some(made) = after.as_mut().filter(|_| catalog.get(&request.shard).is_none()) {
        // It is made as the others were, before a column got another name.
        for (from, to) in renamed(catalog, &request.target)? {
            if target.column(from).is_none() {
                made.rename_at_target(from, to)?;
            }
        }
        notes.renamed.clone_from(&made.merge.renamed);
    }
    let after = after.as_ref().map(StoredTable::written).transpose()?;
    let ask = |others: Vec<OtherShard>| -> Result<Decision, String> {
        let notes = notes.clone();
        let merge = Merge::new(target.clone(), create, others, filled.clone(), notes);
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
    let decided = ask(others.iter().map(|group| other(group, others, own)).collect());
    let Err(why) = decided else { return Ok(decided) };
    // Shards of the same source come later in the same binlog.
    let without_own = others.iter().filter(|group| group.source_id != *own);
    Ok(Err(match ask(without_own.map(|group| other(group, others, own)).collect()) {
        Ok(_) => format!(
            "{why}; it comes later in the binlog of the same source, so that this does not end by itself"
        ),
        Err(_) => why,
    }))
}

pub fn creates_table(sql: &str) -> bool {
    let kinds = [DdlKind::CreateTable, DdlKind::CreateTableLike];
    parse(sql, SqlMode::default(), "").is_ok_and(|parts| parts.iter().any(|part| kinds.contains(&part.kind)))
}

fn other(group: &ShardGroup, all: &[ShardGroup], own: &str) -> OtherShard {
    let parse = |shape: &str| {
        let shape = Some(shape).filter(|shape| !shape.is_empty())?;
        TableModel::parse_create(shape, SqlMode::default(), "", &TableDefaults::default()).ok()
    };
    let ours = group.source_id == own;
    let standing = all.iter().find(|other| other.at_ddl && other.source_id == group.source_id);
    OtherShard {
        name: match group.tables.as_slice() {
            [] => format!("source {}, of which nothing is known yet,", group.source_id),
            tables => format!("{} of source {}", tables.join(", "), group.source_id),
        },
        shape: parse(&group.shape),
        stopped: group.at_ddl,
        ours: ours || group.stopped,
        source: match standing.and_then(|standing| parse(&standing.shape)) {
            _ if ours => SourceOf::Same,
            Some(after) => SourceOf::Stands(after),
            None => SourceOf::Goes,
        },
    }
}

pub fn notes_of(stored: Option<&StoredTable>) -> MergeNotes {
    let merge = stored.map(|stored| stored.merge.clone()).unwrap_or_default();
    // What nobody knows may have been just now.
    let when = |column: &String| merge.left_when.get(column).copied().unwrap_or(u64::MAX);
    let left = merge.left.iter().map(|column| (column.clone(), when(column))).collect();
    MergeNotes { loose: merge.loose, left, made: merge.made, renamed: merge.renamed }
}

impl Decision {
    /// Leaves of the plan what runs now; what is remembered goes with the definitions that the DDL leaves.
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

/// Columns that have other names at the target than at some shards of this source.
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

/// Other shards of this source that have columns under their former names still.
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
    fn a_table_is_made_with_its_indexes() {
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
