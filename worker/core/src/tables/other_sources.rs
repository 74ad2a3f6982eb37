//! Reads from the meta schema which tables the task's other sources have, and which they are about to remove.
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use dm_dial::Query as _;
use dm_proto::{
    config::SubtaskConfig,
    error::{Code, Scope},
};
use dm_schema::{TableName, quote_string};
use dm_target::{ALL_DEFINITIONS, MetaTable, TABLES_ROW};
use dm_worker_db::{
    connection::{QueryTimeout, none_if_missing},
    failure::{Failure, from_mysql},
};
use mysql_async::Conn;
use serde::{Deserialize, Serialize, de::IgnoredAny};

use crate::{
    checkpoint::{PendingDdl, check_stored_format, compress_if_large, decompress_if_needed},
    context::SubtaskContext,
    target_server,
};

const READ_TIMEOUT: QueryTimeout = QueryTimeout::target(Duration::from_secs(30));
const READ_ERROR: &str = "cannot read the table lists of the task's other sources from the target";

/// Another source of the task.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OtherSource {
    /// The source's tables, by their source names.
    pub tables: BTreeSet<TableName>,
    /// The target tables and databases that a pending DDL statement of the source may be removing.
    pub removes: Vec<TableName>,
}

/// The other sources by id. A source is `None` if its tables are unknown, because it has not started or an
/// earlier release started it.
pub type OtherSourcesSnapshot = BTreeMap<String, Option<OtherSource>>;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct StoredName {
    schema: String,
    table: String,
}

/// The fields that are read from any meta record that lists a source's tables.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct TableRecord {
    #[serde(default)]
    tables: Vec<StoredName>,
    #[serde(default, skip_serializing)]
    pending: Option<PendingDdl>,
    /// Present in the manifest of a load that adds its tables to those of a stream.
    #[serde(default, skip_serializing)]
    added: Option<IgnoredAny>,
}

/// Serialises the record that tells other sources about tables that have not appeared in the binlog yet.
pub fn encode_listed_tables<'n>(names: impl Iterator<Item = &'n TableName>, max_packet: usize) -> Vec<u8> {
    let tables = names.map(|n| StoredName { schema: n.schema.clone(), table: n.table.clone() }).collect();
    // Serialisation cannot fail, because all keys are strings.
    compress_if_large(
        serde_json::to_vec(&TableRecord { tables, ..TableRecord::default() }).unwrap_or_default(),
        max_packet,
    )
}

/// The kinds of meta record that a source has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum RecordKind {
    /// The base record of the definitions. Per-table rows hold the later changes.
    Definitions,
    /// The state that belongs to no table, including the pending DDL statement.
    GlobalState,
    /// See [`encode_listed_tables`].
    Listed,
    /// The load manifest.
    Load,
}

/// The meta records of one source. A field is `None` if the source has no such record.
struct SourceRecords {
    definitions: Option<Arc<TableRecord>>,
    global_state: Option<Arc<TableRecord>>,
    listed: Option<Arc<TableRecord>>,
    load: Option<Arc<TableRecord>>,
}

struct CachedRecord {
    /// The length and the CRC32 of the stored bytes, as the target computes them.
    checksum: (u64, u64),
    record: Arc<TableRecord>,
}

/// Reads the meta records of the other sources. The records are large and rarely change, so they are cached.
pub struct OtherSources {
    subtask: Arc<SubtaskConfig>,
    ids: Vec<String>,
    accepts_partial_lists: bool,
    cache: HashMap<(String, RecordKind), CachedRecord>,
}

impl OtherSources {
    pub fn new(context: &SubtaskContext) -> Self {
        let ids = context.other_subtasks.iter().map(|other| other.source_id.clone()).collect();
        Self {
            subtask: Arc::clone(&context.subtask),
            ids,
            accepts_partial_lists: false,
            cache: HashMap::new(),
        }
    }

    /// Reads the records of a source of another task in the same meta schema.
    pub fn of_task(context: &SubtaskContext, task: &str, source_id: &str) -> Self {
        let subtask = SubtaskConfig { task: task.to_owned(), ..SubtaskConfig::clone(&context.subtask) };
        Self {
            subtask: Arc::new(subtask),
            ids: vec![source_id.to_owned()],
            accepts_partial_lists: false,
            cache: HashMap::new(),
        }
    }

