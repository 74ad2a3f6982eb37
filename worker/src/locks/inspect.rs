//! Finds out whether an overdue request is waiting for a lock, and who is responsible.
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use dm_proto::{config::TaskConfig, pb::LockWait};
use dm_schema::quote_string;
use dm_target::{ConnectionActivity, PendingRequest, source_ddl_lock_name};
use dm_worker_core::{desired::DesiredSubtask, target_server};
use dm_worker_db::{connection::QueryTimeout, failure::Failure, server::ServerInfo};
use mysql_async::Conn;
use tracing::debug;

use super::{
    holders::{metadata_lock_holders, row_lock_holders},
    sessions::{NamedLock, Session, add_transactions, query_if_allowed, read_sessions},
};

const INSPECTION_TIMEOUT: QueryTimeout = QueryTimeout::target(Duration::from_secs(5));
const MAX_REPORTED_SESSIONS: usize = 5;
const ROW_LOCK: &str = "row lock";
/// InnoDB lists a prepared XA transaction whose client has disconnected under this session id.
const DETACHED_SESSION: u64 = 0;

/// MySQL 5.7 does not record metadata locks by default, and then records only those that are taken later.
const ENABLE_INSTRUMENT_SQL: &str = "UPDATE performance_schema.setup_instruments SET ENABLED = 'YES' WHERE NAME = 'wait/lock/metadata/sql/mdl';";

/// A connection with an overdue request.
#[derive(Clone)]
pub(super) struct Waiter {
    pub connection: ConnectionActivity,
    pub request: PendingRequest,
}

impl Waiter {
    pub(super) fn is_pending(&self) -> bool {
        self.connection.pending().is_some_and(|request| request.since == self.request.since)
    }
}

/// Returns the first of `waiters` that another client's lock blocks. `own` has the ids of the subtask's connections.
pub(super) async fn find_lock_wait(
    desired: &DesiredSubtask,
    source_id: &str,
    waiters: &[Waiter],
    own: BTreeSet<u64>,
) -> Option<(Waiter, LockWait)> {
    let inspect = async {
        let task = TaskConfig::parse(&desired.task_config)?;
        // Only a new connection gets a global privilege that the user has granted in the meantime.
        let conn = target_server::connect(&desired.subtask_config(&task, source_id)?).await?;
        let inspection = Inspection { conn, own, sessions: BTreeMap::new(), runs_ddl: false };
        INSPECTION_TIMEOUT
            .query("cannot list the sessions of the target", inspection.run(&task, waiters))
            .await
    };
    inspect.await.unwrap_or_else(|failure: Failure| {
        debug!(%failure, "cannot check the target for locks");
        let cause = &failure.error.raw_cause;
        unidentified_wait(waiters, format!("The target's sessions could not be listed: {cause}."))
    })
}

/// Returns a wait without details if the server has reported a lock wait timeout.
fn unidentified_wait(waiters: &[Waiter], unknown_reason: String) -> Option<(Waiter, LockWait)> {
    let waiter = waiters.iter().find(|waiter| waiter.request.lock_timed_out)?;
    Some((waiter.clone(), LockWait { lock: "lock".to_owned(), unknown_reason, ..LockWait::default() }))
}

struct Inspection {
    conn: Conn,
    /// The connections of this subtask, and the DDL connections of the task's other sources.
    own: BTreeSet<u64>,
    sessions: BTreeMap<u64, Session>,
    /// Whether the task is executing a DDL statement that is not blocked.
    runs_ddl: bool,
}

impl Inspection {
    async fn run(
        mut self,
        task: &TaskConfig,
        waiters: &[Waiter],
    ) -> mysql_async::Result<Option<(Waiter, LockWait)>> {
        self.sessions = read_sessions(&mut self.conn).await?;
        if !waiters.iter().any(|waiter| self.sessions.contains_key(&waiter.connection.id)) {
            let reason = "The target does not list the task's connections, possibly because of a proxy.";
            return Ok(unidentified_wait(waiters, reason.to_owned()));
        }

        let locked: Vec<_> =
            waiters.iter().filter_map(|waiter| Some((waiter, self.awaited_lock(waiter)?))).collect();
        if !locked.is_empty() {
            add_transactions(&mut self.conn, &mut self.sessions).await?;
            self.add_ddl_connections(task).await?;
        }

        for (waiter, wait) in locked {
            if let Some(wait) = self.add_holders(waiter, wait).await? {
                return Ok(Some((waiter.clone(), wait)));
            }
        }
        Ok(None)
    }

    /// Returns the lock and its table, or `None` if the connection is working or is between two retries.
    fn awaited_lock(&self, waiter: &Waiter) -> Option<LockWait> {
        let session = self.sessions.get(&waiter.connection.id)?;
        // A DDL statement that has obtained its lock after a timeout is only slow, so only a row change counts here.
        let waits_for_row = waiter.request.lock_timed_out && session.writes_rows() && session.seconds > 0;
        let lock = match session.named_lock() {
            Some(named) => named,
            None if waits_for_row => NamedLock { name: ROW_LOCK, is_global: false },
            None => return None,
        };

        let table = if lock.is_global { "" } else { session.table().unwrap_or_default() };
        Some(LockWait { lock: lock.name.to_owned(), table: table.to_owned(), ..LockWait::default() })
    }

