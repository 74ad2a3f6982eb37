//! What the task's other sources have, and are about to remove, as their own records at the target say.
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
use dm_target::{ALL_DEFINITIONS, TABLES_ROW};
use mysql_async::Conn;
use serde::{Deserialize, Serialize, de::IgnoredAny};

use crate::{
    checkpoint::{
        packed::{pack, unpack},
        stored::PendingDdl,
        stored_format::check_stored_format,
    },
    context::SubtaskContext,
    failure::{Failure, Next, from_mysql},
    target,
};

const DEADLINE: Duration = Duration::from_secs(30);
const DOING: &str = "fail to read at the target what the task's other sources have";

/// Another source of the task.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OtherSource {
    /// By their names there.
    pub tables: BTreeSet<TableName>,
    /// Tables and databases of the target that a statement of it may be removing.
    pub removes: Vec<TableName>,
}

/// By the sources' ids; `None`: it has not begun, or an older build has, and nobody knows its tables.
pub type OtherSourcesNow = BTreeMap<String, Option<OtherSource>>;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Name {
    schema: String,
    table: String,
}

/// All texts that name a source's tables have them in this form, among other things.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Text {
    #[serde(default)]
    tables: Vec<Name>,
    #[serde(default, skip_serializing)]
    pending: Option<PendingDdl>,
    /// Of a load: its tables come to those that the stream has.
    #[serde(default, skip_serializing)]
    added: Option<IgnoredAny>,
}

/// The text by which other sources learn of tables that the binlog has not named yet.
pub fn listed<'n>(names: impl Iterator<Item = &'n TableName>, max_packet: usize) -> Vec<u8> {
    let tables = names.map(|n| Name { schema: n.schema.clone(), table: n.table.clone() }).collect();
    // Strings under string keys: there is nothing that JSON could refuse.
    pack(serde_json::to_vec(&Text { tables, ..Text::default() }).unwrap_or_default(), max_packet)
}

/// Which text of a source it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Record {
    /// Definitions as of some checkpoint; rows say what has changed since.
    Definitions,
    /// What belongs to no table: the statement that is under way.
    Rest,
    /// See [`listed`].
    Listed,
    /// What its load copies.
    Load,
}

const RECORDS: [Record; 4] = [Record::Definitions, Record::Rest, Record::Listed, Record::Load];

/// A text, with its length and checksum at the target.
type Known = ((u64, u64), Arc<Text>);

/// Reads them. Long texts change seldom, and are read again only then.
pub struct OtherSources {
    subtask: Arc<SubtaskConfig>,
    ids: Vec<String>,
    texts: HashMap<(String, Record), Known>,
}

impl OtherSources {
    pub fn new(context: &SubtaskContext) -> Self {
        let ids = context.others.iter().map(|other| other.source_id.clone()).collect();
        Self { subtask: Arc::clone(&context.subtask), ids, texts: HashMap::new() }
    }

    pub async fn now(&mut self) -> Result<OtherSourcesNow, Failure> {
        let reading = async {
            let mut conn = target::connect(&self.subtask).await?;
            let found = self.read(&mut conn).await;
            // It was only read from.
            drop(conn.disconnect().await);
            found
        };
        match tokio::time::timeout(DEADLINE, reading).await {
            Ok(found) => found,
            Err(_) => Err(Failure::new(Code::DatabaseQuery, DOING)
                .scope(Scope::Downstream)
                .cause(format!("no answer within {DEADLINE:?}"))
                .next(Next::Unreachable)),
        }
    }

    async fn read(&mut self, conn: &mut Conn) -> Result<OtherSourcesNow, Failure> {
        let failed = |e: mysql_async::Error| from_mysql(&e, Scope::Downstream, DOING);
        // All of it as of one moment.
        conn.query_drop("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ").await.map_err(failed)?;
        conn.query_drop("START TRANSACTION WITH CONSISTENT SNAPSHOT").await.map_err(failed)?;
        let mut now = OtherSourcesNow::new();
        for id in self.ids.clone() {
            check_stored_format(conn, &self.subtask, &id).await?;
            let mut texts = Vec::new();
            for record in RECORDS {
                texts.push(self.text(conn, &id, record).await?);
            }
            let sql = format!(
                "SELECT schema_name, table_name, definition <> '' FROM {} WHERE source_id = {} AND schema_name <> ''",
                self.meta("definition"),
                quote_string(&id)
            );
            let rows: Vec<(String, String, bool)> = there(conn.query(sql).await)?.unwrap_or_default();
            let rows = rows.into_iter().map(|(schema, table, there)| (TableName::new(schema, table), there));
            now.insert(id, known(texts, rows));
        }
        Ok(now)
    }