    /// Connects to the target and returns the tables and pending removals of every other source.
    pub async fn read_snapshot(&mut self) -> Result<OtherSourcesSnapshot, Failure> {
        let reading = async {
            let mut conn = target_server::connect(&self.subtask).await?;
            let found = self.read_in_transaction(&mut conn).await;
            // The connection was only read from, so a failed disconnect is harmless.
            drop(conn.disconnect().await);
            found
        };
        READ_TIMEOUT.run(READ_ERROR, reading).await
    }

    /// Returns the tables for which the sources have stored a definition, which include all that they have written to.
    pub async fn read_known_tables(mut self) -> Result<Vec<TableName>, Failure> {
        self.accepts_partial_lists = true;
        Ok(self.read_snapshot().await?.into_values().flatten().flat_map(|source| source.tables).collect())
    }

    async fn read_in_transaction(&mut self, conn: &mut Conn) -> Result<OtherSourcesSnapshot, Failure> {
        let failed = |e: mysql_async::Error| from_mysql(&e, Scope::Downstream, READ_ERROR);
        // Read all records from one snapshot.
        conn.query_drop("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ").await.map_err(failed)?;
        conn.query_drop("START TRANSACTION WITH CONSISTENT SNAPSHOT").await.map_err(failed)?;

        let mut sources = OtherSourcesSnapshot::new();
        for id in self.ids.clone() {
            check_stored_format(conn, &self.subtask, &id).await?;
            let mut records = SourceRecords {
                definitions: self.read_record(conn, &id, RecordKind::Definitions).await?,
                global_state: self.read_record(conn, &id, RecordKind::GlobalState).await?,
                listed: self.read_record(conn, &id, RecordKind::Listed).await?,
                load: self.read_record(conn, &id, RecordKind::Load).await?,
            };
            // An empty manifest makes `combine_records` return the tables that it knows, instead of `None`.
            if self.accepts_partial_lists && records.load.is_none() {
                records.load = Some(Arc::default());
            }

            let sql = format!(
                "SELECT schema_name, table_name, definition <> '' FROM {} WHERE source_id = {} AND schema_name <> ''",
                self.meta_table_name(MetaTable::Definition),
                quote_string(&id)
            );
            let rows: Vec<(String, String, bool)> =
                allow_missing_table(conn.query(sql).await)?.unwrap_or_default();
            let rows =
                rows.into_iter().map(|(schema, table, exists)| (TableName::new(schema, table), exists));
            sources.insert(id, combine_records(records, rows));
        }
        Ok(sources)
    }

    fn meta_table_name(&self, table: MetaTable) -> String {
        let task = &self.subtask.task;
        table.quoted(&self.subtask.meta_schema, task)
    }

    /// Returns a meta record of source `id`, if it exists. Downloads the record only if its length or
    /// checksum has changed.
    async fn read_record(
        &mut self,
        conn: &mut Conn,
        id: &str,
        record: RecordKind,
    ) -> Result<Option<Arc<TableRecord>>, Failure> {
        let (column, table, row) = match record {
            RecordKind::Definitions => {
                let row = format!("schema_name = '' AND table_name = {}", quote_string(ALL_DEFINITIONS));
                ("definition", MetaTable::Definition, row)
            }
            RecordKind::GlobalState => {
                ("definition", MetaTable::Definition, "schema_name = '' AND table_name = ''".to_owned())
            }
            RecordKind::Listed => ("table_schemas", MetaTable::Checkpoint, format!("stream = {TABLES_ROW}")),
            RecordKind::Load => ("bounds", MetaTable::Load, "chunk < 0".to_owned()),
        };
        let from =
            format!("FROM {} WHERE source_id = {} AND {row}", self.meta_table_name(table), quote_string(id));
        let key = (id.to_owned(), record);

        let checksum_sql = format!("SELECT LENGTH({column}), CRC32({column}) {from}");
        let checksum = allow_missing_table(conn.query_first::<(u64, u64), _>(checksum_sql).await)?.flatten();
        let Some(checksum) = checksum else {
            self.cache.remove(&key);
            return Ok(None);
        };
        if let Some(cached) = self.cache.get(&key)
            && cached.checksum == checksum
        {
            return Ok(Some(Arc::clone(&cached.record)));
        }

        let stored: Option<Vec<u8>> =
            allow_missing_table(conn.query_first(format!("SELECT {column} {from}")).await)?.flatten();
        let broken = |e: &dyn std::fmt::Display| {
            Failure::new(
                Code::CheckpointBroken,
                format!("cannot parse the table list of source {id} in the target's meta schema"),
            )
            .cause(e)
        };
        let stored = stored.unwrap_or_default();
        let json = decompress_if_needed(&stored).map_err(|e| broken(&e))?;
        let record: Arc<TableRecord> = Arc::new(serde_json::from_slice(&json).map_err(|e| broken(&e))?);

        self.cache.insert(key, CachedRecord { checksum, record: Arc::clone(&record) });
        Ok(Some(record))
    }
}

