//! The full load beside mydumper with myloader, `mariadb-dump | mariadb`, and LOAD DATA of prepared files, on the same data in one run.
use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use dm_tests::{
    Cluster, ClusterOptions, Database, DatabaseOptions, Flavor, Scratch, SourceFile, TaskFile,
    compare_databases, within,
};
use futures::future::try_join_all;
use mysql_async::{Conn, prelude::Queryable};
use tokio::process::Command;

use super::{speed::dump, usage::Usage};
use crate::deployment::{Deployment, SOURCE, TASK};

const SCHEMA: &str = "sbtest";
const DEADLINE: Duration = Duration::from_secs(1800);
const TABLES: u32 = 8;
/// Of every tool, for reading and for writing.
const CONNECTIONS: usize = 4;
/// Rows of one prepared file.
const FILE_ROWS: u32 = 25_000;
const NARROW: &str = "(id INT NOT NULL AUTO_INCREMENT PRIMARY KEY, k INT NOT NULL DEFAULT 0, c CHAR(120) NOT NULL DEFAULT '', \
     pad CHAR(60) NOT NULL DEFAULT '', KEY k_1 (k)) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4";
const WIDE: &str = "(id BIGINT UNSIGNED NOT NULL PRIMARY KEY, a INT NOT NULL, b DECIMAL(20,6) NOT NULL, c DATETIME(6) NOT NULL, d DATE NOT \
     NULL, e ENUM('new','paid','sent') NOT NULL, f SET('x','y','z') NOT NULL, g VARCHAR(200) NOT NULL, h TEXT NOT NULL, i BLOB NOT NULL, \
     j DOUBLE NOT NULL, l TINYINT NOT NULL, m CHAR(10) CHARACTER SET latin1 NOT NULL, n TIMESTAMP NOT NULL DEFAULT '2001-02-03 04:05:06', \
     KEY g (g(20)), KEY c (c)) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4";

/// One way to copy everything.
struct Figure {
    what: &'static str,
    time: Duration,
    target_cpu: Duration,
    /// Of our worker: its CPU time, and its peak of memory in MiB.
    worker: Option<(Duration, u64)>,
}

/// Copies eight tables of `rows` rows each, and a wide one of a quarter of that.
pub async fn run(rows: u32, source: Flavor, target: Flavor) -> Result<()> {
    let cluster = ClusterOptions { masters: 3, workers: 1, ..ClusterOptions::default() };
    let deployment = Deployment {
        cluster: Cluster::start_with(cluster).await?,
        source: Database::start(source, options(source)).await?,
        target: Database::start(target, options(target)).await?,
    };
    let rival = Database::start(target, options(target)).await?;
    let result = measure(&deployment, &rival, rows).await;
    if result.is_err() {
        deployment.cluster.keep();
    }
    let (figures, bytes) = result.with_context(|| deployment.cluster.last_words())?;
    let total = u64::from(rows) * u64::from(TABLES) + u64::from(rows / 4);
    let floor = figures.iter().find(|f| f.what == FLOOR).map_or(0.0, |f| f.time.as_secs_f64());
    println!("{} to {}, {total} rows, {} MB as text", source.name(), target.name(), bytes / 1_000_000);
    println!(
        "{:<34} {:>8} {:>10} {:>7} {:>12} {:>11} {:>11} {:>9}",
        "", "seconds", "rows/s", "MB/s", "of the floor", "target CPU", "worker CPU", "peak MiB"
    );
    for f in &figures {
        let seconds = f.time.as_secs_f64();
        let micros = |time: Duration| time.as_secs_f64() * 1e6 / total as f64;
        let (cpu, peak) = f.worker.map_or((String::new(), String::new()), |(cpu, peak)| {
            (format!("{:.1} µs", micros(cpu)), peak.to_string())
        });
        println!(
            "{:<34} {seconds:>8.2} {:>10.0} {:>7.1} {:>12.2} {:>8.1} µs {cpu:>11} {peak:>9}",
            f.what,
            total as f64 / seconds,
            bytes as f64 / seconds / 1e6,
            floor / seconds,
            micros(f.target_cpu),
        );
    }
    Ok(())
}

/// Larger than the data: else it would be measured how fast pages are read and written.
fn options(flavor: Flavor) -> DatabaseOptions {
    let log = match flavor {
        Flavor::MySql => "innodb-redo-log-capacity=2G",
        Flavor::MariaDb => "innodb-log-file-size=2G",
    };
    DatabaseOptions::default().line("innodb-buffer-pool-size=2G").line(log).line("local-infile=ON")
}

const FLOOR: &str = "LOAD DATA of prepared files";

