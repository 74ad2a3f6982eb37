//! Keeps tables that foreign keys connect in one snapshot, if the target has to execute the cascading
//! actions.
use std::collections::BTreeSet;

use dm_proto::error::Code;
use dm_schema::{TableModel, TableName};
use dm_worker_core::{
    context::{SubtaskContext, foreign_key_checks},
    scan::{parse_definition, show_create},
};
use dm_worker_db::failure::Failure;

use super::resume::{CurrentTables, PartialTable};
use crate::{
    manifest::{LoadManifest, ManifestTable},
    plan::LoadPlan,
};

/// Marks every table that foreign keys connect to a partially copied table to be copied again from scratch.
/// Fails if such a table was created during the load. Does nothing if the source logs cascading actions and
/// the task's foreign key checks are off.
///
/// The target can reproduce cascading actions only if parent and child rows are from the same position.
pub async fn restart_foreign_key_groups(
    context: &SubtaskContext,
    partial: &mut Vec<PartialTable>,
    manifest: &LoadManifest,
    plan: &mut LoadPlan,
    current: &mut CurrentTables<'_>,
) -> Result<(), Failure> {
    // With foreign key checks on, REPLACE would also affect the rows that reference a replaced row.
    if context.identity.logs_cascades() && !foreign_key_checks(&context.subtask) {
        return Ok(());
    }
    let latest = manifest.snapshots.len().saturating_sub(1);
    let dropped =
        manifest.tables.iter().filter(|t| t.dropped && t.last_snapshot == latest).map(ManifestTable::source);
    let unfinished: BTreeSet<TableName> =
        partial.iter().map(|c| c.table.source.clone()).chain(dropped).collect();
    if unfinished.is_empty() {
        return Ok(());
    }
    // Consider both the foreign keys in the manifest and the current ones.
    let mut groups = Vec::new();
    for entry in &manifest.tables {
        groups.push(foreign_key_group(&parse_definition(&entry.create, &entry.source())?, &entry.source()));
    }
    let mut routed = current.routed_tables()?;
    // When tables are added, their foreign keys to previously migrated tables are not enforced. Otherwise the
    // addition would have been rejected.
    routed.retain(|(name, _)| current.rules.selects_for_load(name));
    for (name, _) in &routed {
        let create = show_create(current.conn, "TABLE", &name.quoted()).await?;
        groups.push(foreign_key_group(&parse_definition(&create, name)?, name));
    }
    for name in connected_tables(unfinished, &groups) {
        if let Some(partial) = partial.iter_mut().find(|c| c.table.source == name) {
            partial.restart = true;
            continue;
        }
        match manifest.tables.iter().position(|t| t.source() == name && !t.dropped) {
            // A table that the source has dropped keeps its rows until replication reaches the DROP.
            Some(index) => {
                if let Some(table) =
                    current.inspect_table(context, index, &manifest.tables[index], &[], false).await?
                {
                    plan.completed_tables.retain(|(n, _)| *n != name);
                    partial.push(PartialTable { started: true, ..table });
                }
            }
            None if routed.iter().any(|(n, _)| *n == name) => {
                return Err(new_related_table_error(context, &name));
            }
            None => {}
        }
    }
    Ok(())
}

/// Returns the failure for a table that was created during the load and has a foreign key relation to an
/// unfinished table. Replication would fill it from an earlier position than its parents or children.
fn new_related_table_error(context: &SubtaskContext, name: &TableName) -> Failure {
    let (task, source) = (&context.task, &context.source_id);
    let message = format!(
        "cannot resume the load of task {task} from source {source}: table {name} was created during the \
         load, foreign keys connect it to a partially copied table, and the source does not log cascading \
         changes"
    );
    Failure::new(Code::LoadNotRestartable, message)
}

/// Returns a table together with the tables that it references, or an empty list if it has no foreign key.
fn foreign_key_group(model: &TableModel, name: &TableName) -> Vec<TableName> {
    let parent = |k: &dm_schema::ForeignKey| {
        TableName::new(k.parent_schema.as_ref().unwrap_or(&name.schema), &k.parent_table)
    };
    let parents: Vec<TableName> = model.foreign_keys.iter().map(parent).collect();
    if parents.is_empty() { parents } else { parents.into_iter().chain([name.clone()]).collect() }
}

/// Returns all tables that foreign keys connect to `names`, directly or indirectly. Tables that are in no
/// group are omitted.
fn connected_tables(mut names: BTreeSet<TableName>, groups: &[Vec<TableName>]) -> BTreeSet<TableName> {
    loop {
        let reached = groups.iter().filter(|f| f.iter().any(|n| names.contains(n)));
        let more: Vec<TableName> = reached.flatten().filter(|n| !names.contains(n)).cloned().collect();
        if more.is_empty() {
            break;
        }
        names.extend(more);
    }
    names.retain(|n| groups.iter().flatten().any(|f| f == n));
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connected_tables_are_found_transitively() {
        let table = |name: &str| TableName::new("d", name);
        let groups = [
            vec![table("parent"), table("child")],
            vec![table("child"), table("grandchild")],
            vec![],
            vec![table("other"), table("its child")],
        ];
        let names = |names: &[&str]| names.iter().map(|n| table(n)).collect::<BTreeSet<_>>();
        let of_one = connected_tables(names(&["grandchild", "single"]), &groups);
        assert_eq!(of_one, names(&["parent", "child", "grandchild"]));
        assert!(connected_tables(names(&["single"]), &groups).is_empty());
    }
}
