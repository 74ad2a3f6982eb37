//! What is known of the source's tables at this position of the binlog, without asking a server.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_schema::{TableModel, TableName, normalise_charset};

use super::listed::Listed;
use crate::{
    checkpoint::stored::{PendingDdl, StoredChange, StoredMerge, StoredTable, StoredTables},
    failure::Failure,
    rules::Rules,
};

/// Definitions of the source's tables, and where their rows go.
pub struct Catalog {
    pub rules: Rules,
    /// Rules of the task's other sources, which may write to the same tables of the target.
    pub others: Vec<Rules>,
    /// Tables that become one at the target follow each other's DDL.
    pub merges_shards: bool,
    cluster: String,
    tables: BTreeMap<TableName, Arc<StoredTable>>,
    online: Vec<StoredChange>,
    /// Migrated tables that the source has or has had while this attempt ran. Those with a definition need not be here.
    existing: BTreeSet<TableName>,
    /// Those without one, where other sources may write to the same table of the target.
    pub listed: Listed,
    /// Default character sets of the source's databases.
    charsets: BTreeMap<String, String>,
    /// Something is to be stored.
    changed: bool,
}

impl Catalog {
    pub fn new(rules: Rules, others: Vec<Rules>, merges_shards: bool, stored: StoredTables) -> Self {
        Self {
            rules,
            others,
            merges_shards,
            cluster: stored.cluster.clone(),
            online: stored.online.clone(),
            charsets: stored.charsets.clone(),
            tables: stored.by_name(),
            existing: BTreeSet::new(),
            listed: Listed::default(),
            changed: false,
        }
    }

    /// A table's definition.
    pub fn get(&self, name: &TableName) -> Option<&StoredTable> {
        self.tables.get(name).map(Arc::as_ref)
    }

    /// Tables whose definitions are known.
    pub fn names(&self) -> impl Iterator<Item = &TableName> {
        self.tables.keys()
    }

    /// Online schema changes that are under way.
    pub fn online(&self) -> &[StoredChange] {
        &self.online
    }

    /// The default character set of a database; `None` where it is not known.
    pub fn charset(&self, schema: &str) -> Option<&str> {
        self.charsets.get(schema).map(String::as_str).filter(|charset| !charset.is_empty())
    }

    /// Default character sets as the source has them now, for databases of which no statement has come.
    pub fn add_charsets(&mut self, now: impl IntoIterator<Item = (String, String)>) {
        for (schema, charset) in now {
            if self.rules.allow.allows_schema(&schema) && !self.charsets.contains_key(&schema) {
                self.charsets.insert(schema, normalise_charset(&charset));
                self.changed = true;
            }
        }
    }

    /// Keeps a definition that fits the rows.
    pub fn confirm(&mut self, mut table: StoredTable) {
        if let Some(former) = self.get(&table.name()) {
            table.merge = StoredMerge { unchecked: false, ..former.merge.clone() };
        }
        self.insert(table);
    }

    /// Keeps a definition that no rows have confirmed.
    pub fn insert(&mut self, table: StoredTable) {
        self.tables.insert(table.name(), Arc::new(table));
        self.changed = true;
    }

    /// Follows a DDL.
    pub fn apply(&mut self, ddl: PendingDdl) {
        for (schema, table) in &ddl.gone {
            let name = TableName::new(schema, table);
            self.tables.remove(&name);
            self.listed.remove(|listed| *listed == name);
        }
        for table in ddl.after {
            self.tables.insert(table.name(), Arc::new(table));
        }
        self.online = ddl.online.unwrap_or(std::mem::take(&mut self.online));
        self.charsets.extend(ddl.charsets);
        self.changed = true;
    }

    /// What is stored is another state.
    pub fn store_again(&mut self) {
        self.changed = true;
    }

    /// Whether something has changed since this was last asked.
    pub fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.changed)
    }

    /// All of it, as it is stored in the checkpoint.
    pub fn to_stored(&self, pending: Option<PendingDdl>) -> StoredTables {
        StoredTables {
            tables: self.tables.values().cloned().collect(),
            online: self.online.clone(),
            pending,
            cluster: self.cluster.clone(),
            charsets: self.charsets.clone(),
        }
    }

    /// Notes that the source has these tables, to know later which of the target's are the task's. Their definitions are looked up
    /// only when rows come.
    pub fn add_existing(&mut self, names: impl Iterator<Item = TableName>) {
        let rules = &self.rules;
        self.existing.extend(names.filter(|name| matches!(rules.target_of(name), Ok(Some(_)))));
    }

    /// The source has dropped a database.
    pub fn remove_existing(&mut self, schema: &str) {
        self.existing.retain(|name| name.schema != schema);
        self.listed.remove(|name| name.schema == schema);
    }

    /// Whether others may write to the same table of the target.
    pub fn may_be_shared(&self, name: &TableName) -> bool {
        !self.others.is_empty()
            && matches!(self.rules.target_of(name), Ok(Some(target)) if self.others_write_to(&target))
    }

    /// Tables that the source has or has had in a database, as far as that is known.
    pub fn tables_of(&self, schema: &str) -> impl Iterator<Item = &TableName> {
        self.names().chain(&self.existing).filter(move |name| name.schema == schema)
    }

    /// Whether other tables, of this source or of others, may become the same one at the target, and follow each other's DDL.
    pub fn is_merged(&self, target: &TableName) -> bool {
        self.merges_shards && (self.rules.routes_to(target) || self.others_write_to(target))
    }

    /// Whether other sources of the task may write to a table or database of the target, as far as their rules tell.
    pub fn others_write_to(&self, target: &TableName) -> bool {
        self.others.iter().any(|rules| rules.may_feed(target))
    }

    /// A table of the target without the columns that a route fills.
    pub fn without_extracted(&self, name: &TableName, target: TableModel) -> Result<TableModel, Failure> {
        let extracted = self.rules.extracted(name)?;
        match extracted.as_slice() {
            [] => Ok(target),
            columns => Ok(target.without_columns(columns.iter().map(|e| e.column.as_str()))),
        }
    }
}
