//! The format in which the checkpoint stores table definitions.
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    sync::Arc,
};

use dm_binlog::{BinlogPosition, Gtid, GtidSet};
use dm_proto::error::Code;
use dm_schema::{
    SqlMode, TableDefaults, TableModel, TableName,
    ddl::{DdlKind, DdlStatement},
};
use dm_worker_db::{failure::Failure, server::ServerInfo};
use serde::{Deserialize, Serialize};

use crate::checkpoint::compression::decompress_if_needed;

/// The text that a lookalike's record has in place of a list of statements. Earlier releases would skip a lookalike's
/// rows. They fail to read this text instead, and quote it in their error.
const LOOKALIKE_GUARD: &str = "written by a later version: run that one";

/// A DDL of the source in canonical form (read without ANSI_QUOTES and NO_BACKSLASH_ESCAPES).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredDdl {
    pub sql: String,
    pub mode: u64,
}

/// A table definition: its CREATE TABLE statement and the statements that have altered it since.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredTable {
    pub schema: String,
    pub table: String,
    pub create: String,
    pub mode: u64,
    #[serde(default)]
    pub altered: Vec<StoredDdl>,
    /// The source's executed GTIDs when the definition was read from it. The definition already includes
    /// their DDL.
    #[serde(default)]
    pub known_gtids: String,
    /// With `known_pos`, the equivalent of `known_gtids` for a source without GTIDs.
    #[serde(default)]
    pub known_file: String,
    #[serde(default)]
    pub known_pos: u64,
    /// The identity of the MariaDB server that `known_file` belongs to. Earlier releases did not store it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub known_server: String,
    /// Whether the stream reads the binlog of `known_server`.
    #[serde(skip)]
    pub is_from_current_server: bool,
    /// The default character set of the database when a binlog statement created the table.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub charset: String,
    #[serde(default, skip_serializing_if = "StoredMerge::is_empty")]
    pub merge: StoredMerge,
    /// Set from `binlog-schema update` until a row event confirms the definition. It holds the CREATE TABLE of the
    /// previous definition, or is empty if there was none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced: Option<String>,
}

/// The state of a shard that is merged with other shards into one target table. Column names are in lower
/// case.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredMerge {
    /// The columns whose target values may differ from the source's in rows that have not changed since.
    #[serde(default)]
    pub loose: Vec<String>,
    /// The columns that this shard has dropped and the target still has.
    #[serde(default)]
    pub left: Vec<String>,
    /// When each column of `left` was dropped, as a sequence number from the masters (see `ShardTurn`).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub left_when: BTreeMap<String, u64>,
    /// When this shard's DDL added each column to the target, in the same numbering.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub made: BTreeMap<String, u64>,
    /// How often the shard has dropped each column. Earlier releases discard the counts, which can only cause a wait.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub drops: BTreeMap<String, u32>,
    /// The shard's last DDL statement, with target names.
    #[serde(default)]
    pub ddl: String,
    /// The number of DDL statements that the shard has had.
    #[serde(default)]
    pub ddls: u32,
    /// The target names of the columns that another shard has already renamed and this shard has not.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub renamed: BTreeMap<String, String>,
    /// Whether the definition was read from the source before any rows arrived, whose columns may have had
    /// other names.
    #[serde(default)]
    pub unchecked: bool,
}

impl StoredMerge {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// An online schema change in progress: what the tool has done to the shadow table so far. An entry without
/// `real` records a lookalike instead.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "OnlineRecord", into = "OnlineRecord")]
pub struct StoredOnlineDdl {
    pub schema: String,
    /// The shadow table.
    pub table: String,
    /// The table that is changed, in the same schema.
    pub real: String,
    /// The statements that have altered the shadow table since its creation, in order.
    pub statements: Vec<StoredStatement>,
    pub shadow: ShadowState,
}

/// The stored form of [`StoredOnlineDdl`].
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum OnlineRecord {
    Change {
        schema: String,
        table: String,
        real: String,
        statements: Vec<StoredStatement>,
        #[serde(default, skip_serializing_if = "ShadowState::is_empty")]
        shadow: ShadowState,
    },
    Lookalike {
        schema: String,
        table: String,
        statements: String,
    },
}

impl From<StoredOnlineDdl> for OnlineRecord {
    fn from(StoredOnlineDdl { schema, table, real, statements, shadow }: StoredOnlineDdl) -> Self {
        if real.is_empty() {
            Self::Lookalike { schema, table, statements: LOOKALIKE_GUARD.to_owned() }
        } else {
            Self::Change { schema, table, real, statements, shadow }
        }
    }
}

impl From<OnlineRecord> for StoredOnlineDdl {
    fn from(record: OnlineRecord) -> Self {
        match record {
            OnlineRecord::Change { schema, table, real, statements, shadow } => {
                Self { schema, table, real, statements, shadow }
            }
            OnlineRecord::Lookalike { schema, table, .. } => Self::lookalike(TableName { schema, table }),
        }
    }
}

/// How a shadow table was created, and how far its swap has come. Earlier releases did not store it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ShadowState {
    /// The definition before the first recorded statement, if it is known.
    pub initial: Option<Box<StoredTable>>,
    /// Whether CREATE TABLE ... LIKE has created the table.
    pub is_created_like: bool,
    /// Whether the source has removed the original table in the first of a swap's two statements.
    pub awaits_rename: bool,
}

