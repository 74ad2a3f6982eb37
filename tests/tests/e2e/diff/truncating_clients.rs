//! Tests MySQL 5.7.20 under clients whose range queries make the server truncate the scans of other clients.

use std::time::Duration;

use anyhow::Result;
use dm_tests::{
    Database, FixtureOptions, Migration, Pair, Proxy, SourceFile, WriteId, Writer, Writers, pairs, wait_until,
};
use mysql_async::{Conn, prelude::Queryable as _};

use super::commands::{DiffCommands as _, SOURCES, TIMEOUT, between, with_migration};
use super::sql::{count, execute, fill};

const ROWS: usize = 2003;
const ROUND_TRIP: Duration = Duration::from_millis(60);
/// A scan is truncated about half of the time, so each kind of table exists several times.
const COPIES: usize = 3;
/// The name of each kind of table, its columns, and the column by which it is partitioned. The task can express no range of
/// a DOUBLE key, so it reads such a table like one without a key.
const KINDS: [(&str, &str, Option<&str>); 4] = [
    ("keyed", "id INT PRIMARY KEY, v INT", None),
    ("unsplit", "id DOUBLE PRIMARY KEY, v INT", None),
    ("partitioned", "id INT PRIMARY KEY, v INT", Some("id")),
    ("partitioned_unsplit", "id DOUBLE, v INT, PRIMARY KEY (id, v)", Some("v")),
];
const PARTITIONS: &str = "(PARTITION a VALUES LESS THAN (1000), PARTITION b VALUES LESS THAN MAXVALUE)";

/// A client of the application, which polls the last rows of each table in turn.
struct Poller {
    conn: Conn,
    tables: Vec<String>,
}

impl Writer for Poller {
    async fn write(&mut self, id: WriteId) -> Result<bool> {
        let table = &self.tables[(id.writer + id.serial) as usize % self.tables.len()];
        // The scan leaves its flag behind if it stops at the last row, which InnoDB has prefetched.
        let last = ROWS - 1;
        let first = last - 20 - (id.serial / self.tables.len() as u64) as usize % 8;
        self.conn
            .query_drop(format!("SELECT id FROM shop.{table} WHERE id BETWEEN {first} AND {last}"))
            .await?;
        Ok(true)
    }
}

/// The pollers, and the open transaction whose rows they skip.
struct Application {
    pollers: Writers,
    transaction: Conn,
}

impl Application {
    /// Starts the clients, and waits until they have truncated a scan of each table.
    async fn start(server: &Database, tables: &[String]) -> Result<Self> {
        let mut transaction = server.conn().await?;
        transaction.query_drop("USE shop; BEGIN").await?;
        for table in tables {
            transaction.query_drop(fill(table, 900, "5000 + n, 5000")).await?;
        }

        let mut pollers = Vec::new();
        for _ in 0..16 {
            pollers.push(Poller { conn: server.conn().await?, tables: tables.to_vec() });
        }
        let pollers = Writers::start(Duration::from_millis(10), pollers);
        for table in tables {
            let description = format!("a truncated scan of {table}");
            wait_until(TIMEOUT, &description, async || Ok(count(server, table).await? < ROWS)).await?;
        }
        Ok(Self { pollers, transaction })
    }

    async fn stop(mut self, server: &Database) -> Result<()> {
        self.pollers.stop().await?;
        self.transaction.query_drop("ROLLBACK").await?;
        // The new handles cannot truncate the test's own scans.
        execute(server, "FLUSH LOCAL TABLES").await
    }
}

/// Returns options for servers whose sessions all share their table handles.
fn sharing_handles(pair: Pair) -> FixtureOptions {
    let mut options = between(pair);
    for (_, settings) in [&mut options.source, &mut options.target] {
        settings.extra.push("table_open_cache_instances = 1".to_owned());
    }
    options
}

