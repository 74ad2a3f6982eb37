//! Detects DDL that ran while the snapshot was being opened.
//!
//! A table's metadata lock is held only from the time the table is first read in the snapshot. DDL before
//! that would leave a definition that does not match the snapshot's rows, and the binlog would apply the DDL
//! a second time.
use std::collections::{BTreeMap, BTreeSet};

use dm_schema::TableName;
use dm_target::strip_auto_increment;
use dm_worker_core::context::SubtaskContext;
use dm_worker_db::{
    catalog::{TableSize, list_user_tables},
    failure::{Failure, RetryPolicy},
    source::connect_for_scan,
};
use futures::future::try_join_all;
use mysql_async::Conn;
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    SCAN_TIMEOUT,
    table_queries::{show_create, table_changed_error},
};

/// The hashes of the table definitions from before the snapshot.
#[derive(Debug, Default)]
pub struct TableFingerprints {
    tables: BTreeMap<TableName, u64>,
    /// Whether only these tables were locked while the snapshot was opened. For any other table, the snapshot
    /// may then lack changes from before its position.
    pub only_these_locked: bool,
}

impl TableFingerprints {
    /// Hashes the definitions of the tables that `wanted` selects, on `readers` concurrent connections.
    pub async fn read(
        context: &SubtaskContext,
        readers: u32,
        wanted: impl Fn(&TableName) -> Result<bool, Failure> + Send,
    ) -> Result<Self, Failure> {
        // Use the same session settings as the snapshot, because they affect how definitions are printed.
        let source = &context.source;
        let mut conn = connect_for_scan(source).await?;
        let mut hash_conns = try_join_all((0..readers.max(1)).map(|_| connect_for_scan(source))).await?;

        let mut tables: BTreeMap<TableName, u64> = BTreeMap::new();
        // Reading many definitions takes time. The second pass finds the tables that were created or dropped
        // during the first.
        for _ in 0..2 {
            let mut existing = BTreeSet::new();
            for source in SCAN_TIMEOUT
                .query("cannot list the tables on the source", list_user_tables(&mut conn))
                .await?
            {
                if wanted(&source)? {
                    existing.insert(source);
                }
            }

            tables.retain(|name, _| existing.contains(name));
            existing.retain(|name| !tables.contains_key(name));
            tables.extend(hash_definitions(&mut hash_conns, existing).await?);
        }

        for conn in hash_conns.into_iter().chain([conn]) {
            // The connection only read, so an error on disconnect does not matter.
            drop(conn.disconnect().await);
        }
        Ok(Self { tables, only_these_locked: false })
    }

    /// Fails if a fingerprinted table is missing from `listed`.
    pub fn verify_none_dropped(&self, listed: &[TableSize]) -> Result<(), Failure> {
        let listed: BTreeSet<&TableName> = listed.iter().map(|l| &l.name).collect();
        match self.tables.keys().find(|name| !listed.contains(name)) {
            Some(dropped) => Err(table_changed_error(dropped)),
            None => Ok(()),
        }
    }

    /// Returns the names of the fingerprinted tables.
    pub fn names(&self) -> impl Iterator<Item = &TableName> {
        self.tables.keys()
    }

    /// Returns whether the table existed before the snapshot.
    pub fn contains(&self, name: &TableName) -> bool {
        self.tables.contains_key(name)
    }

    /// Fails if `create` differs from the table's fingerprint. A new table is accepted unless the snapshot
    /// was opened under `LOCK TABLES`.
    pub fn verify_unchanged(&self, name: &TableName, create: &str) -> Result<(), Failure> {
        let same = match self.tables.get(name) {
            Some(before) => *before == hash_definition(create),
            None => !self.only_these_locked,
        };
        if same { Ok(()) } else { Err(table_changed_error(name)) }
    }
}

/// Hashes the definitions of the tables that still exist.
async fn hash_definitions(
    conns: &mut [Conn],
    names: BTreeSet<TableName>,
) -> Result<Vec<(TableName, u64)>, Failure> {
    let remaining = Mutex::new(names.into_iter());
    let reading = conns.iter_mut().map(async |conn| {
        let mut hashed = Vec::new();
        loop {
            let next = remaining.lock().next();
            let Some(name) = next else { return Ok::<_, Failure>(hashed) };
            match show_create(conn, "TABLE", &name.quoted()).await {
                Ok(create) => hashed.push((name, hash_definition(&create))),
                // The table was just dropped.
                Err(failure) if failure.retry_policy == RetryPolicy::Retry => {}
                Err(failure) => return Err(failure),
            }
        }
    });
    Ok(try_join_all(reading).await?.into_iter().flatten().collect())
}

/// Hashes a `CREATE TABLE` statement without its `AUTO_INCREMENT` counter.
fn hash_definition(create: &str) -> u64 {
    xxh3_64(strip_auto_increment(create).as_bytes())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use dm_tests::{Database, DatabaseOptions, Flavor};

    use super::*;
    use crate::{snapshot::begin_snapshot, table_queries::lock_definition};

    #[tokio::test]
    async fn a_snapshot_opens_only_tables_that_existed_at_its_start() {
        for flavor in [Flavor::MariaDb, Flavor::MySql] {
            let source = Database::start(flavor, DatabaseOptions::default()).await.unwrap();
            source.run(&["CREATE DATABASE d", "CREATE TABLE d.early (id INT PRIMARY KEY)"]).await.unwrap();
            let mut conn = connect_for_scan(&source.source_config().unwrap()).await.unwrap();
            begin_snapshot(&mut conn).await.unwrap();
            source.run(&["CREATE TABLE d.late (id INT PRIMARY KEY)"]).await.unwrap();
            for (table, existed) in [("early", true), ("late", false), ("gone", false)] {
                let opened = lock_definition(&mut conn, &TableName::new("d", table), 1).await;
                assert_eq!(opened.is_ok(), existed, "{table}");
            }
        }
    }
}