impl ShadowState {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A statement to be executed later.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredStatement {
    /// The statement in canonical form, with source names.
    pub sql: String,
    /// The SQL mode, as in [`StoredDdl`].
    pub mode: u64,
    /// The statements that prepare the target session.
    pub session: Vec<String>,
}

impl StoredOnlineDdl {
    pub fn lookalike(TableName { schema, table }: TableName) -> Self {
        Self { schema, table, ..Self::default() }
    }

    pub fn is_lookalike(&self) -> bool {
        self.real.is_empty()
    }

    pub fn shadow_table(&self) -> TableName {
        TableName::new(&self.schema, &self.table)
    }

    pub fn real_table(&self) -> TableName {
        TableName::new(&self.schema, &self.real)
    }

    /// Returns whether an event may be the DROP TABLE with which pt-online-schema-change's `drop_swap` begins.
    pub fn is_drop_swap(&self, parts: &[DdlStatement]) -> bool {
        let [part] = parts else { return false };
        part.kind == DdlKind::DropTable
            && part.subject() == Some(&self.real_table())
            && !self.statements.is_empty()
    }

    /// Returns whether a statement shows that the shadow table will not replace the removed original table, because it
    /// removes the shadow table or gives the name to another table.
    pub fn is_abandoned_by(&self, part: &DdlStatement) -> bool {
        if !self.shadow.awaits_rename {
            return false;
        }

        let creates = matches!(part.kind, DdlKind::CreateTable | DdlKind::CreateTableLike);
        let is_on_shadow = part.subject() == Some(&self.shadow_table());
        match &part.new_name {
            Some(new) => is_on_shadow != (new.name == self.real_table()),
            None if is_on_shadow => part.kind == DdlKind::DropTable || (creates && !part.if_not_exists),
            None => creates && part.subject() == Some(&self.real_table()),
        }
    }
}

/// The effects of a DDL event that was about to be executed when the checkpoint was written. They are valid
/// only if its transaction is in the executed set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingDdl {
    pub transaction: String,
    /// The definitions that the event's statements produce.
    pub after: Vec<StoredTable>,
    /// The tables that no longer exist after the event.
    pub gone: Vec<(String, String)>,
    /// All online schema changes in progress after the event, or `None` if they are unchanged.
    #[serde(default)]
    pub online: Option<Vec<StoredOnlineDdl>>,
    /// With `pos`, the start of the transaction, for `binlog skip` and `binlog replace`.
    #[serde(default)]
    pub file: String,
    #[serde(default)]
    pub pos: u64,
    /// The start of the statement's own event. A binlog operator may name either position.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub statement_pos: Option<u64>,
    /// The new default character sets of the databases that the event changes.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub charsets: BTreeMap<String, String>,
    /// The target tables and databases (with an empty table name) that the event removes and that other
    /// sources may write to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removes: Vec<(String, String)>,
}

/// All tracked definitions of a source. The field names are part of the checkpoint format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredTables {
    #[serde(with = "shared")]
    pub tables: Vec<Arc<StoredTable>>,
    /// The online schema changes in progress.
    #[serde(default)]
    pub online: Vec<StoredOnlineDdl>,
    #[serde(default)]
    pub pending: Option<PendingDdl>,
    /// The cluster whose masters assigned the sequence numbers in [`StoredMerge`].
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cluster: String,
    /// Default character sets of the source's databases.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub charsets: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub excluded_xa: ExcludedXa,
}

/// The prepared XA transactions that are in the executed set because they change no migrated table. Each XID has the
/// databases and names of the tables that its transaction does change. Release 0.4.0 drops them.
pub(crate) type ExcludedXa = BTreeMap<String, BTreeSet<(String, String)>>;

