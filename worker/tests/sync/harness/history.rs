//! Generates random transactions on the source, on tables whose unique values move from row to row.
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::Result;
use dm_tests::{Database, within};
use mysql_async::{Conn, Opts, Row, prelude::Queryable};
use rand::{RngExt as _, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use tokio::sync::watch;

/// The number of concurrent sessions.
const WRITERS: u64 = 4;
/// The number of distinct values in a numeric unique column.
const DISTINCT_NUMBERS: u32 = 60;
/// The number of extra rows in a transaction that must not share a batch with many others.
const BALLAST_ROWS: u32 = 500;

/// Prefixes of unique texts. Many differ in their bytes but are equal under some collation.
const TEXT_PREFIXES: [&str; 14] = ["s", "S", "ss", "SS", "ß", "a", "A", "á", "Ä", "ae", "æ", "o", "ø", "O"];

/// The rate of each writer outside [`History::write`].
const BACKGROUND_TRANSACTIONS_PER_SECOND: u32 = 10;

/// Writers that run until they are told to stop. Most of their transactions are requested by count, so the length of a
/// history depends little on the speed of the machine.
pub(crate) struct History {
    stop: Arc<AtomicBool>,
    committed: watch::Receiver<u64>,
    /// The writers run at full speed until this many transactions are committed.
    requested: Arc<AtomicU64>,
    writers: Vec<tokio::task::JoinHandle<Result<()>>>,
}

impl History {
    /// Starts the writers. The seed determines the choices of each session, but not how the sessions
    /// interleave.
    pub(crate) fn start(source: &Database, seed: u64) -> Self {
        let (stop, requested) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let (count, committed) = watch::channel(0);
        let shards = Arc::new(tokio::sync::Mutex::new(()));
        let writers = (0..WRITERS).map(|number| {
            let (stop, requested, shards) = (Arc::clone(&stop), Arc::clone(&requested), Arc::clone(&shards));
            let (opts, count) = (source.opts(), count.clone());
            tokio::spawn(async move {
                let mut writer = Writer::open(opts, number, seed, shards).await?;
                let mut pace = crate::harness::pace::per_second(BACKGROUND_TRANSACTIONS_PER_SECOND);
                while !stop.load(Ordering::Relaxed) {
                    if *count.borrow() >= requested.load(Ordering::Relaxed) {
                        pace.tick().await;
                    }
                    if writer.transaction().await? {
                        count.send_modify(|committed| *committed += 1);
                    }
                }
                Ok(writer.conn.disconnect().await?)
            })
        });
        let random = StdRng::seed_from_u64(seed.wrapping_mul(1000) + WRITERS);
        let mut writers: Vec<_> = writers.collect();
        writers.push(tokio::spawn(crate::harness::history_ddl::alter_periodically(
            source.opts(),
            random,
            committed.clone(),
        )));
        Self { stop, committed, requested, writers }
    }

    /// Returns when the source has committed this many more transactions.
    pub(crate) async fn write(&mut self, transactions: u64) -> Result<()> {
        let until = *self.committed.borrow() + transactions;
        self.requested.store(until, Ordering::Relaxed);
        let reached = self.committed.wait_for(|committed| *committed >= until);
        within(Duration::from_secs(120), "the transactions of the history", reached).await.map(drop)
    }

    /// Stops the writers and returns the number of committed transactions.
    pub(crate) async fn finish(self) -> Result<u64> {
        self.stop.store(true, Ordering::Relaxed);
        for writer in self.writers {
            tokio::time::timeout(Duration::from_secs(60), writer).await???;
        }
        Ok(*self.committed.borrow())
    }
}

struct Writer {
    conn: Conn,
    random: StdRng,
    /// The next serial number or row id. It advances by `WRITERS`, so writers never share one.
    next_id: u32,
    /// The unique values of a deleted row, which the writer is likely to reuse in its next transaction.
    freed_values: Option<(i64, Option<String>)>,
    /// Serialises the transactions on the shards, whose values must be unique across both tables.
    shard_lock: Arc<tokio::sync::Mutex<()>>,
}

impl Writer {
    async fn open(
        opts: Opts,
        number: u64,
        seed: u64,
        shard_lock: Arc<tokio::sync::Mutex<()>>,
    ) -> Result<Self> {
        let mut conn = Conn::new(opts).await?;
        conn.query_drop("SET NAMES utf8mb4").await?;
        conn.query_drop("SET innodb_lock_wait_timeout = 1").await?;
        conn.query_drop("SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED").await?;
        let random = StdRng::seed_from_u64(seed.wrapping_mul(1000) + number);
        Ok(Self { conn, random, next_id: u32::try_from(number)? + 1, freed_values: None, shard_lock })
    }

    /// Runs a random transaction and returns whether it was committed.
    async fn transaction(&mut self) -> Result<bool> {
        let serial = self.allocate_id();
        let ballast =
            if self.random.random_bool(0.15) { BALLAST_ROWS } else { self.random.random_range(1..4) };
        let shards = self.random.random_bool(0.3);
        let guard = if shards { Some(Arc::clone(&self.shard_lock).lock_owned().await) } else { None };
        let done = self.write_changes(serial, ballast, shards).await;
        let commit = match done {
            Ok(()) => self.random.random_bool(0.93),
            // The source reported a deadlock or a lock wait timeout.
            Err(mysql_async::Error::Server(e)) if matches!(e.code, 1213 | 1205) => false,
            Err(error) => return Err(error.into()),
        };
        self.conn.query_drop(if commit { "COMMIT" } else { "ROLLBACK" }).await?;
        drop(guard);
        Ok(commit)
    }

    /// Begins a transaction and writes `ballast` rows and a few random changes, to the shards if `shards` is
    /// set.
    async fn write_changes(
        &mut self,
        serial: u32,
        ballast: u32,
        shards: bool,
    ) -> Result<(), mysql_async::Error> {
        self.conn.query_drop("BEGIN").await?;
        let rows: Vec<String> = (0..ballast).map(|i| format!("({serial},{i})")).collect();
        self.conn.query_drop(format!("INSERT INTO d.la VALUES {}", rows.join(","))).await?;
        for _ in 0..self.random.random_range(1..5) {
            let saved = self.random.random_bool(0.1);
            if saved {
                self.conn.query_drop("SAVEPOINT sp").await?;
            }
            match if shards { 6 } else { self.random.random_range(0..6) } {
                0..=2 => self.change_keyed_table().await?,
                3 => self.change_parent_or_child().await?,
                4 => self.change_keyless_table().await?,
                5 => self.change_altered_table().await?,
                _ => self.change_shard().await?,
            }
            if saved && self.random.random_bool(0.7) {
                self.conn.query_drop("ROLLBACK TO SAVEPOINT sp").await?;
            }
        }
        self.conn.query_drop(format!("INSERT INTO d.lb VALUES ({serial},{ballast})")).await
    }

    /// Runs a statement and ignores violations of unique and foreign keys.
    async fn try_run(&mut self, sql: String) -> Result<(), mysql_async::Error> {
        match self.conn.query_drop(sql).await {
            Err(mysql_async::Error::Server(e)) if matches!(e.code, 1062 | 1452 | 1761) => Ok(()),
            other => other,
        }
    }

    /// Returns a random row of the table, or `None` if it is empty.
    async fn random_row(&mut self, columns: &str, table: &str) -> Result<Option<Row>, mysql_async::Error> {
        let mut all: Vec<Row> = self.conn.query(format!("SELECT {columns} FROM d.{table}")).await?;
        let count = all.len();
        Ok((count > 0).then(|| all.swap_remove(self.random.random_range(0..count))))
    }

    async fn random_id(&mut self, table: &str) -> Result<u32, mysql_async::Error> {
        Ok(self.random_row("id", table).await?.and_then(|r| r.get(0)).unwrap_or(0))
    }

    fn allocate_id(&mut self) -> u32 {
        let id = self.next_id;
        self.next_id += WRITERS as u32;
        id
    }

    fn random_number(&mut self) -> u32 {
        self.random.random_range(0..DISTINCT_NUMBERS)
    }

    /// Returns a quoted text from a few classes of texts that compare as equal.
    fn random_text(&mut self) -> String {
        let start = TEXT_PREFIXES.choose(&mut self.random).unwrap_or(&"a");
        let space = if self.random.random_bool(0.2) { " " } else { "" };
        format!("'{start}{}{space}'", self.random.random_range(0..8))
    }

    fn sometimes_null(&mut self, value: String) -> String {
        if self.random.random_bool(0.2) { "NULL".to_owned() } else { value }
    }

    /// Returns values for the columns of table `k` after `id`.
    fn keyed_values(&mut self, u: u32) -> String {
        let text = self.random_text();
        let (a, b, c, t) =
            (self.sometimes_null(text), self.random_number() % 9, self.random_text(), self.random_text());
        let (b, c) = (self.sometimes_null(b.to_string()), self.sometimes_null(c));
        let rest: u32 = self.random.random();
        format!("{u}, {a}, {b}, {c}, CONCAT({t}, '--{rest}'), {}", rest % 1000)
    }

    async fn change_keyed_table(&mut self) -> Result<(), mysql_async::Error> {
        if let Some((u, a)) = self.freed_values.take() {
            return self.reuse_unique_values(u, a).await;
        }
        let id = self.random_id("k").await?;
        match self.random.random_range(0..8) {
            0 | 1 => {
                let (new, u) = (self.allocate_id(), self.random_number());
                let values = self.keyed_values(u);
                self.try_run(format!("INSERT INTO d.k VALUES ({new}, {values})")).await
            }
            2 => {
                let text = self.random_text();
                let (a, v) = (self.sometimes_null(text), self.random_number());
                self.try_run(format!("UPDATE d.k SET a = {a}, v = {v} WHERE id = {id}")).await
            }
            3 => {
                let (b, c, t) = (self.random_number() % 9, self.random_text(), self.random_text());
                let sql = format!("UPDATE d.k SET b = {b}, c = {c}, t = CONCAT({t}, '--') WHERE id = {id}");
                self.try_run(sql).await
            }
            4 => {
                let new = self.allocate_id();
                self.try_run(format!("UPDATE d.k SET id = {new}, v = v + 1 WHERE id = {id}")).await
            }
            5 => {
                // Swap the unique values of two rows.
                let other = self.random_id("k").await?;
                let u: Option<u32> =
                    self.conn.query_first(format!("SELECT u FROM d.k WHERE id = {id}")).await?;
                let w: Option<u32> =
                    self.conn.query_first(format!("SELECT u FROM d.k WHERE id = {other}")).await?;
                let (Some(u), Some(w)) = (u, w) else { return Ok(()) };
                self.try_run(format!("UPDATE d.k SET u = -{id} WHERE id = {id} AND u = {u}")).await?;
                self.try_run(format!("UPDATE d.k SET u = {u} WHERE id = {other} AND u = {w}")).await?;
                self.try_run(format!("UPDATE d.k SET u = {w} WHERE id = {id} AND u = -{id}")).await?;
                // Another writer may have taken the value in between.
                self.try_run(format!("UPDATE d.k SET u = {id} + 1000 WHERE u < 0")).await
            }
            _ => {
                // Delete a row and reuse its unique values in this transaction or the next.
                let row = self.random_row("id, u, a", "k").await?;
                let Some((id, u, a)) = row.map(mysql_async::from_row::<(u32, i64, Option<String>)>) else {
                    return Ok(());
                };
                self.conn.query_drop(format!("DELETE FROM d.k WHERE id = {id}")).await?;
                if self.random.random_bool(0.7) {
                    self.freed_values = Some((u, a));
                    return Ok(());
                }
                self.reuse_unique_values(u, a).await
            }
        }
    }

    /// Inserts a row with the unique values of a deleted row, with the text in upper case.
    async fn reuse_unique_values(&mut self, u: i64, a: Option<String>) -> Result<(), mysql_async::Error> {
        let (new, v) = (self.allocate_id(), self.random_number());
        let a = a.map_or("NULL".to_owned(), |a| format!("'{}'", a.to_uppercase()));
        self.try_run(format!("INSERT INTO d.k VALUES ({new}, {u}, {a}, NULL, 'x', NULL, {v})")).await
    }

    /// Changes one of two tables that are merged on the target. No unique value is ever in both.
    async fn change_shard(&mut self) -> Result<(), mysql_async::Error> {
        let (one, two) = if self.random.random_bool(0.5) { ("s1", "s2") } else { ("s2", "s1") };
        let (id, a, v) = (self.random_id(one).await?, self.random_text(), self.random_number());
        match self.random.random_range(0..5) {
            0 | 1 => {
                let new = self.allocate_id();
                let sql = format!(
                    "INSERT INTO d.{one} SELECT {new}, {a}, {v} FROM DUAL WHERE NOT EXISTS (SELECT 1 FROM d.{two} WHERE a = {a})"
                );
                self.try_run(sql).await
            }
            2 => {
                let sql = format!(
                    "UPDATE d.{one} SET a = {a}, v = {v} WHERE id = {id} AND NOT EXISTS (SELECT 1 FROM d.{two} WHERE a = {a})"
                );
                self.try_run(sql).await
            }
            3 => self.conn.query_drop(format!("DELETE FROM d.{one} WHERE id = {id}")).await,
            _ => {
                // Move a row to the other shard with the same key.
                let Some(row) = self.random_row("id, a, v", one).await? else { return Ok(()) };
                let (id, a, v): (u32, String, Option<u32>) = mysql_async::from_row(row);
                self.conn.query_drop(format!("DELETE FROM d.{one} WHERE id = {id}")).await?;
                let v = v.map_or("NULL".to_owned(), |v| v.to_string());
                self.try_run(format!("INSERT INTO d.{two} VALUES ({id}, '{a}', {v})")).await
            }
        }
    }

    /// Changes rows of a table that is altered concurrently.
    async fn change_altered_table(&mut self) -> Result<(), mysql_async::Error> {
        let (table, new, v) =
            (["e1", "e2"][self.random.random_range(0..2)], self.allocate_id(), self.random_number());
        let sql = match self.random.random_range(0..4) {
            0 | 1 => format!("INSERT INTO d.{table} (id, v) VALUES ({new}, {v})"),
            2 => format!("UPDATE d.{table} SET v = v + 1 WHERE v = {v}"),
            _ => format!("DELETE FROM d.{table} WHERE v = {v}"),
        };
        self.conn.query_drop(sql).await
    }

    /// Changes the parent or the child table of a foreign key.
    async fn change_parent_or_child(&mut self) -> Result<(), mysql_async::Error> {
        let (parent, new, a, u) =
            (self.random_id("p").await?, self.allocate_id(), self.random_text(), self.random_number());
        match self.random.random_range(0..6) {
            0 => self.try_run(format!("INSERT INTO d.p VALUES ({new}, {a})")).await,
            1 | 2 => self.try_run(format!("INSERT INTO d.ch VALUES ({new}, {parent}, {u})")).await,
            3 => self.try_run(format!("UPDATE d.p SET id = {new} WHERE id = {parent}")).await,
            4 => self.try_run(format!("DELETE FROM d.p WHERE id = {parent}")).await,
            _ => {
                let child = self.random_id("ch").await?;
                self.try_run(format!("UPDATE d.ch SET u = {u}, pid = NULL WHERE id = {child}")).await
            }
        }
    }

    async fn change_keyless_table(&mut self) -> Result<(), mysql_async::Error> {
        let (w, v) = (self.random.random_range(0..4), self.random_number() % 5);
        let sql = match self.random.random_range(0..4) {
            0 | 1 => format!("INSERT INTO d.n VALUES ({w}, {v}), ({w}, {v})"),
            2 => format!("UPDATE d.n SET v = v + 1 WHERE w = {w} LIMIT 1"),
            _ => format!("DELETE FROM d.n WHERE w = {w} LIMIT 2"),
        };
        self.conn.query_drop(sql).await
    }
}
