//! Which tables are loaded, where to, and in which chunks; stored in the target before the first row is read.
use std::sync::{Mutex, PoisonError};

use dm_binlog::Flavor;
use dm_schema::{TableName, quote_identifier};
use futures::future::try_join_all;
use mysql_async::Conn;

use super::{
    chunks::ChunkPlan,
    snapshot::Snapshot,
    source_tables::{list, schemas, show_create},
    table::LoadTable,
};
use crate::{failure::Failure, unit::rules::Rules};

/// Tables whose definitions at the target are read in one round trip.
const AHEAD: usize = 100;

/// Everything that will be read, in order.
#[derive(Default)]
pub struct Plan {
    /// Source databases, each with its `SHOW CREATE DATABASE` and its name at the target.
    pub databases: Vec<(String, String, String)>,
    pub tables: Vec<LoadTable>,
    /// See [`Rules::feeders`].
    pub feeders: Vec<(TableName, TableName)>,
    /// Tables that are at the target whole since an earlier attempt, with their rows.
    pub before: Vec<(TableName, u64)>,
}

impl Plan {
    /// Lists the tables as the snapshot sees them, and cuts them, several at once.
    pub async fn make(snapshot: &mut Snapshot, flavor: Flavor, rules: &Rules) -> Result<Self, Failure> {
        let mut plan = Self::default();
        let mut row_bytes = Vec::new();
        let (conn, before) = (&mut snapshot.conn, &snapshot.before);
        let all = list(conn).await?;
        before.are_in(&all)?;
        plan.feeders = rules.feeders(all.iter().map(|listed| &listed.source))?;
        for listed in all {
            let Some(target) = rules.copied_as(&listed.source)? else { continue };
            let table = LoadTable::read(conn, before, rules, &listed, target).await?;
            plan.add(conn, table).await?;
            row_bytes.push(listed.row_bytes);
        }
        snapshot.keep(&plan.names()).await?;
        let left = Mutex::new(plan.tables.iter().zip(row_bytes).enumerate());
        let cutting = snapshot.conns().map(async |conn| {
            let mut cut = Vec::new();
            loop {
                let next = left.lock().unwrap_or_else(PoisonError::into_inner).next();
                let Some((index, (table, row_bytes))) = next else { return Ok::<_, Failure>(cut) };
                let source = table.source.quoted();
                cut.push((index, ChunkPlan::make(conn, flavor, &source, &table.model, row_bytes).await?));
            }
        });
        let mut cut: Vec<_> = try_join_all(cutting).await?.into_iter().flatten().collect();
        cut.sort_by_key(|(index, _)| *index);
        let mut next = 0;
        for (table, (_, cut)) in plan.tables.iter_mut().zip(cut) {
            table.take_chunks(cut, &mut next);
        }
        plan.add_databases(&mut snapshot.conn, |schema| rules.databases_to_make(schema)).await?;
        Ok(plan)
    }

    /// Adds what the source has of databases beside those of the tables: where there is none yet, the stream may bring the first one.
    /// `targets` says as what they are made.
    pub async fn add_databases(
        &mut self,
        conn: &mut Conn,
        targets: impl Fn(&str) -> Result<Vec<String>, Failure>,
    ) -> Result<(), Failure> {
        for schema in schemas(conn).await? {
            let is_new =
                |target: &String| !self.databases.iter().any(|(s, t, _)| *s == schema && t == target);
            let missing: Vec<String> = targets(&schema)?.into_iter().filter(is_new).collect();
            if missing.is_empty() {
                continue;
            }
            let create = show_create(conn, "DATABASE", &quote_identifier(&schema)).await?;
            self.databases.extend(missing.into_iter().map(|target| (schema.clone(), target, create.clone())));
        }
        Ok(())
    }

    /// The source tables.
    pub fn names(&self) -> Vec<TableName> {
        self.tables.iter().map(|t| t.source.clone()).collect()
    }

    /// Their names at the target.
    pub fn targets(&self) -> Vec<&TableName> {
        self.tables.iter().map(|t| &t.target).collect()
    }

    /// The same from the table with this index on, as many as are read together.
    pub fn targets_from(&self, index: usize) -> Vec<&TableName> {
        self.tables.iter().skip(index).take(AHEAD).map(|t| &t.target).collect()
    }

    /// Rows that are at the target since earlier attempts.
    pub fn kept(&self) -> u64 {
        let whole = self.before.iter().map(|(_, rows)| rows);
        whole.chain(self.tables.iter().map(|t| &t.rows_before)).sum()
    }

    /// Adds a table, with its database where that is new.
    pub async fn add(&mut self, conn: &mut Conn, table: LoadTable) -> Result<(), Failure> {
        let (source, target) = (&table.source.schema, &table.target.schema);
        if !self.databases.iter().any(|(s, t, _)| s == source && t == target) {
            let create = show_create(conn, "DATABASE", &quote_identifier(source)).await?;
            self.databases.push((source.clone(), target.clone(), create));
        }
        self.tables.push(table);
        Ok(())
    }
}
