//! Table definitions as they are kept in the target's checkpoint row.
use std::{collections::BTreeMap, fmt::Display, sync::Arc};

use dm_binlog::{BinlogPosition, Flavor, Gtid, GtidSet};
use dm_proto::error::Code;
use dm_schema::{SqlMode, TableDefaults, TableModel, TableName};
use serde::{Deserialize, Serialize};

use crate::{checkpoint::packed::unpack, failure::Failure};

/// A DDL of the source in canonical form (read without ANSI_QUOTES and NO_BACKSLASH_ESCAPES).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredDdl {
    pub sql: String,
    pub mode: u64,
}

/// One table: the text that created it and what altered it since.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredTable {
    pub schema: String,
    pub table: String,
    pub create: String,
    pub mode: u64,
    #[serde(default)]
    pub altered: Vec<StoredDdl>,
    /// Executed GTIDs of the source when the text was read there; DDLs among them are already in it.
    #[serde(default)]
    pub known_gtids: String,
    /// The same for a source without GTIDs.
    #[serde(default)]
    pub known_file: String,
    #[serde(default)]
    pub known_pos: u64,
    /// Default character set of its database when a statement of the binlog made it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub charset: String,
    /// What merging it with other tables has left to be remembered.
    #[serde(default, skip_serializing_if = "StoredMerge::is_empty")]
    pub merge: StoredMerge,
}

/// Of a table that is one of several behind one of the target; names in lower case.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredMerge {
    /// Columns whose values at the target may differ in rows that have not changed since.
    #[serde(default)]
    pub loose: Vec<String>,
    /// Columns that it has dropped and the target still has.
    #[serde(default)]
    pub left: Vec<String>,
    /// When that was, and when its DDL brought columns to the target: numbers of the masters, see `ShardTurn`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub left_when: BTreeMap<String, u64>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub made: BTreeMap<String, u64>,
    /// Its last DDL, with the target's names, and how many it had.
    #[serde(default)]
    pub ddl: String,
    #[serde(default)]
    pub ddls: u32,
    /// Columns that another shard has renamed at the target, until its own statement comes, with their names there.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub renamed: BTreeMap<String, String>,
    /// The definition was read at the source before any rows came: their columns may have had other names.
    #[serde(default)]
    pub unchecked: bool,
}

impl StoredMerge {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// What a tool has done so far to a table that is to take another one's place.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredChange {
    pub schema: String,
    /// The shadow table.
    pub table: String,
    /// The table that is changed, in the same schema.
    pub real: String,
    /// What altered the shadow since it was made, in order.
    pub statements: Vec<StoredStatement>,
}

/// A statement to be executed later.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredStatement {
    /// Canonical, with the names of the source.
    pub sql: String,
    /// As of a [`StoredDdl`].
    pub mode: u64,
    /// Statements that set the target's session up for it.
    pub session: Vec<String>,
}

impl StoredChange {
    pub fn shadow(&self) -> TableName {
        TableName::new(&self.schema, &self.table)
    }

    pub fn real(&self) -> TableName {
        TableName::new(&self.schema, &self.real)
    }
}

/// A DDL that was about to be executed when this was written: it counts if its transaction is in the executed set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingDdl {
    pub transaction: String,
    /// What each statement of the event leaves behind, after it.
    pub after: Vec<StoredTable>,
    /// Tables that are gone after it.
    pub gone: Vec<(String, String)>,
    /// All online schema changes after it; `None` when they are the same as before.
    #[serde(default)]
    pub online: Option<Vec<StoredChange>>,
    /// Where its transaction begins, for the commands that skip or replace it.
    #[serde(default)]
    pub file: String,
    #[serde(default)]
    pub pos: u64,
    /// Where the statement's own event begins; commands may name either.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub statement_pos: Option<u64>,
    /// Of databases that have another default character set after it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub charsets: BTreeMap<String, String>,
    /// Tables and databases (with an empty table) of the target that it removes, and that other sources may write to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removes: Vec<(String, String)>,
}

/// All of them; its field names are part of the checkpoint's format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredTables {
    #[serde(with = "shared")]
    pub tables: Vec<Arc<StoredTable>>,
    /// Online schema changes that are under way.
    #[serde(default)]
    pub online: Vec<StoredChange>,
    #[serde(default)]
    pub pending: Option<PendingDdl>,
    /// Whose masters gave the numbers in [`StoredMerge`].
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cluster: String,
    /// Default character sets of the source's databases.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub charsets: BTreeMap<String, String>,
}

impl StoredTables {
    pub fn decode(bytes: &[u8]) -> Result<Self, Failure> {
        if bytes.is_empty() {
            return Ok(Self::default());
        }
        let broken = |why: &dyn Display| {
            Failure::new(Code::CheckpointBroken, "the table definitions in the checkpoint can't be read")
                .cause(why)
        };
        let text = unpack(bytes).map_err(|e| broken(&e))?;
        serde_json::from_slice(&text).map_err(|e| broken(&e))
    }

    /// To be packed when it is written.
    pub fn encode(&self) -> Vec<u8> {
        // Strings and numbers under string keys: there is nothing that JSON could refuse.
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// Without the numbers of another cluster: masters count from the beginning, and an old one would be taken for a late one.
    pub fn in_cluster(mut self, cluster: &str) -> Self {
        if self.cluster != cluster {
            let numbered = |t: &Arc<StoredTable>| !(t.merge.left_when.is_empty() && t.merge.made.is_empty());
            for table in self.tables.iter_mut().filter(|t| numbered(t)) {
                let merge = &mut Arc::make_mut(table).merge;
                merge.left_when.clear();
                merge.made.clear();
            }
            cluster.clone_into(&mut self.cluster);
        }
        self
    }

    /// A table as `SHOW CREATE TABLE` gave it at the start of the stream.
    pub fn add_created(&mut self, name: &TableName, create: String) {
        self.tables.push(Arc::new(StoredTable::of(name, create)));
    }

    pub fn by_name(self) -> BTreeMap<TableName, Arc<StoredTable>> {
        self.tables.into_iter().map(|t| (t.name(), t)).collect()
    }
}

/// A list of shared tables is stored as one of tables.
mod shared {
    use std::sync::Arc;