async fn measure(deployment: &Deployment, rival: &Database, rows: u32) -> Result<(Vec<Figure>, u64)> {
    within(DEADLINE, "fill the source", fill(&deployment.source, rows)).await?;
    let scratch = Scratch::new("bench-load")?;
    let files = within(DEADLINE, "prepare files", prepare(&deployment.source, rows, scratch.path())).await?;
    let bytes = files.iter().map(|(_, file)| Ok(file.metadata()?.len())).sum::<Result<u64>>()?;
    let mut figures = Vec::new();

    deployment.cluster.create_source(&SourceFile::new(SOURCE, &deployment.source)).await?;
    let worker = Usage::of(deployment.cluster.member(&deployment.worker().await?)?.pid()?);
    let target = Usage::of(deployment.target.pid()?);
    worker.forget_peak()?;
    let (before, target_before) = (worker.cpu()?, target.cpu()?);
    let began = Instant::now();
    start_task(deployment).await?;
    deployment.wait_syncing(DEADLINE).await?;
    let time = began.elapsed();
    figures.push(Figure {
        what: "ours, start-task to sync",
        time,
        target_cpu: target.cpu()?.saturating_sub(target_before),
        worker: Some((worker.cpu()?.saturating_sub(before), worker.peak_mib()?)),
    });
    // Nothing of it may stand in the rivals' way.
    deployment.cluster.dmctl(&["pause-task", TASK]).await?.success()?;

    let rival_cpu = Usage::of(rival.pid()?);
    for what in ["mydumper, then myloader", "mariadb-dump | mariadb", FLOOR] {
        rival.run(&[&format!("DROP DATABASE IF EXISTS {SCHEMA}")]).await?;
        let before = rival_cpu.cpu()?;
        let began = Instant::now();
        let copied = match what {
            FLOOR => {
                create(rival).await?;
                load_files(rival, &files).await
            }
            "mariadb-dump | mariadb" => dump(&deployment.source, rival, SCHEMA).await,
            _ => mydumper(&deployment.source, rival, scratch.path()).await,
        };
        let time = began.elapsed();
        match copied {
            Ok(()) => {
                let target_cpu = rival_cpu.cpu()?.saturating_sub(before);
                figures.push(Figure { what, time, target_cpu, worker: None });
            }
            // Not every tool knows every server.
            Err(error) => println!("{what} can't copy this: {error:#}"),
        }
    }
    let compared = compare_databases(&deployment.source, &deployment.target, &[SCHEMA]);
    let diff = within(DEADLINE, "compare the databases", compared).await?;
    ensure!(diff.is_equal(), "not equal after the benchmark: {diff}");
    Ok((figures, bytes))
}

async fn start_task(deployment: &Deployment) -> Result<()> {
    let mut task = TaskFile::new(TASK, SOURCE, &deployment.target, &[SCHEMA]);
    task.instance = vec![format!("mydumper-thread: {CONNECTIONS}"), format!("loader-thread: {CONNECTIONS}")];
    deployment.cluster.start_task(&task).await
}

async fn create(database: &Database) -> Result<()> {
    let mut conn = database.conn().await?;
    conn.query_drop(format!("CREATE DATABASE {SCHEMA}")).await?;
    for table in 1..=TABLES {
        conn.query_drop(format!("CREATE TABLE {SCHEMA}.sbtest{table} {NARROW}")).await?;
    }
    conn.query_drop(format!("CREATE TABLE {SCHEMA}.wide {WIDE}")).await?;
    Ok(conn.disconnect().await?)
}

/// Rows as sysbench makes them, and a wide table of many types.
async fn fill(source: &Database, rows: u32) -> Result<()> {
    create(source).await?;
    let mut conn = source.conn().await?;
    // MySQL wants one for the temporary table of the numbers.
    conn.query_drop(format!("USE {SCHEMA}")).await?;
    // Each server has one of them.
    for variable in ["cte_max_recursion_depth", "max_recursive_iterations"] {
        drop(conn.query_drop(format!("SET SESSION {variable} = 100000000")).await);
    }
    let numbers =
        |to: u32| format!("WITH RECURSIVE n AS (SELECT 1 AS i UNION ALL SELECT i + 1 FROM n WHERE i < {to})");
    for table in 1..=TABLES {
        conn.query_drop(format!(
            "INSERT INTO {SCHEMA}.sbtest{table} {} SELECT i, i * 7919 % {rows}, CONCAT(SHA2(i, 256), LEFT(SHA2(i + {table}, 256), 55)), \
             LEFT(SHA2(i * 7, 256), 59) FROM n",
            numbers(rows)
        ))
        .await?;
    }
    conn.query_drop(format!(
        "INSERT INTO {SCHEMA}.wide {} SELECT i, i * 31, i / 7, '2020-01-01' + INTERVAL i SECOND, '2020-01-01' + INTERVAL i % 9999 DAY, \
         1 + i % 3, i % 8, CONCAT('Größe ', LEFT(SHA2(i, 256), 32)), REPEAT(LEFT(SHA2(i, 256), 32), 6), REPEAT(LEFT(SHA2(i, 256), 32), 3), i / 3, i % 100, LEFT(LEFT(SHA2(i, 256), 32), 10), \
         '2001-02-03 04:05:06' + INTERVAL i SECOND FROM n",
        numbers(rows / 4)
    ))
    .await?;
    let tables: Vec<String> = (1..=TABLES).map(|t| format!("{SCHEMA}.sbtest{t}")).collect();
    conn.query_drop(format!("ANALYZE TABLE {}, {SCHEMA}.wide", tables.join(", "))).await?;
    Ok(conn.disconnect().await?)
}

