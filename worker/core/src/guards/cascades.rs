//! Foreign key cascades that the source does not log and the target does not perform.
//!
//! InnoDB changes child rows without a binlog event. The target repeats the cascade only if it has the same foreign
//! key, has the parent row, and receives the parent's change.
use std::collections::{BTreeMap, HashMap, HashSet};

use dm_proto::{
    config::{ExpressionFilterConfig, SubtaskConfig, TaskMode},
    error::Scope,
};
use dm_schema::{FilterDecision, TableName};
use dm_worker_db::{
    catalog::{
        self,
        foreign_keys::{
            ForeignKeyRules, ReferentialAction, list_foreign_key_rules, list_visible_foreign_key_rules,
        },
    },
    connection::BatchQuery,
    failure::{Failure, from_mysql},
};
use mysql_async::Conn;

use crate::rules::Rules;

const PARENT_EXCLUDED: &str = "the parent table is excluded";

/// The change of a parent row that starts a cascade.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum ParentChange {
    Update,
    Delete,
}

impl ParentChange {
    pub fn keyword(self) -> &'static str {
        match self {
            Self::Update => "UPDATE",
            Self::Delete => "DELETE",
        }
    }

    /// Returns whether a binlog event filter skips this kind of change on `table`.
    fn is_filtered(self, rules: &Rules, table: &TableName) -> bool {
        let [_, update, delete] = rules.dml_verdicts(table);
        let verdict = if self == Self::Update { update } else { delete };
        matches!(verdict, FilterDecision::Skip(_))
    }
}

/// One cascade that does not reach the target.
#[derive(Debug, Clone)]
pub struct LostCascade {
    pub child: TableName,
    pub parent: TableName,
    pub change: ParentChange,
    reason: &'static str,
    /// Whether a row condition is the cause. The cascade is then also lost if another cascade changes the parent row.
    is_due_to_condition: bool,
}

impl LostCascade {
    pub(super) fn new(key: &ForeignKeyRules, change: ParentChange, reason: &'static str) -> Self {
        Self::between(&key.child, &key.parent, change, reason)
    }

    pub(crate) fn between(
        child: &TableName,
        parent: &TableName,
        change: ParentChange,
        reason: &'static str,
    ) -> Self {
        Self { child: child.clone(), parent: parent.clone(), change, reason, is_due_to_condition: false }
    }

    pub(super) fn due_to_condition(self) -> Self {
        Self { is_due_to_condition: true, ..self }
    }

    /// Returns a lost ON UPDATE and a lost ON DELETE cascade for a foreign key whose parent table is
    /// excluded. Both are assumed because only the target still has the key, so its actions on the source are
    /// unknown.
    pub fn for_excluded_parent(child: &TableName, parent: &TableName) -> [Self; 2] {
        [ParentChange::Update, ParentChange::Delete]
            .map(|change| Self::between(child, parent, change, PARENT_EXCLUDED))
    }

    pub fn describe(&self) -> String {
        let Self { child, parent, change, reason, .. } = self;
        format!("{child} references {parent} ON {} ({reason})", change.keyword())
    }
}

/// Describes each lost cascade for a message. The result is sorted and has no duplicates.
pub fn describe_lost_cascades(lost: &[LostCascade]) -> Vec<String> {
    let mut descriptions: Vec<String> = lost.iter().map(LostCascade::describe).collect();
    descriptions.sort();
    descriptions.dedup();
    descriptions
}

/// Returns the source's foreign keys that change child rows.
pub async fn read_cascading_keys(source: &mut Conn) -> Result<Vec<ForeignKeyRules>, Failure> {
    let keys = list_foreign_key_rules(source).await;
    let mut keys =
        keys.map_err(|e| from_mysql(&e, Scope::Upstream, "cannot read the foreign keys of the source"))?;
    keys.retain(ForeignKeyRules::cascades);
    Ok(keys)
}

/// Returns the referential actions of `key` that change child rows, each with the parent change that starts
/// it.
pub(super) fn cascading_actions(
    key: &ForeignKeyRules,
) -> impl Iterator<Item = (ParentChange, ReferentialAction)> {
    [(ParentChange::Update, key.on_update), (ParentChange::Delete, key.on_delete)]
        .into_iter()
        .filter(|(_, action)| *action != ReferentialAction::Restrict)
}

/// Returns the cascading actions of `key` whose effect belongs on the target: none if the child table is not
/// migrated. An action is omitted if the task filters the same kind of change on the child table.
fn wanted_actions<'a>(
    key: &'a ForeignKeyRules,
    rules: &'a Rules,
) -> impl Iterator<Item = (ParentChange, ReferentialAction)> + 'a {
    cascading_actions(key)
        .filter(|(change, _)| rules.migrates(&key.child) && !change.is_filtered(rules, &key.child))
}

/// Returns the cascades whose parent rows or parent changes the task's filters keep from the target.
pub fn lost_to_filters(keys: &[ForeignKeyRules], subtask: &SubtaskConfig, rules: &Rules) -> Vec<LostCascade> {
    let mut lost = Vec::new();
    for key in keys {
        for (change, _) in wanted_actions(key, rules) {
            if let Some(reason) = filter_reason(key, change, subtask, rules) {
                lost.push(LostCascade::new(key, change, reason));
            }
        }
    }
    lost
}

