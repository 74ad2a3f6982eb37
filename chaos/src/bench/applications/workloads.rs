//! The tables and the transactions of each workload.
use rand::{RngExt as _, SeedableRng, rngs::StdRng};

use super::{
    order_entry,
    sql::{filled_table, list},
};
use crate::bench::table::Goal;

/// The rows of the largest table.
pub(super) const MAX_ROWS: u32 = 400_000;
/// The names of the databases of [`Application::Tenants`] begin with this text.
pub(super) const TENANT_PREFIX: &str = "tenant_";

/// A workload of `dm-chaos bench-workloads`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Application {
    SingleRows,
    ConsecutiveRows,
    KeylessDelete,
    KeylessUpdate,
    JsonDoubles,
    CompositeKey,
    GeneratedColumn,
    LargeUpdate,
    Cascades,
    OrderEntry,
    Queue,
    Ddl,
    Tenants,
    // This workload is the last, because the replica does not apply it.
    KeylessTenTimes,
}

fn random_document() -> String {
    format!("JSON_OBJECT({})", list(0..12, |n| format!("'m{n}', RAND()")))
}

/// Returns the statements that create a database with a parent table and a child table for each tenant.
fn tenant_schemas(tenants: u32) -> Vec<String> {
    let for_each_tenant =
        |sql: &'static str| (0..tenants).map(move |n| sql.replace("TENANT", &format!("{TENANT_PREFIX}{n}")));
    let phases = [
        "CREATE DATABASE TENANT",
        "CREATE TABLE TENANT.users (id INT PRIMARY KEY)",
        "CREATE TABLE TENANT.posts (id INT PRIMARY KEY, author INT, \
         FOREIGN KEY (author) REFERENCES TENANT.users (id) ON DELETE CASCADE)",
    ];
    let last_row = format!("INSERT INTO {TENANT_PREFIX}0.users VALUES (1)");
    phases.into_iter().flat_map(for_each_tenant).chain([last_row]).collect()
}

