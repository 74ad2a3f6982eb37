//! Measures load and sync in rows per second, compared with `mariadb-dump | mariadb` and a MariaDB replica on
//! the same data.
use std::{
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use dm_tests::{Cluster, Database, Flavor, compare_databases, pairs, wait_until, within};
use mysql_async::{Conn, prelude::Queryable};
use tokio::process::Command;

use super::replica::{gtid_position, start_replica, time_catch_up};
use crate::deployment::{Deployment, SOURCE, TASK};

const SCHEMA: &str = "bench";
const TIMEOUT: Duration = Duration::from_secs(1200);
const TABLES: u32 = 4;
const CONNECTIONS: u32 = 4;
const CREATE: &str = "(id INT NOT NULL PRIMARY KEY, k INT NOT NULL, c CHAR(120) NOT NULL, pad CHAR(60) NOT NULL, KEY k (k)) \
     ENGINE=InnoDB DEFAULT CHARSET=latin1";

/// One line of the table.
struct Figure {
    label: String,
    rows: u64,
    time: Duration,
}

/// Loads `rows` rows and replicates as many row changes, with raft-dm and with each baseline in turn. Prints
/// the results.
pub async fn run(rows: u32) -> Result<()> {
    // All servers use the same settings: relaxed flushing, and binary logging on every target.
    let deployment = Deployment::start_with(pairs::MARIADB_TO_MARIADB, 3, 2, super::server_options()).await?;
    let logging = super::server_options().line("log-slave-updates=ON");
    let dump_target = Database::start(Flavor::MariaDb, logging).await?;

    let result = measure(&deployment, &dump_target, rows).await;
    if result.is_err() {
        deployment.cluster.keep();
    }
    let figures = result.with_context(|| deployment.cluster.log_tails())?;

    println!("{:<62} {:>10} {:>9} {:>12}", "", "rows", "seconds", "rows/s");
    for f in figures {
        let seconds = f.time.as_secs_f64();
        println!("{:<62} {:>10} {:>9.2} {:>12.0}", f.label, f.rows, seconds, f.rows as f64 / seconds);
    }
    Ok(())
}

async fn measure(deployment: &Deployment, replica: &Database, rows: u32) -> Result<Vec<Figure>> {
    let mut conn = deployment.source.conn().await?;
    within(TIMEOUT, "fill the source", fill(&mut conn, rows)).await?;
    let mut figures = Vec::new();

    let began = Instant::now();
    copy_with_mariadb_dump(&deployment.source, replica, SCHEMA).await?;
    figures.push(Figure {
        label: "load: mariadb-dump | mariadb".into(),
        rows: rows.into(),
        time: began.elapsed(),
    });
    // The MariaDB replica starts from this copy.
    let at = gtid_position(&mut conn, TIMEOUT).await?;

    let began = Instant::now();
    deployment.start_task(&[SCHEMA]).await?;
    deployment.wait_syncing(TIMEOUT).await?;
    figures.push(Figure {
        label: "load: raft-dm, start-task to sync".into(),
        rows: rows.into(),
        time: began.elapsed(),
    });

    within(TIMEOUT, "start MariaDB's replica", start_replica(&deployment.source, replica, &at)).await?;
    // raft-dm and the replica each apply every backlog.
    for (name, per_transaction, threads) in [("1 row", 1, 4), ("100 rows", 100, 1), ("100 rows", 100, 4)] {
        deployment.cluster.dmctl(&["pause-task", TASK]).await?.success()?;
        let mut replica_conn = replica.conn().await?;
        within(TIMEOUT, "stop MariaDB's replica", replica_conn.query_drop("STOP SLAVE")).await?;
        within(TIMEOUT, "write the backlog", write_backlog(&deployment.source, rows, per_transaction))
            .await?;
        let end = gtid_position(&mut conn, TIMEOUT).await?;

        let began = Instant::now();
        deployment.cluster.dmctl(&["resume-task", TASK]).await?.success()?;
        wait_applied(&deployment.cluster, &end).await?;
        figures.push(Figure {
            label: format!("sync, transactions of {name}: raft-dm, 4 lanes"),
            rows: rows.into(),
            time: began.elapsed(),
        });

        let following = time_catch_up(&mut replica_conn, threads, &end, TIMEOUT);
        let time = within(2 * TIMEOUT, "MariaDB's replica", following).await?;
        let plural = if threads == 1 { "" } else { "s" };
        figures.push(Figure {
            label: format!("sync, transactions of {name}: MariaDB replica, {threads} thread{plural}"),
            rows: rows.into(),
            time,
        });
    }

    for target in [&deployment.target, replica] {
        let compared = compare_databases(&deployment.source, target, &[SCHEMA]);
        let diff = within(TIMEOUT, "compare the databases", compared).await?;
        ensure!(diff.is_equal(), "source and target differ after the benchmark: {diff}");
    }
    Ok(figures)
}

async fn fill(conn: &mut Conn, rows: u32) -> Result<()> {
    conn.query_drop(format!("CREATE DATABASE {SCHEMA}")).await?;
    // The sequence engine's tables are resolved in the default database.
    conn.query_drop(format!("USE {SCHEMA}")).await?;
    for table in 0..TABLES {
        conn.query_drop(format!("CREATE TABLE {SCHEMA}.t{table} {CREATE}")).await?;
        conn.query_drop(format!(
            "INSERT INTO {SCHEMA}.t{table} SELECT seq, seq * 7 % 100003, REPEAT(MD5(seq), 3), MD5(seq + 1) FROM seq_1_to_{}",
            rows / TABLES
        ))
        .await?;
    }
    Ok(())
}

/// Updates `rows` rows by primary key, over several connections.
async fn write_backlog(source: &Database, rows: u32, per_transaction: u32) -> Result<()> {
    let writers = (0..CONNECTIONS).map(|writer| async move {
        let mut conn = source.conn().await?;
        let mut left = rows / CONNECTIONS;
        let mut first = 1;
        while left > 0 {
            let count = per_transaction.min(left);
            let last = first + count - 1;
            conn.query_drop(format!(
                "UPDATE {SCHEMA}.t{writer} SET k = k + 1, pad = MD5(k) WHERE id BETWEEN {first} AND {last}"
            ))
            .await?;
            left -= count;
            first = last + 1;
        }
        conn.disconnect().await?;
        anyhow::Ok(())
    });
    futures::future::try_join_all(writers).await.map(drop)
}

async fn wait_applied(cluster: &Cluster, end: &str) -> Result<()> {
    wait_until(TIMEOUT, "the backlog to be applied", || async {
        let status = cluster.subtask(TASK, SOURCE).await?;
        Ok(status.is_some_and(|s| s["sync"]["syncerBinlogGtid"] == end))
    })
    .await
}

/// Copies one schema with `mariadb-dump | mariadb`.
pub async fn copy_with_mariadb_dump(source: &Database, target: &Database, schema: &str) -> Result<()> {
    let login = |db: &Database| {
        ["--protocol=tcp".into(), "-h127.0.0.1".into(), format!("-P{}", db.port()), "-uroot".into()]
    };
    let mut dump = Command::new("mariadb-dump")
        .args(login(source))
        .args(["--single-transaction", "--databases", schema])
        .env("MYSQL_PWD", source.password())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .context("cannot run mariadb-dump")?;

    let out: Stdio = dump.stdout.take().context("no output of mariadb-dump")?.try_into()?;
    let mut load = Command::new("mariadb")
        .args(login(target))
        .env("MYSQL_PWD", target.password())
        .stdin(out)
        .kill_on_drop(true)
        .spawn()
        .context("cannot run mariadb")?;

    let ended = tokio::time::timeout(TIMEOUT, async { anyhow::Ok((dump.wait().await?, load.wait().await?)) });
    let (dumped, loaded) = ended.await.context("mariadb-dump timed out")??;
    ensure!(dumped.success() && loaded.success(), "mariadb-dump exited with {dumped}, mariadb with {loaded}");
    Ok(())
}
