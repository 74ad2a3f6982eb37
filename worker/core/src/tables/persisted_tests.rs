//! Tests that any sequence of definition changes is persisted, and that only the changes are written.
use std::{collections::BTreeMap, sync::Arc};

use dm_schema::TableName;
use dm_target::{CheckpointRow, CheckpointUpdate, Definition, ExecutedSet};
use rand::{RngExt as _, SeedableRng, rngs::StdRng};

use super::persisted::PersistedDefinitions;
use crate::checkpoint::{PendingDdl, StoredDdl, StoredOnlineDdl, StoredTable, StoredTables};

const MAX_PACKET: usize = 16 << 20;

/// The rows of one source, as the target protocol keeps them.
struct Target {
    schemas: Vec<u8>,
    rows: Option<BTreeMap<(String, String), Vec<u8>>>,
}

impl Target {
    fn checkpoint(&self) -> CheckpointRow {
        let rows = self.rows.as_ref().map(|rows| {
            rows.iter().map(|((schema, table), text)| Definition {
                schema: schema.clone(),
                table: table.clone(),
                text: Some(text.clone()),
            })
        });
        CheckpointRow {
            executed: ExecutedSet::up_to_position(1, dm_binlog::BinlogPosition::new("b.1", 4)),
            generation: 1,
            source_identity: String::new(),
            source_fingerprint: String::new(),
            schemas: self.schemas.clone(),
            definitions: rows.map(Iterator::collect),
            windows: String::new(),
        }
    }

    /// Applies an update and returns the number of bytes written.
    fn write(&mut self, update: CheckpointUpdate) -> usize {
        let mut bytes = 0;
        if let Some(schemas) = update.schemas {
            bytes += schemas.len();
            (self.schemas, self.rows) = (schemas, Some(BTreeMap::new()));
        }
        let rows = self.rows.get_or_insert_default();
        for Definition { schema, table, text } in update.definitions {
            bytes += text.as_ref().map_or(0, Vec::len);
            match text {
                Some(text) => rows.insert((schema, table), text),
                None => rows.remove(&(schema, table)),
            };
        }
        bytes
    }
}

fn table(n: usize) -> StoredTable {
    let create = format!("CREATE TABLE `t{n}` (`id` int NOT NULL, `v` varchar(20), PRIMARY KEY (`id`))");
    StoredTable::from_create(&TableName::new("a", format!("t{n}")), create)
}

fn many(count: usize) -> StoredTables {
    StoredTables { tables: (0..count).map(|n| Arc::new(table(n))).collect(), ..StoredTables::default() }
}

fn altered(table: &StoredTable) -> Arc<StoredTable> {
    let mut table = table.clone();
    table.altered.push(StoredDdl { sql: "ALTER TABLE `a`.`t` ADD COLUMN `w` int".to_owned(), mode: 0 });
    Arc::new(table)
}

#[test]
fn legacy_layout_is_upgraded_once_and_then_only_changes_are_written() {
    let mut stored = many(10_000);
    stored.pending = Some(PendingDdl { transaction: "0-1-7".to_owned(), ..PendingDdl::default() });
    let whole = stored.encode().len();
    let mut target = Target { schemas: stored.encode(), rows: None };
    let (read, mut known) = PersistedDefinitions::from_checkpoint(&target.checkpoint()).unwrap();
    assert_eq!(read.tables.len(), 10_000);
    let mut write = |known: &mut PersistedDefinitions, next: Option<&StoredTables>| {
        let changes = known.changes_to(next, MAX_PACKET);
        let mut update = CheckpointUpdate::default();
        changes.add_to(&mut update);
        let bytes = target.write(update);
        known.mark_written(changes);
        let (back, again) = PersistedDefinitions::from_checkpoint(&target.checkpoint()).unwrap();
        assert_eq!(again, *known);
        (bytes, back)
    };
    let (bytes, back) = write(&mut known, None);
    assert_eq!((bytes, back), (whole, read.clone()));
    assert_eq!(write(&mut known, None).0, 0);
    let mut next = StoredTables { pending: None, ..read };
    next.tables[77] = altered(&next.tables[77]);
    let (bytes, back) = write(&mut known, Some(&next));
    assert!(bytes < 600, "{bytes}");
    assert_eq!(back.tables[77].altered.len(), 1);
    assert!(back.pending.is_none());
    assert_eq!(write(&mut known, Some(&next)).0, 0);
}

