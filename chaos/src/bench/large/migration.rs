//! Migrates a database that is much larger than the buffer pools, under writes and with a killed worker, through to the
//! switch.
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dm_tests::{Database, DatabaseOptions, Flush, cache_dir, within};
use futures::future::try_join_all;
use mysql_async::{Conn, Opts, prelude::Queryable};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{Migrate, SCHEMA, TIMEOUT, fill_table};
use crate::{
    bench::{Servers, usage::ProcessUsage},
    deployment::Deployment,
};

const GIB: f64 = (1u64 << 30) as f64;
const WRITE_INTERVAL: Duration = Duration::from_millis(20);
const CUSTOMERS_PER_GIB: u64 = 50_000;
/// Each table with its rows per customer, its columns and its values.
const TABLES: [(&str, u64, &str, &str); 4] = [
    (
        "customers",
        1,
        "id BIGINT PRIMARY KEY, email CHAR(40) NOT NULL UNIQUE, visits INT, profile TEXT",
        "i, SHA1(i), 0, REPEAT(SHA1(i), 20)",
    ),
    (
        "orders",
        5,
        "id BIGINT AUTO_INCREMENT PRIMARY KEY, customer BIGINT, placed DATETIME, lines_json TEXT, KEY (placed), \
         FOREIGN KEY (customer) REFERENCES customers (id) ON DELETE CASCADE",
        "i, (i + 4) DIV 5, '2020-01-01' + INTERVAL i SECOND, REPEAT(SHA1(i), 30)",
    ),
    (
        "events",
        5,
        "id BIGINT AUTO_INCREMENT PRIMARY KEY, customer BIGINT, payload TEXT, KEY (customer)",
        "i, CRC32(i) % 100000, REPEAT(SHA1(i), 20)",
    ),
    (
        "documents",
        2,
        "name CHAR(16) PRIMARY KEY, owner BIGINT, body MEDIUMTEXT, KEY (owner)",
        "LPAD(HEX(i * 1000003), 16, '0'), CRC32(i) % 100000, REPEAT(SHA1(i), 120)",
    ),
];

/// The options of `dm-chaos bench-migration`.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    #[command(flatten)]
    servers: Servers,
    /// The approximate size of the database. Both copies are stored in `RAFT_DM_CACHE`.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    gib: u64,
}

pub async fn run(options: &Options) -> Result<()> {
    let disk = rustix::fs::statvfs(cache_dir())?;
    let free = (disk.f_bavail * disk.f_frsize) >> 30;
    let needed = options.gib * 5 / 2 + 4;
    ensure!(
        free >= needed,
        "{} has {free} GiB free, and the benchmark needs {needed}",
        cache_dir().display()
    );

    let durable = DatabaseOptions { flush: Flush::Durable, ..DatabaseOptions::default() };
    let lines = [
        "innodb-buffer-pool-size=1G",
        "loose-innodb-log-file-size=1G",
        "loose-innodb-redo-log-capacity=1G",
        "innodb-flush-method=O_DIRECT",
    ];
    let mut deployment = Deployment::start_with(
        options.servers.pair(),
        1,
        1,
        lines.into_iter().fold(durable, DatabaseOptions::line),
    )
    .await?;

    let outcome =
        within(TIMEOUT, "the migration", Box::pin(measure(&mut deployment, options.gib * CUSTOMERS_PER_GIB)))
            .await;
    deployment.cluster.attach_logs(outcome)
}