async fn create_tables(m: &Migration, kinds: &[(&str, &str, Option<&str>)]) -> Result<Vec<String>> {
    let mut tables = Vec::new();
    for (kind, columns, partitioned_by) in kinds {
        let partitions = partitioned_by.map(|column| format!("PARTITION BY RANGE ({column}) {PARTITIONS}"));
        let definition = format!("({columns}) {}", partitions.unwrap_or_default());
        for copy in 0..COPIES {
            let table = format!("{kind}_{copy}");
            let rows = fill(&table, ROWS as u64, "n, n");
            execute(&m.source, &format!("CREATE TABLE {table} {definition}; {rows}")).await?;
            tables.push(table);
        }
    }
    Ok(tables)
}

/// Makes the task reach its source through a distant proxy that greets like ProxySQL.
async fn add_proxy(m: &Migration) -> Result<Proxy> {
    let proxy = Proxy::start(m.source.port()).await?;
    proxy.set_round_trip(ROUND_TRIP);
    proxy.greet_as("5.5.30");
    m.command(&["operate-source", "stop", SOURCES[0]]).await?;
    m.cluster
        .create_source(&SourceFile { port: proxy.port(), ..SourceFile::new(SOURCES[0], &m.source) })
        .await?;
    Ok(proxy)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_through_a_proxy_copies_every_row() -> Result<()> {
    with_migration(sharing_handles(pairs::MYSQL_57_TO_80), async |m| {
        let tables = create_tables(m, &KINDS).await?;
        let _proxy = add_proxy(m).await?;
        let application = Application::start(&m.source, &tables).await?;

        m.start_task().await?;

        application.stop(&m.source).await?;
        m.assert_same_data().await
    })
    .await
}

/// The filter rejects the only row of a truncated scan, so that even an empty result proves nothing.
#[tokio::test(flavor = "multi_thread")]
async fn a_filtered_load_copies_every_selected_row() -> Result<()> {
    with_migration(sharing_handles(pairs::MYSQL_57_TO_80), async |m| {
        let tables = create_tables(m, &KINDS).await?;
        m.task.instance.push("mydumper: {where: 'v > 1'}".to_owned());
        let _proxy = add_proxy(m).await?;
        let application = Application::start(&m.source, &tables).await?;

        m.start_task().await?;

        application.stop(&m.source).await?;
        for table in &tables {
            assert_eq!(count(&m.target, table).await?, ROWS - 1, "{table}");
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_diff_finds_the_rows_that_a_truncated_scan_omits() -> Result<()> {
    with_migration(sharing_handles(pairs::MYSQL_57_TO_80), async |m| {
        let tables = create_tables(m, &KINDS).await?;
        let _proxy = add_proxy(m).await?;
        m.start_task().await?;
        let application = Application::start(&m.source, &tables).await?;

        // A repair must not take the omitted rows for extra rows of the target.
        m.repair().await?.assert_equal()?;

        let mut damage = Vec::new();
        for table in &tables {
            let omitted = if table.starts_with("partitioned") { 998 } else { ROWS as u64 - 1 };
            execute(&m.target, &format!("DELETE FROM {table} WHERE id BETWEEN 2 AND {omitted} + 1")).await?;
            damage.push((table.as_str(), [omitted, 0, 0]));
        }
        m.find_and_repair(&damage).await?;

        application.stop(&m.source).await?;
        m.assert_same_data().await
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_applies_every_row_of_a_merged_update() -> Result<()> {
    with_migration(sharing_handles(pairs::MYSQL_80_TO_57), async |m| {
        let tables = create_tables(m, &KINDS[..1]).await?;
        m.start_task().await?;
        let application = Application::start(&m.target, &tables).await?;

        for first in (1..=500).step_by(50) {
            for table in &tables {
                execute(
                    &m.source,
                    &format!("UPDATE {table} SET v = -v WHERE id BETWEEN {first} AND {first} + 49"),
                )
                .await?;
            }
            m.wait_replicated().await?;
        }

        application.stop(&m.target).await?;
        m.assert_same_data().await
    })
    .await
}
