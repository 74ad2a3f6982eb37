//! Tracks the source's table definitions at the stream's binlog position, without querying a server.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_schema::{TableModel, TableName, ddl::DdlStatement, normalise_charset};
use dm_worker_db::failure::Failure;

use super::{
    listed::ListedTables,
    removed::{RemovedTables, removed_names},
};
use crate::{
    checkpoint::{
        ExcludedXa, PendingDdl, StoredMerge, StoredOnlineDdl, StoredTable, StoredTables, lookalike_names,
    },
    rules::Rules,
};

/// The number of dropped databases that are remembered. Such an entry keeps a restart from adopting the character set of
/// a later database with the same name, but every checkpoint of a DDL statement stores all entries again.
const MAX_DROPPED_DATABASES: usize = 16;

/// The definitions of the source's tables at the stream's position, and the rules that route their rows.
pub struct SchemaTracker {
    pub rules: Rules,
    /// Rules of the task's other sources, which may write to the same tables of the target.
    pub others: Vec<Rules>,
    /// Whether the DDL of shards that merge into one target table is coordinated.
    pub merges_shards: bool,
    cluster: String,
    tables: BTreeMap<TableName, Arc<StoredTable>>,
    online: Vec<StoredOnlineDdl>,
    /// The migrated tables that exist on the source. Tables with a definition may be missing.
    existing: BTreeSet<TableName>,
    /// The tables that the source has dropped or renamed during this attempt.
    pub(super) removed: RemovedTables,
    /// The tables whose target other sources may also write to, including those without a definition.
    pub listed: ListedTables,
    /// Default character sets of the source's databases. That of a dropped database is empty.
    charsets: BTreeMap<String, String>,
    excluded_xa: ExcludedXa,
    /// Whether the next checkpoint has to store the definitions.
    changed: bool,
}

impl SchemaTracker {
    pub fn new(rules: Rules, others: Vec<Rules>, merges_shards: bool, stored: StoredTables) -> Self {
        Self {
            rules,
            others,
            merges_shards,
            cluster: stored.cluster.clone(),
            online: stored.online.clone(),
            charsets: stored.charsets.clone(),
            excluded_xa: stored.excluded_xa.clone(),
            tables: stored.by_name(),
            existing: BTreeSet::new(),
            removed: RemovedTables::default(),
            listed: ListedTables::default(),
            changed: false,
        }
    }

    /// Returns the tracked definition of a source table.
    pub fn get(&self, name: &TableName) -> Option<&StoredTable> {
        self.tables.get(name).map(Arc::as_ref)
    }

    /// Returns the tables that have a tracked definition.
    pub fn names(&self) -> impl Iterator<Item = &TableName> {
        self.tables.keys()
    }

    /// Returns the online schema changes in progress, and the lookalikes.
    pub fn online_ddls(&self) -> &[StoredOnlineDdl] {
        &self.online
    }

    /// Returns the default character set of a source database, if it is known.
    pub fn charset(&self, schema: &str) -> Option<&str> {
        self.charsets.get(schema).map(String::as_str).filter(|charset| !charset.is_empty())
    }

    /// Records the source's current default character set for each migrated database that has none tracked
    /// yet.
    pub fn add_charsets(&mut self, current: impl IntoIterator<Item = (String, String)>) {
        for (schema, charset) in current {
            if self.rules.allow.allows_schema(&schema) && !self.charsets.contains_key(&schema) {
                self.charsets.insert(schema, normalise_charset(&charset));
                self.changed = true;
            }
        }
    }

    /// Returns the tables of a prepared XA transaction that changes no migrated table.
    pub fn excluded_xa(&self, xid: &str) -> Option<&BTreeSet<(String, String)>> {
        self.excluded_xa.get(xid)
    }

    pub fn add_excluded_xa(&mut self, xid: String, tables: BTreeSet<(String, String)>) {
        self.excluded_xa.insert(xid, tables);
        self.changed = true;
    }

    pub fn remove_excluded_xa(&mut self, xid: &str) {
        self.changed |= self.excluded_xa.remove(xid).is_some();
    }

    /// Stores a definition that matches the row events, keeping the table's shard state.
    pub fn confirm(&mut self, mut table: StoredTable) {
        if let Some(previous) = self.get(&table.name()) {
            table.merge = StoredMerge { unchecked: false, ..previous.merge.clone() };
        }
        self.insert(table);
    }

    /// Stores a definition that no row event has confirmed.
    pub fn insert(&mut self, table: StoredTable) {
        self.tables.insert(table.name(), Arc::new(table));
        self.changed = true;
    }

