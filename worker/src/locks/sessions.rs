//! The target's sessions, as far as the account can see them.
use std::collections::BTreeMap;

use dm_proto::pb::BlockingSession;
use dm_worker_db::connection::{BatchQuery, convert_rows};
use mysql_async::{Conn, Error, Result, prelude::FromRow};
use tracing::debug;

const SESSIONS_SQL: &str = "SELECT ID, USER, HOST, COMMAND, GREATEST(TIME, 0), IFNULL(STATE, ''), \
     IFNULL(LEFT(INFO, 400), '') FROM information_schema.PROCESSLIST";
/// InnoDB prints `trx_started` in the server's system time zone, so the current time is converted to that zone.
const TRANSACTIONS_SQL: &str = "SELECT trx_mysql_thread_id, \
     GREATEST(TIMESTAMPDIFF(SECOND, trx_started, CONVERT_TZ(NOW(), '+00:00', 'SYSTEM')), 0), \
     trx_lock_structs > 0, trx_state = 'LOCK WAIT' FROM information_schema.INNODB_TRX";

/// A lock that a session's state can name.
#[derive(Debug, Clone, Copy)]
pub(super) struct NamedLock {
    pub name: &'static str,
    /// Whether the lock covers the whole server.
    pub is_global: bool,
}

const NAMED_LOCKS: [NamedLock; 7] = [
    NamedLock { name: "table metadata lock", is_global: false },
    NamedLock { name: "table level lock", is_global: false },
    NamedLock { name: "table flush", is_global: false },
    NamedLock { name: "schema metadata lock", is_global: false },
    NamedLock { name: "global read lock", is_global: true },
    NamedLock { name: "commit lock", is_global: true },
    NamedLock { name: "backup lock", is_global: true },
];

/// An open InnoDB transaction.
#[derive(Debug, Clone, Copy)]
pub(super) struct OpenTransaction {
    pub seconds: u64,
    pub has_locks: bool,
    pub is_waiting: bool,
}

/// A row of the process list.
#[derive(Debug)]
pub(super) struct Session {
    pub id: u64,
    /// `user@host`, without the client's port.
    pub account: String,
    pub command: String,
    /// The time in the current statement, or since the last one.
    pub seconds: u64,
    state: String,
    /// The beginning of the statement. It may contain values, so it is never reported.
    statement: String,
    pub transaction: Option<OpenTransaction>,
}

impl Session {
    /// Returns the lock that the session's state names. No state names a row lock.
    pub(super) fn named_lock(&self) -> Option<NamedLock> {
        let awaited = self.state.strip_prefix("Waiting for ")?;
        NAMED_LOCKS.into_iter().find(|lock| lock.name == awaited)
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.named_lock().is_some() || self.transaction.is_some_and(|transaction| transaction.is_waiting)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.command == "Sleep"
    }

    /// Returns whether the statement is one of those with which the task writes rows.
    pub(super) fn writes_rows(&self) -> bool {
        ["INSERT", "REPLACE", "UPDATE", "DELETE", "LOAD"].iter().any(|verb| self.statement.starts_with(verb))
    }

    /// Returns the first qualified name in the statement, with its backticks.
    pub(super) fn table(&self) -> Option<&str> {
        let mut quoted = false;
        let mut words = self.statement.split(|c| {
            if c == '`' {
                quoted = !quoted;
            }
            !quoted && c != '`' && c != '.'
        });
        words.find(|word| word.contains("`.`") && word.ends_with('`'))
    }

    /// Describes the session as one that blocks `waiter`.
    pub(super) fn to_blocking(&self, waiter: &Self) -> BlockingSession {
        let activity = match (self.is_idle(), self.transaction) {
            (true, Some(_)) => "idle in a transaction",
            (true, None) => "idle",
            (false, _) => "running a statement",
        };
        let note = if self.account == waiter.account { ", with the task's account and host" } else { "" };
        BlockingSession {
            id: self.id,
            account: self.account.clone(),
            state: format!("{activity}{note}"),
            seconds: self.transaction.map_or(self.seconds, |transaction| transaction.seconds),
        }
    }
}

/// Reads the process list. Without the PROCESS privilege, it has only the sessions of the same account.
pub(super) async fn read_sessions(conn: &mut Conn) -> Result<BTreeMap<u64, Session>> {
    type SessionRow = (u64, String, String, String, u64, String, Vec<u8>);
    let rows: Vec<SessionRow> = conn.query_rows(SESSIONS_SQL.to_owned()).await?;
    let session = |(id, user, host, command, seconds, state, statement): SessionRow| {
        let account = format!("{user}@{}", host.rsplit_once(':').map_or(host.as_str(), |(host, _)| host));
        let statement = String::from_utf8_lossy(&statement).into_owned();
        (id, Session { id, account, command, seconds, state, statement, transaction: None })
    };
    Ok(rows.into_iter().map(session).collect())
}

/// Adds the open transactions to `sessions`, if the account can read them.
pub(super) async fn add_transactions(conn: &mut Conn, sessions: &mut BTreeMap<u64, Session>) -> Result<()> {
    let rows = query_if_allowed::<(u64, u64, bool, bool)>(conn, TRANSACTIONS_SQL).await?;
    for (id, seconds, has_locks, is_waiting) in rows.unwrap_or_default() {
        if let Some(session) = sessions.get_mut(&id) {
            session.transaction = Some(OpenTransaction { seconds, has_locks, is_waiting });
        }
    }
    Ok(())
}

/// Runs a query on a table that this server may lack or this account may not read. Returns `None` in both cases.
pub(super) async fn query_if_allowed<T: FromRow>(conn: &mut Conn, sql: &str) -> Result<Option<Vec<T>>> {
    match conn.query_batch(&[sql.to_owned()]).await {
        Err(Error::Server(error)) => {
            debug!(%error, sql, "the target does not show this information about locks");
            Ok(None)
        }
        results => results?.pop().flatten().map(convert_rows).transpose(),
    }
}