/// Maps a missing meta table to `None`: an earlier release, which does not create that table, runs the task.
fn allow_missing_table<T>(result: mysql_async::Result<T>) -> Result<Option<T>, Failure> {
    none_if_missing(result).map_err(|e| from_mysql(&e, Scope::Downstream, READ_ERROR))
}

/// Combines a source's `records` with its per-table `rows` (name, still exists). Returns `None` if they do not
/// cover all tables of the source.
fn combine_records(
    records: SourceRecords,
    rows: impl Iterator<Item = (TableName, bool)>,
) -> Option<OtherSource> {
    let SourceRecords { definitions, global_state, listed, load } = records;

    // A load manifest names every table. A stream without a load lists the tables that it has not seen yet.
    let remaining = listed.as_ref().or(load.as_ref())?;
    let added = load.as_ref().filter(|load| load.added.is_some());
    let mut known = OtherSource::default();
    for record in definitions.iter().chain(added).chain([remaining]) {
        let names =
            record.tables.iter().map(|name| TableName::new(name.schema.as_str(), name.table.as_str()));
        known.tables.extend(names);
    }

    for (name, exists) in rows {
        if exists {
            known.tables.insert(name);
        } else {
            known.tables.remove(&name);
        }
    }

    let pending = global_state.as_ref().or(definitions.as_ref()).and_then(|record| record.pending.as_ref());
    if let Some(pending) = pending {
        known.tables.extend(pending.after.iter().map(crate::checkpoint::StoredTable::name));
        known.removes = pending.removes.iter().map(|(s, t)| TableName::new(s, t)).collect();
    }
    Some(known)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn name(table: &str) -> TableName {
        TableName::new("d", table)
    }

    fn text(json: &str) -> Option<Arc<TableRecord>> {
        Some(Arc::new(serde_json::from_str(json).unwrap()))
    }

    #[test]
    fn records_are_combined_without_dropped_tables() {
        let all = || {
            text(
                r#"{"tables":[{"schema":"d","table":"a","create":"..","mode":0},{"schema":"d","table":"b","create":"..","mode":0}]}"#,
            )
        };
        let rest = || {
            text(
                r#"{"online":[],"pending":{"transaction":"u:1","after":[{"schema":"d","table":"new","create":"","mode":0}],"gone":[],"removes":[["d","old"]]},"cluster":"c","rows":2}"#,
            )
        };
        let listed = || {
            Some(Arc::new(
                serde_json::from_slice(&encode_listed_tables([name("quiet")].iter(), 1 << 20)).unwrap(),
            ))
        };
        let rows = || [(name("b"), false), (name("c"), true)].into_iter();
        let records = |definitions, global_state, listed, load| SourceRecords {
            definitions,
            global_state,
            listed,
            load,
        };
        let found = combine_records(records(all(), rest(), listed(), None), rows()).unwrap();
        assert_eq!(found.tables, BTreeSet::from(["a", "c", "new", "quiet"].map(name)));
        assert_eq!(found.removes, [name("old")]);
        // Without a list or a manifest, the tables that the stream has not seen are unknown.
        assert_eq!(combine_records(records(all(), rest(), None, None), rows()), None);
        let loading =
            text(r#"{"snapshots":[],"tables":[{"schema":"d","table":"x","create":"..","first":0}]}"#);
        let found = combine_records(records(None, None, None, loading), std::iter::empty()).unwrap();
        assert_eq!(found.tables, BTreeSet::from([name("x")]));
    }
}
