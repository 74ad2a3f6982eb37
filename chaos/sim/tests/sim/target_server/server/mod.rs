//! The simulated server's state and connections.
mod clauses;
mod session;

use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock},
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use session::Session;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::{
    sql::Value,
    tables::{Tables, number},
    wire,
};
use crate::{
    machine::SimRng,
    net::{Listener, Stream},
};

/// Table, source, stream and lane.
type LaneKey = (String, Vec<u8>, i128, i128);

/// The server's state, which outlives its process.
pub struct Database {
    pub tables: Tables,
    /// The tables as of the last flush, to which a power failure reverts.
    flushed: Tables,
    next_session: u64,
    /// The session that holds each named lock.
    locks: BTreeMap<String, u64>,
    sessions: BTreeMap<u64, CancellationToken>,
    changed: Arc<Notify>,
    dice: SimRng,
    /// One in this many write requests runs twice, as if a proxy had resent it. 0 disables this.
    pub duplicate_one_in: u64,
    /// The invariant violations found at commit time.
    pub violations: Vec<String>,
    /// Commits so far.
    pub commits: u64,
    /// Epoch and seq of each lane row as last committed.
    seen: BTreeMap<LaneKey, (i128, i128)>,
    /// A dump, and the number of the commit after which it is restored.
    dump: Option<(Tables, u64)>,
}

static DATABASE: LazyLock<Mutex<Database>> = LazyLock::new(|| {
    Mutex::new(Database {
        tables: Tables::default(),
        flushed: Tables::default(),
        next_session: 1,
        locks: BTreeMap::new(),
        sessions: BTreeMap::new(),
        changed: Arc::default(),
        dice: SimRng::new(0),
        duplicate_one_in: 0,
        violations: Vec::new(),
        commits: 0,
        seen: BTreeMap::new(),
        dump: None,
    })
});

pub fn database() -> MutexGuard<'static, Database> {
    DATABASE.lock()
}

impl Database {
    pub fn seed(&mut self, seed: u64) {
        self.dice = SimRng::new(seed ^ 0x7461_7267_6574_0000);
    }

    /// Makes all commits so far durable.
    pub fn flush(&mut self) {
        self.dump = None;
        self.flushed = self.tables.clone();
        self.flushed.rollback_all();
    }

    /// Closes all sessions after a crash. With `lose_unflushed`, also discards the commits since the last
    /// flush.
    pub fn crash(&mut self, lose_unflushed: bool) {
        self.dump = None;
        if lose_unflushed {
            self.tables = self.flushed.clone();
            self.seen.clear();
        }
        self.tables.rollback_all();
        self.locks.clear();
        self.sessions.clear();
    }

    /// Commits a session's transaction, and records a violation if a lane's epoch decreases or its seq skips.
    fn commit(&mut self, session: u64) {
        self.tables.end_transaction(session, true);
        self.commits += 1;
        for table in self.tables.names_ending("_lane") {
            for row in self.tables.committed(&table) {
                let Some(Value::Text(source)) = row.get("source_id") else { continue };
                let key = (table.clone(), source.clone(), number(row, "stream"), number(row, "lane"));
                let now = (number(row, "epoch"), number(row, "seq"));
                let before = self.seen.insert(key.clone(), now);
                let Some((epoch, seq)) = before else { continue };
                if now.0 < epoch {
                    self.violations
                        .push(format!("epoch of lane {key:?} went back from {epoch} to {}", now.0));
                }
                if now.1 != seq && now.1 != seq + 1 {
                    self.violations.push(format!("seq of lane {key:?} went from {seq} to {}", now.1));
                }
            }
        }
        self.restore_dump_if_due();
        self.changed.notify_waiters();
    }

    /// Takes a dump now, and restores it after this many commits, without closing any session.
    pub fn restore_after(&mut self, commits: u64) {
        let mut dump = self.tables.clone();
        dump.rollback_all();
        self.dump = Some((dump, self.commits + commits));
    }

    fn restore_dump_if_due(&mut self) {
        // The DROP TABLE of a restore waits for the open transactions.
        let is_idle = !self.tables.has_open_transaction();
        // No fence stops a statement whose intent a restore has just removed.
        let is_idle = is_idle && crate::ddl::open_intents(self).is_empty();
        let Some((dump, _)) = self.dump.take_if(|(_, due)| is_idle && self.commits >= *due) else { return };
        // No fence can tell a dump from before a takeover from the previous owner's own state.
        let owners = |tables: &Tables| {
            let names = tables.names_ending("_lane");
            let rows = names.iter().flat_map(|table| tables.committed(table));
            Vec::from_iter(
                rows.map(|row| ["epoch", "attempt", "generation"].map(|column| number(row, column))),
            )
        };
        if owners(&dump) == owners(&self.tables) {
            self.tables = dump;
            self.seen.clear();
        }
    }

    fn rollback(&mut self, session: u64) {
        self.tables.end_transaction(session, false);
        self.changed.notify_waiters();
    }

    fn close(&mut self, session: u64) {
        self.rollback(session);
        self.locks.retain(|_, holder| *holder != session);
        self.sessions.remove(&session);
        self.changed.notify_waiters();
    }
}

/// Accepts connections on `address` until the host is killed.
pub async fn serve(address: &'static str) {
    let listener = Listener::bind(address);
    loop {
        let stream = listener.next().await;
        let killed = CancellationToken::new();
        let id = {
            let mut database = database();
            database.next_session += 1;
            let id = database.next_session;
            database.sessions.insert(id, killed.clone());
            id
        };
        tokio::spawn(async move {
            killed.run_until_cancelled(serve_connection(stream, id)).await;
            database().close(id);
        });
    }
}

async fn serve_connection(mut stream: Stream, id: u64) {
    let mut session = Session::new(id);
    // This timeout simulates `wait_timeout`, which closes the session of a client that has vanished.
    while let Ok(Ok(text)) = tokio::time::timeout(Duration::from_secs(10), wire::receive(&mut stream)).await {
        let twice = {
            let mut database = database();
            let twice = database.duplicate_one_in;
            text.starts_with(b"ROLLBACK;BEGIN;UPDATE") && twice > 0 && database.dice.once_in(twice)
        };
        let response = session.execute_request(&text).await;
        if twice {
            let _ = session.execute_request(&text).await;
            session.rollback();
        }
        let Ok(bytes) = serde_json::to_vec(&response) else { return };
        if wire::send(&mut stream, &bytes).await.is_err() {
            return;
        }
    }
}