/// Files for LOAD DATA, each with its table.
async fn prepare(source: &Database, rows: u32, dir: &Path) -> Result<Vec<(String, PathBuf)>> {
    let mut files = Vec::new();
    let tables = (1..=TABLES).map(|t| (format!("sbtest{t}"), rows)).chain([("wide".to_owned(), rows / 4)]);
    for (table, rows) in tables {
        for from in (0..rows).step_by(FILE_ROWS as usize) {
            let file = dir.join(format!("{table}.{from}"));
            let sql =
                format!("SELECT * FROM {SCHEMA}.{table} WHERE id > {from} AND id <= {}", from + FILE_ROWS);
            let out = std::fs::File::create(&file)?;
            let mut client = client(source);
            client.args(["-N", "-B", "--default-character-set=utf8mb4", "-e", &sql]).stdout(out);
            ended(client, "read rows for a file").await?;
            files.push((table.clone(), file));
        }
    }
    Ok(files)
}

async fn load_files(target: &Database, files: &[(String, PathBuf)]) -> Result<()> {
    let parts = (0..CONNECTIONS).map(|part| {
        let sql: String = files
            .iter()
            .skip(part)
            .step_by(CONNECTIONS)
            .map(|(table, file)| {
                format!(
                    "LOAD DATA LOCAL INFILE '{}' INTO TABLE {SCHEMA}.{table} CHARACTER SET utf8mb4;",
                    file.display()
                )
            })
            .collect();
        let mut client = client(target);
        client.args(["--local-infile=1", "-e", &sql]);
        ended(client, "load the prepared files")
    });
    try_join_all(parts).await.map(drop)
}

async fn mydumper(source: &Database, target: &Database, dir: &Path) -> Result<()> {
    let out = dir.join("mydumper");
    let threads = CONNECTIONS.to_string();
    let login = |program: &str, database: &Database| {
        let mut command = Command::new(program);
        let port = database.port().to_string();
        command.args([
            "-h",
            "127.0.0.1",
            "-P",
            &port,
            "-u",
            "root",
            "-p",
            database.root_password(),
            "-t",
            &threads,
        ]);
        command
    };
    let mut dumper = login("mydumper", source);
    dumper.args(["-B", SCHEMA, "-o"]).arg(&out);
    ended(dumper, "mydumper").await?;
    let mut loader = login("myloader", target);
    // Without the flag it leaves the binlog out.
    loader.args(["--enable-binlog", "-d"]).arg(&out);
    ended(loader, "myloader").await?;
    let mut conn: Conn = target.conn().await?;
    let there: Option<u64> =
        conn.query_first(format!("SELECT COUNT(*) FROM {SCHEMA}.sbtest{TABLES}")).await?;
    conn.disconnect().await?;
    ensure!(there > Some(0), "myloader has loaded nothing");
    Ok(())
}

fn client(database: &Database) -> Command {
    let mut command = Command::new("mariadb");
    command.args(["--protocol=tcp", "-h127.0.0.1", "-uroot"]).arg(format!("-P{}", database.port()));
    command.env("MYSQL_PWD", database.root_password());
    command
}

async fn ended(mut command: Command, what: &str) -> Result<()> {
    let running = command
        .kill_on_drop(true)
        .stderr(std::process::Stdio::piped())
        .spawn()
        .with_context(|| what.to_owned())?;
    let ended = within(DEADLINE, what.to_owned(), running.wait_with_output()).await?;
    ensure!(
        ended.status.success(),
        "{what} ended with {}: {}",
        ended.status,
        String::from_utf8_lossy(&ended.stderr)
    );
    Ok(())
}
