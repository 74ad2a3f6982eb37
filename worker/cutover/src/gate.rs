//! The connections through which a coordinator changes a server.
//!
//! Each connection holds a user lock. A new coordinator kills the holders and takes the locks, so no statement of its
//! predecessor can run afterwards. A lost connection is never reopened silently: a live gate proves that the server
//! has neither restarted nor been taken over.
use std::time::Duration;

use dm_binlog::Flavor;
use dm_dial::{
    Query as _,
    error_number::{
        ER_BAD_DB_ERROR, ER_COLUMNACCESS_DENIED_ERROR, ER_DBACCESS_DENIED_ERROR, ER_NO_SUCH_TABLE,
        ER_NO_SUCH_THREAD, ER_PROCACCESS_DENIED_ERROR, ER_SPECIFIC_ACCESS_DENIED_ERROR,
        ER_TABLEACCESS_DENIED_ERROR,
    },
    query_until_error,
};
use dm_proto::error::Code;
use dm_schema::quote_identifier;
use dm_worker_db::{
    connection::{self, convert_rows},
    failure::{Failure, format_mysql_error},
    problem::Problem,
    server::{Cluster, ServerInfo},
    source::read_source_end,
};
use futures::future::{BoxFuture, try_join_all};
use mysql_async::{Conn, Error, ServerError, prelude::FromRow};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep},
};
use xxhash_rust::xxh3::xxh3_128;

use super::{
    position::Position,
    stuck_sessions::{KILLED_AND_IDLE_SQL, StuckSessions},
    topology::Server,
};

/// Triggers and counters are spread over this many connections.
pub(crate) const POOL_SIZE: usize = 4;
const QUERY_TIMEOUT: Duration = Duration::from_secs(60);
/// Each takeover can leave one holder of a user lock stuck.
const SPARE_LOCKS: usize = 3;
/// How long the killed holder of a user lock may take to release it.
const LOCK_RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A statement that waits for a metadata lock blocks all later statements on its table, so `lock_wait_timeout` is
/// short.
pub(crate) const SESSION_SETTINGS: &str = "SET SESSION lock_wait_timeout = 5, wait_timeout = 7200";

/// The errors for a table that does not exist.
pub(crate) const MISSING_TABLE: [u16; 2] = [ER_NO_SUCH_TABLE, ER_BAD_DB_ERROR];
/// The errors for a missing privilege: on a database, a table, a column, the server or a routine.
pub(crate) const ACCESS_DENIED: [u16; 5] = [
    ER_DBACCESS_DENIED_ERROR,
    ER_TABLEACCESS_DENIED_ERROR,
    ER_COLUMNACCESS_DENIED_ERROR,
    ER_SPECIFIC_ACCESS_DENIED_ERROR,
    ER_PROCACCESS_DENIED_ERROR,
];

/// Returns the statement that must precede DDL, because `replicate-do-db` on a replica goes by the default database.
pub(crate) fn use_sql(schema: &str) -> String {
    format!("USE {}", quote_identifier(schema))
}

/// A connection whose errors name its server. A cancelled or timed-out query closes it.
pub(crate) struct Link {
    pub server: Server,
    /// The id of the connection in the process list.
    pub id: u32,

    conn: Mutex<Option<Conn>>,
}

impl Link {
    /// Connects, and reads the server's identity.
    pub(crate) async fn open(server: &Server) -> Result<(Self, ServerInfo), Failure> {
        let name =
            if server.key.is_empty() { "the target".to_owned() } else { format!("source {}", server.key) };
        let connected = connection::connect(&server.endpoint, server.scope(), &name).await;
        let conn = connected.map_err(|failure| server.advise_on_login(failure))?;
        let link = Self { server: server.clone(), id: conn.id(), conn: Mutex::new(Some(conn)) };

        link.execute("set up the session", &[SESSION_SETTINGS.to_owned()]).await?;
        let info = link.call("read the settings", ServerInfo::read).await?;

        if info.cluster() == Some(Cluster::Galera) {
            // Reads and SHOW statements then include all that was committed on other nodes.
            link.execute("set up the session", &["SET SESSION wsrep_sync_wait = 9".to_owned()]).await?;
        }
        if info.variable("binlog_format") == "MIXED" {
            // READ COMMITTED forces the row format. In the statement format, a replica would filter a write to a meta
            // table by the default database.
            link.execute(
                "set up the session",
                &["SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED".to_owned()],
            )
            .await?;
        }
        Ok((link, info))
    }