impl Application {
    pub(super) fn description(self) -> &'static str {
        match self {
            Self::SingleRows => "UPDATEs of one random row",
            Self::ConsecutiveRows => "UPDATEs of 100 consecutive rows",
            Self::KeylessDelete => "one DELETE of a tenth of a table without a key",
            Self::KeylessUpdate => "one UPDATE of a tenth of a table without a key",
            Self::JsonDoubles => "UPDATEs of 20 JSON documents with twelve random doubles",
            Self::CompositeKey => "UPDATEs of 100 scattered rows, primary key `(INT, CHAR(32))`",
            Self::GeneratedColumn => "INSERTs of 50 rows with an indexed, stored generated column",
            Self::LargeUpdate => "one large UPDATE of keys with gaps",
            Self::Cascades => "orders and lines with cascading foreign keys",
            Self::OrderEntry => "TPC-C-like mix",
            Self::Queue => "queue table",
            Self::Ddl => "CREATE TABLE, INSERT, ADD COLUMN, CREATE INDEX",
            Self::Tenants => "ADD COLUMN and CREATE INDEX in each of many databases with foreign keys",
            Self::KeylessTenTimes => "the DELETE without a key at ten times the size, times as long",
        }
    }

    pub(super) fn goal(self) -> Goal {
        match self {
            Self::Ddl | Self::Tenants => Goal::AtLeast(0.9),
            Self::SingleRows
            | Self::ConsecutiveRows
            | Self::KeylessDelete
            | Self::KeylessUpdate
            | Self::JsonDoubles
            | Self::OrderEntry
            | Self::Queue => Goal::AtLeast(1.0),
            Self::LargeUpdate => Goal::AtLeast(1.2),
            Self::CompositeKey | Self::GeneratedColumn => Goal::AtLeast(1.0),
            Self::Cascades => Goal::AtLeast(2.0),
            Self::KeylessTenTimes => Goal::AtMost(12.0),
        }
    }

    /// Returns false for the workload on which a replica would spend many minutes.
    pub(super) fn runs_on_replica(self) -> bool {
        self != Self::KeylessTenTimes
    }

    /// Returns the number of rows in the main table, and of steps in a backlog.
    fn size(self, shrink: u32) -> (u32, u32) {
        let (rows, steps) = match self {
            Self::SingleRows => (50_000, 20_000),
            Self::ConsecutiveRows => (200_000, 1000),
            Self::KeylessDelete | Self::KeylessUpdate => (30_000, 1),
            Self::KeylessTenTimes => (300_000, 1),
            Self::JsonDoubles => (50_000, 5000),
            Self::CompositeKey => (200_000, 2000),
            Self::GeneratedColumn => (1000, 6000),
            Self::LargeUpdate => (MAX_ROWS, 1),
            Self::Cascades => (20_000, 10_000),
            Self::OrderEntry => (20_000, 5000),
            Self::Queue => (5000, 15_000),
            Self::Ddl => (100, 100),
            Self::Tenants => (2000, 100),
        };
        (rows / shrink, u32::div_ceil(steps, shrink))
    }

    /// Returns the statements that create and fill the tables.
    pub(super) fn schema(self, shrink: u32) -> Vec<String> {
        let (rows, _) = self.size(shrink);
        let table = |columns: &str, values: &str| filled_table(&self.table(), columns, values, rows);
        match self {
            Self::KeylessDelete | Self::KeylessUpdate | Self::KeylessTenTimes => vec![table(
                "n INT, visitor INT, page VARCHAR(100), seen DATETIME",
                "i, CRC32(i) % 1000, MD5(i), '2024-01-01' + INTERVAL i SECOND",
            )],
            Self::SingleRows | Self::ConsecutiveRows => {
                vec![table("id INT PRIMARY KEY, hits INT, note VARCHAR(100)", "i, 0, MD5(i)")]
            }
            Self::JsonDoubles => {
                vec![table("id INT PRIMARY KEY, doc JSON", &format!("i, {}", random_document()))]
            }
            Self::CompositeKey => vec![table(
                "tenant INT, token CHAR(32), hits INT, note VARCHAR(100), PRIMARY KEY (tenant, token)",
                "i % 100, MD5(i), 0, MD5(-i)",
            )],
            Self::GeneratedColumn => vec![format!(
                "CREATE TABLE {0} (id INT AUTO_INCREMENT PRIMARY KEY, price INT, quantity INT, note VARCHAR(100), \
                 total BIGINT AS (price * quantity) STORED, KEY (total)); INSERT INTO {0} (price) VALUES (0)",
                self.table()
            )],
            Self::LargeUpdate => vec![table(
                "id INT PRIMARY KEY, hits INT, note VARCHAR(100)",
                "i * 7 + CRC32(i) % 7, 0, MD5(i)",
            )],
            Self::Cascades => vec![
                filled_table(
                    "orders",
                    "id INT PRIMARY KEY, state INT, note VARCHAR(100)",
                    "i, 0, MD5(i)",
                    rows,
                ),
                filled_table(
                    "order_lines",
                    "id INT AUTO_INCREMENT PRIMARY KEY, order_id INT NOT NULL, item INT, quantity INT, \
                     FOREIGN KEY (order_id) REFERENCES orders (id) ON DELETE CASCADE ON UPDATE CASCADE",
                    "NULL, i DIV 5, i, 1",
                    5 * rows,
                ),
            ],
            Self::OrderEntry => order_entry::schema(rows),
            Self::Queue => vec![table(
                "id BIGINT PRIMARY KEY, state ENUM('ready', 'running'), payload TEXT, claimed DATETIME(6), KEY (state, id)",
                "i, 'ready', REPEAT(MD5(i), 6), NULL",
            )],
            Self::Ddl => vec![table("id INT PRIMARY KEY", "i")],
            Self::Tenants => tenant_schemas(rows),
        }
    }

    fn table(self) -> String {
        format!("t_{self:?}").to_lowercase()
    }

    /// Returns the requests that write the backlog with the number `round`.
    pub(super) fn backlog(self, round: u32, shrink: u32) -> Vec<String> {
        let (rows, steps) = self.size(shrink);
        let mut rng = StdRng::seed_from_u64(round.into());
        let numbers = round * steps..(round + 1) * steps;

        // A backlog is timed until its last row, which therefore has to follow the last DDL statement.
        let last = numbers.end - 1;
        let last_row = match self {
            Self::Ddl => Some(format!("DELETE FROM t{last} WHERE id = 1")),
            Self::Tenants => Some(format!("INSERT INTO {TENANT_PREFIX}{last}.users VALUES (2)")),
            _ => None,
        };
        numbers.map(|step| self.step(step, rows, &mut rng)).chain(last_row).collect()
    }

    fn step(self, step: u32, rows: u32, rng: &mut StdRng) -> String {
        let table = self.table();
        let new_id = rows + step;
        let mut random_row = || rng.random_range(0..rows);

        match self {
            Self::SingleRows => {
                format!("UPDATE {table} SET hits = hits + 1, note = MD5(note) WHERE id = {}", random_row())
            }
            Self::ConsecutiveRows => {
                let first = step * 100 % rows;
                format!(
                    "UPDATE {table} SET hits = hits + 1, note = MD5(note) WHERE id BETWEEN {first} AND {first} + 99"
                )
            }
            Self::KeylessDelete | Self::KeylessTenTimes => {
                format!("DELETE FROM {table} WHERE n % 10 = {step}")
            }
            Self::KeylessUpdate => {
                format!("UPDATE {table} SET visitor = visitor + 1, page = MD5(page) WHERE n % 10 = {step}")
            }
            Self::JsonDoubles => {
                let ids = list(0..20, |_| random_row().to_string());
                format!("UPDATE {table} SET doc = {} WHERE id IN ({ids})", random_document())
            }
            Self::CompositeKey => {
                let keys = list(0..100, |_| format!("({0} % 100, MD5({0}))", random_row()));
                format!(
                    "UPDATE {table} FORCE INDEX (PRIMARY) SET hits = hits + 1, note = MD5(note) WHERE (tenant, token) IN ({keys})"
                )
            }
            Self::GeneratedColumn => {
                let values = list(0..50, |n| format!("({}, {n}, MD5({step} + {n}))", random_row()));
                format!("INSERT INTO {table} (price, quantity, note) VALUES {values}")
            }
            Self::LargeUpdate => format!("UPDATE {table} SET hits = hits + 1, note = MD5(note)"),
            Self::Cascades => format!(
                "BEGIN; INSERT INTO orders VALUES ({new_id}, 0, MD5({step})); INSERT INTO order_lines VALUES {}; \
                 UPDATE orders SET state = state + 1 WHERE id = {}; DELETE FROM orders WHERE id = {step}; COMMIT",
                list(0..5, |n| format!("(NULL, {new_id}, {}, {n})", random_row())),
                step + random_row()
            ),
            Self::OrderEntry => order_entry::transaction(step, rows, rng),
            Self::Queue => format!(
                "INSERT INTO {table} VALUES ({new_id}, 'ready', REPEAT(MD5({step}), 6), NULL); \
                 UPDATE {table} SET state = 'running', claimed = NOW(6) WHERE id = {step} + 8; DELETE FROM {table} WHERE id = {step}"
            ),
            Self::Ddl => format!(
                "CREATE TABLE t{step} (id INT PRIMARY KEY, name VARCHAR(40)); INSERT INTO t{step} VALUES (1, 'a'), (2, 'b'); \
                 ALTER TABLE t{step} ADD COLUMN added INT; CREATE INDEX by_name ON t{step} (name)"
            ),
            Self::Tenants => format!(
                "ALTER TABLE {TENANT_PREFIX}{step}.posts ADD COLUMN score INT; \
                 CREATE INDEX by_score ON {TENANT_PREFIX}{step}.posts (score)"
            ),
        }
    }
}