    use serde::{Deserialize, Deserializer, Serializer};

    use super::StoredTable;

    pub fn serialize<S: Serializer>(tables: &[Arc<StoredTable>], to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(tables.iter().map(Arc::as_ref))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Arc<StoredTable>>, D::Error> {
        Ok(Vec::<StoredTable>::deserialize(from)?.into_iter().map(Arc::new).collect())
    }
}

impl StoredTable {
    /// Whether the definition was read at the source after a transaction was in its binlog, which ends there.
    pub fn has(&self, gtid: Option<&Gtid>, end: &BinlogPosition) -> bool {
        let Some(gtid) = gtid else {
            let known = BinlogPosition { file: self.known_file.clone(), pos: self.known_pos };
            return !known.file.is_empty() && known >= *end;
        };
        let flavor = match gtid {
            Gtid::MySql { .. } => Flavor::MySql,
            Gtid::MariaDb { .. } => Flavor::MariaDb,
        };
        !self.known_gtids.is_empty()
            && GtidSet::parse(flavor, &self.known_gtids).is_ok_and(|set| set.contains(gtid))
    }

    /// A table as this text creates it, wherever that was read.
    pub fn of(name: &TableName, create: String) -> Self {
        Self { schema: name.schema.clone(), table: name.table.clone(), create, ..Self::default() }
    }

    pub fn name(&self) -> TableName {
        TableName::new(&self.schema, &self.table)
    }

    /// A column has another name at the target from now on; it stays the same where the table has none of the former name.
    pub fn rename_at_target(&mut self, from: &str, to: &str) -> Result<(), Failure> {
        let written = self.written()?;
        if written.column(from).is_none() || written.column(to).is_some() {
            return Ok(());
        }
        let renamed = &mut self.merge.renamed;
        match renamed.values_mut().find(|there| there.eq_ignore_ascii_case(from)) {
            Some(there) => to.clone_into(there),
            None => _ = renamed.insert(from.to_lowercase(), to.to_owned()),
        }
        Ok(())
    }

    /// The model as its rows are written: with the names that its columns have at the target.
    pub fn written(&self) -> Result<TableModel, Failure> {
        let model = self.model()?;
        Ok(if self.merge.renamed.is_empty() { model } else { model.with_names(&self.merge.renamed) })
    }

    /// The model that text and changes give, under the table's present name.
    pub fn model(&self) -> Result<TableModel, Failure> {
        let name = self.name();
        let broken = |e: &dyn std::fmt::Display| {
            Failure::new(Code::CheckpointBroken, format!("the definition of {name} can't be understood"))
                .cause(e)
        };
        let mode = SqlMode::from_bits(self.mode);
        let charset = Some(self.charset.clone()).filter(|c| !c.is_empty());
        let defaults = TableDefaults { charset, collation: None };
        let mut model =
            TableModel::parse_create(&self.create, mode, &name.schema, &defaults).map_err(|e| broken(&e))?;
        for change in &self.altered {
            model.apply_alter(&change.sql, SqlMode::from_bits(change.mode)).map_err(|e| broken(&e))?;
        }
        if !self.altered.is_empty() {
            model.inherit(&defaults);
        }
        Ok(model.renamed(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_survives_storing_with_its_changes() {
        let name = TableName::new("a", "t");
        let mut stored = StoredTables::default();
        stored.add_created(&name, "CREATE TABLE `t` (`id` int NOT NULL, PRIMARY KEY (`id`))".to_owned());
        Arc::make_mut(&mut stored.tables[0])
            .altered
            .push(StoredDdl { sql: "ALTER TABLE `a`.`t` ADD COLUMN `v` int".to_owned(), mode: 0 });
        let back = StoredTables::decode(&stored.encode()).unwrap();
        assert_eq!(back, stored);
        let model = back.tables[0].model().unwrap();
        assert_eq!(model.columns.len(), 2);
        assert_eq!(model.name, name);
    }

    /// A DROP COLUMN that comes after a column was made must not be taken for one from before.
    #[test]
    fn numbers_of_another_cluster_are_forgotten() {
        let mut table = StoredTable::of(&TableName::new("a", "t"), "CREATE TABLE `t` (`id` int)".to_owned());
        table.merge.left = vec!["b".to_owned()];
        table.merge.left_when = BTreeMap::from([("b".to_owned(), 700)]);
        table.merge.made = BTreeMap::from([("c".to_owned(), 900)]);
        let stored = StoredTables { tables: vec![Arc::new(table)], ..StoredTables::default() };
        let ours = StoredTables { cluster: "one".to_owned(), ..stored.clone() };
        let back = StoredTables::decode(&ours.encode()).unwrap();
        assert_eq!(back.clone().in_cluster("one"), ours);
        // One that an older build has stored does not say whose they are.
        for other in [back.in_cluster("two"), stored.in_cluster("two")] {
            let merge = &other.tables[0].merge;
            assert!(merge.left_when.is_empty() && merge.made.is_empty(), "{merge:?}");
            assert_eq!((merge.left.as_slice(), other.cluster.as_str()), (["b".to_owned()].as_slice(), "two"));
        }
    }
}
