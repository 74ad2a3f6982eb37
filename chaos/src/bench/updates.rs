//! Measures a server's CPU time per updated row for several forms of statement.
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use dm_tests::{Database, Flavor, Server, within};
use mysql_async::{Conn, prelude::Queryable};

use super::{percentile, server_options, sync::binlog_end, usage::ProcessUsage};

const TIMEOUT: Duration = Duration::from_secs(600);
const ROWS_PER_TRANSACTION: usize = 1000;
const ROWS: u32 = 50_000;
/// Each round runs every form once. The median is reported.
const ROUNDS: u32 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    /// `SET c = CASE WHEN key = .. END`, 32 rows to a statement.
    Case,
    /// raft-dm's form: `SET c = ELT(INTERVAL(number, ..), ..)`, 500 rows to a statement.
    Interval,
    /// A join with a derived table of values.
    DerivedJoin,
    /// A multi-row INSERT into a temporary table, and a join.
    TemporaryJoin,
    /// A prepared UPDATE of one row. MariaDB executes it once, with arrays.
    Prepared,
    /// `INSERT .. ON DUPLICATE KEY UPDATE`, which does not detect a missing row.
    Upsert,
    /// `BINLOG '..'` with row events.
    Binlog,
}

const FORMS: [Form; 7] = [
    Form::Case,
    Form::Interval,
    Form::DerivedJoin,
    Form::TemporaryJoin,
    Form::Prepared,
    Form::Upsert,
    Form::Binlog,
];

/// A row of the table, whose primary key is `a` or `(a, b)`.
struct Row {
    a: u32,
    b: String,
    /// The value of [`Bench::number`].
    number: u32,
}

struct Bench {
    conn: Conn,
    flavor: Flavor,
    is_composite: bool,
    /// A different number for each pass over the table, from which the new values are derived.
    pass: u32,
}

fn join(rows: &[Row], separator: &str, text: impl Fn(&Row) -> String) -> String {
    rows.iter().map(text).collect::<Vec<_>>().join(separator)
}

