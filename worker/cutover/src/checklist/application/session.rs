//! A session that tries the application's statements, and cannot change data with them.
//!
//! Every statement goes through PREPARE, which rejects a second statement in the text. EXECUTE is sent only in
//! read-only mode, which also holds for the stored functions that a query calls.
use std::time::Duration;

use dm_dial::{Query as _, error_number::ER_NO_SUCH_THREAD};
use dm_schema::{TableName, quote_identifier, quote_string};
use dm_worker_db::{failure::Failure, server::ServerInfo};
use mysql_async::{Error, Row, ServerError, Value};
use xxhash_rust::xxh3::Xxh3;

use super::routines::NativeFunctions;
use crate::{gate::Link, sessions::TRIAL_LOCK_PREFIX, topology::Server};

const ACTION: &str = "try the application's statements";
const EXECUTION_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_ROWS: usize = 100_000;
const NO_DATABASE: &str = "information_schema";

/// A statement as one server is to see it.
#[derive(Clone)]
pub(super) struct SessionStatement {
    pub sql: String,
    pub database: Option<String>,
    /// `None` means the server's default.
    pub sql_mode: Option<String>,
}

impl SessionStatement {
    pub(super) fn plain(sql: String) -> Self {
        Self { sql, database: None, sql_mode: None }
    }
}

/// One table of a query plan.
#[derive(Debug)]
pub(super) struct TableAccess {
    pub table: String,
    pub is_scan: bool,
    pub has_usable_index: bool,
    pub rows: u64,
}

pub(super) struct TrialSession {
    pub link: Link,
    pub info: ServerInfo,
    pub native_functions: NativeFunctions,
}

impl TrialSession {
    pub(super) async fn open(server: &Server) -> Result<Self, Failure> {
        let (link, info) = Link::open(server).await?;
        let mut setup = vec!["SET SESSION lock_wait_timeout = 1, time_zone = DEFAULT".to_owned()];
        if !info.is_tidb() && !info.forbids_explicit_locks() {
            setup.push(format!("DO GET_LOCK(CONCAT('{TRIAL_LOCK_PREFIX}', CONNECTION_ID()), 0)"));
        }
        link.execute(ACTION, &setup).await?;
        Ok(Self { link, info, native_functions: NativeFunctions::new() })
    }

    /// Prepares a statement, and returns the server's error.
    pub(super) async fn prepare(&self, statement: &SessionStatement) -> Result<Option<ServerError>, Failure> {
        Ok(self.prepare_each(&[statement]).await?.pop().flatten())
    }

    /// Prepares the statements in as few requests as possible, and returns the server's error for each.
    pub(super) async fn prepare_each(
        &self,
        statements: &[&SessionStatement],
    ) -> Result<Vec<Option<ServerError>>, Failure> {
        let scripts = Vec::from_iter(statements.iter().map(|statement| {
            [
                format!("USE {}", quote_identifier(statement.database.as_deref().unwrap_or(NO_DATABASE))),
                format!("SET @dm_trial = CONVERT(X'{}' USING utf8mb4)", hex::encode(&statement.sql)),
                format!(
                    "SET SESSION sql_mode = {}",
                    statement.sql_mode.as_deref().map_or("DEFAULT".to_owned(), quote_string)
                ),
                "PREPARE trial FROM @dm_trial".to_owned(),
            ]
        }));

        // A request ends at its first error, so the next request starts with the statement after that one.
        let mut errors = Vec::new();
        while errors.len() < scripts.len() {
            let (done, error) =
                self.link.execute_until_error(ACTION, scripts[errors.len()..].concat()).await?;
            errors.resize(errors.len() + done / scripts[0].len(), None);
            errors.extend(error.map(Some));
        }
        Ok(errors)
    }

    /// Prepares a SELECT from `table`. Returns the server's error number, or `None` if the table is readable.
    pub(super) async fn probe_table(&self, table: &TableName) -> Result<Option<u16>, Failure> {
        let probe = SessionStatement::plain(format!("SELECT 1 FROM {}", table.quoted()));
        Ok(self.prepare(&probe).await?.map(|error| error.code))
    }