impl StoredTables {
    /// Parses the stored definitions, which may be compressed. Empty input yields no tables.
    pub fn decode(bytes: &[u8]) -> Result<Self, Failure> {
        if bytes.is_empty() {
            return Ok(Self::default());
        }

        let broken = |cause: &dyn Display| {
            Failure::new(Code::CheckpointBroken, "cannot read the table definitions in the checkpoint")
                .cause(cause)
        };
        let text = decompress_if_needed(bytes).map_err(|e| broken(&e))?;
        serde_json::from_slice(&text).map_err(|e| broken(&e))
    }

    /// Serialises the definitions as JSON. The caller compresses the result if necessary.
    pub fn encode(&self) -> Vec<u8> {
        // Serialisation cannot fail, because all keys are strings.
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// Assigns the definitions to `cluster`. If they came from another cluster, clears the sequence numbers
    /// that order the shards' column changes: each cluster counts from the start, so an old number would look
    /// recent.
    pub fn for_cluster(mut self, cluster: &str) -> Self {
        if self.cluster != cluster {
            for table in &mut self.tables {
                let has_numbers = !table.merge.left_when.is_empty() || !table.merge.made.is_empty();
                if has_numbers {
                    let merge = &mut Arc::make_mut(table).merge;
                    merge.left_when.clear();
                    merge.made.clear();
                }
            }
            cluster.clone_into(&mut self.cluster);
        }
        self
    }

    /// Adds a table from its `SHOW CREATE TABLE` output at the start of the stream.
    pub fn add_table(&mut self, name: &TableName, create: String) {
        self.tables.push(Arc::new(StoredTable::from_create(name, create)));
    }

    pub fn by_name(self) -> BTreeMap<TableName, Arc<StoredTable>> {
        self.tables.into_iter().map(|t| (t.name(), t)).collect()
    }
}

/// Serialises `Vec<Arc<StoredTable>>` as a plain list of tables.
mod shared {
    use std::sync::Arc;

    use serde::{Deserialize, Deserializer, Serializer};

    use super::StoredTable;

    pub(super) fn serialize<S: Serializer>(tables: &[Arc<StoredTable>], to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(tables.iter().map(Arc::as_ref))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Arc<StoredTable>>, D::Error> {
        Ok(Vec::<StoredTable>::deserialize(from)?.into_iter().map(Arc::new).collect())
    }
}

impl StoredTable {
    /// Returns whether this definition was read from the source after the transaction that has `gtid` and
    /// ends at `end`.
    pub fn includes_transaction(&self, gtid: Option<&Gtid>, end: &BinlogPosition) -> bool {
        // MariaDB's GTIDs may be out of order, so they decide only where positions cannot be compared.
        if let Some(gtid) = gtid
            && !self.is_from_current_server
        {
            return !self.known_gtids.is_empty()
                && GtidSet::parse(gtid.flavor(), &self.known_gtids).is_ok_and(|set| set.contains(gtid));
        }

        let known = BinlogPosition { file: self.known_file.clone(), pos: self.known_pos };
        !known.file.is_empty() && known.has_reached(end)
    }

    /// Compares `known_server` with the current `server`. A stream that has switched to positions has passed the
    /// locations of previous servers and could not compare them with its own, so such a location is cleared.
    pub fn set_current_server(&mut self, server: &ServerInfo, by_position: bool) {
        self.is_from_current_server = server.has_binlog_of(&self.known_server);
        if by_position && !self.is_from_current_server {
            self.known_gtids.clear();
            self.known_file.clear();
        }
    }

    /// Creates a definition from a CREATE TABLE statement, without a binlog location.
    pub fn from_create(name: &TableName, create: String) -> Self {
        Self { schema: name.schema.clone(), table: name.table.clone(), create, ..Self::default() }
    }

    pub fn name(&self) -> TableName {
        TableName::new(&self.schema, &self.table)
    }

    /// Returns the definition that `binlog-schema update` has replaced, if it is still stored.
    pub fn replaced_model(&self) -> Result<Option<TableModel>, Failure> {
        let create = self.replaced.clone().filter(|create| !create.is_empty());
        create.map(|create| Self::from_create(&self.name(), create).model()).transpose()
    }

