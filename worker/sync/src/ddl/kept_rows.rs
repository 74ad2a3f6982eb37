//! Finds the target tables that keep rows which DDL has removed on the source, because of an event filter or a
//! shard merge. A repair must not delete these rows: the target has the only copy.
use dm_schema::{
    TableName,
    alter_table::PartitionOperation,
    ddl::{DdlKind, DdlStatement},
};
use dm_target::DdlStep;
use dm_worker_core::{tables::SchemaTracker, verification::TableEvent};
use dm_worker_db::failure::Failure;

/// A part of a DDL event that should remove rows from a target table.
pub(super) struct RowRemoval {
    /// The ordinal of the part, or `None` for a statement on a database.
    ordinal: Option<usize>,
    target: TableName,
    statement: String,
}

impl RowRemoval {
    /// Returns the event that records the kept rows, unless one of `steps` removes them.
    pub(super) fn unless_executed(self, steps: &[DdlStep]) -> Option<TableEvent> {
        let is_executed = steps.iter().any(|step| match self.ordinal {
            Some(ordinal) => step.ordinal as usize == ordinal,
            None => step.objects.iter().any(|object| object.schema == self.target.schema),
        });
        if is_executed {
            return None;
        }
        Some(TableEvent::RowsKept(self.target, format!("the task did not replicate {}", self.statement)))
    }
}

/// Returns the removals of an event. Call it before planning, while the catalog knows a dropped database's tables.
pub(super) fn row_removals(
    catalog: &SchemaTracker,
    parts: &[DdlStatement],
) -> Result<Vec<RowRemoval>, Failure> {
    let mut removals = Vec::new();
    if catalog.online_ddls().iter().any(|change| change.is_drop_swap(parts)) {
        // The source still has the rows, in the shadow table.
        return Ok(removals);
    }

    for (ordinal, part) in parts.iter().enumerate() {
        let Some(subject) = part.subject() else { continue };
        let Some(action) = removing_action(part) else { continue };
        let sources: Vec<&TableName> = if subject.is_schema() {
            catalog.tables_of(&subject.schema).collect()
        } else if part.kind == DdlKind::AlterTable && part.new_name.is_none() {
            // EXCHANGE PARTITION removes rows from both of its tables.
            part.tables.iter().collect()
        } else {
            vec![subject]
        };

        let new_target = part.new_name.as_ref().map(|new| catalog.rules.target_of(&new.name)).transpose()?;
        for source in sources {
            let Some(target) = catalog.rules.target_of(source)? else { continue };
            // The rows stay with their target in the swap of an online schema change, and in a rename within a merge.
            if new_target.as_ref().is_some_and(|new| new.as_ref().is_none_or(|new| *new == target)) {
                continue;
            }
            let ordinal = if subject.is_schema() { None } else { Some(ordinal) };
            removals.push(RowRemoval { ordinal, target, statement: format!("{action} of {subject}") });
        }
    }
    Ok(removals)
}

/// Describes a statement that removes rows from its subject, and returns `None` for any other.
pub(super) fn removing_action(part: &DdlStatement) -> Option<&'static str> {
    match part.kind {
        _ if part.new_name.is_some() => Some("a RENAME"),
        DdlKind::TruncateTable => Some("a TRUNCATE"),
        DdlKind::DropTable | DdlKind::DropDatabase => Some("a DROP"),
        DdlKind::AlterTable if removes_partition(part) => Some("the removal of a partition"),
        DdlKind::CreateTable | DdlKind::CreateTableLike | DdlKind::CreateDatabase
            if part.is_create_or_replace() =>
        {
            Some("a CREATE OR REPLACE")
        }
        _ => None,
    }
}

/// Returns whether an ALTER TABLE takes the rows of a partition out of its table.
fn removes_partition(part: &DdlStatement) -> bool {
    use PartitionOperation::{ConvertToTable, Drop, Exchange, Truncate};
    matches!(part.partition_operation(), Some(Drop | Truncate | Exchange | ConvertToTable))
}
