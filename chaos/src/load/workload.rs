//! The tables and the statements that make a load in rounds difficult.
use std::time::Duration;

use anyhow::{Context, Result};
use dm_tests::Database;
use mysql_async::prelude::Queryable;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio_util::sync::CancellationToken;

/// Keys are drawn from this many values, so that changes hit copied rows, uncopied rows and bounds alike.
const KEYS: u32 = 40;
/// Duplicate keys, missing parents, lock conflicts and tables that another statement has just changed.
const EXPECTED_ERRORS: [u16; 13] =
    [1060, 1061, 1062, 1091, 1146, 1205, 1213, 1412, 1451, 1452, 1613, 1614, 1761];

/// Each table with its columns, and the expression that turns the number `#` into its key `k`.
const TABLES: [(&str, &str, &str); 12] = [
    ("plain", "k INT PRIMARY KEY, v INT UNIQUE)", "#"),
    ("twin", "k INT PRIMARY KEY, v INT UNIQUE)", "#"),
    (
        "words",
        "k VARCHAR(9) COLLATE utf8mb4_czech_ci PRIMARY KEY, v INT)",
        "CONCAT(ELT(1 + # % 5, 'ch', 'H', 'č', '_', 'c'), #)",
    ),
    ("pairs", "k CHAR(32), v INT, PRIMARY KEY (k, v))", "LEFT(SHA2(# DIV 3, 256), 32)"),
    ("parent", "k INT PRIMARY KEY, v INT)", "#"),
    (
        "child",
        "k INT PRIMARY KEY, v INT, FOREIGN KEY (v) REFERENCES parent (k) ON DELETE CASCADE ON UPDATE CASCADE)",
        "#",
    ),
    (
        "grandchild",
        "k INT, v INT, PRIMARY KEY (v, k), FOREIGN KEY (v) REFERENCES child (k) ON DELETE CASCADE ON UPDATE CASCADE)",
        "#",
    ),
    ("tree", "k INT PRIMARY KEY, v INT, FOREIGN KEY (v) REFERENCES tree (k) ON DELETE SET NULL)", "#"),
    ("keyless", "k INT, v INT)", "#"),
    ("cache", "k INT PRIMARY KEY, v INT)", "#"),
    ("rekeyed", "k INT PRIMARY KEY, v INT NOT NULL, UNIQUE (k), UNIQUE (v))", "39 - #"),
    ("legacy", "k INT PRIMARY KEY, v INT UNIQUE) ENGINE=MyISAM", "#"),
];

const DDL: [&str; 14] = [
    "ALTER TABLE plain ADD note INT DEFAULT 7 FIRST",
    "ALTER TABLE plain DROP note",
    "ALTER TABLE child ADD note INT DEFAULT 7",
    "ALTER TABLE keyless ADD note INT DEFAULT 7",
    "RENAME TABLE plain TO swapped, twin TO plain, swapped TO twin",
    "TRUNCATE cache",
    "CREATE INDEX extra ON parent (v)",
    "DROP INDEX extra ON parent",
    "ALTER TABLE rekeyed DROP PRIMARY KEY, CHANGE k v INT NOT NULL, CHANGE v k INT NOT NULL, ADD PRIMARY KEY (k)",
    "ALTER TABLE rekeyed DROP PRIMARY KEY, CHANGE k v BIGINT NOT NULL, CHANGE v k BIGINT NOT NULL, ADD PRIMARY KEY (k)",
    "ALTER TABLE pairs MODIFY k VARCHAR(40)",
    "ALTER TABLE words MODIFY k VARCHAR(9) COLLATE utf8mb4_bin",
    "ALTER TABLE twin MODIFY k BIGINT",
    "DROP TABLE cache; CREATE TABLE cache (k INT PRIMARY KEY, v INT)",
];

/// The statements of one client.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Client {
    Rows,
    MinimalImages,
    Xa,
    Ddl,
}

