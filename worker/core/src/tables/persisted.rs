//! Mirrors the table definitions in the meta schema, so that a checkpoint writes only those that have
//! changed.
use std::{
    collections::{BTreeMap, BTreeSet, HashSet, btree_map::Entry},
    fmt::Display,
    sync::Arc,
};

use dm_proto::error::Code;
use dm_schema::TableName;
use dm_target::{CheckpointRow, CheckpointUpdate, Definition, StartPoint};
use dm_worker_db::failure::Failure;
use serde::{Deserialize, Serialize};

use crate::checkpoint::{
    ExcludedXa, PendingDdl, StoredOnlineDdl, StoredTable, StoredTables, compress_if_large,
};

/// The size of a definition row in addition to its names and its text.
const ROW_OVERHEAD_BYTES: usize = 64;
/// Every DDL statement rewrites the row of the global state. With more databases than this, that row therefore has only
/// the character sets that the base record lacks.
const MAX_CHARSETS_IN_ROW: usize = 100;

/// The default character set of each database.
type Charsets = BTreeMap<String, String>;

/// How the meta schema stores one table.
#[derive(Debug, Default, PartialEq)]
struct PersistedTable {
    /// The definition, or `None` if the table was dropped.
    table: Option<Arc<StoredTable>>,
    /// Whether the base record has this or an older definition of the table.
    in_base_record: bool,
    /// Whether the table has its own row, which overrides the base record.
    has_own_row: bool,
}

/// The row for the state that belongs to no table. The field names are part of the checkpoint format.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct GlobalState {
    online: Vec<StoredOnlineDdl>,
    pending: Option<PendingDdl>,
    cluster: String,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    charsets: Charsets,
    /// Whether `charsets` has only the differences from the base record. It is set only in the stored text.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    extends_base_charsets: bool,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    excluded_xa: ExcludedXa,
    /// The number of tables that have their own row, so that a lost row is detected.
    rows: usize,
}

/// The definitions in the meta schema: a base record of all tables, and a row for each table that has changed
/// since.
#[derive(Debug, Default, PartialEq)]
pub struct PersistedDefinitions {
    tables: BTreeMap<TableName, PersistedTable>,
    global: GlobalState,
    base_charsets: Charsets,
    /// Whether an earlier release wrote the definitions, as a single record in another location.
    needs_upgrade: bool,
}

/// The definitions that a checkpoint has to write.
#[derive(Debug, Default)]
pub struct DefinitionChanges {
    tables: Vec<(TableName, Option<Arc<StoredTable>>)>,
    global: GlobalState,
    schemas: Option<Vec<u8>>,
    definitions: Vec<Definition>,
}

fn corrupt_definitions_error(cause: impl Display) -> Failure {
    Failure::new(Code::CheckpointBroken, "cannot read the table definitions in the checkpoint").cause(cause)
}

/// Serialises a stored record. This cannot fail, because all keys are strings.
fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).unwrap_or_default()
}

/// Returns the entries of `next` that `base` lacks. Returns `None` if they are too many for the row of the global state, or
/// if `next` lacks a database of `base`.
fn changed_charsets(base: &Charsets, next: &Charsets) -> Option<Charsets> {
    let mut base = base.iter().peekable();
    let mut changed = Charsets::new();
    for (schema, charset) in next {
        let stored = base.next_if(|(name, _)| *name == schema);
        if stored.is_none_or(|(_, stored)| stored != charset) {
            changed.insert(schema.clone(), charset.clone());
        }
    }
    (base.peek().is_none() && changed.len() <= MAX_CHARSETS_IN_ROW).then_some(changed)
}

impl PersistedDefinitions {
    /// Returns the definitions of a checkpoint, and the record of how they are stored. Fails if a row is
    /// missing or corrupt.
    pub fn from_checkpoint(checkpoint: &CheckpointRow) -> Result<(StoredTables, Self), Failure> {
        Self::from_records(&checkpoint.schemas, checkpoint.definitions.as_deref())
    }

    /// Works like [`Self::from_checkpoint`] for the checkpoint that a new stream is about to write.
    pub fn from_start_point(start: &StartPoint) -> Result<(StoredTables, Self), Failure> {
        Self::from_records(&start.schemas, Some(&[]))
    }

