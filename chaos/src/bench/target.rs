//! Measures the cost of the target protocol: the two forms of the guard statement, and a backlog through the
//! TiDB stand-in compared with plain INSERTs.
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use dm_tests::{Database, DatabaseOptions, Server, StandIn, Switch, TARGET_USER, TaskFile, within};
use futures::future::try_join_all;
use mysql_async::{Conn, Opts, OptsBuilder, prelude::Queryable};

use super::{
    percentile,
    sync::{binlog_end, wait_applied},
    usage::ProcessUsage,
};
use crate::deployment::{Deployment, LANES, SOURCE, TASK};

const TIMEOUT: Duration = Duration::from_secs(1800);
const ROUNDS: usize = 3;
/// Rows per plain INSERT: DM's default, and raft-dm's batch size.
const STATEMENT_ROWS: [usize; 2] = [100, 1000];
const GUARDS: [&str; 2] = [
    "SET @dm = IF(ROW_COUNT() = 1, 1, (SELECT 1 UNION ALL SELECT 2))",
    "SET @dm = (SELECT 1 UNION ALL SELECT 2 FROM DUAL WHERE ROW_COUNT() <> 1)",
];

/// Measures the guard statements and the backlog, and prints a table for each.
pub async fn run(rows: u32) -> Result<()> {
    let options = DatabaseOptions::default()
        .line("innodb-buffer-pool-size=1G")
        .line("loose-innodb-redo-log-capacity=1G");
    let deployment = Deployment::start_with((Server::MariaDb, Server::MySql84), 1, 1, options).await?;

    println!("microseconds for an UPDATE and its guard\n{:<8} {:>8} {:>8}", "", "IF", "UNION");
    for server in [&deployment.target, &deployment.source] {
        let [branch, union] = within(TIMEOUT, "measure the guards", measure_guards(server)).await?;
        println!("{:<8} {branch:>8.1} {union:>8.1}", server.flavor().name());
    }
    within(TIMEOUT, "measure the backlogs", measure_backlogs(&deployment, rows)).await
}

/// Returns the median microseconds for an UPDATE with each form of the row-count guard. The forms alternate.
async fn measure_guards(server: &Database) -> Result<[f64; 2]> {
    const PAIRS: usize = 200;
    server
        .run(&[
            "CREATE DATABASE g",
            "CREATE TABLE g.t (id INT PRIMARY KEY, n INT)",
            "INSERT INTO g.t VALUES (1, 0)",
        ])
        .await?;

    let mut conn = server.conn().await?;
    let mut times = [Vec::new(), Vec::new()];
    for turn in 0..200 {
        let pairs = format!("UPDATE g.t SET n = n + 1 WHERE id = 1;{};", GUARDS[turn % 2]).repeat(PAIRS);
        let began = Instant::now();
        conn.query_drop(format!("BEGIN;{pairs}COMMIT")).await?;
        times[turn % 2].push(began.elapsed());
    }

    ensure!(
        conn.query_first("SELECT n FROM g.t").await? == Some(200 * PAIRS),
        "a guard statement aborted its request"
    );
    conn.disconnect().await?;
    Ok(times.map(|times| percentile(&times, 50).unwrap_or_default().as_secs_f64() * 1e6 / PAIRS as f64))
}

async fn measure_backlogs(deployment: &Deployment, rows: u32) -> Result<()> {
    let Deployment { source, target, cluster } = deployment;

    // The manual requires this privilege on TiDB.
    target.run(&[&format!("GRANT PROCESS ON *.* TO {TARGET_USER}")]).await?;
    let tidb = StandIn::start(target.port(), &Switch::tidb_8()).await?;
    // This switch makes MySQL parse every statement twice, a cost that TiDB does not have.
    tidb.set(Switch::ParseFirst, false);
    tidb.delay(Duration::from_millis(1));
    let distant: Opts = OptsBuilder::from_opts(target.opts()).tcp_port(tidb.port()).into();

    source.run(&["CREATE DATABASE bench"]).await?;
    for_tables(source, "CREATE TABLE ~ (id INT PRIMARY KEY, k INT NOT NULL, c CHAR(120) NOT NULL, pad CHAR(60) NOT NULL, KEY (k))").await?;
    let mut task = TaskFile { target_port: tidb.port(), ..TaskFile::new(TASK, SOURCE, target, &["bench"]) };
    task.instance.push(format!("syncer-thread: {LANES}"));
    deployment.run_task(&task).await?;
    deployment.wait_syncing(TIMEOUT).await?;

    let worker = ProcessUsage::for_pid(cluster.member(&deployment.worker().await?)?.pid()?);
    let server = ProcessUsage::for_pid(target.pid()?);

    let all = f64::from(rows) * LANES as f64;
    println!(
        "\nthousand rows/s over {LANES} connections, 1 ms delay (microseconds of CPU per row: target, worker)"
    );
    println!("{:>22} {:>22} {:>22}", "INSERTs of 100 rows", "INSERTs of 1000 rows", "raft-dm");

    let values: Vec<String> = (0..u64::from(rows))
        .map(|id| format!("({id},{},'{id:0>120}','{id:0>60}')", id * 7919 % 100_003))
        .collect();
    for _ in 0..ROUNDS {
        cluster.dmctl(&["pause-task", TASK]).await?.success()?;
        for_tables(source, "TRUNCATE TABLE ~").await?;
        insert(&source.opts(), &values, STATEMENT_ROWS[0]).await?;
        let end = binlog_end(&mut source.conn().await?).await?;

        for plain in STATEMENT_ROWS.map(Some).into_iter().chain([None]) {
            for_tables(target, "TRUNCATE TABLE ~").await?;
            let began = Instant::now();
            let server_before = server.cpu()?;
            let worker_before = worker.cpu()?;
            if let Some(statement_rows) = plain {
                insert(&distant, &values, statement_rows).await?;
            } else {
                cluster.dmctl(&["resume-task", TASK]).await?.success()?;
                wait_applied(deployment, end).await?;
            }

            let speed = all / 1e3 / began.elapsed().as_secs_f64();
            let micros_per_row = |cpu: Duration| cpu.as_secs_f64() * 1e6 / all;
            let server_cpu = micros_per_row(server.cpu()? - server_before);
            let worker_cpu = micros_per_row(worker.cpu()? - worker_before);
            print!("{:>22} ", format!("{speed:.1} ({server_cpu:.1}, {worker_cpu:.1})"));
        }
        println!();
    }

    let diff = deployment.wait_equal(&["bench"]).await?;
    ensure!(diff.is_equal(), "source and target differ after the benchmark: {diff}");
    Ok(())
}

/// Runs `sql` for each benchmark table without binary logging, with `~` replaced by the table name.
async fn for_tables(server: &Database, sql: &str) -> Result<()> {
    for table in 0..LANES {
        server.run(&["SET sql_log_bin = 0", &sql.replace('~', &format!("bench.t{table}"))]).await?;
    }
    Ok(())
}

/// Inserts `values` into every table concurrently, in autocommit statements of `statement_rows` rows.
async fn insert(server: &Opts, values: &[String], statement_rows: usize) -> Result<()> {
    let writers = (0..LANES).map(async |table| {
        let mut conn = Conn::new(server.clone()).await?;
        for rows in values.chunks(statement_rows) {
            conn.query_drop(format!("INSERT INTO bench.t{table} VALUES {}", rows.join(","))).await?;
        }
        conn.disconnect().await
    });
    Ok(try_join_all(writers).await.map(drop)?)
}
