//! Lists the objects of the source that a task selects, and derives their names on the target.
use std::collections::{BTreeMap, BTreeSet};

use dm_proto::config::{ObjectGroup, SubtaskConfig};
use dm_schema::TableName;
use dm_worker_core::{checkpoint::read_lookalikes, rules::Rules};
use dm_worker_db::{catalog, failure::Failure, server::ServerInfo};
use mysql_async::Conn;

use super::{
    account::Account,
    definers::map_definer,
    definition::ObjectKey,
    kind::ObjectKind,
    read::{ListedObject, list_objects},
    routes::{RoutedName, Routes, names_object},
    server::{SOURCE_ERROR, SOURCE_TIMEOUT},
};

/// The objects of the source that the task's filters select.
pub(crate) struct SourceObjects {
    pub facts: ServerInfo,
    pub routes: Routes,
    pub listed: Vec<ListedObject>,
    /// The objects that `exclude-objects` names, which are not among `listed`.
    pub excluded: Vec<ObjectKey>,
    /// Has an entry for each of `listed` and `excluded`.
    pub names: BTreeMap<ObjectKey, RoutedName>,
}

impl SourceObjects {
    pub(crate) async fn list(
        source: &mut Conn,
        subtask: &SubtaskConfig,
        groups: &BTreeSet<ObjectGroup>,
    ) -> Result<Self, Failure> {
        let facts = SOURCE_TIMEOUT.query(SOURCE_ERROR, ServerInfo::read(source)).await?;
        let schemas = SOURCE_TIMEOUT.query(SOURCE_ERROR, catalog::list_databases(source)).await?;
        let mut tables = SOURCE_TIMEOUT.query(SOURCE_ERROR, catalog::list_all_tables(source)).await?;
        tables.retain(|table| table.schema != subtask.meta_schema);

        let rules = Rules::new(subtask)?;
        read_lookalikes(&rules, subtask, &tables).await?;
        let routes = Routes::new(rules, schemas, tables)?;

        let schemas = routes.source_schemas();
        let mut listed = SOURCE_TIMEOUT.query(SOURCE_ERROR, list_objects(source, groups, &schemas)).await?;
        let mut names = BTreeMap::new();
        for object in &listed {
            if let Some(name) = routes.target_of(object)? {
                names.insert(object.key.clone(), name);
            }
        }
        listed.retain(|object| names.contains_key(&object.key));

        let mut objects = Self { facts, routes, listed: Vec::new(), excluded: Vec::new(), names };
        for object in listed {
            let is_named =
                |name: &&TableName| subtask.exclude_objects.iter().any(|entry| names_object(entry, name));
            if objects.both_names(&object.key).iter().any(is_named) {
                objects.excluded.push(object.key);
            } else {
                objects.listed.push(object);
            }
        }
        Ok(objects)
    }

    /// Returns an object's names on the source and on the target. `exclude-objects` may use either name, so that a
    /// reverse task can have the same list.
    pub(crate) fn both_names<'a>(&'a self, key: &'a ObjectKey) -> [&'a TableName; 2] {
        [&key.name, &self.names[key].name]
    }

    /// Returns the definers of the selected objects of all groups.
    pub(crate) async fn definers(
        source: &mut Conn,
        subtask: &SubtaskConfig,
    ) -> Result<BTreeSet<Account>, Failure> {
        let objects = Box::pin(Self::list(source, subtask, &ObjectGroup::ALL.into())).await?;
        let definers =
            objects.listed.into_iter().map(|object| map_definer(&subtask.definers, &object.definer));
        Ok(definers.filter(|definer| !definer.user.is_empty()).collect())
    }

    /// Returns the name under which the target stores a listed object.
    pub(crate) fn target_key(&self, key: &ObjectKey, target: &ServerInfo) -> ObjectKey {
        let TableName { schema, table } = &self.names[key].name;
        let table = if key.kind == ObjectKind::View { target.stored_name(table) } else { table.clone() };
        ObjectKey { kind: key.kind, name: TableName::new(target.stored_name(schema), table) }
    }

    pub(crate) fn target_schemas(&self, target: &ServerInfo) -> BTreeSet<String> {
        let schemas = self.routes.target_schemas().into_iter();
        schemas
            .chain(self.names.values().map(|routed| &routed.name.schema))
            .map(|s| target.stored_name(s))
            .collect()
    }
}
