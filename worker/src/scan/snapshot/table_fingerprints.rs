//! Whether tables are as they were when the snapshot was opened.
//!
//! Their definitions can only be kept from when they are read in it. What changes between is not in the snapshot's rows as the
//! definitions say, and comes once more from the binlog.
use std::collections::{BTreeMap, BTreeSet};

use dm_schema::TableName;
use dm_target::without_counter;
use futures::future::try_join_all;
use mysql_async::Conn;
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    catalog::TableSize,
    context::SubtaskContext,
    failure::{Failure, Next},
    scan::definitions::{list_tables, show_create, table_changed_error},
    source::reader,
};

/// Definitions from before the snapshot, each as a hash.
#[derive(Debug, Default)]
pub struct TableFingerprints {
    tables: BTreeMap<TableName, u64>,
    /// Only these were locked while it was opened: of another one it may lack what its place has.
    pub all_locked: bool,
}

impl TableFingerprints {
    /// Of the tables that `wanted` takes, over so many connections.
    pub async fn read(
        context: &SubtaskContext,
        readers: u32,
        wanted: impl Fn(&TableName) -> Result<bool, Failure> + Send,
    ) -> Result<Self, Failure> {
        // Sessions alike print definitions alike.
        let source = &context.source;
        let mut conn = reader(source).await?;
        let mut more = try_join_all((0..readers.max(1)).map(|_| reader(source))).await?;
        let mut tables: BTreeMap<TableName, u64> = BTreeMap::new();
        // Many definitions take their time: what has come or gone meanwhile is seen the second time.
        for _ in 0..2 {
            let mut there = BTreeSet::new();
            for TableSize { name: source, .. } in list_tables(&mut conn).await? {
                if wanted(&source)? {
                    there.insert(source);
                }
            }
            tables.retain(|name, _| there.contains(name));
            there.retain(|name| !tables.contains_key(name));
            tables.extend(hashes(&mut more, there).await?);
        }
        for conn in more.into_iter().chain([conn]) {
            // It was only read from.
            drop(conn.disconnect().await);
        }
        Ok(Self { tables, all_locked: false })
    }

    /// No table has gone.
    pub fn are_in(&self, listed: &[TableSize]) -> Result<(), Failure> {
        let listed: BTreeSet<&TableName> = listed.iter().map(|l| &l.name).collect();
        self.tables
            .keys()
            .find(|name| !listed.contains(name))
            .map_or(Ok(()), |name| Err(table_changed_error(name)))
    }

    /// The tables that were there.
    pub fn names(&self) -> impl Iterator<Item = &TableName> {
        self.tables.keys()
    }

    /// Whether the table was there.
    pub fn knows(&self, name: &TableName) -> bool {
        self.tables.contains_key(name)
    }

    /// If the table was there, it had this definition.
    pub fn has(&self, name: &TableName, create: &str) -> Result<(), Failure> {
        let same = self.tables.get(name).map_or(!self.all_locked, |before| *before == hash(create));
        if same { Ok(()) } else { Err(table_changed_error(name)) }
    }
}

/// Of those that are still there.
async fn hashes(conns: &mut [Conn], names: BTreeSet<TableName>) -> Result<Vec<(TableName, u64)>, Failure> {
    let left = Mutex::new(names.into_iter());
    let reading = conns.iter_mut().map(async |conn| {
        let mut read = Vec::new();
        loop {
            let next = left.lock().next();
            let Some(name) = next else { return Ok::<_, Failure>(read) };
            match show_create(conn, "TABLE", &name.quoted()).await {
                Ok(create) => read.push((name, hash(&create))),
                // It has just gone.
                Err(failure) if failure.next == Next::Retry => {}
                Err(failure) => return Err(failure),
            }
        }
    });
    Ok(try_join_all(reading).await?.into_iter().flatten().collect())
}

fn hash(create: &str) -> u64 {
    xxh3_64(without_counter(create).as_bytes())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use dm_tests::{Database, DatabaseOptions, Flavor};

    use super::*;
    use crate::{
        connection::source_of,
        scan::{lock_definition, snapshot::begin},
    };

    #[tokio::test]
    async fn a_snapshot_opens_only_tables_that_were_there() {
        for flavor in [Flavor::MariaDb, Flavor::MySql] {
            let source = Database::start(flavor, DatabaseOptions::default()).await.unwrap();
            source.run(&["CREATE DATABASE d", "CREATE TABLE d.early (id INT PRIMARY KEY)"]).await.unwrap();
            let mut conn = reader(&source_of(&source)).await.unwrap();
            begin(&mut conn).await.unwrap();
            source.run(&["CREATE TABLE d.late (id INT PRIMARY KEY)"]).await.unwrap();
            for (table, there) in [("early", true), ("late", false), ("gone", false)] {
                let opened = lock_definition(&mut conn, &TableName::new("d", table), 1).await;
                assert_eq!(opened.is_ok(), there, "{table}");
            }
        }
    }
}
