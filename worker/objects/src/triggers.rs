//! Triggers, which exist on a server only while the application writes there.
use std::collections::BTreeSet;

use dm_proto::config::ObjectGroup;
use dm_schema::TableName;
use mysql_async::{Conn, Error, Result};
use serde::{Deserialize, Serialize};

use super::{
    definition::{Definition, StoredName},
    lost_clauses::find_lost_clauses,
    read::{list_objects, show_definitions},
};

/// A trigger with its exact definition.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Trigger {
    #[serde(with = "StoredName")]
    pub table: TableName,
    pub name: String,
    pub definition: Definition,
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

    /// Creates the trigger after the table's existing triggers.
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

/// Reads back triggers that were just created. Returns those that the server has stored with other clauses, each with the
/// description of the difference.
pub async fn verify_triggers(conn: &mut Conn, created: &[Trigger]) -> Result<Vec<(TableName, String)>> {
    let definitions = Vec::from_iter(created.iter().map(|trigger| &trigger.definition));
    let rejections = find_lost_clauses(conn, &definitions).await?;

    let mut changed = Vec::new();
    for (definition, rejection) in definitions.into_iter().zip(rejections) {
        if let Some(rejection) = rejection {
            changed.push((definition.key.name.clone(), rejection.message));
        }
    }
    Ok(changed)
}
