//! An application that tries to write on both servers at all times, and records what they acknowledge.
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Error, Result, bail};
use dm_tests::Database;
use mysql_async::{Conn, Opts, OptsBuilder, prelude::Queryable as _};
use parking_lot::Mutex;
use tokio::{
    sync::{RwLock, RwLockWriteGuard},
    task::JoinSet,
    time::sleep,
};

use super::Side;
use crate::deployment::Deployment;

pub(super) const SCHEMA: &str = "shop";
pub(super) const BALLAST_ROWS: u32 = 100;
const WRITE_INTERVAL: Duration = Duration::from_millis(50);
/// How long a transaction stays open or prepared, so that switches meet such transactions.
const THINK_TIME: Duration = Duration::from_millis(25);
const RECONNECT_DELAY: Duration = Duration::from_millis(75);
/// A duplicate key, a lock wait timeout and a deadlock.
const ROW_CONFLICTS: [u16; 3] = [1062, 1205, 1213];

/// Creates the schema and the accounts. The definer is root, so the procedure and the event ignore `read_only`.
pub(super) async fn install(server: &Database) -> Result<()> {
    let password = server.password();
    server
        .run(&[
            "CREATE DATABASE shop",
            "USE shop",
            "CREATE TABLE orders (id BIGINT AUTO_INCREMENT PRIMARY KEY, token BIGINT UNIQUE)",
            "CREATE TABLE history (id BIGINT AUTO_INCREMENT PRIMARY KEY, order_id BIGINT NOT NULL, KEY (order_id))",
            "CREATE TABLE canary (id INT PRIMARY KEY)",
            // The task excludes these objects. They must stay on the source, and never appear on the target.
            "CREATE VIEW legacy AS SELECT id FROM orders",
            "CREATE PROCEDURE legacy() SELECT id FROM legacy",
            "CREATE TRIGGER record AFTER INSERT ON orders FOR EACH ROW INSERT INTO history (order_id) VALUES (NEW.id)",
            "CREATE PROCEDURE place(t BIGINT) INSERT INTO orders (token) VALUES (t)",
            "CREATE EVENT tick ON SCHEDULE EVERY 1 SECOND DO INSERT INTO orders (token) VALUES (NULL)",
            &format!("CREATE USER app IDENTIFIED BY '{password}', caller IDENTIFIED BY '{password}'"),
            "GRANT SELECT, INSERT ON shop.* TO app",
            "GRANT EXECUTE ON PROCEDURE shop.place TO caller",
        ])
        .await
}

/// Adapts the application to servers that fail over and are shared. `read_only` must stop its programs, `app` also uses the
/// bystander's database, and the load must take a while.
pub(super) async fn adapt_to_replicas(server: &Database) -> Result<()> {
    let fill = format!(
        "INSERT INTO ballast (text) SELECT REPEAT('x', 60000) FROM information_schema.COLLATIONS LIMIT {BALLAST_ROWS}"
    );
    server
        .run(&[
            "USE shop",
            "CREATE USER owner",
            "GRANT ALL ON shop.* TO owner",
            "DROP PROCEDURE place",
            "CREATE DEFINER = owner PROCEDURE place(t BIGINT) INSERT INTO orders (token) VALUES (t)",
            "GRANT EXECUTE ON PROCEDURE shop.place TO caller",
            "ALTER DEFINER = owner EVENT tick ENABLE",
            "GRANT SELECT ON crm.* TO app",
            "CREATE TABLE ballast (id INT AUTO_INCREMENT PRIMARY KEY, text TEXT)",
            &fill,
        ])
        .await
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WriteKind {
    Transaction,
    Procedure,
    /// Counts as acknowledged once it is prepared, because a transaction manager then commits its other branches.
    Xa,
}

/// An order that a server has acknowledged.
#[derive(Clone, Copy)]
pub(super) struct Write {
    pub token: u64,
    pub kind: WriteKind,
    pub side: Side,
    pub started: Instant,
    pub acknowledged: Instant,
}

impl std::fmt::Debug for Write {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { token, kind, side, acknowledged, .. } = self;
        write!(f, "token {token} ({kind:?}), acknowledged by {side} {:.1?} ago", acknowledged.elapsed())
    }
}

/// A writer's last completed attempt to log in or to write.
struct Attempt {
    started: Instant,
    error: Option<Error>,
}

impl Attempt {
    /// Returns whether the write has collided with a replicated row, which does not show that the server is closed.
    fn has_conflict(&self) -> bool {
        let error = self.error.as_ref().and_then(Error::downcast_ref);
        matches!(error, Some(mysql_async::Error::Server(error)) if ROW_CONFLICTS.contains(&error.code))
    }
}

#[derive(Default)]
struct Shared {
    next_token: AtomicU64,
    is_paused: AtomicBool,
    writes: Mutex<Vec<Write>>,
    attempts: Mutex<BTreeMap<(Side, WriteKind), Attempt>>,
    xa_statements: RwLock<()>,
}

/// One writer of each kind on each server. Dropping the application stops them.
pub(super) struct Application {
    shared: Arc<Shared>,
    kinds: Vec<WriteKind>,
    _writers: JoinSet<()>,
}