    fn from_records(
        base: &[u8],
        definitions: Option<&[Definition]>,
    ) -> Result<(StoredTables, Self), Failure> {
        let base = StoredTables::decode(base)?;
        let mut state = Self { needs_upgrade: definitions.is_none(), ..Self::default() };
        for table in &base.tables {
            let persisted =
                PersistedTable { table: Some(Arc::clone(table)), in_base_record: true, has_own_row: false };
            state.tables.insert(table.name(), persisted);
        }
        state.base_charsets.clone_from(&base.charsets);
        state.global = GlobalState {
            online: base.online,
            pending: base.pending,
            cluster: base.cluster,
            charsets: base.charsets,
            extends_base_charsets: false,
            excluded_xa: base.excluded_xa,
            rows: 0,
        };

        // The rows override the base record. The row without a database holds the global state.
        let mut rows = 0;
        for Definition { schema, table, text } in definitions.unwrap_or_default() {
            let text = text.as_deref().unwrap_or_default();
            if schema.is_empty() {
                state.global = serde_json::from_slice(text).map_err(corrupt_definitions_error)?;
                continue;
            }

            rows += 1;
            let table = TableName::new(schema, table);
            let persisted = state.tables.entry(table).or_default();
            persisted.has_own_row = true;
            persisted.table = match text {
                [] => None,
                text => Some(Arc::new(serde_json::from_slice(text).map_err(corrupt_definitions_error)?)),
            };
        }

        if std::mem::take(&mut state.global.extends_base_charsets) {
            let changed = std::mem::replace(&mut state.global.charsets, state.base_charsets.clone());
            state.global.charsets.extend(changed);
        }

        if rows != state.global.rows {
            return Err(corrupt_definitions_error(format!(
                "found {rows} table definition rows instead of {}",
                state.global.rows
            )));
        }
        Ok((state.to_stored(), state))
    }

    fn to_stored(&self) -> StoredTables {
        StoredTables {
            tables: self.tables.values().filter_map(|persisted| persisted.table.clone()).collect(),
            online: self.global.online.clone(),
            pending: self.global.pending.clone(),
            cluster: self.global.cluster.clone(),
            charsets: self.global.charsets.clone(),
            excluded_xa: self.global.excluded_xa.clone(),
        }
    }

    /// Returns the writes that bring the meta schema to `next`. Without `next`, returns only the writes that
    /// upgrade the layout of an earlier release.
    pub fn changes_to(&self, next: Option<&StoredTables>, max_packet: usize) -> DefinitionChanges {
        let Some(next) = next else {
            if self.needs_upgrade {
                return self.full_rewrite(self.to_stored(), max_packet);
            }
            return DefinitionChanges::default();
        };

        let mut tables = Vec::new();
        let mut rows = self.global.rows;
        let mut bytes = 0;
        let mut definitions = Vec::new();
        let mut write = |name: &TableName, text: Option<Vec<u8>>| {
            bytes +=
                name.schema.len() + name.table.len() + text.as_ref().map_or(0, Vec::len) + ROW_OVERHEAD_BYTES;
            definitions.push(Definition { schema: name.schema.clone(), table: name.table.clone(), text });
        };

        // Nearly all tables share their definition with the stored one, and need no lookup by name.
        let stored_tables = self.tables.values().filter_map(|persisted| persisted.table.as_ref());
        let mut unmatched: HashSet<_> = stored_tables.map(Arc::as_ptr).collect();

        let mut present = BTreeSet::new();
        for table in &next.tables {
            if unmatched.remove(&Arc::as_ptr(table)) {
                continue;
            }

            let name = table.name();
            let persisted = self.tables.get(&name);
            let stored = persisted.and_then(|persisted| persisted.table.as_ref());
            let is_unchanged = stored.is_some_and(|stored| stored == table);
            if !is_unchanged {
                if !persisted.is_some_and(|persisted| persisted.has_own_row) {
                    rows += 1;
                }
                write(&name, Some(to_json(&**table)));
                tables.push((name.clone(), Some(Arc::clone(table))));
            }
            present.insert(name);
        }

        for (name, persisted) in &self.tables {
            let is_unmatched =
                persisted.table.as_ref().is_some_and(|table| unmatched.contains(&Arc::as_ptr(table)));
            if !is_unmatched || present.contains(name) {
                continue;
            }

            // A dropped table that is in the base record needs an empty row as a tombstone.
            match (persisted.in_base_record, persisted.has_own_row) {
                (true, false) => rows += 1,
                (false, true) => rows -= 1,
                _ => {}
            }
            write(name, persisted.in_base_record.then(Vec::new));
            tables.push((name.clone(), None));
        }

        let global = GlobalState {
            online: next.online.clone(),
            pending: next.pending.clone(),
            cluster: next.cluster.clone(),
            charsets: next.charsets.clone(),
            extends_base_charsets: false,
            excluded_xa: next.excluded_xa.clone(),
            rows,
        };
        if global != self.global {
            let Some(text) = self.global_row_text(&global) else {
                return self.full_rewrite(next.clone(), max_packet);
            };
            bytes += text.len() + ROW_OVERHEAD_BYTES;
            definitions.push(Definition { schema: String::new(), table: String::new(), text: Some(text) });
        }

        // The rows may use only a quarter of a packet, which leaves room for escaping. More changes are written as a
        // new base record, which can be compressed.
        if self.needs_upgrade || bytes > max_packet / 4 {
            return self.full_rewrite(next.clone(), max_packet);
        }
        DefinitionChanges { tables, global, schemas: None, definitions }
    }

