//! The other users of a task's target tables, according to the meta schema and the task's configuration.
use std::collections::{BTreeMap, BTreeSet};

use dm_schema::TableName;

use crate::permit::{Obstacle, TableFacts};

/// The evidence that target tables hold the rows of source tables which the task does not replicate, by the
/// [folded](TableName::folded) names of the target tables.
pub type OtherOrigins = BTreeMap<TableName, Obstacle>;

/// The writers of target tables apart from the task's current sources. All names are [folded](TableName::folded).
#[derive(Debug, Default)]
pub struct TargetHistory {
    pub has_removed_sources: bool,
    /// The tables that those sources are known to have written, or `None` if that is unknown.
    pub tables_of_removed_sources: Option<BTreeSet<TableName>>,
    /// Whether a load has copied the tables. Otherwise they were restored from a backup, or filled in another way.
    pub has_load: bool,
    /// The quoted tables that had rows or other writers when they were loaded.
    pub shared_targets: BTreeSet<String>,
    /// The names of other tasks, by the tables in which their rows may remain.
    pub other_tasks: BTreeMap<TableName, String>,
    /// Whether a cutover has started the task, so that its target is the side to which the application may return.
    pub is_idle_side: bool,
    /// Whether the task allows triggers on the target.
    pub allows_triggers: bool,
}

impl TargetHistory {
    /// Returns whether a source that has left the task may have written to `table`.
    pub fn has_rows_of_removed_source(&self, table: &TableName) -> bool {
        let known = self.tables_of_removed_sources.as_ref();
        self.has_removed_sources && known.is_none_or(|tables| tables.contains(&table.folded()))
    }

    /// Adds the obstacles that apply to the table of `facts`.
    pub fn add_to(&self, facts: &mut TableFacts) {
        let name = facts.table().folded();
        facts.extend(self.other_tasks.get(&name).cloned().map(Obstacle::OtherTask));
        facts.add_if(self.has_removed_sources, Obstacle::RemovedSource);
        facts.add_if(self.shared_targets.contains(&name.quoted()), Obstacle::RowsBeforeLoad);
        facts.add_if(self.is_idle_side, Obstacle::IdleSide);
        facts.add_if(self.allows_triggers, Obstacle::Triggers);
    }
}
