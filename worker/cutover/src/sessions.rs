//! Ends the sessions and transactions that can still write after their accounts are locked.
use std::{collections::BTreeSet, time::Duration};

use dm_dial::error_number::{
    ER_KILL_DENIED_ERROR, ER_LOCK_DEADLOCK, ER_LOCK_WAIT_TIMEOUT, ER_NO_SUCH_THREAD,
};
use dm_schema::TableName;
use dm_worker_db::{failure::Failure, server::ServerInfo};
use dm_worker_objects::EventState;
use mysql_async::Row;
use tokio::time::{Instant, sleep};

use super::{
    gate::{ACCESS_DENIED, Link, SESSION_SETTINGS},
    stuck_sessions::StuckSessions,
};

/// How long a stored program, a login or a prepared XA transaction may take to complete.
pub(crate) const GRACE: Duration = Duration::from_millis(200);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// A lock wait timeout and a deadlock.
pub(crate) const LOCK_CONFLICTS: [u16; 2] = [ER_LOCK_WAIT_TIMEOUT, ER_LOCK_DEADLOCK];
/// How long a running event may take to complete before the pause begins.
const EVENT_GRACE: Duration = Duration::from_secs(2);

/// A session that tries the application's statements holds a user lock with this name and its connection id.
pub(crate) const TRIAL_LOCK_PREFIX: &str = "raft-dm.trial.";

/// A row of the process list.
pub(crate) struct Session {
    pub id: u64,
    pub user: String,
    pub database: String,
    command: String,
}

/// Lists the other client sessions and the running events. Without PROCESS, these are only the account's own.
pub(crate) async fn list_sessions(link: &Link) -> Result<Vec<Session>, Failure> {
    // The trials of a concurrent checklist must not look like an application that uses the task's account.
    let sql = format!(
        "SELECT ID, IFNULL(USER, ''), IF(IS_USED_LOCK(CONCAT('{TRIAL_LOCK_PREFIX}', ID)), '', IFNULL(DB, '')), \
         IFNULL(COMMAND, '') FROM information_schema.PROCESSLIST WHERE ID <> CONNECTION_ID() \
         AND USER NOT IN ('system user', 'event_scheduler') AND COMMAND NOT LIKE 'Binlog Dump%'"
    );
    let rows = link.rows("list the sessions", sql).await?;
    Ok(rows
        .into_iter()
        .map(|(id, user, database, command)| Session { id, user, database, command })
        .collect())
}

/// Identifies the sessions that may write to the migrated tables. The process list shows user names, not accounts.
#[derive(Default)]
pub(crate) struct WriterSessions {
    pub users: BTreeSet<String>,
    /// If an anonymous account can write: all user names of the server. Any other name belongs to that account.
    pub named_users: Option<BTreeSet<String>>,
    /// The definer and the database of each migrated stored program. While a program runs, the process
    /// list shows these instead of the caller.
    pub programs: BTreeSet<(String, String)>,
    /// The procedure that a managed service provides instead of the privilege to kill.
    pub kill_procedure: Option<String>,
    /// Sessions that hide their user are not killed, because they may belong to another application. This is set if a
    /// barrier stops them anyway, and on a new side that may have other data.
    pub spares_unknown_sessions: bool,
}

impl WriterSessions {
    /// Kills the writers' sessions and waits until they are gone or stuck. The caller must apply a timeout, because a
    /// large transaction takes long to roll back.
    pub(crate) async fn disconnect(&self, link: &Link) -> Result<(), Failure> {
        // Without writers, the account may lack the privilege to kill, so nothing is killed. If a running event still
        // writes, the check of the binlog detects that.
        if self.users.is_empty() {
            return Ok(());
        }

        let started = Instant::now();
        let mut killed = BTreeSet::new();
        let mut stuck = StuckSessions::default();
        let mut remaining = list_sessions(link).await?;
        loop {
            remaining.retain(|session| {
                killed.contains(&session.id)
                    || self.is_writer(session)
                    || (!self.spares_unknown_sessions && self.hides_its_user(session))
            });
            if remaining.is_empty() {
                return Ok(());
            }

            // A session that hides its user gets a moment to complete its login or its program.
            let mut kills = Vec::new();
            for session in &remaining {
                let is_due = self.is_writer(session) || started.elapsed() > GRACE;
                if is_due && killed.insert(session.id) {
                    kills.push(self.kill_sql(session.id));
                }
            }
            link.execute_tolerating("close the writers' connections", &kills, &[ER_NO_SUCH_THREAD]).await?;
            sleep(POLL_INTERVAL.max(started.elapsed() / 10)).await;

            // The writers' accounts are locked, so a new login needs no watching. But an older session may have
            // returned from a routine that hid its user, so all sessions are checked for a writer's name again.
            let watched: BTreeSet<u64> = remaining.iter().map(|session| session.id).collect();
            remaining = list_sessions(link).await?;
            remaining.retain(|session| watched.contains(&session.id) || self.is_writer(session));

            // Sessions normally end at once, so most pauses need not include this query.
            if started.elapsed() > GRACE {
                link.observe_killed_sessions(&mut stuck).await?;
                remaining.retain(|session| !stuck.contains(session.id));
            }
        }
    }

