//! Table definitions, read at the source.
use std::{collections::BTreeMap, time::Duration};

use dm_binlog::BinlogLocation;
use dm_dial::Query as _;
use dm_proto::{
    config::SourceConfig,
    error::{Code, Scope},
};
use dm_schema::{TableName, quote_string};
use dm_target::without_counter;
use mysql_async::{Conn, Row};

use super::{binlog_end, connect, exact_definition::exact_definition, identity::SourceIdentity};
use crate::{
    catalog,
    failure::{Failure, Next, from_mysql},
};

/// More changes than this during one reading: somebody alters the table in a loop.
const ATTEMPTS: usize = 10;
const DEADLINE: Duration = Duration::from_secs(20);

/// `SHOW CREATE TABLE` text, and where the binlog ended when it held.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Definition {
    pub create: String,
    /// End of the binlog then.
    pub at: BinlogLocation,
}

/// Reads definitions on a connection that is opened when it is first needed and again after an error.
pub struct Definitions {
    source: std::sync::Arc<SourceConfig>,
    conn: Option<Conn>,
    /// What local time was ahead of UTC last, by a part of an hour.
    ahead: Option<(u32, i64)>,
}

impl Definitions {
    pub fn new(source: std::sync::Arc<SourceConfig>) -> Self {
        Self { source, conn: None, ahead: None }
    }

    /// The kept one, unless the server has closed it while it was idle.
    async fn connection(&mut self) -> Result<Conn, Failure> {
        if let Some(mut conn) = self.conn.take()
            && conn.ping().await.is_ok()
        {
            return Ok(conn);
        }
        connect(&self.source).await
    }

    /// The definition that holds now; `None` when the table does not exist.
    ///
    /// The same text before and after the end of the binlog was read proves that it held there.
    pub async fn read(&mut self, name: &TableName) -> Result<Option<Definition>, Failure> {
        let doing = format!("fail to read the definition of {name}");
        within(&doing, self.try_read(name)).await
    }

    async fn try_read(&mut self, name: &TableName) -> Result<Option<Definition>, Failure> {
        let mut conn = self.connection().await?;
        let mut before = show_create(&mut conn, name).await?;
        for _ in 0..ATTEMPTS {
            let at = end_of(&mut conn).await?;
            let after = show_create(&mut conn, name).await?;
            if before.as_deref().map(without_counter) == after.as_deref().map(without_counter) {
                if let Some(create) = &mut before {
                    // Members that stay unreadable are replicated by their numbers.
                    let doing = format!("fail to read the members and defaults of {name}");
                    let exact = exact_definition(&mut conn, name, create).await;
                    *create = exact.map_err(|e| from_mysql(&e, Scope::Upstream, doing))?.create;
                }
                self.conn = Some(conn);
                return Ok(before.map(|create| Definition { create, at }));
            }
            before = after;
        }
        Err(Failure::internal(format!("the definition of {name} changes all the time at the source")))
    }

    /// Where the source's binlog ends now.
    pub async fn end(&mut self) -> Result<BinlogLocation, Failure> {
        let work = async {
            let mut conn = self.connection().await?;
            let end = end_of(&mut conn).await?;
            self.conn = Some(conn);
            Ok(end)
        };
        within("fail to read the end of the binlog", work).await
    }

    /// All that the source knows, by their numbers.
    pub async fn collations(&mut self) -> Result<BTreeMap<u16, String>, Failure> {
        let doing = "fail to list the source's collations";
        let work = async {
            let mut conn = self.connection().await?;
            let listed = catalog::list_collations(&mut conn).await;
            let listed = listed.map_err(|e| from_mysql(&e, Scope::Upstream, doing))?;
            self.conn = Some(conn);
            Ok(listed.into_iter().collect())
        };
        within(doing, work).await
    }

