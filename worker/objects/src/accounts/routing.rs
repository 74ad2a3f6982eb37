//! Applies a task's filters and routes to privileges.
use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};

use dm_schema::{TableName, is_system_schema};
use dm_worker_core::rules::Rules;
use dm_worker_db::{failure::Failure, privileges::NameMatching};

use super::{
    Account,
    catalog::AccountCatalog,
    right::{Level, Right, database_privileges, escape_pattern, is_table_privilege},
};
use crate::routes::names_object;

/// Where the migrated objects are on the target.
pub(super) struct GrantRouter {
    rules: Rules,
    target_names: NameMatching,
    /// The target name of each migrated database.
    databases: BTreeMap<String, String>,
    /// The target name of each migrated table and view.
    tables: BTreeMap<TableName, TableName>,
    /// The tables that are routed away from the rest of their database: their target names by source database.
    separated: BTreeMap<String, Vec<TableName>>,
    /// The entries of `exclude-objects`. A GRANT on such an object would fail for ever.
    excluded: Vec<String>,
}

impl GrantRouter {
    /// Routes the source's `databases` and `tables`.
    pub(super) fn new(
        rules: Rules,
        target_names: NameMatching,
        databases: Vec<String>,
        tables: Vec<TableName>,
        excluded: Vec<String>,
    ) -> Result<Self, Failure> {
        let mut router = Self {
            rules,
            target_names,
            databases: BTreeMap::new(),
            tables: BTreeMap::new(),
            separated: BTreeMap::new(),
            excluded,
        };

        for database in databases {
            if let Some(target) = router.route_database(&database)? {
                router.databases.insert(database, target);
            }
        }
        for table in tables {
            let Some(target) = router.route_table(&table)? else { continue };
            if router.databases.get(&table.schema) != Some(&target.schema) {
                router.separated.entry(table.schema.clone()).or_default().push(target.clone());
            }
            router.tables.insert(table, target);
        }
        Ok(router)
    }

    /// Returns the target name of each migrated database.
    pub(super) fn databases(&self) -> &BTreeMap<String, String> {
        &self.databases
    }

    /// Returns the source names of the migrated tables and databases.
    pub(super) fn source_objects(&self) -> Vec<TableName> {
        self.databases.keys().map(TableName::schema_only).chain(self.tables.keys().cloned()).collect()
    }

    /// Returns whether `right`, one of a target account's `rights`, is in effect on a migrated database.
    pub(super) fn affects_migrated_database(&self, right: &Right, rights: &BTreeSet<Right>) -> bool {
        let names = self.target_names;
        self.databases.values().any(|migrated| match right {
            Right::Privilege { level, name } => {
                level.overlaps(&TableName::schema_only(migrated), names)
                    && (!matches!(level, Level::Database(_))
                        || database_privileges(rights, migrated, names).contains(name))
            }
            Right::PartialRevoke { database, .. } => names.equal(database, migrated),
            _ => false,
        })
    }

    /// Returns false for a right of the target on a table or an object that the task does not migrate.
    pub(super) fn may_be_copied(&self, right: &Right) -> bool {
        match right {
            Right::Privilege { level: Level::Table(name) | Level::Column(name, _), .. } => {
                self.tables.values().any(|table| table == name)
            }
            Right::Privilege { level, .. } => !self.is_excluded(&level.object()),
            _ => true,
        }
    }

    fn is_excluded(&self, name: &TableName) -> bool {
        self.excluded.iter().any(|entry| names_object(entry, name))
    }

    fn fold(&self, name: &str) -> String {
        if self.target_names.folds_names { name.to_lowercase() } else { name.to_owned() }
    }

    /// Returns the database that receives the tables without a route of their own.
    fn route_database(&self, name: &str) -> Result<Option<String>, Failure> {
        let source = TableName::schema_only(name);
        let mut targets = self.rules.target_databases(&source)?;
        if targets.len() > 1 {
            targets
                .retain(|target| self.rules.router.route_name(&source).is_ok_and(|routed| routed == *target));
        }
        Ok(targets.first().map(|target| self.fold(&target.schema)))
    }

    fn route_table(&self, table: &TableName) -> Result<Option<TableName>, Failure> {
        let target = self.rules.target_of(table)?;
        Ok(target.map(|target| TableName::new(self.fold(&target.schema), self.fold(&target.table))))
    }