    /// Records that column `from` is called `to` on the target. Does nothing if the table lacks `from` or
    /// already has `to`.
    pub fn rename_target_column(&mut self, from: &str, to: &str) -> Result<(), Failure> {
        let written = self.model_with_target_names()?;
        if written.column(from).is_none() || written.column(to).is_some() {
            return Ok(());
        }

        if let Some(unreliable) = self.merge.loose.iter_mut().find(|name| **name == from.to_lowercase()) {
            *unreliable = to.to_lowercase();
        }

        let renamed = &mut self.merge.renamed;
        match renamed.values_mut().find(|target_name| target_name.eq_ignore_ascii_case(from)) {
            Some(target_name) => to.clone_into(target_name),
            None => {
                renamed.insert(from.to_lowercase(), to.to_owned());
            }
        }
        renamed.retain(|own, target_name| *own != target_name.to_lowercase());
        Ok(())
    }

    /// Returns the table's model with the column names of the target, as used for writing rows.
    pub fn model_with_target_names(&self) -> Result<TableModel, Failure> {
        let model = self.model()?;
        Ok(if self.merge.renamed.is_empty() {
            model
        } else {
            model.with_renamed_columns(&self.merge.renamed)
        })
    }

    /// Parses the CREATE TABLE statement, applies the later ALTERs, and returns the model under the table's
    /// current name.
    pub fn model(&self) -> Result<TableModel, Failure> {
        let name = self.name();
        let broken = |e: &dyn std::fmt::Display| {
            Failure::new(
                Code::CheckpointBroken,
                format!("cannot parse the tracked definition of table {name}"),
            )
            .cause(e)
        };

        let mode = SqlMode::from_bits(self.mode);
        let charset = if self.charset.is_empty() { None } else { Some(self.charset.clone()) };
        let defaults = TableDefaults { charset, collation: None };
        let mut model =
            TableModel::parse_create(&self.create, mode, &name.schema, &defaults).map_err(|e| broken(&e))?;
        for change in &self.altered {
            model.apply_alter(&change.sql, SqlMode::from_bits(change.mode)).map_err(|e| broken(&e))?;
        }

        // If the first default is unknown, the columns that have it must not get a later default of the table.
        if !self.altered.is_empty() && defaults.charset.is_some() {
            model.inherit_defaults(&defaults);
        }
        Ok(model.renamed(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_default_character_set_applies_only_to_new_columns() {
        let mut stored =
            StoredTable::from_create(&TableName::new("a", "t"), "CREATE TABLE t (s TEXT)".to_owned());
        stored
            .altered
            .push(StoredDdl { sql: "ALTER TABLE a.t CHARSET latin2, ADD n TEXT".to_owned(), mode: 0 });
        let charsets = stored.model().unwrap().columns.into_iter().map(|column| column.charset);
        assert_eq!(Vec::from_iter(charsets), [None, Some("latin2".to_owned())]);
    }

    #[test]
    fn altered_table_round_trips() {
        let name = TableName::new("a", "t");
        let mut stored = StoredTables::default();
        stored.add_table(&name, "CREATE TABLE `t` (`id` int NOT NULL, PRIMARY KEY (`id`))".to_owned());
        Arc::make_mut(&mut stored.tables[0])
            .altered
            .push(StoredDdl { sql: "ALTER TABLE `a`.`t` ADD COLUMN `v` int".to_owned(), mode: 0 });
        let back = StoredTables::decode(&stored.encode()).unwrap();
        assert_eq!(back, stored);
        let model = back.tables[0].model().unwrap();
        assert_eq!(model.columns.len(), 2);
        assert_eq!(model.name, name);
    }

    /// A DROP COLUMN that follows the creation of a column must not appear to precede it.
    #[test]
    fn sequence_numbers_of_another_cluster_are_cleared() {
        let mut table =
            StoredTable::from_create(&TableName::new("a", "t"), "CREATE TABLE `t` (`id` int)".to_owned());
        table.merge.left = vec!["b".to_owned()];
        table.merge.left_when = BTreeMap::from([("b".to_owned(), 700)]);
        table.merge.made = BTreeMap::from([("c".to_owned(), 900)]);
        let stored = StoredTables { tables: vec![Arc::new(table)], ..StoredTables::default() };
        let ours = StoredTables { cluster: "one".to_owned(), ..stored.clone() };
        let back = StoredTables::decode(&ours.encode()).unwrap();
        assert_eq!(back.clone().for_cluster("one"), ours);
        // Earlier releases did not store the cluster.
        for other in [back.for_cluster("two"), stored.for_cluster("two")] {
            let merge = &other.tables[0].merge;
            assert!(merge.left_when.is_empty() && merge.made.is_empty(), "{merge:?}");
            assert_eq!((merge.left.as_slice(), other.cluster.as_str()), (["b".to_owned()].as_slice(), "two"));
        }
    }
}