/// Adds, changes and removes a few databases or many, so that their number passes the limit of the row both ways.
fn change_charsets(charsets: &mut BTreeMap<String, String>, random: &mut StdRng) {
    let count = [0, 0, 1, 1, 3, 150][random.random_range(0..6)];
    let removes = random.random_bool(0.3);
    for _ in 0..count {
        let schema = format!("d{}", random.random_range(0..300));
        if removes {
            charsets.remove(&schema);
        } else {
            charsets.insert(schema, ["latin1", "utf8mb4", ""][random.random_range(0..3)].to_owned());
        }
    }
}

#[test]
fn a_statement_does_not_rewrite_the_character_sets_of_many_databases() {
    let mut target = Target { schemas: many(3).encode(), rows: Some(BTreeMap::new()) };
    let (mut next, mut known) = PersistedDefinitions::from_checkpoint(&target.checkpoint()).unwrap();
    let mut write = |next: &StoredTables| {
        let changes = known.changes_to(Some(next), MAX_PACKET);
        let mut update = CheckpointUpdate::default();
        changes.add_to(&mut update);
        known.mark_written(changes);
        let bytes = target.write(update);
        assert_eq!(PersistedDefinitions::from_checkpoint(&target.checkpoint()).unwrap().0, *next);
        bytes
    };
    next.charsets = (0..5000).map(|n| (format!("customer{n}"), "utf8mb4".to_owned())).collect();
    write(&next);

    next.pending = Some(PendingDdl { transaction: "0-1-7".to_owned(), ..PendingDdl::default() });
    next.charsets.insert("customer7".to_owned(), "latin1".to_owned());
    let bytes = write(&next);
    assert!(bytes < 600, "{bytes}");
}

#[test]
fn random_changes_are_read_back() {
    for seed in 0..200 {
        let mut random = StdRng::seed_from_u64(seed);
        let first = many(random.random_range(0..8));
        let older = random.random_bool(0.5);
        let rows = (!older).then(BTreeMap::new);
        let mut target = Target { schemas: first.encode(), rows };
        let (mut now, mut known) = PersistedDefinitions::from_checkpoint(&target.checkpoint()).unwrap();
        for _ in 0..30 {
            for _ in 0..random.random_range(0..4) {
                let n = random.random_range(0..12);
                let name = table(n).name();
                let found = now.tables.iter().position(|t| t.name() == name);
                match (found, random.random_range(0..3)) {
                    (Some(at), 0) => drop(now.tables.remove(at)),
                    (Some(at), _) => now.tables[at] = altered(&now.tables[at]),
                    (None, _) => now.tables.push(Arc::new(table(n))),
                }
            }
            if random.random_bool(0.3) {
                let change = StoredOnlineDdl { table: "_t_gho".to_owned(), ..StoredOnlineDdl::default() };
                now.online = if now.online.is_empty() { vec![change] } else { Vec::new() };
            }
            change_charsets(&mut now.charsets, &mut random);
            now.tables.sort_by_key(|t| t.name());
            // Occasionally use a limit so small that the base record is rewritten.
            let max_packet = if random.random_bool(0.1) { 1 << 10 } else { MAX_PACKET };
            let changes = known.changes_to(Some(&now), max_packet);
            let mut update = CheckpointUpdate::default();
            changes.add_to(&mut update);
            target.write(update);
            known.mark_written(changes);
            let (back, again) = PersistedDefinitions::from_checkpoint(&target.checkpoint()).unwrap();
            assert_eq!(back, now, "seed {seed}");
            assert_eq!(again, known, "seed {seed}");
        }
    }
}

/// A lost row would bring an older definition back.
#[test]
fn a_lost_row_is_noticed() {
    let mut target = Target { schemas: many(3).encode(), rows: Some(BTreeMap::new()) };
    let (mut next, known) = PersistedDefinitions::from_checkpoint(&target.checkpoint()).unwrap();
    next.tables[1] = altered(&next.tables[1]);
    let mut update = CheckpointUpdate::default();
    known.changes_to(Some(&next), MAX_PACKET).add_to(&mut update);
    target.write(update);
    assert_eq!(PersistedDefinitions::from_checkpoint(&target.checkpoint()).unwrap().0, next);
    target.rows.as_mut().unwrap().remove(&("a".to_owned(), "t1".to_owned()));
    let failure = PersistedDefinitions::from_checkpoint(&target.checkpoint()).unwrap_err();
    assert!(failure.to_string().contains("found 0 table definition rows instead of 1"), "{failure}");
}
