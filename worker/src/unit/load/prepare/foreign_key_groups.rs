//! Tables that foreign keys join, where the target does by itself what the keys' rules do.
use std::collections::BTreeSet;

use dm_proto::error::Code;
use dm_schema::{TableModel, TableName};

use super::resume::{CurrentTables, PartialTable};
use crate::{
    context::{SubtaskContext, foreign_key_checks},
    failure::Failure,
    scan::{parse_definition, show_create},
    unit::load::{
        manifest::{LoadManifest, ManifestTable},
        plan::LoadPlan,
    },
};

/// They have to stand at one place: the source does not log what a rule did to a row, and the target only does it where
/// it has the other one. So a family of which a table was cut is copied anew as a whole.
pub async fn keep_families(
    context: &SubtaskContext,
    cut: &mut Vec<PartialTable>,
    note: &LoadManifest,
    plan: &mut LoadPlan,
    ends: &mut CurrentTables<'_>,
) -> Result<(), Failure> {
    // With checks a row can't take another one's place without what refers to it, either.
    if context.identity.logs_cascades() && !foreign_key_checks(&context.subtask) {
        return Ok(());
    }
    let now = note.snapshots.len().saturating_sub(1);
    let gone = note.tables.iter().filter(|t| t.gone && t.to == now).map(ManifestTable::source);
    let begun: BTreeSet<TableName> = cut.iter().map(|c| c.table.source.clone()).chain(gone).collect();
    if begun.is_empty() {
        return Ok(());
    }
    // Keys of the first snapshot, and those of now.
    let mut families = Vec::new();
    for noted in &note.tables {
        families.push(family(&parse_definition(&noted.create, &noted.source())?, &noted.source()));
    }
    let mut there = ends.migrated()?;
    // Keys to tables that the task had before do nothing at the target, or these would not have been added.
    there.retain(|(name, _)| ends.rules.copies(name));
    for (name, _) in &there {
        let create = show_create(ends.conn, "TABLE", &name.quoted()).await?;
        families.push(family(&parse_definition(&create, name)?, name));
    }
    for name in with_relatives(begun, &families) {
        if let Some(cut) = cut.iter_mut().find(|c| c.table.source == name) {
            cut.anew = true;
            continue;
        }
        match note.tables.iter().position(|t| t.source() == name && !t.gone) {
            // One that is gone keeps its rows, and the stream comes to its end.
            Some(index) => {
                if let Some(table) = ends.read(context, index, &note.tables[index], &[], false).await? {
                    plan.before.retain(|(n, _)| *n != name);
                    cut.push(PartialTable { touched: true, ..table });
                }
            }
            None if there.iter().any(|(n, _)| *n == name) => return Err(newcomer(context, &name)),
            None => {}
        }
    }
    Ok(())
}

/// The stream brings it from its beginning on, and its parents or children stand at a later place.
fn newcomer(context: &SubtaskContext, name: &TableName) -> Failure {
    let (task, source) = (&context.task, &context.source_id);
    let message = format!(
        "the load of task {task} from source {source} was cut, and {name} was made since: foreign keys join it to a table \
         that was being copied, and the source does not log what their rules do"
    );
    Failure::new(Code::LoadNotRestartable, message)
}

/// A table with foreign keys, and those that they name.
fn family(model: &TableModel, name: &TableName) -> Vec<TableName> {
    let parent = |k: &dm_schema::ForeignKey| {
        TableName::new(k.parent_schema.as_ref().unwrap_or(&name.schema), &k.parent_table)
    };
    let parents: Vec<TableName> = model.foreign_keys.iter().map(parent).collect();
    if parents.is_empty() { parents } else { parents.into_iter().chain([name.clone()]).collect() }
}

/// All that foreign keys join to these, over however many tables, and those of them that have any.
fn with_relatives(mut names: BTreeSet<TableName>, families: &[Vec<TableName>]) -> BTreeSet<TableName> {
    loop {
        let reached = families.iter().filter(|f| f.iter().any(|n| names.contains(n)));
        let more: Vec<TableName> = reached.flatten().filter(|n| !names.contains(n)).cloned().collect();
        if more.is_empty() {
            break;
        }
        names.extend(more);
    }
    names.retain(|n| families.iter().flatten().any(|f| f == n));
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_family_is_all_that_keys_reach() {
        let table = |name: &str| TableName::new("d", name);
        let families = [
            vec![table("parent"), table("child")],
            vec![table("child"), table("grandchild")],
            vec![],
            vec![table("other"), table("its child")],
        ];
        let names = |names: &[&str]| names.iter().map(|n| table(n)).collect::<BTreeSet<_>>();
        let of_one = with_relatives(names(&["grandchild", "single"]), &families);
        assert_eq!(of_one, names(&["parent", "child", "grandchild"]));
        assert!(with_relatives(names(&["single"]), &families).is_empty());
    }
}