    /// Returns the stored text of `global`, or `None` if its character sets need a new base record.
    fn global_row_text(&self, global: &GlobalState) -> Option<Vec<u8>> {
        if global.charsets.len() <= MAX_CHARSETS_IN_ROW {
            return Some(to_json(global));
        }

        Some(to_json(&GlobalState {
            online: global.online.clone(),
            pending: global.pending.clone(),
            cluster: global.cluster.clone(),
            charsets: changed_charsets(&self.base_charsets, &global.charsets)?,
            extends_base_charsets: true,
            excluded_xa: global.excluded_xa.clone(),
            rows: global.rows,
        }))
    }

    /// Returns the change that replaces everything by a new base record, compressed if necessary.
    fn full_rewrite(&self, next: StoredTables, max_packet: usize) -> DefinitionChanges {
        let schemas = Some(compress_if_large(next.encode(), max_packet));
        let global = GlobalState {
            online: next.online,
            pending: next.pending,
            cluster: next.cluster,
            charsets: next.charsets,
            extends_base_charsets: false,
            excluded_xa: next.excluded_xa,
            rows: 0,
        };
        let tables = next.tables.into_iter().map(|table| (table.name(), Some(table))).collect();
        DefinitionChanges { tables, global, schemas, definitions: Vec::new() }
    }

    /// Records that `changes` have been committed on the target.
    pub fn mark_written(&mut self, changes: DefinitionChanges) {
        if changes.is_empty() {
            return;
        }

        self.global = changes.global;
        let is_full_rewrite = changes.schemas.is_some();
        if is_full_rewrite {
            self.tables.clear();
            self.base_charsets.clone_from(&self.global.charsets);
            self.needs_upgrade = false;
        }

        for (name, table) in changes.tables {
            match self.tables.entry(name) {
                Entry::Occupied(persisted) if table.is_none() && !persisted.get().in_base_record => {
                    persisted.remove();
                }
                persisted => {
                    let persisted = persisted.or_default();
                    persisted.table = table;
                    persisted.in_base_record |= is_full_rewrite;
                    persisted.has_own_row = !is_full_rewrite;
                }
            }
        }
    }
}

impl DefinitionChanges {
    fn is_empty(&self) -> bool {
        self.schemas.is_none() && self.definitions.is_empty()
    }

    /// Copies the changes into a checkpoint update.
    pub fn add_to(&self, update: &mut CheckpointUpdate) {
        update.schemas.clone_from(&self.schemas);
        update.definitions.clone_from(&self.definitions);
    }
}
