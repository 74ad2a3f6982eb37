//! Which tables are loaded, where to, and in which chunks; stored in the target before the first row is read.

use dm_binlog::Flavor;
use dm_schema::{TableName, quote_identifier};
use futures::future::try_join_all;
use mysql_async::Conn;
use parking_lot::Mutex;

use super::{
    chunks::ChunkPlan,
    snapshot::Snapshot,
    source_tables::{Listed, list, schemas, show_create},
    table::LoadTable,
    turns::Turns,
};
use crate::{failure::Failure, rules::Rules};

/// So many open tables slow no connection down.
const FEW: usize = 100;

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
        let all = list(&mut snapshot.conn).await?;
        snapshot.before.are_in(&all)?;
        plan.feeders = rules.feeders(all.iter().map(|listed| &listed.source))?;
        let mut copied = Vec::new();
        for listed in all {
            copied.extend(rules.copied_as(&listed.source)?.map(|target| (listed, target)));
        }
        for table in read_tables(snapshot, rules, &copied).await? {
            plan.add(&mut snapshot.conn, table).await?;
        }
        // Before they are cut, which may take minutes.
        plan.share(snapshot, |table| table.rows_estimate > ChunkPlan::rows(table.row_bytes)).await?;
        plan.cut(snapshot, flavor).await?;
        // Statistics may be far off.
        plan.share(snapshot, |table| table.chunks.len() > 1).await?;
        plan.add_databases(&mut snapshot.conn, |schema| rules.databases_to_make(schema)).await?;
        Ok(plan)
    }

    /// Lets all connections read the large tables, and all of a few. The others stay with the one that has opened them: for each
    /// statement a server looks through all tables that its connection holds.
    pub async fn share(
        &mut self,
        snapshot: &mut Snapshot,
        is_large: impl Fn(&LoadTable) -> bool,
    ) -> Result<(), Failure> {
        let few = self.tables.len() <= FEW;
        let mut shared = Vec::new();
        for table in &mut self.tables {
            if (few || is_large(table)) && table.reader.take().is_some() {
                shared.push(table.source.clone());
            }
        }
        snapshot.keep(&shared).await
    }

    async fn cut(&mut self, snapshot: &mut Snapshot, flavor: Flavor) -> Result<(), Failure> {
        let tables = &self.tables;
        let left = Mutex::new(Turns::new(tables));
        let cutting = snapshot.conns().enumerate().map(async |(reader, conn)| {
            let mut cut = Vec::new();
            loop {
                let next = left.lock().take(reader);
                let Some(index) = next else { return Ok::<_, Failure>(cut) };
                let LoadTable { source, model, row_bytes, .. } = &tables[index];
                cut.push((index, ChunkPlan::make(conn, flavor, &source.quoted(), model, *row_bytes).await?));
            }
        });
        let mut cut: Vec<_> = try_join_all(cutting).await?.into_iter().flatten().collect();
        cut.sort_by_key(|(index, _)| *index);
        let mut next = 0;
        for (table, (_, cut)) in self.tables.iter_mut().zip(cut) {
            table.take_chunks(cut, &mut next);
        }
        Ok(())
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

    /// The tables' names at the target.
    pub fn targets(&self) -> Vec<&TableName> {
        self.tables.iter().map(|t| &t.target).collect()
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

/// Their definitions, in the same order; the connections take turns.
async fn read_tables(
    snapshot: &mut Snapshot,
    rules: &Rules,
    copied: &[(Listed, TableName)],
) -> Result<Vec<LoadTable>, Failure> {
    let (before, readers) = (&std::mem::take(&mut snapshot.before), 1 + snapshot.more.len());
    let reading = snapshot.conns().enumerate().map(async |(reader, conn)| {
        let mut read = Vec::new();
        for (listed, target) in copied.iter().skip(reader).step_by(readers) {
            let table = LoadTable::read(conn, before, rules, listed, target.clone()).await?;
            read.push(LoadTable { reader: Some(reader), ..table });
        }
        Ok::<_, Failure>(read.into_iter())
    });
    let mut read = try_join_all(reading).await?;
    Ok((0..copied.len()).filter_map(|index| read[index % readers].next()).collect())
}
