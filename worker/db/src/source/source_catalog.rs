//! Reads table definitions and other metadata from the source.
use std::{collections::BTreeMap, time::Duration};

use dm_binlog::{BinlogLocation, BinlogPosition};
use dm_dial::Query as _;
use dm_proto::{
    config::SourceConfig,
    error::{Code, Scope},
};
use dm_schema::{TableName, quote_string};
use dm_target::strip_auto_increment;
use futures::future::BoxFuture;
use mysql_async::Conn;

use super::{
    binlog_status::{FileEnd, read_file_ends},
    connect,
    exact_definition::exact_definition,
    list_binlog_files, read_binlog_status,
};
use crate::{
    catalog,
    connection::QueryTimeout,
    failure::{Failure, from_mysql},
    server::ServerInfo,
};

/// How often a definition may change while it is being read. More changes mean that the table is altered in a
/// loop.
const MAX_READ_ATTEMPTS: usize = 10;
const QUERY_TIMEOUT: QueryTimeout = QueryTimeout::source(Duration::from_secs(20));

/// The output of `SHOW CREATE TABLE`, with a binlog position at which it was valid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceDefinition {
    pub create: String,
    /// The end of the binlog when the definition was read.
    pub at: BinlogLocation,
}

/// Runs catalog queries on the source, with timeouts. The connection is opened on first use, and again after
/// an error.
pub struct SourceCatalog {
    source: std::sync::Arc<SourceConfig>,
    conn: Option<Conn>,
    /// The last result of `utc_offset_seconds`, with the number of the quarter of an hour for which it is
    /// valid.
    cached_utc_offset: Option<(u32, i64)>,
}

impl SourceCatalog {
    pub fn new(source: std::sync::Arc<SourceConfig>) -> Self {
        Self { source, conn: None, cached_utc_offset: None }
    }

