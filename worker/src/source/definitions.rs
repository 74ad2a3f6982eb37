//! Table definitions, read at the source.
use std::{collections::BTreeMap, time::Duration};

use dm_binlog::BinlogLocation;
use dm_dial::Query as _;
use dm_proto::{config::SourceConfig, error::Scope};
use dm_schema::{TableName, quote_string};
use dm_target::without_counter;
use futures::future::BoxFuture;
use mysql_async::Conn;

use super::{
    binlog_end, connect, exact_definition::exact_definition, identity::SourceIdentity, list_binlog_files,
};
use crate::{
    catalog,
    connection::QueryTimeout,
    failure::{Failure, from_mysql},
};

/// More changes than this during one reading: somebody alters the table in a loop.
const ATTEMPTS: usize = 10;
const QUERY_TIMEOUT: QueryTimeout = QueryTimeout::source(Duration::from_secs(20));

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

    /// Runs `query` with a timeout, and reports its error with `message`. The connection is kept only after a success.
    async fn run_query<T>(
        &mut self,
        message: &str,
        query: impl for<'c> FnOnce(&'c mut Conn) -> BoxFuture<'c, mysql_async::Result<T>>,
    ) -> Result<T, Failure> {
        let work = async {
            let mut conn = self.connection().await?;
            let result = query(&mut conn).await.map_err(|e| from_mysql(&e, Scope::Upstream, message))?;
            self.conn = Some(conn);
            Ok(result)
        };
        QUERY_TIMEOUT.run(message, work).await
    }

    /// The definition that holds now; `None` when the table does not exist.
    ///
    /// The same text before and after the end of the binlog was read proves that it held there.
    pub async fn read(&mut self, name: &TableName) -> Result<Option<Definition>, Failure> {
        let doing = format!("fail to read the definition of {name}");
        QUERY_TIMEOUT.run(&doing, self.read_stable_definition(name, &doing)).await
    }

    async fn read_stable_definition(
        &mut self,
        name: &TableName,
        error_message: &str,
    ) -> Result<Option<Definition>, Failure> {
        let failed = |e| from_mysql(&e, Scope::Upstream, error_message);
        let mut conn = self.connection().await?;
        let mut before = catalog::table_definition(&mut conn, name).await.map_err(failed)?;
        for _ in 0..ATTEMPTS {
            let at = end_of(&mut conn).await?;
            let after = catalog::table_definition(&mut conn, name).await.map_err(failed)?;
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
        QUERY_TIMEOUT.run("cannot read the current binlog position of the source", work).await
    }

    /// All that the source knows, by their numbers.
    pub async fn collations(&mut self) -> Result<BTreeMap<u16, String>, Failure> {
        let message = "cannot list the collations of the source";
        self.run_query(message, |conn| Box::pin(catalog::list_collations(conn)))
            .await
            .map(BTreeMap::from_iter)
    }

    /// Bytes of one binlog file; `None` when it is not listed.
    pub async fn file_bytes(&mut self, file: &str) -> Result<Option<u64>, Failure> {
        let files = self.binlogs().await?;
        Ok(files.into_iter().find(|(name, _)| name == file).map(|(_, bytes)| bytes))
    }

    /// The binlog files that the source still has, the oldest first, with their bytes.
    pub async fn binlogs(&mut self) -> Result<Vec<(String, u64)>, Failure> {
        let message = "cannot list the binlog files of the source";
        self.run_query(message, |conn| Box::pin(list_binlog_files(conn))).await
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
        QUERY_TIMEOUT.run(doing, work).await
    }

    /// Every base table that the account may see.
    pub async fn tables(&mut self) -> Result<Vec<TableName>, Failure> {
        let message = "cannot list the tables of the source";
        self.run_query(message, |conn| Box::pin(catalog::list_base_tables(conn))).await
    }

    /// Whether a change of the table changes others too, by what the source has now.
    pub async fn trigger_or_view(&mut self, name: &TableName) -> Result<Option<String>, Failure> {
        self.object(catalog::trigger_or_view_sql(name)).await
    }

    /// A stored function of this name, in any schema.
    pub async fn stored_function(&mut self, name: &str) -> Result<Option<String>, Failure> {
        self.object(catalog::stored_function_sql(name)).await
    }

    async fn object(&mut self, sql: String) -> Result<Option<String>, Failure> {
        let message = "cannot list the triggers, views and stored functions of the source";
        self.run_query(message, |conn| Box::pin(conn.query_first(sql))).await
    }

    /// Schemas with the character set that their new tables get.
    pub async fn schema_charsets(&mut self) -> Result<Vec<(String, String)>, Failure> {
        let message = "cannot read the character sets of the source's databases";
        self.run_query(message, |conn| Box::pin(catalog::list_database_charsets(conn))).await
    }
}

/// With the GTIDs that the source has executed.
async fn end_of(conn: &mut Conn) -> Result<BinlogLocation, Failure> {
    let identity = SourceIdentity::read(conn).await?;
    let end = binlog_end(conn).await?.unwrap_or_default();
    Ok(BinlogLocation { gtids: identity.executed_gtids(), ..end.at })
}