impl Bench {
    /// Returns the expression by which [`Form::Interval`] finds a row's values.
    fn number(&self) -> &'static str {
        if self.is_composite { "CRC32(CONCAT_WS(',', a, CRC32(b)))" } else { "a" }
    }

    /// Creates the table, and returns its rows by ascending number, which scatters a composite key.
    async fn create_table(&mut self) -> Result<Vec<Row>> {
        let columns = "a INT, b CHAR(32), k INT, note VARCHAR(100)";
        let key = if self.is_composite { "a, b" } else { "a" };
        let values: Vec<_> = (0..ROWS)
            .map(|n| format!("({}, MD5({n}), 0, '')", if self.is_composite { n % 100 } else { n * 7 }))
            .collect();
        let create = format!(
            "DROP TABLE IF EXISTS t, n; CREATE TABLE t ({columns}, PRIMARY KEY ({key})); \
             CREATE TEMPORARY TABLE n ({columns}) ENGINE=MEMORY; INSERT INTO t VALUES {}",
            values.join(",")
        );
        self.conn.query_drop(create).await?;

        let query = format!("SELECT a, b, {} FROM t ORDER BY 3", self.number());
        let mut rows = self.conn.query_map(query, |(a, b, number)| Row { a, b, number }).await?;
        rows.dedup_by_key(|row| row.number);
        Ok(rows)
    }

    fn note(&self, row: &Row) -> String {
        format!("{:016x}{:016x}", row.number, self.pass)
    }

    /// Returns the SET list, in which `select` chooses among the rows' literals.
    fn assignments(&self, select: impl Fn(&dyn Fn(&Row) -> String) -> String) -> String {
        format!(
            "k = {}, note = {}",
            select(&|row| (row.a + self.pass).to_string()),
            select(&|row| format!("'{}'", self.note(row)))
        )
    }

    fn key_condition(&self, a: &str, b: &str) -> String {
        if self.is_composite { format!("t.a = {a} AND t.b = {b}") } else { format!("t.a = {a}") }
    }

    fn statement(&self, form: Form, rows: &[Row]) -> String {
        let values = |prefix| {
            join(rows, ",", |row| {
                format!("{prefix}({},'{}',{},'{}')", row.a, row.b, row.a + self.pass, self.note(row))
            })
        };
        let joined = |from: &str| {
            format!(
                "UPDATE {from} STRAIGHT_JOIN t ON {} SET t.k = n.k, t.note = n.note",
                self.key_condition("n.a", "n.b")
            )
        };

        match form {
            Form::Case => {
                let key = |row: &Row| self.key_condition(&row.a.to_string(), &format!("'{}'", row.b));
                let set = self.assignments(|value| {
                    format!(
                        "CASE {} END",
                        join(rows, " ", |row| format!("WHEN {} THEN {}", key(row), value(row)))
                    )
                });
                format!("UPDATE t FORCE INDEX (PRIMARY) SET {set} WHERE {}", join(rows, " OR ", key))
            }
            Form::Interval => {
                let number = self.number();
                let numbers = join(rows, ",", |row| row.number.to_string());
                let set = self.assignments(|value| {
                    format!("ELT(INTERVAL({number},{numbers}),{})", join(rows, ",", value))
                });
                let keys =
                    format!("(a, b) IN ({}) AND", join(rows, ",", |row| format!("({},'{}')", row.a, row.b)));
                let keys = if self.is_composite { keys.as_str() } else { "" };
                format!("UPDATE t FORCE INDEX (PRIMARY) SET {set} WHERE {keys} {number} IN ({numbers})")
            }
            Form::DerivedJoin if self.flavor == Flavor::MySql => {
                joined(&format!("(VALUES {}) n (a, b, k, note)", values("ROW")))
            }
            Form::DerivedJoin => {
                joined(&format!("(WITH v (a, b, k, note) AS (VALUES {}) SELECT * FROM v) n", values("")))
            }
            Form::TemporaryJoin => {
                format!("DELETE FROM n; INSERT INTO n VALUES {}; {}", values(""), joined("n"))
            }
            Form::Prepared => format!("UPDATE t SET k = ?, note = ? WHERE {}", self.key_condition("?", "?")),
            Form::Upsert | Form::Binlog => format!(
                "INSERT INTO t VALUES {} ON DUPLICATE KEY UPDATE k = VALUES(k), note = VALUES(note)",
                values("")
            ),
        }
    }

    async fn update_all(&mut self, form: Form, rows: &[Row]) -> Result<()> {
        for batch in rows.chunks(ROWS_PER_TRANSACTION) {
            self.conn.query_drop("BEGIN").await?;
            if form == Form::Prepared {
                let parameters = |row: &Row| -> Vec<mysql_async::Value> {
                    let mut values = vec![(row.a + self.pass).into(), self.note(row).into(), row.a.into()];
                    if self.is_composite {
                        values.push(row.b.as_str().into());
                    }
                    values
                };
                let parameters: Vec<_> = batch.iter().map(parameters).collect();
                self.conn.exec_batch(self.statement(form, batch), parameters).await?;
            } else {
                let statements = batch
                    .chunks(if form == Form::Case { 32 } else { 500 })
                    .map(|rows| self.statement(form, rows));
                self.conn.query_drop(Vec::from_iter(statements).join(";")).await?;
            }
            self.conn.query_drop("COMMIT").await?;
        }
        Ok(())
    }

    /// Performs this pass with SQL and undoes it. Returns BINLOG statements with the row events that the server has logged.
    async fn record_events(&mut self, rows: &[Row]) -> Result<Vec<String>> {
        self.conn.query_drop("FLUSH BINARY LOGS").await?;
        self.update_all(Form::Binlog, rows).await?;
        let base: String =
            self.conn.query_first("SELECT @@log_bin_basename").await?.context("the binlog is off")?;
        let (file_number, _) = binlog_end(&mut self.conn).await?;
        let binlog = std::fs::read(format!("{base}.{file_number:06}"))?;

        self.pass -= 1;
        self.update_all(Form::Binlog, rows).await?;
        self.pass += 1;
        binlog_statements(&binlog)
    }

    async fn measure(&mut self, usage: &ProcessUsage, form: Form, rows: &[Row]) -> Result<Duration> {
        self.pass += 1;
        let events = if form == Form::Binlog { self.record_events(rows).await? } else { Vec::new() };

        let before = usage.cpu()?;
        for sql in events {
            self.conn.query_drop(sql).await?;
        }
        if form != Form::Binlog {
            self.update_all(form, rows).await?;
        }
        let time = usage.cpu()? - before;

        let count = format!("SELECT COUNT(*) FROM t WHERE k = a + {}", self.pass);
        ensure!(
            self.conn.query_first(count).await? == Some(rows.len()),
            "{form:?} has not changed every row"
        );
        Ok(time)
    }
}

