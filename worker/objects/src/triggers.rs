//! Triggers, which exist on a server only while the application writes there.
use std::collections::{BTreeMap, BTreeSet};

use dm_dial::Query as _;
use dm_proto::config::{ObjectGroup, SubtaskConfig};
use dm_schema::TableName;
use dm_worker_db::problem::Problem;
use mysql_async::{Conn, Error, Result};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    definition::{Definition, StoredName},
    problem::Rejection,
    read::{list_objects, show_definitions},
};

/// A trigger with its exact definition.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Trigger {
    #[serde(with = "StoredName")]
    pub table: TableName,
    pub name: String,
    definition: Definition,
}

impl Trigger {
    /// Returns `None` for the definition of another kind of object.
    pub(super) fn new(definition: Definition) -> Option<Self> {
        let TableName { schema, table: name } = definition.key.name.clone();
        Some(Self { table: TableName::new(schema, &definition.firing.as_ref()?.table), name, definition })
    }

    /// Takes the definer of an earlier version of the trigger.
    pub fn restore_definer(&mut self, earlier: &Self) {
        self.definition.definer.clone_from(&earlier.definition.definer);
    }

    /// Creates the trigger in two round trips, after the table's existing triggers. The session keeps its
    /// variables, but the table's database becomes its default database.
    pub async fn create(&self, conn: &mut Conn) -> Result<()> {
        self.definition.create(conn).await
    }
}

/// Reads the visible triggers of some databases, in an order of creation that keeps their firing order.
pub async fn read_triggers(conn: &mut Conn, schemas: &BTreeSet<String>) -> Result<Vec<Trigger>> {
    let listed = list_objects(conn, &[ObjectGroup::Triggers].into(), schemas).await?;
    let mut triggers = Vec::new();
    for (object, shown) in show_definitions(conn, listed).await? {
        let unreadable = |reason| Error::Other(format!("cannot read {}: {reason}", object.key).into());
        triggers.extend(Trigger::new(shown.map_err(unreadable)?));
    }
    Ok(triggers)
}

/// Creates each trigger on an empty copy of its table in the meta schema. Removes the rejected triggers, and
/// returns their problems. The caller must hold the task's lock on the target.
pub(super) async fn try_triggers(
    target: &mut Conn,
    subtask: &SubtaskConfig,
    triggers: &mut Vec<Trigger>,
) -> Result<Vec<Problem>> {
    let name = format!("trigger_trial_{:016x}", xxh3_64(subtask.task.as_bytes()));
    let scratch = TableName::new(&subtask.meta_schema, &name);
    // The guards would take DROP TRIGGER for a sign of a trigger that they have missed.
    let drop_scratch = format!("DROP TABLE IF EXISTS {scratch}");
    let mut by_table: BTreeMap<&TableName, Vec<&Definition>> = BTreeMap::new();
    for trigger in &*triggers {
        by_table.entry(&trigger.table).or_default().push(&trigger.definition);
    }
    let mut problems = BTreeMap::new();
    for (table, definitions) in by_table {
        target.query_drop(&drop_scratch).await?;
        target.query_drop(format!("CREATE TABLE {scratch} LIKE {table}")).await?;
        for (index, definition) in definitions.into_iter().enumerate() {
            let mut trial = definition.clone();
            trial.key.name = TableName::new(&scratch.schema, format!("{name}_{index}"));
            if let Some(firing) = &mut trial.firing {
                firing.table.clone_from(&name);
            }
            let rejection = Rejection::of(trial.create(target).await)?;
            problems.extend(rejection.map(|error| (definition.key.clone(), error.problem(&definition.key))));
        }
    }
    if !triggers.is_empty() {
        target.query_drop(&drop_scratch).await?;
    }
    triggers.retain(|trigger| !problems.contains_key(&trigger.definition.key));
    Ok(problems.into_values().collect())
}