/// Explains how the task's filters keep the parent rows of `key`, or this change of them, from the target.
/// Returns `None` if they do not.
fn filter_reason(
    key: &ForeignKeyRules,
    change: ParentChange,
    subtask: &SubtaskConfig,
    rules: &Rules,
) -> Option<&'static str> {
    let ForeignKeyRules { child, parent, .. } = key;
    if !rules.migrates(parent) {
        return Some(PARENT_EXCLUDED);
    }

    let skips_inserts = |table| {
        let [insert, ..] = rules.dml_verdicts(table);
        matches!(insert, FilterDecision::Skip(_))
    };
    if change.is_filtered(rules, parent) || (skips_inserts(parent) && !skips_inserts(child)) {
        return Some("a binlog event filter skips changes of the parent table");
    }

    let names: Vec<&str> = rules.expressions.filter_names(parent).collect();
    let mut expressions = subtask.expressions.iter().filter(|filter| names.contains(&filter.name.as_str()));
    let skips_change = |filter: &ExpressionFilterConfig| match change {
        ParentChange::Update => filter.update_old.is_some() || filter.update_new.is_some(),
        ParentChange::Delete => filter.delete.is_some(),
    };
    if expressions.any(|filter| filter.insert.is_some() || skips_change(filter)) {
        return Some("an expression filter skips rows of the parent table");
    }

    let loads = subtask.task_mode == TaskMode::All;
    if loads && (!rules.selects_for_load(parent) || rules.where_condition().is_some()) {
        return Some("the load does not copy all rows of the parent table");
    }
    None
}

/// The tables and foreign keys of the target, by lower-case name.
pub struct TargetKeys {
    tables: HashSet<TableName>,
    keys: HashMap<TableName, Vec<ForeignKeyRules>>,
    /// Some TiDB versions list the child's database as the parent's.
    parent_schemas_are_reliable: bool,
}

impl TargetKeys {
    /// Lists the tables and the foreign keys of the target. `parent_schemas_are_reliable` is false for a server
    /// that may report the wrong database for a parent table; parents are then compared by table name only.
    pub async fn read(
        target: &mut impl BatchQuery,
        parent_schemas_are_reliable: bool,
    ) -> Result<Self, Failure> {
        let failed = |e| from_mysql(&e, Scope::Downstream, "cannot read the foreign keys of the target");
        let tables = catalog::list_all_tables(target).await.map_err(failed)?;

        let mut keys: HashMap<TableName, Vec<ForeignKeyRules>> = HashMap::new();
        for key in list_visible_foreign_key_rules(target).await.map_err(failed)? {
            keys.entry(key.child.folded()).or_default().push(key);
        }
        let tables = tables.iter().map(TableName::folded).collect();
        Ok(Self { tables, keys, parent_schemas_are_reliable })
    }

    /// Discards the keys. This models a target that accepts foreign keys but does not enforce them.
    pub fn forget_keys(&mut self) {
        self.keys.clear();
    }

    /// Returns the cascades between migrated tables that the target's tables lack. A child table that does not exist
    /// yet will be created with its keys.
    pub fn missing_cascades(&self, source_keys: &[ForeignKeyRules], rules: &Rules) -> Vec<LostCascade> {
        // Two tables may be joined by several keys, so the keys are counted.
        let mut needed: BTreeMap<_, usize> = BTreeMap::new();
        for key in source_keys {
            for (change, action) in wanted_actions(key, rules) {
                *needed.entry((&key.child, &key.parent, change, action)).or_default() += 1;
            }
        }

        let mut lost = Vec::new();
        for ((child, parent, change, action), count) in needed {
            let on_target = |name| rules.target_of(name).ok().flatten().as_ref().map(TableName::folded);
            let (Some(target_child), Some(target_parent)) = (on_target(child), on_target(parent)) else {
                continue;
            };

            let present = self.keys.get(&target_child).into_iter().flatten().filter(|key| {
                let listed = key.parent.folded();
                listed.table == target_parent.table
                    && (listed.schema == target_parent.schema || !self.parent_schemas_are_reliable)
                    && cascading_actions(key)
                        .any(|own| own == (change, action) || action == ReferentialAction::Unknown)
            });

            if self.tables.contains(&target_child) && present.count() < count {
                let reason = "the target has no foreign key with this action";
                lost.push(LostCascade::between(child, parent, change, reason));
            }
        }
        lost
    }
}

/// The changes that may start a lost cascade, directly or through other cascades.
#[derive(Default)]
pub struct RiskyChanges(HashMap<(TableName, ParentChange), String>);

impl RiskyChanges {
    /// Collects the parent changes of the `lost` cascades, and the changes that cause them through cascades
    /// that the target does not repeat completely.
    pub fn new(lost: &[LostCascade], source_keys: &[ForeignKeyRules], rules: &Rules) -> Self {
        let mut risky = HashMap::new();
        let mut visited = HashSet::new();
        let mut open =
            Vec::from_iter(lost.iter().map(|cascade| (cascade.parent.clone(), cascade.change, cascade)));
        while let Some((table, change, cascade)) = open.pop() {
            if !visited.insert((table.folded(), change, cascade.is_due_to_condition)) {
                continue;
            }
            risky.insert((table.folded(), change), cascade.describe());

            // The target performs cascades into a migrated table itself, and filters do not apply to them. A row condition
            // does apply, because the target lacks the rows that do not match.
            if rules.migrates(&table) && !cascade.is_due_to_condition {
                continue;
            }
            for key in source_keys.iter().filter(|key| key.child == table) {
                for (cause, action) in cascading_actions(key) {
                    let deletes = cause == ParentChange::Delete && action != ReferentialAction::SetNull;
                    if deletes == (change == ParentChange::Delete) || action == ReferentialAction::Unknown {
                        open.push((key.parent.clone(), cause, cascade));
                    }
                }
            }
        }
        Self(risky)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Describes the foreign key cascade that this change of a source table may start and the target would
    /// miss. Returns `None` if the change is safe.
    pub fn cascade_of(&self, table: &TableName, change: ParentChange) -> Option<&String> {
        self.0.get(&(table.folded(), change))
    }
}