async fn measure(deployment: &mut Deployment, customers: u64) -> Result<()> {
    let gib = prepare(deployment, customers).await?;
    println!("{gib:.1} GiB of tables and indexes");

    let application = tokio::spawn(write_until_locked(deployment.source.opts_for("app", "app"), customers));
    let mut migrate = Migrate::start(deployment, deployment.target.port(), &["--cutover", "--yes"])?;
    let mut started = Instant::now();
    let mut end_phase = |name: &str| {
        let seconds = started.elapsed().as_secs_f64();
        started = Instant::now();
        println!("{name}: {seconds:.0} s, {:.0} GiB/h", gib * 3600.0 / seconds);
    };
    let peak =
        |deployment: &Deployment| ProcessUsage::for_pid(deployment.cluster.member("w1")?.pid()?).peak_mib();

    migrate.wait_for("Watch ").await?;
    end_phase("check");

    // Kill the worker when the copy has reached 30%, or has ended.
    while !migrate.poll("Copied ").await? {
        let worker = deployment.cluster.member("w1")?;
        let is_early = worker.metric("dm_loader_progress", "").await.unwrap_or(0.0) < 0.3;
        if !is_early {
            break;
        }
    }
    let first_peak = peak(deployment)?;
    deployment.cluster.kill9("w1")?;
    deployment.cluster.restart("w1")?;

    for (text, phase) in
        [("Copied ", "copy and indexes"), ("Caught up ", "catch-up"), ("Verified ", "verification")]
    {
        migrate.wait_for(text).await?;
        end_phase(phase);
    }

    ensure!(
        !application.is_finished(),
        "the application has stopped before the switch: {:?}",
        application.await
    );
    let output = migrate.finish().await?;
    end_phase("switch");

    let (transactions, error) = application.await??;
    let records: Option<u64> =
        deployment.query_target(&format!("SELECT COUNT(*) FROM dm_meta.{SCHEMA}_load")).await?;
    println!("{output}\n{transactions} transactions until: {error}");
    println!(
        "the worker's peak memory: {} MiB; load records: {}",
        first_peak.max(peak(deployment)?),
        records.unwrap_or(0)
    );

    let (source, target) = tokio::try_join!(checksums(&deployment.source), checksums(&deployment.target))?;
    ensure!(source == target, "the tables differ: {source:?}, {target:?}");
    Ok(())
}

/// Fills the source, and returns its size in GiB.
async fn prepare(Deployment { source, target, .. }: &Deployment, customers: u64) -> Result<f64> {
    try_join_all(
        TABLES
            .map(|(name, rows, columns, values)| fill_table(source, name, columns, values, rows * customers)),
    )
    .await?;
    for server in [source, target] {
        server
            .run(&[
                "DROP USER dm_source, dm_target",
                "CREATE USER app IDENTIFIED BY 'app'",
                &format!("GRANT SELECT, INSERT, UPDATE, DELETE ON {SCHEMA}.* TO app"),
            ])
            .await?;
    }

    // The target's binlog would be a third copy.
    target.run(&["SET GLOBAL binlog_expire_logs_seconds = 1, GLOBAL max_binlog_size = 268435456"]).await?;
    let sql = format!(
        "SELECT SUM(DATA_LENGTH + INDEX_LENGTH) FROM information_schema.TABLES WHERE TABLE_SCHEMA = '{SCHEMA}'"
    );
    Ok(source.conn().await?.query_first::<f64, _>(sql).await?.context("no size")? / GIB)
}

/// Returns the number of transactions, and the error that has ended them.
async fn write_until_locked(server: Opts, customers: u64) -> Result<(u64, mysql_async::Error)> {
    let mut random = StdRng::seed_from_u64(1);
    let mut conn = Conn::new(server).await?;
    conn.query_drop(format!("USE {SCHEMA}")).await?;
    let mut transactions = 0;
    loop {
        tokio::time::sleep(WRITE_INTERVAL).await;
        let id = random.random_range(1..=customers);
        let change = if random.random_ratio(1, 50) {
            "DELETE FROM customers"
        } else {
            "UPDATE customers SET visits = visits + 1"
        };
        for sql in [
            "BEGIN".to_owned(),
            format!("{change} WHERE id = {id}"),
            format!("INSERT INTO orders SELECT NULL, id, NOW(), '[]' FROM customers WHERE id = {id}"),
            format!("INSERT INTO events VALUES (NULL, {id}, 'visit')"),
            format!("UPDATE documents SET owner = owner + 1 WHERE name = '{:016X}'", 2 * id * 1_000_003),
            "COMMIT".to_owned(),
        ] {
            if let Err(error) = conn.query_drop(sql).await {
                return Ok((transactions, error));
            }
        }
        transactions += 1;
    }
}

/// Compares independently of raft-dm, and without holding the rows in memory.
async fn checksums(server: &Database) -> Result<Vec<(String, u64)>> {
    let tables = TABLES.map(|(name, ..)| format!("{SCHEMA}.{name}")).join(",");
    Ok(server.conn().await?.query(format!("CHECKSUM TABLE {tables}")).await?)
}
