//! Creates and drops the triggers of a write barrier while the application runs.
//!
//! A statement that waits for a table's metadata lock queues all later users of the table. If a transaction has read the
//! table and now writes to it, the server rolls that transaction back. So the lock is requested without waiting, for one table
//! at a time. Decision 031 explains why MySQL needs more.

use std::{collections::BTreeMap, time::Duration};

use dm_dial::error_number::{ER_QUERY_INTERRUPTED, ER_TRG_ALREADY_EXISTS};
use dm_schema::TableName;
use dm_worker_db::{catalog::OWN_OBJECT_PREFIX, failure::Failure};
use dm_worker_objects::LEAVE_DATABASE_SQL;
use futures::future::join_all;
use mysql_async::ServerError;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::{
    gate::{Gate, Link, MISSING_TABLE, POOL_SIZE, SESSION_SETTINGS, use_sql},
    sessions::LOCK_CONFLICTS,
    written_tables::{MAX_WRITTEN_TABLES, read_tables_at_risk, read_written_tables},
};

const ACTION: &str = "change the write barrier";
const STATEMENTS_PER_REQUEST: usize = 48;
/// A pass that waits stops after this many busy tables, because each has delayed the application by a second.
const MAX_BUSY_TABLES: usize = 8;
/// The connection of the pool that interrupts the waiting statements of the others.
const WATCHING_CONNECTION: usize = POOL_SIZE - 1;
/// A server with NOWAIT is asked for the locks of busy tables for this long.
const RETRY_TIME: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// With a longer round trip, KILL QUERY would come too late to justify a request for each statement.
const MAX_ROUND_TRIP_TO_INTERRUPT: Duration = Duration::from_millis(20);

/// The behaviour of a statement whose table is in use by a transaction.
#[derive(Clone, Copy, PartialEq)]
enum Waiting {
    /// It fails at once.
    Never,
    /// Another connection interrupts the session with this id.
    UntilInterrupted(u64),
    OneSecond,
}

/// Returns whether DDL can request a lock without ever disturbing a transaction. Galera's DDL aborts its rivals.
pub(crate) fn has_nowait(gate: &Gate) -> bool {
    gate.info.is_mariadb() && gate.info.version_at_least([10, 3]) && gate.info.cluster().is_none()
}

/// The statements that remain to be run, by the table whose exclusive metadata lock they need.
#[derive(Clone, Default)]
pub(crate) struct TriggerWork {
    statements: BTreeMap<TableName, Vec<String>>,
}

impl TriggerWork {
    pub(crate) fn add(&mut self, table: &TableName, statement: String) {
        self.statements.entry(table.clone()).or_default().push(statement);
    }

    /// Returns statements that could not be run to the remaining work.
    fn put_back(&mut self, statements: &[(TableName, String)]) {
        for (table, sql) in statements {
            self.add(table, sql.clone());
        }
    }

    pub(crate) fn merge(&mut self, other: Self) {
        self.statements.extend(other.statements);
    }

    pub(crate) fn is_done(&self) -> bool {
        self.statements.is_empty()
    }

    pub(crate) fn tables(&self) -> Vec<TableName> {
        self.statements.keys().cloned().collect()
    }

    /// Splits off the work for the tables that are at risk of a rollback, as far as the pause can take them.
    pub(crate) async fn take_written(&mut self, gate: &Gate) -> Result<Self, Failure> {
        // With NOWAIT, only the constantly busy tables are left by now, so they need no ranking.
        let written = if has_nowait(gate) {
            read_written_tables(gate, &self.tables()).await?
        } else {
            read_tables_at_risk(gate, &self.tables()).await?
        };
        Ok(self.take_first(written))
    }

    /// Splits off the work for as many of `tables` as the pause can take.
    pub(crate) fn take_first(&mut self, tables: Vec<TableName>) -> Self {
        let mut taken = Self::default();
        for table in tables.into_iter().take(MAX_WRITTEN_TABLES) {
            if let Some(statements) = self.statements.remove(&table) {
                taken.statements.insert(table, statements);
            }
        }
        taken
    }

    /// Runs the statements of the tables that no transaction uses, with retries if those are harmless.
    pub(crate) async fn run_when_free(&mut self, gate: &Gate) -> Result<(), Failure> {
        self.run_if_free(gate).await?;
        let started = Instant::now();
        while has_nowait(gate) && !self.is_done() && started.elapsed() < RETRY_TIME {
            sleep(POLL_INTERVAL).await;
            self.run_if_free(gate).await?;
        }
        Ok(())
    }

    /// Runs the statements of the tables that no transaction uses at this moment.
    pub(crate) async fn run_if_free(&mut self, gate: &Gate) -> Result<(), Failure> {
        self.run_if_free_on(gate, &gate.pool[0]).await
    }