    /// Applies the effects of a DDL event to the tracked definitions.
    pub fn apply(&mut self, ddl: PendingDdl) {
        for (schema, table) in &ddl.gone {
            let name = TableName::new(schema, table);
            self.tables.remove(&name);
            self.listed.remove_matching(|listed| *listed == name);
        }
        for table in ddl.after {
            self.tables.insert(table.name(), Arc::new(table));
        }

        if let Some(online) = ddl.online {
            self.online = online;
        }
        self.publish_lookalikes();

        let drops_database = ddl.charsets.values().any(String::is_empty);
        if drops_database
            && self.charsets.values().filter(|charset| charset.is_empty()).count() >= MAX_DROPPED_DATABASES
        {
            self.charsets.retain(|_, charset| !charset.is_empty());
        }
        self.charsets.extend(ddl.charsets);
        self.changed = true;
    }

    /// Makes the subtask's rules treat exactly the recorded lookalikes as ordinary tables.
    pub fn publish_lookalikes(&self) {
        self.rules.lookalikes.set(lookalike_names(&self.online));
    }

    /// Makes the next checkpoint store the definitions, because the stored state differs.
    pub fn mark_changed(&mut self) {
        self.changed = true;
    }

    /// Returns whether the definitions have changed since the last call.
    pub fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.changed)
    }

    /// Returns the tracked state, together with `pending`, in the checkpoint's format.
    pub fn to_stored(&self, pending: Option<PendingDdl>) -> StoredTables {
        StoredTables {
            tables: self.tables.values().cloned().collect(),
            online: self.online.clone(),
            pending,
            cluster: self.cluster.clone(),
            charsets: self.charsets.clone(),
            excluded_xa: self.excluded_xa.clone(),
        }
    }

    /// Records that these tables exist on the source, to tell later which target tables belong to the task.
    /// Their definitions are read only when rows arrive.
    pub fn add_existing(&mut self, names: impl Iterator<Item = TableName>) {
        let rules = &self.rules;
        self.existing.extend(names.filter(|name| matches!(rules.target_of(name), Ok(Some(_)))));
    }

    /// Records the tables and databases that a statement drops or renames on the source. A table remains among
    /// [`Self::known_names`] while its target table exists.
    pub fn record_removals(&mut self, parts: &[DdlStatement]) {
        for name in removed_names(parts) {
            if name.is_schema() {
                self.forget_database(&name.schema);
            } else if self.existing.remove(name)
                && let Ok(Some(target)) = self.rules.target_of(name)
            {
                self.removed.add(name.clone(), target);
            }
        }
    }

    fn forget_database(&mut self, schema: &str) {
        self.removed.forget_source_database(schema);
        self.existing.retain(|name| name.schema != schema);
        self.listed.remove_matching(|name| name.schema == schema);
    }

    /// Returns whether other sources may write to the target of source table `name`.
    pub fn may_be_shared(&self, name: &TableName) -> bool {
        !self.others.is_empty()
            && matches!(self.rules.target_of(name), Ok(Some(target)) if self.others_write_to(&target))
    }

    /// Returns the tables that are known to exist, or to have existed, in a source database. Names may
    /// repeat.
    pub fn tables_of(&self, schema: &str) -> impl Iterator<Item = &TableName> {
        self.known_names().filter(move |name| name.schema == schema)
    }

    /// Like [`Self::tables_of`], for all source databases.
    pub fn known_names(&self) -> impl Iterator<Item = &TableName> {
        self.names().chain(&self.existing).chain(self.removed.names())
    }

    /// Returns whether shard DDL is coordinated and several tables, of any source, may merge into `target`.
    pub fn is_merged(&self, target: &TableName) -> bool {
        self.merges_shards && (self.rules.routes_to(target) || self.others_write_to(target))
    }

    /// Returns whether the rules of the task's other sources allow them to write to a target table or
    /// database.
    pub fn others_write_to(&self, target: &TableName) -> bool {
        self.others.iter().any(|rules| rules.may_write_to(target))
    }

    /// Returns `target` without the columns that the `extract-*` rules fill for source table `name`.
    pub fn without_extracted(&self, name: &TableName, target: TableModel) -> Result<TableModel, Failure> {
        let extracted = self.rules.extracted_columns(name)?;
        match extracted.as_slice() {
            [] => Ok(target),
            columns => Ok(target.without_columns(columns.iter().map(|e| e.column.as_str()))),
        }
    }
}