    /// Takes the idle connection if it still responds, and otherwise opens a new connection.
    async fn take_connection(&mut self) -> Result<Conn, Failure> {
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
            let mut conn = self.take_connection().await?;
            let result = query(&mut conn).await.map_err(|e| from_mysql(&e, Scope::Upstream, message))?;
            self.conn = Some(conn);
            Ok(result)
        };
        QUERY_TIMEOUT.run(message, work).await
    }

    /// Returns the current definition of a table with the current binlog position, or `None` if the table
    /// does not exist.
    ///
    /// The definition is read before and after the position. Equal results show that it was valid at that
    /// position.
    pub async fn read_definition(&mut self, name: &TableName) -> Result<Option<SourceDefinition>, Failure> {
        let message = format!("cannot read the definition of table {name} from the source");
        QUERY_TIMEOUT.run(&message, self.read_stable_definition(name, &message)).await
    }

    /// Implements [`Self::read_definition`] without a timeout. Retries while the definition changes, and
    /// fails after [`MAX_READ_ATTEMPTS`].
    async fn read_stable_definition(
        &mut self,
        name: &TableName,
        error_message: &str,
    ) -> Result<Option<SourceDefinition>, Failure> {
        let failed = |e| from_mysql(&e, Scope::Upstream, error_message);
        let mut conn = self.take_connection().await?;
        let mut before = catalog::table_definition(&mut conn, name).await.map_err(failed)?;
        for _ in 0..MAX_READ_ATTEMPTS {
            let at = read_binlog_location(&mut conn).await?;
            let after = catalog::table_definition(&mut conn, name).await.map_err(failed)?;
            if before.as_deref().map(strip_auto_increment) == after.as_deref().map(strip_auto_increment) {
                if let Some(create) = &mut before {
                    // ENUM and SET members that remain unreadable are replicated by their index, so they are no error
                    // here.
                    let message = format!(
                        "cannot read the ENUM and SET members and the defaults of table {name} from the source"
                    );
                    let exact = exact_definition(&mut conn, name, create).await;
                    *create = exact.map_err(|e| from_mysql(&e, Scope::Upstream, message))?.create;
                }
                self.conn = Some(conn);
                return Ok(before.map(|create| SourceDefinition { create, at }));
            }
            before = after;
        }
        Err(Failure::internal(format!(
            "cannot read the definition of table {name}: the table is being altered continuously on the source"
        )))
    }

    /// Returns the source's current binlog position and executed GTID set.
    pub async fn binlog_end(&mut self) -> Result<BinlogLocation, Failure> {
        let work = async {
            let mut conn = self.take_connection().await?;
            let end = read_binlog_location(&mut conn).await?;
            self.conn = Some(conn);
            Ok(end)
        };
        QUERY_TIMEOUT.run("cannot read the current binlog position of the source", work).await
    }

    /// Returns the Unix time at which the source started, if it reports that.
    pub async fn start_time(&mut self) -> Result<Option<u32>, Failure> {
        let message = "cannot read the uptime of the source";
        self.run_query(message, |conn| Box::pin(crate::server::read_start_time(conn))).await
    }

    /// Returns how the binlog files end, from the position `from` up to the file `next_file`.
    pub async fn file_ends(
        &mut self,
        from: &BinlogPosition,
        next_file: &str,
    ) -> Result<Vec<(String, FileEnd)>, Failure> {
        let message = "cannot read how the source's previous binlog files end";
        self.run_query(message, |conn| {
            let from = from.clone();
            let next_file = next_file.to_owned();
            Box::pin(async move { read_file_ends(conn, &from, &next_file).await })
        })
        .await
    }

    /// Returns the names of the collations that the source supports, by collation id.
    pub async fn collations(&mut self) -> Result<BTreeMap<u16, String>, Failure> {
        let message = "cannot list the collations of the source";
        self.run_query(message, |conn| Box::pin(catalog::list_collations(conn)))
            .await
            .map(BTreeMap::from_iter)
    }

    /// Returns the size of a binlog file in bytes, or `None` if the source does not have the file.
    pub async fn binlog_file_size(&mut self, file: &str) -> Result<Option<u64>, Failure> {
        let files = self.list_binlog_files().await?;
        Ok(files.into_iter().find(|(name, _)| name == file).map(|(_, bytes)| bytes))
    }

    /// Lists the source's binlog files with their sizes in bytes, oldest first.
    pub async fn list_binlog_files(&mut self) -> Result<Vec<(String, u64)>, Failure> {
        let message = "cannot list the binlog files of the source";
        self.run_query(message, |conn| Box::pin(list_binlog_files(conn))).await
    }

    /// Returns the offset of a time zone from UTC at the Unix time `timestamp`. `None` selects the source's
    /// global time zone. The last result is cached by time only, so all calls must pass the same `zone`.
    pub async fn utc_offset_seconds(&mut self, zone: Option<&str>, timestamp: u32) -> Result<i64, Failure> {
        /// Time zone offsets change only at multiples of a quarter of an hour.
        const STEP: u32 = 900;
        let step = timestamp / STEP;
        if let Some((cached_step, offset)) = self.cached_utc_offset
            && cached_step == step
        {
            return Ok(offset);
        }

        let text = self.zone_offset(zone.unwrap_or_default(), step * STEP).await?;
        let (sign, rest) = text.split_at(text.len().min(1));
        let (hours, minutes) = rest.split_once(':').unwrap_or((rest, "0"));
        let seconds = hours.parse::<i64>().unwrap_or(0) * 3600 + minutes.parse::<i64>().unwrap_or(0) * 60;
        let offset = if sign == "-" { -seconds } else { seconds };

        self.cached_utc_offset = Some((step, offset));
        Ok(offset)
    }

    /// Returns the offset of a time zone at the Unix time `timestamp`, in the form `+02:00`. The source
    /// resolves the name: `SYSTEM` is the zone of its host, and an empty name selects its global `time_zone`.
    pub async fn zone_offset(&mut self, zone: &str, timestamp: u32) -> Result<String, Failure> {
        let message = "cannot read the UTC offset of a time zone from the source";
        let zone = if zone.is_empty() { "@@GLOBAL.time_zone".to_owned() } else { quote_string(zone) };
        let set_zone = format!("SET time_zone = {zone}");
        let work = async {
            let mut conn = self.take_connection().await?;
            let failed = |e: mysql_async::Error| from_mysql(&e, Scope::Upstream, message);
            conn.query_drop(set_zone).await.map_err(failed)?;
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
        QUERY_TIMEOUT.run(message, work).await
    }

    /// Converts a date and time from `zone`, or from the source's global time zone, to UTC.
    pub async fn convert_to_utc(&mut self, local: &str, zone: Option<&str>) -> Result<String, Failure> {
        let zone = zone.map_or_else(|| "@@GLOBAL.time_zone".to_owned(), quote_string);
        let (time, fraction) = local.split_at(local.find('.').unwrap_or(local.len()));
        let sql = format!("SELECT LEFT(CONVERT_TZ({}, {zone}, '+00:00'), 19)", quote_string(time));
        let message = format!("the source cannot convert a time from time zone {zone}");

        let utc: Option<Option<String>> =
            self.run_query(&message, |conn| Box::pin(conn.query_first(sql))).await?;
        let utc = utc.flatten().ok_or_else(|| {
            Failure::new(Code::TimezoneInvalid, message)
                .workaround("Load the source's time zone tables, or set the task's `timezone` to an offset such as `+01:00`.")
                .without_skip()
        })?;
        Ok(utc + fraction)
    }

    /// Runs a query whose rows have the number of a condition and its result.
    pub async fn evaluate_conditions(
        &mut self,
        message: &str,
        sql: String,
    ) -> Result<Vec<(usize, bool)>, Failure> {
        self.run_query(message, |conn| Box::pin(conn.query(sql))).await
    }

    /// Lists the base tables outside the system databases that the source account can see.
    pub async fn list_tables(&mut self) -> Result<Vec<TableName>, Failure> {
        let message = "cannot list the tables of the source";
        self.run_query(message, |conn| Box::pin(catalog::list_user_tables(conn))).await
    }

    /// Describes a trigger on table `name`, or the view of that name, if the source currently has either. A
    /// write to `name` can then change other tables.
    pub async fn find_trigger_or_view(&mut self, name: &TableName) -> Result<Option<String>, Failure> {
        self.find_object(catalog::trigger_or_view_sql(name)).await
    }

    /// Describes a stored function with this name in any database of the source, if there is one.
    pub async fn find_stored_function(&mut self, name: &str) -> Result<Option<String>, Failure> {
        self.find_object(catalog::stored_function_sql(name)).await
    }

    /// Runs a query that describes at most one stored object, and returns the description.
    async fn find_object(&mut self, sql: String) -> Result<Option<String>, Failure> {
        let message = "cannot list the triggers, views and stored functions of the source";
        self.run_query(message, |conn| Box::pin(conn.query_first(sql))).await
    }

    /// Lists the source's databases, each with its default character set.
    pub async fn schema_charsets(&mut self) -> Result<Vec<(String, String)>, Failure> {
        let message = "cannot read the character sets of the source's databases";
        self.run_query(message, |conn| Box::pin(catalog::list_database_charsets(conn))).await
    }
}

/// Returns the server's current binlog position and executed GTID set.
async fn read_binlog_location(conn: &mut Conn) -> Result<BinlogLocation, Failure> {
    let identity = ServerInfo::of_source(conn).await?;
    let end = read_binlog_status(conn).await?.unwrap_or_default();
    Ok(BinlogLocation { gtids: identity.executed_gtids(), ..end.location })
}
