//! Repeats a load in tiny rounds under a hostile workload and faults, and compares the tables after each load.
mod shared_tables;
mod workload;

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use dm_tests::{Cluster, ClusterOptions, Database, DatabaseOptions, SourceFile, TaskFile, within};
use futures::future::try_join_all;
use mysql_async::prelude::Queryable;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio_util::sync::CancellationToken;

use self::workload::{Client, create_tables, random_table, run_client};
use crate::deployment::{Deployment, SOURCE, Servers};

const LOAD_TIMEOUT: Duration = Duration::from_secs(400);
const FAULT_INTERVAL: Duration = Duration::from_millis(1500);
/// Each fault delays the load, which has to end.
const MAX_FAULTS: u32 = 8;
/// The error with which MySQL 8.0 refuses to purge binlogs while DDL runs.
const PURGE_DURING_DDL: u16 = 4085;

/// The options of `dm-chaos load`.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    #[command(flatten)]
    pub servers: Servers,
    /// Start further loads for this many seconds.
    #[arg(long, default_value_t = 0)]
    pub seconds: u64,
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Run the source without GTIDs.
    #[arg(long)]
    pub positions: bool,
    /// Let the tasks heal their tables, as `dmctl migrate` does.
    #[arg(long)]
    pub auto_repair: bool,
}

#[derive(Debug, Default)]
struct Counts {
    loads: u64,
    statements: u64,
    killed_workers: u32,
    killed_connections: u32,
    purges: u32,
    reloads: u32,
}

pub async fn run(options: &Options) -> Result<()> {
    let env = vec![("RAFT_DM_BROKEN".to_owned(), "tiny_rounds".to_owned())];
    let cluster = ClusterOptions { masters: 1, workers: 1, env, ..ClusterOptions::default() };
    let databases = DatabaseOptions { gtid: !options.positions, ..DatabaseOptions::default() };
    let mut deployment = Deployment::start_cluster(options.servers.pair(), cluster, databases).await?;

    deployment.source.run(&["GRANT LOCK TABLES ON *.* TO dm_source"]).await?;
    deployment
        .cluster
        .create_source(&SourceFile {
            gtid: !options.positions,
            ..SourceFile::new(SOURCE, &deployment.source)
        })
        .await?;

    let started = Instant::now();
    let mut counts = Counts::default();
    while counts.loads == 0 || started.elapsed().as_secs() < options.seconds {
        let seed = options.seed + counts.loads;
        if let Err(error) = load_once(&mut deployment, options, seed, &mut counts).await {
            deployment.cluster.keep();
            return Err(error.context(format!(
                "seed {seed}, log in {}",
                deployment.cluster.member("w1")?.log().display()
            )));
        }
        counts.loads += 1;
    }

    let log = deployment.cluster.member("w1")?.log_text()?;
    let [rounds, resets] = ["snapshot opened", "copying a table again"].map(|text| log.matches(text).count());
    let (source, target) = options.servers.pair();
    println!(
        "{source} to {target}: all tables equal after {:.0?}, {rounds} rounds, {resets} resets, {counts:?}",
        started.elapsed()
    );
    Ok(())
}