    /// Works like [`Self::run_if_free`] on several connections, for the pause.
    pub(crate) async fn run_if_free_in_parallel(&mut self, gate: &Gate) -> Result<(), Failure> {
        let links = &gate.pool[..WATCHING_CONNECTION];
        let mut shares = vec![Self::default(); links.len()];
        for (number, (table, statements)) in std::mem::take(&mut self.statements).into_iter().enumerate() {
            shares[number % links.len()].statements.insert(table, statements);
        }

        // All shares run to their end, because a cancelled statement would close a connection that an undo needs.
        let runs = shares.iter_mut().zip(links).map(|(share, link)| share.run_if_free_on(gate, link));
        let outcomes = join_all(Vec::from_iter(runs)).await;
        for share in shares {
            self.merge(share);
        }
        outcomes.into_iter().collect()
    }

    async fn run_if_free_on(&mut self, gate: &Gate, link: &Link) -> Result<(), Failure> {
        if has_nowait(gate) || self.is_done() {
            return self.run(gate, link, Waiting::Never).await;
        }

        let started = Instant::now();
        let id = link.rows::<u64>(ACTION, "SELECT CONNECTION_ID()").await?.pop();
        match id {
            Some(id) if started.elapsed() < MAX_ROUND_TRIP_TO_INTERRUPT && !gate.info.is_mariadb() => {
                self.run(gate, link, Waiting::UntilInterrupted(id)).await
            }
            _ => self.run(gate, link, Waiting::OneSecond).await,
        }
    }

    /// Waits a second for each table, and starts again for as long as that completes tables.
    pub(crate) async fn run_waiting(&mut self, gate: &Gate) -> Result<(), Failure> {
        let mut tables_before = usize::MAX;
        while !self.is_done() && self.statements.len() < tables_before {
            tables_before = self.statements.len();
            self.run(gate, &gate.pool[0], Waiting::OneSecond).await?;
        }
        Ok(())
    }

    /// Tries each table once.
    async fn run(&mut self, gate: &Gate, link: &Link, waiting: Waiting) -> Result<(), Failure> {
        if self.is_done() {
            return Ok(());
        }

        let wait_seconds = if waiting == Waiting::Never { 0 } else { 1 };
        link.execute(ACTION, &[format!("SET SESSION lock_wait_timeout = {wait_seconds}")]).await?;

        // All statements move to a queue. Those of busy tables return to `self`.
        let mut queue = Vec::new();
        for (table, statements) in std::mem::take(&mut self.statements) {
            queue.extend(statements.into_iter().map(|sql| (table.clone(), sql)));
        }

        let mut rest = queue.as_slice();
        let mut current_schema = None;
        while let Some((TableName { schema, .. }, _)) = rest.first()
            && (waiting != Waiting::OneSecond || self.statements.len() <= MAX_BUSY_TABLES)
        {
            if current_schema != Some(schema) {
                current_schema = Some(schema);
                link.execute(ACTION, &[use_sql(schema)]).await?;
            }

            let batch =
                rest.iter().take_while(|(table, _)| table.schema == *schema).take(STATEMENTS_PER_REQUEST);
            let batch = Vec::from_iter(batch.map(|(_, sql)| sql.clone()));
            let (done, error) = execute(gate, link, batch, waiting).await?;
            rest = &rest[done..];

            let (Some(error), Some((table, _))) = (error, rest.first()) else { continue };
            // An interrupted CREATE TRIGGER may have succeeded, so an existing trigger counts as done. A table that has
            // been dropped needs no work either.
            if error.code == ER_TRG_ALREADY_EXISTS || MISSING_TABLE.contains(&error.code) {
                rest = &rest[1..];
            } else if error.code == ER_QUERY_INTERRUPTED || LOCK_CONFLICTS.contains(&error.code) {
                let (busy, later) = rest.split_at(rest.partition_point(|(other, _)| other == table));
                self.put_back(busy);
                rest = later;
            } else {
                return Err(link.rejection(&format!("{ACTION} of table {table}"), error));
            }
        }

        self.put_back(rest);
        link.execute(ACTION, &[LEAVE_DATABASE_SQL, SESSION_SETTINGS].map(str::to_owned)).await
    }
}

/// Runs the first of the `statements`, or more. Returns how many have succeeded, and the error of the next one.
async fn execute(
    gate: &Gate,
    link: &Link,
    mut statements: Vec<String>,
    waiting: Waiting,
) -> Result<(usize, Option<ServerError>), Failure> {
    let Waiting::UntilInterrupted(id) = waiting else {
        return link.execute_until_error(ACTION, statements).await;
    };
    // A server that is interrupted between two statements sends no further result, so each request has only one.
    statements.truncate(1);

    let finished = CancellationToken::new();
    let running = async {
        let _finished = finished.clone().drop_guard();
        link.execute_until_error(ACTION, statements).await
    };
    let watching = async {
        let watcher = &gate.pool[WATCHING_CONNECTION];
        let sql = format!(
            "SELECT ID FROM information_schema.PROCESSLIST WHERE ID = {id} \
             AND STATE = 'Waiting for table metadata lock' AND INSTR(INFO, '{OWN_OBJECT_PREFIX}')"
        );
        while finished.run_until_cancelled(sleep(POLL_INTERVAL)).await.is_some() {
            if !watcher.rows::<u64>(ACTION, &sql).await?.is_empty() {
                return watcher.execute(ACTION, &[format!("KILL QUERY {id}")]).await;
            }
        }
        Ok(())
    };

    let (outcome, watched) = tokio::join!(running, watching);
    watched.and(outcome)
}
