//! Which definitions the target has, so that a change of one writes that one only.
use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    fmt::Display,
    sync::Arc,
};

use dm_proto::error::Code;
use dm_schema::TableName;
use dm_target::{CheckpointRow, CheckpointUpdate, Definition};
use serde::{Deserialize, Serialize};

use crate::{
    checkpoint::{
        packed::pack,
        stored::{PendingDdl, StoredChange, StoredTable, StoredTables},
    },
    failure::Failure,
};

/// Bytes of a row beside its names and its text.
const ROW: usize = 64;

/// One table, as the target has it.
#[derive(Debug, Default, PartialEq)]
struct Kept {
    /// `None`: it is gone.
    table: Option<Arc<StoredTable>>,
    /// The text of all tables has it, in this form or an older one.
    in_text: bool,
    /// It has a row of its own, which counts.
    in_row: bool,
}

/// What belongs to no table, in a row of its own. Its field names are part of the checkpoint's format.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Rest {
    online: Vec<StoredChange>,
    pending: Option<PendingDdl>,
    cluster: String,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    charsets: BTreeMap<String, String>,
    /// So many tables have rows: one that was lost is noticed.
    rows: usize,
}

/// What the target has: a text of all tables, and a row for each that has changed since.
#[derive(Debug, Default, PartialEq)]
pub struct AtTarget {
    tables: BTreeMap<TableName, Kept>,
    rest: Rest,
    /// An earlier version wrote it: all in one text, in another place.
    moves: bool,
}

/// What a checkpoint has to write.
#[derive(Debug, Default)]
pub struct Changes {
    tables: Vec<(TableName, Option<Arc<StoredTable>>)>,
    rest: Rest,
    schemas: Option<Vec<u8>>,
    definitions: Vec<Definition>,
}

fn broken(why: impl Display) -> Failure {
    Failure::new(Code::CheckpointBroken, "the table definitions in the checkpoint can't be read").cause(why)
}

/// Strings and numbers under string keys: there is nothing that JSON could refuse.
fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).unwrap_or_default()
}

impl AtTarget {
    /// Reads everything.
    pub fn read(checkpoint: &CheckpointRow) -> Result<(StoredTables, Self), Failure> {
        let text = StoredTables::decode(&checkpoint.schemas)?;
        let mut own = Self { moves: checkpoint.definitions.is_none(), ..Self::default() };
        for table in &text.tables {
            let kept = Kept { table: Some(Arc::clone(table)), in_text: true, in_row: false };
            own.tables.insert(table.name(), kept);
        }
        own.rest = Rest {
            online: text.online,
            pending: text.pending,
            cluster: text.cluster,
            charsets: text.charsets,
            rows: 0,
        };
        let mut rows = 0;
        for Definition { schema, table, text } in checkpoint.definitions.iter().flatten() {
            let text = text.as_deref().unwrap_or_default();
            if schema.is_empty() {
                own.rest = serde_json::from_slice(text).map_err(broken)?;
                continue;
            }
            rows += 1;
            let table = TableName::new(schema, table);
            let kept = own.tables.entry(table).or_default();
            kept.in_row = true;
            kept.table = match text {
                [] => None,
                text => Some(Arc::new(serde_json::from_slice(text).map_err(broken)?)),
            };
        }
        if rows != own.rest.rows {
            return Err(broken(format!("{rows} tables have rows there instead of {}", own.rest.rows)));
        }
        Ok((own.stored(), own))
    }

    fn stored(&self) -> StoredTables {
        StoredTables {
            tables: self.tables.values().filter_map(|kept| kept.table.clone()).collect(),
            online: self.rest.online.clone(),
            pending: self.rest.pending.clone(),
            cluster: self.rest.cluster.clone(),
            charsets: self.rest.charsets.clone(),
        }
    }

    /// What has to be written for the target to have `next`; without it, to have what it has where this version looks for it.
    pub fn changes(&self, next: Option<&StoredTables>, max_packet: usize) -> Changes {
        let Some(next) = next else {
            return match self.moves {
                true => self.all(self.stored(), max_packet),
                false => Changes::default(),
            };
        };
        let mut tables = Vec::new();
        let mut rows = self.rest.rows;
        let mut bytes = 0;
        let mut definitions = Vec::new();
        let mut write = |name: &TableName, text: Option<Vec<u8>>| {
            bytes += name.schema.len() + name.table.len() + text.as_ref().map_or(0, Vec::len) + ROW;
            definitions.push(Definition { schema: name.schema.clone(), table: name.table.clone(), text });
        };
        let mut present = BTreeSet::new();
        for table in &next.tables {
            let name = table.name();
            let kept = self.tables.get(&name);
            let same = |former: &Arc<StoredTable>| Arc::ptr_eq(former, table) || former == table;
            if !kept.and_then(|k| k.table.as_ref()).is_some_and(same) {
                rows += usize::from(!kept.is_some_and(|k| k.in_row));
                write(&name, Some(json(&**table)));
                tables.push((name.clone(), Some(Arc::clone(table))));
            }
            present.insert(name);
        }
        for (name, kept) in
            self.tables.iter().filter(|(name, k)| k.table.is_some() && !present.contains(name))
        {
            // Where the text has it, a row has to say that it is gone.
            match (kept.in_text, kept.in_row) {
                (true, false) => rows += 1,
                (false, true) => rows -= 1,
                _ => {}
            }
            write(name, kept.in_text.then(Vec::new));
            tables.push((name.clone(), None));
        }
        let rest = Rest {
            online: next.online.clone(),
            pending: next.pending.clone(),
            cluster: next.cluster.clone(),
            charsets: next.charsets.clone(),
            rows,
        };
        if rest != self.rest {
            let text = json(&rest);
            bytes += text.len() + ROW;
            definitions.push(Definition { schema: String::new(), table: String::new(), text: Some(text) });
        }
        // Quoted it may be longer.
        if self.moves || bytes > max_packet / 4 {
            return self.all(next.clone(), max_packet);
        }
        Changes { tables, rest, schemas: None, definitions }
    }

    /// Everything in one text, which is packed where it would not fit.
    fn all(&self, next: StoredTables, max_packet: usize) -> Changes {
        let schemas = Some(pack(next.encode(), max_packet));
        let rest = Rest {
            online: next.online,
            pending: next.pending,
            cluster: next.cluster,
            charsets: next.charsets,
            rows: 0,
        };
        let tables = next.tables.into_iter().map(|table| (table.name(), Some(table))).collect();
        Changes { tables, rest, schemas, definitions: Vec::new() }
    }

    /// They are written.
    pub fn written(&mut self, changes: Changes) {
        if changes.is_empty() {
            return;
        }
        self.rest = changes.rest;
        let in_text = changes.schemas.is_some();
        if in_text {
            self.tables.clear();
            self.moves = false;
        }
        for (name, table) in changes.tables {
            match self.tables.entry(name) {
                Entry::Occupied(kept) if table.is_none() && !kept.get().in_text => {
                    kept.remove();
                }
                kept => {
                    let kept = kept.or_default();
                    kept.table = table;
                    (kept.in_text, kept.in_row) = (kept.in_text || in_text, !in_text);
                }
            }
        }
    }
}

impl Changes {
    fn is_empty(&self) -> bool {
        self.schemas.is_none() && self.definitions.is_empty()
    }

    /// Puts them into a checkpoint.
    pub fn fill(&self, update: &mut CheckpointUpdate) {
        update.schemas.clone_from(&self.schemas);
        update.definitions.clone_from(&self.definitions);
    }
}