    /// Returns the target's equivalent of a grantee's direct privileges, without roles and PROXY.
    pub(super) fn route_rights(
        &self,
        source: &AccountCatalog,
        grantee: &Account,
    ) -> Result<BTreeSet<Right>, Failure> {
        let rights = source.rights(grantee);
        let narrowed = self.narrowed_privileges(rights);

        let mut routed = BTreeSet::new();
        // Many rights share a level, which is routed only once.
        let mut levels = BTreeMap::new();
        for right in rights {
            match right {
                Right::Privilege { level: Level::Global, name } if narrowed.contains(name) => {}
                Right::Privilege { level, name } => {
                    let level = match levels.entry(level) {
                        Entry::Occupied(known) => known.into_mut(),
                        Entry::Vacant(entry) => {
                            entry.insert(self.route_level(level, rights, source.names)?)
                        }
                    };
                    if let Some(level) = level {
                        routed.insert(Right::privilege(level.clone(), name));
                    }
                }
                Right::PartialRevoke { database, name } if !narrowed.contains(name) => {
                    let main = self.route_database(database)?.unwrap_or_else(|| self.fold(database));
                    let others =
                        self.separated.get(database).into_iter().flatten().map(|table| table.schema.clone());
                    routed.extend(
                        others
                            .chain([main])
                            .map(|database| Right::PartialRevoke { database, name: name.clone() }),
                    );
                }
                Right::Dynamic { .. } => {
                    routed.insert(right.clone());
                }
                _ => {}
            }
        }

        for database in self.databases.keys().chain(self.separated.keys()) {
            let mut privileges = database_privileges(rights, database, source.names);
            privileges
                .extend(narrowed.iter().filter(|name| !source.is_revoked(grantee, name, database)).cloned());
            self.complete_database(database, &privileges, &mut routed);
        }
        Ok(routed)
    }

    /// Returns the global privileges that are granted for each database instead, because they are partially revoked
    /// and the target cannot express that.
    pub(super) fn narrowed_privileges(&self, rights: &BTreeSet<Right>) -> BTreeSet<String> {
        let names = rights.iter().filter_map(|right| match right {
            Right::PartialRevoke { name, .. } if !self.target_names.literal_names => Some(name.clone()),
            _ => None,
        });
        names.collect()
    }

    /// Adds grants by exact name where the patterns in `routed` do not give `privileges` on a source database.
    fn complete_database(&self, database: &str, privileges: &BTreeSet<String>, routed: &mut BTreeSet<Right>) {
        if let Some(target) = self.databases.get(database)
            && database_privileges(routed, target, self.target_names) != *privileges
        {
            let exact = if self.target_names.literal_names { target.clone() } else { escape_pattern(target) };
            routed
                .extend(privileges.iter().map(|name| Right::privilege(Level::Database(exact.clone()), name)));
        }
        for table in self.separated.get(database).into_iter().flatten() {
            let names = privileges.iter().filter(|name| is_table_privilege(name));
            routed.extend(names.map(|name| Right::privilege(Level::Table(table.clone()), name)));
        }
    }

    fn route_level(
        &self,
        level: &Level,
        rights: &BTreeSet<Right>,
        names: NameMatching,
    ) -> Result<Option<Level>, Failure> {
        let object = level.object();
        if is_system_schema(&object.schema) {
            return Ok(Some(level.clone()));
        }

        // Privileges outlive a dropped table. Only CREATE makes them useful, and allows granting them again, so without
        // CREATE they are not copied.
        let is_stale = || {
            let is_same = |table: &TableName| level.overlaps(table, names);
            let exists =
                self.tables.contains_key(&object) || (names.folds_names && self.tables.keys().any(is_same));
            !exists && !rights.contains(&Right::privilege(level.clone(), "CREATE"))
        };

        let routed = match level {
            Level::Global => Some(Level::Global),
            Level::Database(pattern) => {
                let matches_unrenamed = self.databases.iter().any(|(source, target)| {
                    self.fold(source) == *target && names.specificity(pattern, source).is_some()
                });
                // The pattern can also be meant for databases that do not exist yet, so it is also kept if the task
                // would migrate a database of that name without renaming it.
                let applies = matches_unrenamed
                    || self.route_database(&object.schema)? == Some(self.fold(&object.schema));
                let keeps_meaning = names.literal_names == self.target_names.literal_names
                    || escape_pattern(pattern) == *pattern;
                (applies && keeps_meaning).then(|| Level::Database(self.fold(pattern)))
            }
            Level::Table(_) | Level::Column(..) if is_stale() => None,
            Level::Table(table) => self.route_table(table)?.map(Level::Table),
            Level::Column(table, column) => {
                self.route_table(table)?.map(|table| Level::Column(table, column.clone()))
            }
            Level::Routine(routine, kind) => self
                .route_database(&routine.schema)?
                .map(|database| Level::Routine(TableName::new(database, &routine.table), kind.clone())),
        };

        Ok(routed.filter(|routed| !self.is_excluded(&object) && !self.is_excluded(&routed.object())))
    }
}