    async fn add_ddl_connections(&mut self, task: &TaskConfig) -> mysql_async::Result<()> {
        let names = task.subtasks.iter().map(|s| source_ddl_lock_name(&s.meta_schema, &s.task, &s.source_id));
        let queries: Vec<String> =
            names.map(|name| format!("SELECT IS_USED_LOCK({})", quote_string(&name))).collect();
        let ids = query_if_allowed::<Option<u64>>(&mut self.conn, &queries.join(" UNION ")).await?;
        for id in ids.into_iter().flatten().flatten() {
            self.own.insert(id);
            self.runs_ddl |=
                self.sessions.get(&id).is_some_and(|session| !session.is_idle() && !session.is_waiting());
        }
        Ok(())
    }

    /// Adds the blocking sessions to `wait`. Returns `None` if the task waits for itself, or the wait has just timed out.
    async fn add_holders(
        &mut self,
        waiter: &Waiter,
        mut wait: LockWait,
    ) -> mysql_async::Result<Option<LockWait>> {
        let Some(session) = self.sessions.get(&waiter.connection.id) else { return Ok(None) };
        let is_row_lock = session.named_lock().is_none();
        if is_row_lock && session.transaction.is_some_and(|transaction| !transaction.is_waiting) {
            return Ok(None);
        }

        let holders = if is_row_lock {
            row_lock_holders(&mut self.conn, session.id).await?
        } else {
            metadata_lock_holders(&mut self.conn, &self.sessions, session.id, &mut wait.table).await?
        };

        let is_own =
            if holders.is_empty() { self.runs_ddl && !is_row_lock } else { holders.is_subset(&self.own) };
        if is_own {
            return Ok(None);
        }

        let mut blocking: Vec<&Session> =
            holders.difference(&self.own).filter_map(|id| self.sessions.get(id)).collect();
        if holders.contains(&DETACHED_SESSION) {
            wait.unknown_reason =
                "A prepared XA transaction holds the lock, and \"XA RECOVER;\" on the target lists it."
                    .to_owned();
        } else if blocking.is_empty() {
            wait.unknown_reason = visibility_advice(&mut self.conn, is_row_lock).await?;
            blocking = self.candidates(session, waiter.request.since.elapsed().as_secs());
            wait.sessions_guessed = !blocking.is_empty();
        }
        wait.sessions = blocking.iter().take(MAX_REPORTED_SESSIONS).map(|s| s.to_blocking(session)).collect();
        Ok(Some(wait))
    }

    /// Returns the sessions that can have held the lock for `waited` seconds, the most likely one first.
    fn candidates(&self, waiter: &Session, waited: u64) -> Vec<&Session> {
        // The server truncates its times to seconds, so one second is added.
        let predates_wait = |seconds: u64| seconds + 1 >= waited;
        let old_transaction =
            |s: &Session| s.transaction.filter(|transaction| predates_wait(transaction.seconds));
        let is_possible = |s: &&Session| {
            let is_client = ["Sleep", "Query", "Execute"].contains(&s.command.as_str());
            // The task's other connections, such as those of a diff, have the waiter's account and hold no row locks.
            // So a session of that account counts only if it has row locks.
            let needs_row_locks = waiter.named_lock().is_none() || s.account == waiter.account;
            let has_row_locks = old_transaction(s).is_some_and(|transaction| transaction.has_locks);
            is_client && !self.own.contains(&s.id) && !s.is_waiting() && (has_row_locks || !needs_row_locks)
        };

        let mut found: Vec<&Session> = self.sessions.values().filter(is_possible).collect();
        found.sort_by_key(|s| (old_transaction(s).is_none(), !predates_wait(s.seconds), s.seconds));
        found
    }
}

/// Explains what makes the target show the holder of a lock.
async fn visibility_advice(conn: &mut Conn, is_row_lock: bool) -> mysql_async::Result<String> {
    let grants = ServerInfo::read(conn).await?.grants;
    let settings = query_if_allowed::<(String, bool)>(conn, "SELECT VERSION(), @@performance_schema").await?;
    let (version, has_schema) = settings.and_then(|mut rows| rows.pop()).unwrap_or_default();
    let is_mariadb = version.contains("MariaDB");
    let is_mysql_57 = version.starts_with("5.7");
    let needs_schema = !(is_mariadb || (is_mysql_57 && is_row_lock));

    let mut statements = Vec::new();
    if !grants.has_global(&["PROCESS"]) {
        statements.push(grants.grant_globally(&["PROCESS"]) + ";");
    }

    let probe = "SELECT 1 FROM performance_schema.metadata_locks LIMIT 0";
    if needs_schema && has_schema && query_if_allowed::<u8>(conn, probe).await?.is_none() {
        statements.push(format!("GRANT SELECT ON performance_schema.* TO {};", grants.account()));
    }

    let probe = "SELECT 1 FROM information_schema.METADATA_LOCK_INFO LIMIT 0";
    if is_mariadb
        && !is_row_lock
        && statements.is_empty()
        && query_if_allowed::<u8>(conn, probe).await?.is_none()
    {
        statements.push("INSTALL SONAME 'metadata_lock_info';".to_owned());
    }

    if needs_schema && has_schema && is_mysql_57 {
        statements.push(ENABLE_INSTRUMENT_SQL.to_owned());
    }

    Ok(match statements.join(" ").as_str() {
        "" if needs_schema && !has_schema => {
            "The target names the holder of this lock only if it runs with `performance_schema=ON`."
                .to_owned()
        }
        sql if needs_schema && has_schema && is_mysql_57 => {
            format!("To see which sessions hold such locks in the future, run \"{sql}\" on the target.")
        }
        "" => "The target does not name the holder of this lock.".to_owned(),
        sql => format!("To see which session holds the lock, run \"{sql}\" on the target."),
    })
}