impl Application {
    pub(super) fn start(deployment: &Deployment, ports: [u16; 2], uses_xa: bool) -> Self {
        let mut kinds = vec![WriteKind::Transaction, WriteKind::Procedure];
        if uses_xa {
            kinds.push(WriteKind::Xa);
        }

        let shared = Arc::<Shared>::default();
        let mut writers = JoinSet::new();
        for (side, port) in Side::BOTH.into_iter().zip(ports) {
            let server = side.server(deployment);
            for &kind in &kinds {
                let user = if kind == WriteKind::Procedure { "caller" } else { "app" };
                let login =
                    OptsBuilder::from_opts(server.opts_for(user, server.password())).tcp_port(port).into();
                let root = server.opts();
                let shared = Arc::clone(&shared);
                writers.spawn(Writer { shared, kind, side, login, root, started: Instant::now() }.run());
            }
        }
        Self { shared, kinds, _writers: writers }
    }

    /// Returns all acknowledged writes in the order of their acknowledgement.
    pub(super) fn writes(&self) -> Vec<Write> {
        self.shared.writes.lock().clone()
    }

    pub(super) fn set_paused(&self, is_paused: bool) {
        self.shared.is_paused.store(is_paused, Ordering::Relaxed);
    }

    /// Holds the XA writers between two statements. If MariaDB or MySQL before 8.0.30 crashes during XA PREPARE or
    /// XA COMMIT, its own binlog can disagree with its tables.
    pub(super) async fn hold_xa_statements(&self) -> RwLockWriteGuard<'_, ()> {
        self.shared.xa_statements.write().await
    }

    /// Returns whether `side` has accepted or refused an attempt of every writer that started after `since`.
    pub(super) fn has_tried(&self, side: Side, since: Instant) -> bool {
        let attempts = self.shared.attempts.lock();
        self.kinds.iter().all(|kind| {
            attempts.get(&(side, *kind)).is_some_and(|last| last.started > since && !last.has_conflict())
        })
    }

    /// Fails unless the last attempt of every writer of `side` started after `since` and succeeded.
    pub(super) fn ensure_writing(&self, side: Side, since: Instant) -> Result<()> {
        let attempts = self.shared.attempts.lock();
        for kind in &self.kinds {
            match attempts.get(&(side, *kind)).filter(|last| last.started > since) {
                Some(Attempt { error: None, .. }) => {}
                Some(Attempt { error: Some(error), .. }) => {
                    bail!("the {kind:?} writer fails on {side}: {error}")
                }
                None => bail!("the {kind:?} writer is blocked on {side}"),
            }
        }
        Ok(())
    }
}

struct Writer {
    shared: Arc<Shared>,
    kind: WriteKind,
    side: Side,
    login: Opts,
    root: Opts,
    /// When the current attempt started.
    started: Instant,
}

impl Writer {
    async fn run(mut self) {
        loop {
            let Err(error) = self.write_until_error().await;
            self.record_attempt(Some(error));
            sleep(RECONNECT_DELAY).await;
        }
    }

    async fn write_until_error(&mut self) -> Result<!> {
        self.started = Instant::now();
        let mut conn = Conn::new(self.login.clone()).await?;
        // From MySQL 8.0, XA RECOVER needs a privilege that other servers lack.
        let mut root =
            if self.kind == WriteKind::Xa { Some(Conn::new(self.root.clone()).await?) } else { None };

        loop {
            self.started = Instant::now();
            if let Some(root) = &mut root {
                self.resolve_branches(root, &mut conn).await?;
            }
            if !self.shared.is_paused.load(Ordering::Relaxed) {
                self.place_order(&mut conn).await?;
                self.record_attempt(None);
            }
            sleep(WRITE_INTERVAL).await;
        }
    }

    async fn place_order(&self, conn: &mut Conn) -> Result<()> {
        let token = self.shared.next_token.fetch_add(1, Ordering::Relaxed);
        let insert = format!("INSERT INTO shop.orders (token) VALUES ({token})");
        match self.kind {
            WriteKind::Procedure => conn.query_drop(format!("CALL shop.place({token})")).await?,
            WriteKind::Transaction => {
                conn.query_drop("BEGIN").await?;
                conn.query_drop(insert).await?;
                sleep(THINK_TIME).await;
                conn.query_drop("COMMIT").await?;
            }
            WriteKind::Xa => {
                for statement in [format!("XA START '{token}'"), insert, format!("XA END '{token}'")] {
                    conn.query_drop(statement).await?;
                }
                self.run_xa(conn, "PREPARE", token).await?;
            }
        }

        let Self { kind, side, started, .. } = *self;
        self.shared.writes.lock().push(Write { token, kind, side, started, acknowledged: Instant::now() });
        if kind == WriteKind::Xa {
            sleep(THINK_TIME).await;
            self.run_xa(conn, "COMMIT", token).await?;
        }
        Ok(())
    }

    /// Commits the branches of lost connections whose XA PREPARE was acknowledged, and rolls back the others.
    async fn resolve_branches(&self, root: &mut Conn, conn: &mut Conn) -> Result<()> {
        for (_, _, _, id) in root.query::<(i64, i64, i64, String), _>("XA RECOVER").await? {
            let token = id.parse()?;
            let is_decided = self.shared.writes.lock().iter().rev().any(|write| write.token == token);
            self.run_xa(conn, if is_decided { "COMMIT" } else { "ROLLBACK" }, token).await?;
        }
        Ok(())
    }

    async fn run_xa(&self, conn: &mut Conn, verb: &str, token: u64) -> Result<()> {
        let _running = self.shared.xa_statements.read().await;
        Ok(conn.query_drop(format!("XA {verb} '{token}'")).await?)
    }

    fn record_attempt(&self, error: Option<Error>) {
        self.shared.attempts.lock().insert((self.side, self.kind), Attempt { started: self.started, error });
    }
}