    /// Runs `work` with a timeout. `action` completes the message "cannot ... on SERVER".
    pub(crate) async fn call<T>(
        &self,
        action: &str,
        work: impl for<'c> FnOnce(&'c mut Conn) -> BoxFuture<'c, mysql_async::Result<T>>,
    ) -> Result<T, Failure> {
        // The connection is outside its slot while it works, so that a cancellation or a timeout drops it.
        let mut slot = self.conn.lock().await;
        let mut conn = slot.take().ok_or_else(|| self.failure(action, "the connection was lost"))?;

        let result = tokio::time::timeout(QUERY_TIMEOUT, work(&mut conn)).await;
        let result =
            result.map_err(|_| self.failure(action, format!("timed out after {QUERY_TIMEOUT:?}")))?;
        if matches!(result, Ok(_) | Err(Error::Server(_))) {
            *slot = Some(conn);
        }
        result.map_err(|error| self.failure(action, format_mysql_error(&error)))
    }

    /// Runs statements in one request, up to the first error.
    pub(crate) async fn execute(&self, action: &str, statements: &[String]) -> Result<(), Failure> {
        self.execute_tolerating(action, statements, &[]).await.map(drop)
    }

    /// Like [`Self::execute`], but continues after the `tolerated` error numbers. Returns whether none occurred.
    pub(crate) async fn execute_tolerating(
        &self,
        action: &str,
        statements: &[String],
        tolerated: &[u16],
    ) -> Result<bool, Failure> {
        let mut done = 0;
        let mut is_clean = true;
        while done < statements.len() {
            let (count, error) = self.execute_until_error(action, statements[done..].to_vec()).await?;
            done += count + 1;
            match error {
                Some(error) if tolerated.contains(&error.code) => is_clean = false,
                Some(error) => return Err(self.rejection(action, error)),
                None => break,
            }
        }
        Ok(is_clean)
    }

    /// Runs statements in one request. Returns how many have succeeded, and the error of the next one.
    pub(crate) async fn execute_until_error(
        &self,
        action: &str,
        statements: Vec<String>,
    ) -> Result<(usize, Option<ServerError>), Failure> {
        let replies = self
            .call(action, |conn| Box::pin(async move { query_until_error(conn, &statements).await }))
            .await?;

        let succeeded = replies.iter().filter(|reply| reply.is_ok()).count();
        let error = replies.into_iter().find_map(Result::err);
        Ok((succeeded, error))
    }

    /// Like [`Self::rows`], but the `tolerated` error numbers give no rows.
    pub(crate) async fn rows_unless<T: FromRow + Send + 'static>(
        &self,
        action: &str,
        sql: impl Into<String>,
        tolerated: &'static [u16],
    ) -> Result<Vec<T>, Failure> {
        let sql = sql.into();
        self.call(action, |conn| {
            Box::pin(async move {
                match conn.query(sql).await {
                    Err(Error::Server(error)) if tolerated.contains(&error.code) => Ok(Vec::new()),
                    rows => convert_rows(rows?),
                }
            })
        })
        .await
    }

    pub(crate) async fn rows<T: FromRow + Send + 'static>(
        &self,
        action: &str,
        sql: impl Into<String>,
    ) -> Result<Vec<T>, Failure> {
        self.rows_unless(action, sql, &[]).await
    }

    /// Closes the connection, which releases its locks.
    pub(crate) async fn close(&self) {
        self.conn.lock().await.take();
    }

    pub(crate) fn rejection(&self, action: &str, error: ServerError) -> Failure {
        self.failure(action, format_mysql_error(&Error::Server(error)))
    }

    pub(crate) fn failure(&self, action: &str, cause: impl std::fmt::Display) -> Failure {
        Failure::new(Code::CutoverFailed, format!("cannot {action} on {}", self.server))
            .scope(self.server.scope())
            .cause(cause)
    }

    /// Adds the server's current process list to `stuck`.
    pub(crate) async fn observe_killed_sessions(&self, stuck: &mut StuckSessions) -> Result<(), Failure> {
        let killed_and_idle = self.rows("list the killed sessions", KILLED_AND_IDLE_SQL).await?;
        stuck.observe(killed_and_idle, Instant::now());
        Ok(())
    }

    /// Takes a user lock, after killing its holder. The server releases the lock only after the holder's last statement.
    /// A stuck holder runs no statement either, but keeps the lock for hours, so each lock has spares.
    async fn take_lock(&self, name: &str) -> Result<(), Failure> {
        let action = "take over from the previous coordinator";
        let still_held = || self.failure(action, format!("another connection holds the user lock {name}"));
        let mut names = vec![name.to_owned()];
        names.extend((1..=SPARE_LOCKS).map(|spare| format!("{name}.spare{spare}")));
        let holders_sql = Vec::from_iter(names.iter().map(|name| format!("SELECT IS_USED_LOCK('{name}')")));
        let holders_sql = holders_sql.join(" UNION ALL ");

        let mut holders: Vec<Option<u64>> = self.rows(action, &holders_sql).await?;
        let kills: Vec<String> = holders.iter().flatten().map(|id| format!("KILL {id}")).collect();
        self.execute_tolerating(action, &kills, &[ER_NO_SUCH_THREAD]).await?;

        let started = Instant::now();
        let mut stuck = StuckSessions::default();
        while holders.iter().flatten().any(|id| !stuck.contains(*id)) {
            if started.elapsed() > LOCK_RELEASE_TIMEOUT {
                return Err(still_held());
            }
            sleep(LOCK_POLL_INTERVAL).await;
            self.observe_killed_sessions(&mut stuck).await?;
            holders = self.rows(action, &holders_sql).await?;
        }

        let (free, _) =
            names.iter().zip(&holders).find(|(_, holder)| holder.is_none()).ok_or_else(still_held)?;
        match self.rows::<Option<u8>>(action, format!("SELECT GET_LOCK('{free}', 0)")).await?.as_slice() {
            [Some(1)] => Ok(()),
            _ => Err(still_held()),
        }
    }
}