    /// Bytes of one binlog file; `None` when it is not listed.
    pub async fn file_bytes(&mut self, file: &str) -> Result<Option<u64>, Failure> {
        let files = self.binlogs().await?;
        Ok(files.into_iter().find(|(name, _)| name == file).map(|(_, bytes)| bytes))
    }

    /// The binlog files that the source still has, the oldest first, with their bytes.
    pub async fn binlogs(&mut self) -> Result<Vec<(String, u64)>, Failure> {
        let doing = "fail to list the source's binlogs";
        let work = async {
            let mut conn = self.connection().await?;
            let failed = |e: mysql_async::Error| from_mysql(&e, Scope::Upstream, doing);
            let files: Vec<mysql_async::Row> = conn.query("SHOW BINARY LOGS").await.map_err(failed)?;
            self.conn = Some(conn);
            Ok(files.iter().filter_map(|row| Some((row.get_opt(0)?.ok()?, row.get_opt(1)?.ok()?))).collect())
        };
        within(doing, work).await
    }

    /// What a time zone is ahead of UTC at a time, in seconds; `None`: the server's own.
    pub async fn ahead_of_utc(&mut self, zone: Option<&str>, timestamp: u32) -> Result<i64, Failure> {
        /// No zone changes within such a part of an hour.
        const STEP: u32 = 900;
        let step = timestamp / STEP;
        if let Some((_, ahead)) = self.ahead.filter(|(known, _)| *known == step) {
            return Ok(ahead);
        }
        let text = self.zone_offset(zone.unwrap_or_default(), step * STEP).await?;
        let (sign, rest) = text.split_at(text.len().min(1));
        let (hours, minutes) = rest.split_once(':').unwrap_or((rest, "0"));
        let seconds = hours.parse::<i64>().unwrap_or(0) * 3600 + minutes.parse::<i64>().unwrap_or(0) * 60;
        let ahead = if sign == "-" { -seconds } else { seconds };
        self.ahead = Some((step, ahead));
        Ok(ahead)
    }

    /// Offset of a time zone that the server knows by name (`SYSTEM` is its machine's, an empty name that of its sessions) at a time: `+02:00`.
    pub async fn zone_offset(&mut self, zone: &str, timestamp: u32) -> Result<String, Failure> {
        let doing = "fail to ask the source for the offset of a time zone";
        let zone = if zone.is_empty() { "@@GLOBAL.time_zone".to_owned() } else { quote_string(zone) };
        let named = format!("SET time_zone = {zone}");
        let work = async {
            let mut conn = self.connection().await?;
            let failed = |e: mysql_async::Error| from_mysql(&e, Scope::Upstream, doing);
            conn.query_drop(named).await.map_err(failed)?;
            let sql = format!(
                "SELECT TIMESTAMPDIFF(MINUTE, '1970-01-01' + INTERVAL {timestamp} SECOND, FROM_UNIXTIME({timestamp}))"
            );
            let minutes: Option<i64> = conn.query_first(sql).await.map_err(failed)?;
            conn.query_drop("SET time_zone = '+00:00'").await.map_err(failed)?;
            self.conn = Some(conn);
            let minutes = minutes.unwrap_or(0);
            let sign = if minutes < 0 { '-' } else { '+' };
            Ok(format!("{sign}{:02}:{:02}", minutes.abs() / 60, minutes.abs() % 60))
        };
        within(doing, work).await
    }

    /// Every base table that the account may see.
    pub async fn tables(&mut self) -> Result<Vec<TableName>, Failure> {
        let doing = "fail to list the tables of the source";
        let sql = "SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES \
             WHERE TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED')";
        let work = async {
            let mut conn = self.connection().await?;
            let rows: Vec<(String, String)> =
                conn.query(sql).await.map_err(|e| from_mysql(&e, Scope::Upstream, doing))?;
            self.conn = Some(conn);
            Ok(rows.iter().map(|(schema, table)| TableName::new(schema, table)).collect())
        };
        within(doing, work).await
    }