    fn meta(&self, suffix: &str) -> String {
        let task = &self.subtask.task;
        TableName::new(self.subtask.meta_schema.as_str(), format!("{task}_{suffix}")).quoted()
    }

    async fn text(
        &mut self,
        conn: &mut Conn,
        id: &str,
        record: Record,
    ) -> Result<Option<Arc<Text>>, Failure> {
        let (column, table, row) = match record {
            Record::Definitions => {
                let row = format!("schema_name = '' AND table_name = {}", quote_string(ALL_DEFINITIONS));
                ("definition", "definition", row)
            }
            Record::Rest => ("definition", "definition", "schema_name = '' AND table_name = ''".to_owned()),
            Record::Listed => ("table_schemas", "checkpoint", format!("stream = {TABLES_ROW}")),
            Record::Load => ("bounds", "load", "chunk < 0".to_owned()),
        };
        let from = format!("FROM {} WHERE source_id = {} AND {row}", self.meta(table), quote_string(id));
        let key = (id.to_owned(), record);
        let sum = format!("SELECT LENGTH({column}), CRC32({column}) {from}");
        let Some(sum) = there(conn.query_first::<(u64, u64), _>(sum).await)?.flatten() else {
            self.texts.remove(&key);
            return Ok(None);
        };
        if let Some((_, text)) = self.texts.get(&key).filter(|(known, _)| *known == sum) {
            return Ok(Some(Arc::clone(text)));
        }
        let stored: Option<Vec<u8>> =
            there(conn.query_first(format!("SELECT {column} {from}")).await)?.flatten();
        let broken = |e: &dyn std::fmt::Display| {
            Failure::new(Code::CheckpointBroken, format!("what source {id} has can't be read at the target"))
                .cause(e)
        };
        let stored = stored.unwrap_or_default();
        let text = unpack(&stored).map_err(|e| broken(&e))?;
        let text: Arc<Text> = Arc::new(serde_json::from_slice(&text).map_err(|e| broken(&e))?);
        self.texts.insert(key, (sum, Arc::clone(&text)));
        Ok(Some(text))
    }
}

/// `None`: an older build, which does not know the table, runs the task.
fn there<T>(answer: mysql_async::Result<T>) -> Result<Option<T>, Failure> {
    match answer {
        Err(mysql_async::Error::Server(e)) if matches!(e.code, 1146 | 1049) => Ok(None),
        other => other.map(Some).map_err(|e| from_mysql(&e, Scope::Downstream, DOING)),
    }
}

/// `texts`: as in [`RECORDS`]; `rows`: tables that were made or changed since, and those that are gone.
fn known(
    texts: Vec<Option<Arc<Text>>>,
    rows: impl Iterator<Item = (TableName, bool)>,
) -> Option<OtherSource> {
    let mut texts = texts.into_iter();
    let mut next = || texts.next().flatten();
    let (all, rest, listed, load) = (next(), next(), next(), next());
    // A load copies every table that there is. A stream without one names those that it has not met.
    let added = load.clone().filter(|load| load.added.is_some());
    let others = listed.or(load)?;
    let mut known = OtherSource::default();
    let pending = rest.as_ref().or(all.as_ref()).and_then(|text| text.pending.clone());
    let tables = all.iter().chain(&added).flat_map(|text| &text.tables).chain(&others.tables);
    known.tables.extend(tables.map(|name| TableName::new(name.schema.as_str(), name.table.as_str())));
    for (name, there) in rows {
        if there {
            known.tables.insert(name);
        } else {
            known.tables.remove(&name);
        }
    }
    if let Some(pending) = pending {
        known.tables.extend(pending.after.iter().map(crate::checkpoint::stored::StoredTable::name));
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

    fn text(json: &str) -> Option<Arc<Text>> {
        Some(Arc::new(serde_json::from_str(json).unwrap()))
    }

    #[test]
    fn a_source_has_what_its_records_name_and_do_not_say_is_gone() {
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
        let listed =
            || Some(Arc::new(serde_json::from_slice(&listed([name("quiet")].iter(), 1 << 20)).unwrap()));
        let rows = || [(name("b"), false), (name("c"), true)].into_iter();
        let found = known(vec![all(), rest(), listed(), None], rows()).unwrap();
        assert_eq!(found.tables, BTreeSet::from(["a", "c", "new", "quiet"].map(name)));
        assert_eq!(found.removes, [name("old")]);
        // Nobody knows which tables a stream without a load has not met.
        assert_eq!(known(vec![all(), rest(), None, None], rows()), None);
        let loading =
            text(r#"{"snapshots":[],"tables":[{"schema":"d","table":"x","create":"..","first":0}]}"#);
        let found = known(vec![None, None, None, loading], std::iter::empty()).unwrap();
        assert_eq!(found.tables, BTreeSet::from([name("x")]));
    }
}