/// The locked connections to one server.
pub(crate) struct Gate {
    pub info: ServerInfo,
    /// Opens and closes the server. Its statements are short, so that a timeout of the switch rarely interrupts one.
    pub main: Link,
    /// The connections for the work that grows with the number of tables.
    pub pool: Vec<Link>,
}

impl Gate {
    /// Connects to a server, and disconnects any other coordinator of `task`.
    pub(crate) async fn take(server: &Server, task: &str) -> Result<Self, Failure> {
        let open = |number: usize| async move {
            let (link, info) = Link::open(server).await?;
            if let Some(problem) = check_user_locks(server, &info) {
                return Err(problem.to_failure(Code::CutoverFailed));
            }
            // TiDB does not reveal the holder of a lock, so a successor could not kill it. No lock is taken there.
            if !info.is_tidb() {
                let hash = xxh3_128(format!("{task}\0{}", server.key).as_bytes());
                link.take_lock(&format!("raft-dm.cutover.{hash:032x}.{number}")).await?;
            }
            Ok::<_, Failure>((link, info))
        };

        let ((main, info), pool) =
            tokio::try_join!(Box::pin(open(0)), try_join_all((1..=POOL_SIZE).map(open)))?;

        let identity = info.server();
        if pool.iter().any(|(_, other)| !other.is(&identity)) {
            let advice = "Let the address lead to one server only. Then start the switch again.";
            return Err(main
                .failure("open the connections", "the address leads to several servers")
                .workaround(advice));
        }
        Ok(Self { info, main, pool: pool.into_iter().map(|(link, _)| link).collect() })
    }

    /// Returns whether no connection is known to be lost.
    pub(crate) fn is_intact(&mut self) -> bool {
        self.pool.iter_mut().chain([&mut self.main]).all(|link| link.conn.get_mut().is_some())
    }

    /// Closes all connections.
    pub(crate) async fn close(&self) {
        for link in self.pool.iter().chain([&self.main]) {
            link.close().await;
        }
    }

    /// Returns the statements without which the values in `information_schema.TABLES` can be a day old.
    pub(crate) fn current_statistics_sql(&self) -> Vec<String> {
        let caches = self.info.flavor == Flavor::MySql && self.info.version_at_least([8, 0]);
        if caches { vec!["SET SESSION information_schema_stats_expiry = 0".to_owned()] } else { Vec::new() }
    }

    pub(crate) fn key(&self) -> &str {
        &self.main.server.key
    }

    /// Fails if the server has restarted, or if another coordinator has taken the gate.
    pub(crate) async fn verify(&self) -> Result<(), Failure> {
        self.main.call("use the coordinator's connection", |conn| Box::pin(conn.ping())).await
    }

    pub(crate) async fn binlog_end(&self) -> Result<Position, Failure> {
        binlog_end(&self.main, &self.info).await
    }
}

/// Returns a blocker if a setting of the server forbids the user locks of a gate.
pub(crate) fn check_user_locks(server: &Server, info: &ServerInfo) -> Option<Problem> {
    if !info.forbids_explicit_locks() {
        return None;
    }

    let message = format!(
        "pxc_strict_mode = ENFORCING on {server} forbids GET_LOCK and LOCK TABLES, which the switch needs"
    );
    let advice =
        format!("Run this statement on {server}, and keep the setting until the cutover is finished.");
    let blocker = Problem::blocker("servers", message, advice);
    Some(blocker.with_statements([info.permit_explicit_locks_sql()]).on_server(server.scope()))
}

/// Reads the end of a server's binlog.
pub(crate) async fn binlog_end(link: &Link, info: &ServerInfo) -> Result<Position, Failure> {
    let action = "read the binlog position";
    let info = info.clone();
    let end =
        link.call(action, |conn| Box::pin(async move { Ok(read_source_end(conn, &info).await) })).await?;
    end.map(Position::from).map_err(|failure| link.failure(action, &failure.error.raw_cause))
}