/// Converts a binlog file of updates to requests. With BINLOG in a multi-statement request, MariaDB breaks the protocol.
fn binlog_statements(binlog: &[u8]) -> Result<Vec<String>> {
    const FORMAT_DESCRIPTION: u8 = 15;
    const XID: u8 = 16;
    const TABLE_MAP: u8 = 19;
    const UPDATE_ROWS_V1: u8 = 24;
    const UPDATE_ROWS: u8 = 31;

    let statement = |events: &[u8]| format!("BINLOG '{}'", BASE64_STANDARD.encode(events));
    let mut requests = Vec::new();
    let mut updates: Vec<Vec<u8>> = Vec::new();
    let mut rest = &binlog[4..];
    while let Some(length) = rest.get(9..13) {
        let event =
            rest.split_off(..u32::from_le_bytes(length.try_into()?) as usize).context("a truncated event")?;
        match event[4] {
            // After a format description, MySQL would expect a GTID event.
            FORMAT_DESCRIPTION => requests.extend([
                statement(event),
                "SET autocommit = 1 /*!80000 , gtid_next = 'AUTOMATIC' */".to_owned(),
            ]),
            TABLE_MAP => updates.push(event.to_vec()),
            UPDATE_ROWS_V1 | UPDATE_ROWS => updates.last_mut().context("no table map")?.extend(event),
            XID => {
                requests.push("BEGIN".to_owned());
                requests.extend(updates.drain(..).map(|events| statement(&events)));
                requests.push("COMMIT".to_owned());
            }
            _ => {}
        }
    }
    Ok(requests)
}

/// Prints a Markdown table with the server's CPU time per row, in each form and with two kinds of key.
pub async fn run(server: Server) -> Result<()> {
    ensure!(server != Server::MySql57, "MySQL 5.7 has no derived table of values");
    let target = Database::start(server, server_options()).await?;
    let usage = ProcessUsage::for_pid(target.pid()?);
    target.run(&["CREATE DATABASE bench CHARACTER SET utf8mb4"]).await?;

    println!(
        "| µs of CPU per row | {} |\n|{}",
        FORMS.map(|form| format!("{form:?}")).join(" | "),
        "---|".repeat(FORMS.len() + 1)
    );

    for (label, is_composite) in [("integers with gaps", false), ("scattered `(INT, CHAR(32))`", true)] {
        let mut bench = Bench { conn: target.conn().await?, flavor: server.flavor(), is_composite, pass: 0 };
        bench
            .conn
            .query_drop(
                "USE bench; SET NAMES utf8mb4; SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED",
            )
            .await?;
        let rows = within(TIMEOUT, "fill the table", bench.create_table()).await?;

        let mut times = FORMS.map(|_| Vec::new());
        for _ in 0..ROUNDS {
            for (form, times) in FORMS.into_iter().zip(&mut times) {
                times.push(
                    within(TIMEOUT, format!("update with {form:?}"), bench.measure(&usage, form, &rows))
                        .await?,
                );
            }
        }

        let micros = |times: Vec<Duration>| {
            percentile(&times, 50).unwrap_or_default().as_secs_f64() * 1e6 / rows.len() as f64
        };
        println!(
            "| {server}, {label} | {} |",
            times.map(|times| format!("{:.1}", micros(times))).join(" | ")
        );
    }
    Ok(())
}
