//! Closes a snapshot as soon as another session waits for one of its metadata locks.
//!
//! Every query on a table queues behind a waiting ALTER TABLE, so a snapshot that kept its locks would stop the
//! application. The guard queries the tables itself, and notices that it has to queue. That needs only SELECT.
use std::{sync::Arc, time::Duration};

use dm_dial::error_number::{ER_LOCK_DEADLOCK, ER_LOCK_WAIT_TIMEOUT, ER_NO_SUCH_THREAD};
use dm_schema::TableName;
use dm_worker_core::context::SubtaskContext;
use dm_worker_db::failure::Failure;
use futures::future::try_join_all;
use mysql_async::{Conn, prelude::Queryable};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{Instrument, info, warn};

use super::connections::connect_to_same_server;
use crate::QUERY_TIMEOUT;

const MIN_PROBE_INTERVAL: Duration = Duration::from_millis(200);
const MAX_PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The interval is this multiple of a probe's duration, which bounds the cost of probing thousands of tables.
const PROBE_BACKOFF: u32 = 20;
/// After this time without a response, the guard checks whether its probe is waiting for a lock.
const PROBE_RESPONSE_TIME: Duration = Duration::from_millis(100);
const TABLES_PER_PROBE: usize = 100;
const PROBE_ERROR: &str = "cannot check whether a statement on the source is waiting for the copy";

/// The connections of a [`SnapshotGuard`].
pub struct GuardConnections {
    probe: Conn,
    /// This connection observes the probe and kills the readers. It is never reopened, because connection IDs mean
    /// nothing on a restarted server.
    control: Conn,
}

/// Watches a snapshot's connections. Dropping the guard kills them, because the driver would first read the rest of
/// their results.
pub struct SnapshotGuard {
    revoked: CancellationToken,
    readers: Arc<Mutex<Vec<u32>>>,
}

impl GuardConnections {
    pub async fn open(context: &SubtaskContext) -> Result<Self, Failure> {
        let (probe, control) = tokio::try_join!(
            connect_to_same_server(context, "lock_wait_timeout = 1"),
            connect_to_same_server(context, "lock_wait_timeout = 1")
        )?;
        Ok(Self { probe, control })
    }

    /// Returns a connection for other queries, until the guard starts.
    pub fn idle_connection(&mut self) -> &mut Conn {
        &mut self.control
    }

    /// Starts to guard the connections with the IDs `readers`, which are about to open `tables`.
    pub fn guard<'t>(
        mut self,
        readers: Vec<u32>,
        tables: impl Iterator<Item = &'t TableName>,
    ) -> SnapshotGuard {
        let selects: Vec<String> =
            tables.map(|table| format!("SELECT 1 FROM {} WHERE FALSE", table.quoted())).collect();
        let probes: Vec<String> =
            selects.chunks(TABLES_PER_PROBE).map(|selects| selects.join(" UNION ALL ")).collect();

        let guard =
            SnapshotGuard { revoked: CancellationToken::new(), readers: Arc::new(Mutex::new(readers)) };
        let revoked = guard.revoked.clone();
        let readers = Arc::clone(&guard.readers);

        let guarding = async move {
            match self.probe_until_blocked(&probes, &revoked).await {
                Ok(false) => {}
                Ok(true) => info!("closing the snapshot to give way to a statement on the source"),
                Err(failure) => warn!(%failure, "closing the snapshot"),
            }

            revoked.cancel();
            let readers = std::mem::take(&mut *readers.lock());
            for id in readers {
                if let Err(failure) = kill_connection(&mut self.control, id).await {
                    warn!(%failure, "the source keeps the snapshot until its reader disconnects");
                    break;
                }
            }
        };

        tokio::spawn(guarding.in_current_span());
        guard
    }

    /// Returns true when a probe has to wait, and false when the snapshot is `revoked` for another reason.
    async fn probe_until_blocked(
        &mut self,
        probes: &[String],
        revoked: &CancellationToken,
    ) -> Result<bool, Failure> {
        let mut interval = MIN_PROBE_INTERVAL;
        while revoked.run_until_cancelled(sleep(interval)).await.is_some() {
            let started = Instant::now();
            for sql in probes {
                if QUERY_TIMEOUT.query(PROBE_ERROR, self.is_blocked(sql)).await? {
                    return Ok(true);
                }
            }
            interval = (started.elapsed() * PROBE_BACKOFF).clamp(MIN_PROBE_INTERVAL, MAX_PROBE_INTERVAL);
        }
        Ok(false)
    }

    /// Runs one probe, and returns whether it has to wait for a metadata lock or a flush. The probe's state is polled
    /// in the process list, because its timeout alone would miss DDL that has a short timeout of its own and keeps
    /// retrying.
    async fn is_blocked(&mut self, sql: &str) -> mysql_async::Result<bool> {
        let state_sql =
            format!("SELECT STATE FROM information_schema.PROCESSLIST WHERE ID = {}", self.probe.id());
        let mut probing = self.probe.query_drop(sql);
        let mut waits_for_rows = false;
        loop {
            match timeout(PROBE_RESPONSE_TIME, &mut probing).await {
                Ok(Err(mysql_async::Error::Server(error)))
                    if matches!(error.code, ER_LOCK_WAIT_TIMEOUT | ER_LOCK_DEADLOCK) =>
                {
                    return Ok(!waits_for_rows);
                }
                Ok(response) => return response.map(|()| false),
                Err(_) => {}
            }

            let state: Option<Option<String>> = self.control.query_first(&state_sql).await?;
            let state = state.flatten().unwrap_or_default();
            if state.ends_with("metadata lock") || state.ends_with("table flush") {
                return Ok(true);
            }
            // Writers of a MyISAM table block its readers without any DDL, so a timeout after such a wait does not
            // count.
            waits_for_rows |= state.ends_with("table level lock");
        }
    }
}

impl SnapshotGuard {
    /// Runs `work` on the snapshot. Returns `None` if the snapshot is closed first, which makes `work` fail.
    pub async fn run<T>(&self, work: impl Future<Output = Result<T, Failure>>) -> Result<Option<T>, Failure> {
        match self.revoked.run_until_cancelled(work).await {
            Some(Err(_)) if self.is_revoked() => Ok(None),
            result => result.transpose(),
        }
    }

    /// Kills the snapshot's connections.
    pub fn revoke(&self) {
        self.revoked.cancel();
    }

    pub fn is_revoked(&self) -> bool {
        self.revoked.is_cancelled()
    }

    /// Closes the `idle` connections gracefully, and kills the others.
    pub async fn close(&self, idle: Vec<Conn>) -> Result<(), Failure> {
        self.readers.lock().retain(|id| idle.iter().all(|conn| conn.id() != *id));
        let message = "cannot close the snapshot's connections to the source";
        self.run(QUERY_TIMEOUT.query(message, try_join_all(idle.into_iter().map(Conn::disconnect)))).await?;
        self.revoke();
        Ok(())
    }
}

impl Drop for SnapshotGuard {
    fn drop(&mut self) {
        self.revoke();
    }
}

/// Kills another connection of the same account, unless that connection is already closed.
pub(super) async fn kill_connection(conn: &mut Conn, id: u32) -> Result<(), Failure> {
    let killing = async {
        match conn.query_drop(format!("KILL {id}")).await {
            Err(mysql_async::Error::Server(error)) if error.code == ER_NO_SUCH_THREAD => Ok(()),
            result => result,
        }
    };
    QUERY_TIMEOUT.query("cannot kill a connection of the copy on the source", killing).await
}