    /// Whether a change of the table changes others too, by what the source has now.
    pub async fn trigger_or_view(&mut self, name: &TableName) -> Result<Option<String>, Failure> {
        let (schema, table) = (quote_string(&name.schema), quote_string(&name.table));
        self.object(format!(
            "SELECT CONCAT('trigger ', TRIGGER_SCHEMA, '.', TRIGGER_NAME) FROM information_schema.TRIGGERS \
             WHERE EVENT_OBJECT_SCHEMA = {schema} AND EVENT_OBJECT_TABLE = {table} \
             UNION ALL SELECT CONCAT('view ', TABLE_SCHEMA, '.', TABLE_NAME) FROM information_schema.VIEWS \
             WHERE TABLE_SCHEMA = {schema} AND TABLE_NAME = {table} LIMIT 1"
        ))
        .await
    }

    /// A stored function of this name, in any schema.
    pub async fn stored_function(&mut self, name: &str) -> Result<Option<String>, Failure> {
        self.object(format!(
            "SELECT CONCAT('function ', ROUTINE_SCHEMA, '.', ROUTINE_NAME) FROM information_schema.ROUTINES \
             WHERE ROUTINE_TYPE = 'FUNCTION' AND ROUTINE_NAME = {} AND ROUTINE_SCHEMA <> 'sys' LIMIT 1",
            quote_string(name)
        ))
        .await
    }

    async fn object(&mut self, sql: String) -> Result<Option<String>, Failure> {
        let doing = "fail to look for triggers, views and functions of the source";
        let work = async {
            let mut conn = self.connection().await?;
            let found = conn.query_first(sql).await.map_err(|e| from_mysql(&e, Scope::Upstream, doing))?;
            self.conn = Some(conn);
            Ok(found)
        };
        within(doing, work).await
    }

    /// Schemas with the character set that their new tables get.
    pub async fn schema_charsets(&mut self) -> Result<Vec<(String, String)>, Failure> {
        let doing = "fail to read the character sets of the source's databases";
        let sql = "SELECT SCHEMA_NAME, DEFAULT_CHARACTER_SET_NAME FROM information_schema.SCHEMATA";
        let work = async {
            let mut conn = self.connection().await?;
            let found = conn.query(sql).await.map_err(|e| from_mysql(&e, Scope::Upstream, doing))?;
            self.conn = Some(conn);
            Ok(found)
        };
        within(doing, work).await
    }
}

/// A source that hangs, or holds a lock on the table, must not be waited for in silence. The connection is given up.
async fn within<T>(doing: &str, work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    match tokio::time::timeout(DEADLINE, work).await {
        Ok(done) => done,
        Err(_) => Err(Failure::new(Code::DatabaseQuery, doing)
            .scope(Scope::Upstream)
            .cause(format!("no answer within {DEADLINE:?}"))
            .next(Next::Unreachable)),
    }
}

async fn show_create(conn: &mut Conn, name: &TableName) -> Result<Option<String>, Failure> {
    let sql = format!("SHOW CREATE TABLE {}", name.quoted());
    match conn.query_first::<Row, _>(sql).await {
        Ok(Some(row)) => {
            let create = row.get_opt::<Vec<u8>, _>(1).and_then(Result::ok);
            Ok(create.map(|create| dm_schema::shown(&create).into_owned()))
        }
        Ok(None) => Ok(None),
        // No such table or schema.
        Err(mysql_async::Error::Server(e)) if matches!(e.code, 1146 | 1049) => Ok(None),
        Err(e) => Err(from_mysql(&e, Scope::Upstream, format!("fail to read the definition of {name}"))),
    }
}

/// With the GTIDs that the source has executed.
async fn end_of(conn: &mut Conn) -> Result<BinlogLocation, Failure> {
    let identity = SourceIdentity::read(conn).await?;
    let end = binlog_end(conn).await?.unwrap_or_default();
    Ok(BinlogLocation { gtids: identity.executed_gtids(), ..end.at })
}