    /// Kills the sessions that hold a row lock for which the connection `waiter` waits. Missing privileges are no
    /// error, but those sessions can then keep their locks until the switch times out.
    pub(crate) async fn kill_blockers(
        &self,
        link: &Link,
        server: &ServerInfo,
        waiter: u32,
    ) -> Result<(), Failure> {
        let action = "end the transactions that have written";
        let (waits, id) = if server.is_mysql_since([8]) {
            ("performance_schema.data_lock_waits", "engine_transaction_id")
        } else {
            ("information_schema.INNODB_LOCK_WAITS", "trx_id")
        };
        let sql = format!(
            "SELECT DISTINCT b.trx_mysql_thread_id FROM {waits} JOIN information_schema.INNODB_TRX b ON b.trx_id = blocking_{id} \
             JOIN information_schema.INNODB_TRX r ON r.trx_id = requesting_{id} WHERE r.trx_mysql_thread_id = {waiter}"
        );

        let blockers: Vec<u64> = link.rows_unless(action, sql, &ACCESS_DENIED).await?;
        let kills = Vec::from_iter(blockers.into_iter().map(|id| self.kill_sql(id)));
        link.execute_tolerating(action, &kills, &[ER_NO_SUCH_THREAD, ER_KILL_DENIED_ERROR]).await.map(drop)
    }

    fn is_writer(&self, session: &Session) -> bool {
        self.users.contains(&session.user)
            || self.named_users.as_ref().is_some_and(|named| !named.contains(&session.user))
    }

    /// Returns whether a session may be logging in, or running an event or a definer's program.
    fn hides_its_user(&self, Session { user, database, command, .. }: &Session) -> bool {
        user == "unauthenticated user"
            || (command != "Sleep" && self.programs.contains(&(user.clone(), database.clone())))
    }

    fn kill_sql(&self, id: u64) -> String {
        match &self.kill_procedure {
            Some(procedure) => format!("CALL {procedure}({id})"),
            None => format!("KILL {id}"),
        }
    }
}

/// Gives the running executions of `events` a moment to complete. The new side would not repeat an interrupted one.
pub(crate) async fn wait_for_events(link: &Link, events: &[EventState]) -> Result<(), Failure> {
    let runs_event = |session: &Session| {
        session.command == "Connect" && events.iter().any(|event| event.definer.user == session.user)
    };

    let started = Instant::now();
    while started.elapsed() < EVENT_GRACE && list_sessions(link).await?.iter().any(runs_event) {
        sleep(POLL_INTERVAL.max(started.elapsed() / 10)).await;
    }
    Ok(())
}

/// Runs statements that queue all later writes while they wait for earlier ones. Returns false if they gave up after a
/// second.
pub(crate) async fn try_blocking(
    link: &Link,
    action: &str,
    statements: Vec<String>,
) -> Result<bool, Failure> {
    if statements.is_empty() {
        return Ok(true);
    }

    let statements =
        [vec!["SET SESSION lock_wait_timeout = 1".to_owned()], statements, vec![SESSION_SETTINGS.to_owned()]];
    link.execute_tolerating(action, &statements.concat(), &LOCK_CONFLICTS).await
}

/// Waits for the transactions that have written to `tables`, and blocks new ones until [`unlock_tables`]. Returns
/// false if a transaction stays open.
pub(crate) async fn lock_tables(link: &Link, tables: &[TableName]) -> Result<bool, Failure> {
    if tables.is_empty() {
        return Ok(true);
    }

    let locks: Vec<String> = tables.iter().map(|table| format!("{} READ", table.quoted())).collect();
    try_blocking(link, "wait for open transactions", vec![format!("LOCK TABLES {}", locks.join(", "))]).await
}

pub(crate) async fn unlock_tables(link: &Link) -> Result<(), Failure> {
    link.execute("unlock the tables", &["UNLOCK TABLES".to_owned()]).await
}

/// Returns the ids of the XA transactions that stay prepared throughout a short wait.
pub(crate) async fn undecided_xa(link: &Link) -> Result<Vec<String>, Failure> {
    let read_prepared = || async {
        let rows: Vec<Row> = link.rows("list the prepared XA transactions", "XA RECOVER").await?;
        let id = |row: &Row| {
            row.get_opt::<Vec<u8>, _>(3).and_then(Result::ok).unwrap_or_default().escape_ascii().to_string()
        };
        Ok::<Vec<String>, Failure>(rows.iter().map(id).collect())
    };

    let started = Instant::now();
    let mut undecided = read_prepared().await?;
    while !undecided.is_empty() && started.elapsed() < GRACE {
        sleep(POLL_INTERVAL).await;
        let prepared = read_prepared().await?;
        undecided.retain(|id| prepared.contains(id));
    }
    Ok(undecided)
}