/// Loads one new database with a task of the same name.
async fn load_once(
    deployment: &mut Deployment,
    options: &Options,
    seed: u64,
    counts: &mut Counts,
) -> Result<()> {
    let Deployment { cluster, source, target } = &mut *deployment;
    let name = format!("load{seed}");
    create_tables(source, &name).await?;
    let shared = format!("shared{seed}");
    shared_tables::create(source, &shared).await?;

    let mut task = TaskFile::new(&name, SOURCE, target, &[&name, &shared]);
    shared_tables::add_filter(&mut task, &shared);
    task.instance.push("loader-thread: 4".to_owned());
    if seed.is_multiple_of(2) {
        task.instance.push("mydumper-thread: 8".to_owned());
    }
    if options.auto_repair {
        task.extra.push("diff: {auto-repair: true}".to_owned());
    }
    cluster.start_task(&task).await?;

    let stop = CancellationToken::new();
    let third = [Client::Rows, Client::Xa, Client::MinimalImages][(seed % 3) as usize];
    let clients = (seed * 4..).zip([Client::Rows, Client::Ddl, third]).map(async |(seed, client)| {
        if client == Client::Xa {
            // No task can apply an XA transaction that was prepared before its start.
            target.wait_for_row(&format!("SELECT 1 FROM dm_meta.{name}_checkpoint")).await?;
        }
        run_client(source, &name, client, seed, &stop).await
    });

    let faults = async {
        let _stop = stop.drop_guard_ref();
        within(LOAD_TIMEOUT, "the load", inject_faults(cluster, source, &name, seed, counts)).await?;
        // During a reload, the stream defers the changes of these tables.
        let tables = format!("{name}.tree,{name}.keyless");
        cluster.dmctl(&["reload", &name, "--tables", &tables, "--yes"]).await?.success()?;
        within(LOAD_TIMEOUT, "the reload", inject_faults(cluster, source, &name, !seed, counts)).await
    };
    let (statements, ()) = tokio::try_join!(try_join_all(clients), faults)?;
    counts.statements += statements.iter().sum::<u64>();

    let diff = deployment.wait_equal(&[&name]).await?;
    ensure!(diff.is_equal(), "{diff}");
    // A later change could have hidden a wrong row from the comparison.
    ensure!(
        !deployment.cluster.member("w1")?.log_text()?.contains("did not match the expected rows"),
        "a change has missed its row"
    );

    within(LOAD_TIMEOUT, "the reload", shared_tables::reload_and_check(deployment, &name, &shared, seed))
        .await?;

    deployment.cluster.dmctl(&["stop-task", &name]).await?.success()?;
    let drops = format!("DROP DATABASE {name}; DROP DATABASE {shared}");
    deployment.source.run(&[&drops]).await?;
    deployment.target.run(&[&drops, "DROP DATABASE dm_meta"]).await
}

/// Injects faults until the load has finished. Fails if the task needs an operator.
async fn inject_faults(
    cluster: &mut Cluster,
    source: &Database,
    task: &str,
    seed: u64,
    counts: &mut Counts,
) -> Result<()> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut round_files: Vec<String> = Vec::new();
    let mut faults = 0;
    loop {
        tokio::time::sleep(FAULT_INTERVAL).await;
        let Some(status) = cluster.subtask(task, SOURCE).await? else { continue };

        ensure!(status["stage"] != "Paused", "the task has stopped: {status}");
        if status["unit"] == "Sync" {
            return Ok(());
        }

        let position = status["load"]["metaBinlog"].as_str().unwrap_or_default();
        let Some((file, _)) = position.trim_start_matches('(').split_once(',') else { continue };
        if round_files.last().is_none_or(|last| last.as_str() < file) {
            round_files.push(file.to_owned());
            source.run(&["FLUSH BINARY LOGS"]).await?;
            // A prepared XA transaction may still need the file before that of the last round.
            if let [.., previous, _] = round_files.as_slice() {
                match source.conn().await?.query_drop(format!("PURGE BINARY LOGS TO '{previous}'")).await {
                    Ok(()) => counts.purges += 1,
                    Err(mysql_async::Error::Server(error)) if error.code == PURGE_DURING_DDL => {}
                    Err(error) => return Err(error.into()),
                }
            }
        }

        if status["stage"] != "Running" || faults == MAX_FAULTS {
            continue;
        }
        faults += 1;
        match random.random_range(0..5) {
            0 | 1 => {
                cluster.kill9("w1")?;
                cluster.restart("w1")?;
                counts.killed_workers += 1;
            }
            2 => {
                let mut conn = source.conn().await?;
                let sql = format!(
                    "SELECT ID FROM information_schema.PROCESSLIST WHERE USER = 'dm_source' ORDER BY RAND({faults}) LIMIT 2"
                );
                for id in conn.query::<u64, _>(sql).await? {
                    // The connection may have closed meanwhile.
                    if conn.query_drop(format!("KILL {id}")).await.is_ok() {
                        counts.killed_connections += 1;
                    }
                }
            }
            3 => {
                // The command fails if the workload has just dropped the table.
                let table = format!("{task}.{}", random_table(&mut random));
                let output = cluster.dmctl(&["reload", task, "--tables", &table, "--yes"]).await?;
                if output.success().is_ok() {
                    counts.reloads += 1;
                }
            }
            _ => {}
        }
    }
}