    /// Returns the plan of a query, or `None` if the server does not provide it in time.
    pub(super) async fn explain(
        &mut self,
        query: &SessionStatement,
    ) -> Result<Option<Vec<TableAccess>>, Failure> {
        let explain = SessionStatement { sql: format!("EXPLAIN {}", query.sql), ..query.clone() };
        self.execute(&explain, |row| {
            let text =
                |column: &str| row.get_opt::<String, _>(column).and_then(Result::ok).unwrap_or_default();
            TableAccess {
                table: text("table").to_lowercase(),
                is_scan: ["ALL", "index"].contains(&text("type").as_str()),
                // A lookup in a unique index that finds no row leaves only this remark.
                has_usable_index: !text("possible_keys").is_empty() || text("Extra").contains("const table"),
                rows: text("rows").parse().unwrap_or(0),
            }
        })
        .await
    }

    /// Returns the hashes of a query's rows, or `None` if the query fails or is too expensive.
    pub(super) async fn hash_rows(&mut self, query: &SessionStatement) -> Result<Option<Vec<u64>>, Failure> {
        let hash_row = |row: Row| {
            let mut hasher = Xxh3::new();
            for value in row.unwrap() {
                let bytes = if let Value::Bytes(bytes) = &value { Some(bytes.as_slice()) } else { None };
                hasher.update(&bytes.map_or(usize::MAX, <[u8]>::len).to_le_bytes());
                hasher.update(bytes.unwrap_or_default());
            }
            hasher.digest()
        };
        self.execute(query, hash_row).await
    }

    /// Executes a query, and converts its rows. Returns `None` if the server rejects the query, if the result reaches
    /// `MAX_ROWS`, or after a timeout. A timeout also replaces this session with a new connection.
    async fn execute<T: Send + 'static>(
        &mut self,
        query: &SessionStatement,
        convert: fn(Row) -> T,
    ) -> Result<Option<Vec<T>>, Failure> {
        if self.prepare(query).await?.is_some() {
            return Ok(None);
        }

        self.set_access_mode("READ ONLY").await?;
        let reading = self.link.call(ACTION, |conn| {
            Box::pin(async move {
                let collecting = async {
                    let mut result = conn.query_iter("EXECUTE trial").await?;
                    let mut rows = Vec::new();
                    while let Some(row) = result.next().await? {
                        if rows.len() < MAX_ROWS {
                            rows.push(convert(row));
                        }
                    }
                    Ok(if rows.len() < MAX_ROWS { Some(rows) } else { None })
                };
                match collecting.await {
                    // The server's message can quote a value from the application's data, so it is discarded.
                    Err(Error::Server(_)) => Ok(None),
                    rows => rows,
                }
            })
        });

        let Ok(rows) = tokio::time::timeout(EXECUTION_TIMEOUT, reading).await else {
            // The timeout has closed the connection, but the server would continue the query. A new session kills it.
            let kill = format!("KILL {}", self.link.id);
            let previous = std::mem::replace(self, Box::pin(Self::open(&self.link.server)).await?);
            if !self.info.is_tidb() && self.info.is(&previous.info.server()) {
                self.link.execute_tolerating(ACTION, &[kill], &[ER_NO_SUCH_THREAD]).await?;
            }
            return Ok(None);
        };

        // A server does not even prepare a write in read-only mode, so the next trials need the normal mode again.
        self.set_access_mode("READ WRITE").await?;
        rows
    }

    async fn set_access_mode(&self, mode: &str) -> Result<(), Failure> {
        // TiDB has no such mode, and no stored function through which a query could write.
        if self.info.is_tidb() {
            return Ok(());
        }
        self.link.execute(ACTION, &[format!("SET SESSION TRANSACTION {mode}")]).await
    }

    /// Leaves the migrated databases, so that the next checklist cannot take the closing session for the application's.
    pub(super) async fn close(self) -> Result<(), Failure> {
        self.link.execute(ACTION, &[format!("USE {NO_DATABASE}")]).await
    }
}