pub(super) fn random_table(random: &mut StdRng) -> &'static str {
    let (name, _, _) = TABLES[random.random_range(0..TABLES.len())];
    name
}

pub(super) async fn create_tables(source: &Database, schema: &str) -> Result<()> {
    let mut sql =
        format!("CREATE DATABASE {schema} CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci; USE {schema}");
    for (name, columns, key) in TABLES {
        let rows = (0..KEYS).step_by(2).map(|n| format!("({}, {n})", key.replace('#', &n.to_string())));
        sql += &format!(
            "; CREATE TABLE {name} ({columns}; INSERT INTO {name} (k, v) VALUES {}",
            Vec::from_iter(rows).join(",")
        );
    }
    source.run(&Vec::from_iter(sql.split("; "))).await
}

/// Returns a change of one of the first `tables` tables.
fn random_change(random: &mut StdRng, tables: usize) -> String {
    let (name, _, key) = TABLES[random.random_range(0..tables)];
    let mut random_key = || key.replace('#', &random.random_range(0..KEYS).to_string());
    let old = random_key();
    let new = random_key();
    let value = random.random_range(0..KEYS);

    match random.random_range(0..8) {
        0..3 => format!("INSERT INTO {name} (k, v) VALUES ({new}, {value})"),
        3..5 => format!("UPDATE {name} SET v = {value} WHERE k = {old}"),
        5..7 => format!("UPDATE {name} SET k = {new} WHERE k = {old}"),
        _ => format!("DELETE FROM {name} WHERE k = {old}"),
    }
}

/// Returns the statements of a client's next step. The MyISAM table is the last of [`TABLES`].
fn random_statements(client: Client, random: &mut StdRng) -> Vec<String> {
    let innodb_tables = TABLES.len() - 1;
    let mut innodb_change = || random_change(random, innodb_tables);
    let changes = [innodb_change(), innodb_change(), innodb_change()];

    match client {
        Client::Ddl => vec![DDL[random.random_range(0..DDL.len())].to_owned()],
        Client::Xa => {
            let end = ["XA END 'x'", "XA PREPARE 'x'", "DO SLEEP(0.2)", "XA COMMIT 'x'"].map(str::to_owned);
            [&["XA START 'x'".to_owned()], &changes[..], &end].concat()
        }
        _ if random.random_ratio(1, 4) => {
            [&["BEGIN".to_owned()], &changes[..], &["COMMIT".to_owned()]].concat()
        }
        // A change of the MyISAM table delays its next round, so such changes are rarer.
        _ => {
            let tables = if random.random_ratio(4, 5) { innodb_tables } else { TABLES.len() };
            vec![random_change(random, tables)]
        }
    }
}

/// Runs statements until `stop` is cancelled, and returns how many have succeeded.
pub(super) async fn run_client(
    source: &Database,
    schema: &str,
    client: Client,
    seed: u64,
    stop: &CancellationToken,
) -> Result<u64> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut conn = source.conn().await?;
    conn.query_drop(format!("USE {schema}; SET innodb_lock_wait_timeout = 1")).await?;
    if client == Client::MinimalImages {
        conn.query_drop("SET binlog_row_image = MINIMAL").await?;
    }

    let interval = Duration::from_millis(match client {
        Client::Rows => 15,
        Client::MinimalImages => 50,
        Client::Xa | Client::Ddl => 900,
    });
    let mut succeeded = 0;
    while stop.run_until_cancelled(tokio::time::sleep(interval)).await.is_some() {
        for sql in random_statements(client, &mut random) {
            match conn.query_drop(&sql).await {
                Ok(()) => succeeded += 1,
                // A deadlock has rolled the XA transaction back.
                Err(mysql_async::Error::Server(error)) if client == Client::Xa && error.code == 1213 => {
                    return Ok(succeeded);
                }
                Err(mysql_async::Error::Server(error)) if EXPECTED_ERRORS.contains(&error.code) => {}
                Err(error) => return Err(error).context(sql),
            }
        }
    }
    Ok(succeeded)
}
