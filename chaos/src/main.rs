//! The `dm-chaos` command: fault injection, the demo and the benchmarks, on real servers and processes.
mod help;

use std::{path::PathBuf, process::ExitCode, time::Duration};

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use dm_chaos::{
    attack, bench,
    run::{Options, Scenario, Sources, Target, Verdict},
};

#[derive(Parser)]
#[command(
    name = "dm-chaos",
    version,
    about = "Injects faults into a real cluster and checks that no data is lost or duplicated"
)]
struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Migrates a sample database, kills the leader and a worker, verifies every row and cuts over.
    Demo {
        /// The approximate number of rows to load.
        #[arg(long, default_value_t = 200_000, value_parser = clap::value_parser!(u32).range(1000..=200_000))]
        rows: u32,
        /// Keep the cluster running until SIGINT or SIGTERM, even after a failure, and print how to connect
        /// to it.
        #[arg(long)]
        keep: bool,
    },
    /// Injects random faults into a temporary cluster under write load, checks for lost and duplicate rows,
    /// and writes a report.
    Run {
        /// The faults to inject: `mixed`, a component (`leader`, `masters`, `worker`, `target`, `source`,
        /// `disk`, `clock`, `ops`, `maintenance`), or the name of one fault. Commas separate several names.
        #[arg(long, default_value = "mixed")]
        scenario: Scenario,
        /// The seed that selects the faults, their victims and their durations. By default, a random seed is
        /// used and printed.
        #[arg(long)]
        seed: Option<u64>,
        /// How long to inject faults.
        #[arg(long, default_value_t = 5.0)]
        minutes: f64,
        /// Continue past `--minutes` until this many faults have been injected.
        #[arg(long, default_value_t = 0)]
        faults: usize,
        /// Begin with each fault of the scenario, once and in seeded order, even if that takes longer than `--minutes`.
        #[arg(long)]
        each_once: bool,
        /// Replicate the first source by binlog position instead of GTID. Only the second source then fails over.
        #[arg(long)]
        by_position: bool,
        /// Round-trip times between the masters in milliseconds, such as `0,30,200`. Each applies to an equal
        /// share of the run.
        #[arg(long, value_delimiter = ',')]
        distances: Vec<u64>,
        /// The round-trip time to the target in milliseconds.
        #[arg(long)]
        target_distance: Option<u64>,
        /// The two sources: mariadb, mysql (8.0), mysql-5.7, mysql-8.0, mysql-8.4, mysql-9.7, mariadb-10.5 or mariadb-11.8. One
        /// name applies to both. By default, mariadb, with mysql-8.0 as the second source if that is installed.
        #[arg(long, value_name = "FIRST,SECOND")]
        sources: Option<Sources>,
        /// The target: a server as for `--sources`, where mysql means 8.4, or tidb-stand-in.
        #[arg(long, default_value = "mariadb")]
        target: Target,
        /// Duplicate a row first, which the checks must find. Needs a test build whose fence is disabled.
        #[arg(long, hide = true)]
        force_duplicate: bool,
        /// The directory for `report.json` and `report.html`.
        #[arg(long, default_value = "chaos-report")]
        out: PathBuf,
    },
    /// Injects faults into your own cluster with your own commands, while writing test tables (the ledger) on
    /// the sources. Then checks the ledger on the target. `--help` shows a sample file.
    #[command(after_help = format!("Sample file:\n\n{}", attack::SAMPLE_FILE))]
    Attack {
        /// The TOML file that lists the masters, the databases and the commands.
        file: PathBuf,
        /// The seed that selects the faults and their durations. By default, a random seed is used and
        /// printed.
        #[arg(long)]
        seed: Option<u64>,
        /// How long to inject faults.
        #[arg(long, default_value_t = 5.0)]
        minutes: f64,
        /// Continue past `--minutes` until each fault has run once.
        #[arg(long)]
        each_once: bool,
        /// The time in seconds for which a fault waits for a successor of the leader or of a source's worker.
        #[arg(long, value_name = "SECONDS", default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..))]
        failover_timeout: u32,
        /// Transactions per second to write on each source.
        #[arg(long, default_value_t = 100)]
        tps: u32,
        /// The timeout in seconds for replication to resume after a fault, and for the tables to match at the
        /// end.
        #[arg(long, default_value_t = 120)]
        patience: u32,
        /// The directory for `report.json` and `report.html`.
        #[arg(long, default_value = "chaos-report")]
        out: PathBuf,
    },
    /// Switches an application forward and back in a temporary cluster, and kills or freezes the leader, the worker
    /// or a database at one step of each switch. Needs a worker with test switches.
    Cutover(dm_chaos::cutover::Options),
    /// Loads small tables in rounds of a few rows, under DDL, key updates, cascades, XA, purged binlogs, reloads and
    /// kills. Needs a worker with test switches.
    Load(dm_chaos::load::Options),
    /// Measures what an application on the source notices: with no load, with raft-dm's, and with mydumper.
    BenchImpact(bench::load::impact::Options),
    /// Measures for how long `dmctl cutover` pauses writes, and how soon they resume after a failed switch.
    BenchCutover(bench::cutover::Options),
    /// Measures failover times under write load, for a killed or frozen leader and a killed, frozen or
    /// partitioned worker.
    BenchFailover {
        #[command(flatten)]
        servers: bench::Servers,
        /// The number of faults of each kind.
        #[arg(long, default_value_t = 50)]
        kills: u32,
        /// Transactions per second to write on the source. The benchmark fails if it reaches fewer than 500.
        #[arg(long, default_value_t = 600)]
        tps: u32,
        /// The round-trip time to the target.
        #[arg(long, value_name = "MS")]
        distance: Option<u64>,
    },
    /// Replicates on a busy machine with slow disks and without faults. Fails if a master is elected or a source moves.
    BenchSteady {
        #[command(flatten)]
        servers: bench::Servers,
        /// The duration of the run.
        #[arg(long, default_value_t = 60)]
        minutes: u32,
        /// Transactions per second to write on the source.
        #[arg(long, default_value_t = 100)]
        tps: u32,
    },
    /// Counts spurious elections and measures leader failover: locally, on a busy machine with a slow disk,
    /// and with round trips of 30 and 200 ms.
    BenchElections {
        /// Seconds to run without a fault in each environment.
        #[arg(long, default_value_t = 60)]
        seconds: u64,
        /// How many times to kill the leader in each environment.
        #[arg(long, default_value_t = 100)]
        kills: u32,
        /// Run only the environments whose name contains this text.
        #[arg(long, default_value = "")]
        only: String,
    },
    /// Measures the masters with 1,000 sources, 3,000 subtasks and 50 simulated workers: CPU, traffic,
    /// memory, disk, throughput and failover.
    BenchScale(bench::scale::Options),
    /// Measures load and sync in rows per second, compared with mariadb-dump and a MariaDB replica.
    BenchSpeed {
        /// The number of rows to load, and of row changes to replicate.
        #[arg(long, default_value_t = 200_000)]
        rows: u32,
    },
    /// Compares loads, backlogs and diffs with their goals, in one long run.
    Bench {
        /// Instead, measure how time and memory grow with ten times the work.
        #[arg(long)]
        ten_times: bool,
        /// Instead, measure only these scale goals, or all of them if the flag has no value.
        #[arg(long, value_delimiter = ',', num_args = 0.., conflicts_with = "ten_times")]
        goals: Option<Vec<bench::goals::Case>>,
        /// Divide the tables and rows of `--goals` by this number, for a quick trial.
        #[arg(long, default_value_t = 1, requires = "goals", value_parser = clap::value_parser!(u32).range(1..=100))]
        shrink: u32,
    },
    /// Measures the time and resource usage of one full load, compared with SELECT INTO OUTFILE and LOAD DATA, or with
    /// other tools.
    BenchLoad(bench::load::Options),
    /// Measures the duration of a diff and the worker's memory, compared with `SELECT *` on both servers.
    BenchDiff(bench::diff::Options),
    /// Measures the cost of the guard statements, and the throughput to the TiDB stand-in with a delay of 1
    /// ms, compared with plain multi-row INSERTs.
    BenchTarget {
        /// The number of rows in each of the four tables.
        #[arg(long, default_value_t = 250_000)]
        rows: u32,
    },
    /// Measures a server's CPU time per updated row for several forms of statement.
    BenchUpdates {
        /// The server, named as for `bench-sync`.
        #[arg(long, default_value = "mariadb", value_parser = dm_tests::Server::parse_target)]
        target: dm_tests::Server,
    },
    /// Measures how many bytes a DDL and a checkpoint add to the target's binlog, depending on the number of
    /// tables.
    BenchDdl {
        /// The table counts to measure, each at least 2.
        #[arg(long, value_delimiter = ',', default_value = "10,1000,10000", value_parser = clap::value_parser!(u32).range(2..))]
        tables: Vec<u32>,
    },
    /// Measures catch-up speed, replication lag, and the worker's CPU time and memory, compared with native
    /// replicas with 1 and 4 threads.
    BenchSync(bench::sync::Options),
    /// Measures catch-up speed on the workloads of typical applications, compared with a native replica with 4 threads.
    BenchWorkloads(bench::applications::Options),
    /// Measures catch-up speed while each page read takes 2 ms, compared with a native replica with 16 threads.
    BenchCold(bench::large::cold::Options),
    /// Measures how many writers `dmctl migrate` keeps busy, if each connection has a fixed speed.
    BenchThreads(bench::large::threads::Options),
    /// Measures each phase of a migration of 20 GiB, with buffer pools of 1 GiB, writes and a killed worker.
    BenchMigration(bench::large::migration::Options),
    /// Completion and manual pages.
    #[command(flatten)]
    Manual(dm_process::Manual),
}

fn parse_minutes(minutes: f64) -> anyhow::Result<Duration> {
    Duration::try_from_secs_f64(minutes * 60.0)
        .map_err(|error| anyhow::anyhow!("invalid --minutes {minutes}: {error}"))
}

#[tokio::main]
async fn main() -> ExitCode {
    let matches = help::group_benchmarks(Args::command()).get_matches();
    let args = Args::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());

    let done = match args.command {
        Command::Manual(manual) => match manual.write(Args::command()) {
            Ok(()) => return ExitCode::SUCCESS,
            Err(error) => Err(error.into()),
        },
        Command::Demo { rows, keep } => dm_chaos::demo::run(rows, keep).await,
        Command::Run {
            scenario,
            seed,
            minutes,
            faults,
            each_once,
            by_position,
            distances,
            target_distance,
            sources,
            target,
            force_duplicate,
            out,
        } => {
            let seed = seed.unwrap_or_else(rand::random);
            match parse_minutes(minutes) {
                Ok(time) => {
                    dm_chaos::run::run(Options {
                        scenario,
                        seed,
                        time,
                        faults,
                        each_once,
                        by_position,
                        distances,
                        target_distance,
                        force_duplicate,
                        sources: sources.unwrap_or_else(Sources::installed),
                        target,
                        out,
                    })
                    .await
                }
                Err(error) => Err(error),
            }
        }
        Command::Attack { file, seed, minutes, each_once, failover_timeout, tps, patience, out } => {
            let seed = seed.unwrap_or_else(rand::random);
            match parse_minutes(minutes) {
                Ok(time) => {
                    let options = attack::Options {
                        file,
                        seed,
                        time,
                        each_once,
                        failover_timeout: Duration::from_secs(failover_timeout.into()),
                        tps,
                        recovery_timeout: Duration::from_secs(patience.into()),
                        out,
                    };
                    match Box::pin(attack::run(options)).await {
                        Ok(Verdict::Unconfirmed) => {
                            println!(
                                "UNCONFIRMED: nothing failed, but some faults are not shown to be survived; see above"
                            );
                            return ExitCode::SUCCESS;
                        }
                        outcome => outcome.map(|verdict| verdict == Verdict::Ok),
                    }
                }
                Err(error) => Err(error),
            }
        }
        Command::Load(options) => dm_chaos::load::run(&options).await.map(|()| true),
        Command::BenchImpact(options) => bench::load::impact::run(&options).await.map(|()| true),
        Command::Cutover(options) => dm_chaos::cutover::run(&options).await.map(|()| true),
        Command::BenchCutover(options) => bench::cutover::run(options).await.map(|()| true),
        Command::BenchFailover { servers, kills, tps, distance } => {
            bench::failover::run(servers, kills, tps, distance).await.map(|()| true)
        }
        Command::BenchSteady { servers, minutes, tps } => {
            bench::steady::run(servers, Duration::from_secs(60) * minutes, tps).await.map(|()| true)
        }
        Command::BenchElections { seconds, kills, only } => {
            bench::elections::run(Duration::from_secs(seconds), kills, &only).await.map(|()| true)
        }
        Command::BenchScale(options) => bench::scale::run(options).await.map(|()| true),
        Command::BenchSpeed { rows } => bench::speed::run(rows).await.map(|()| true),
        Command::Bench { goals: Some(cases), shrink, .. } => {
            bench::goals::run(&cases, shrink).await.map(|()| true)
        }
        Command::Bench { ten_times: false, .. } => bench::all::run_comparisons().await.map(|()| true),
        Command::Bench { ten_times: true, .. } => bench::all::run_scaling().await.map(|()| true),
        Command::BenchLoad(options) => bench::load::run(&options).await.map(|_| true),
        Command::BenchTarget { rows } => bench::target::run(rows).await.map(|()| true),
        Command::BenchDiff(options) => bench::diff::run(&options).await.map(|()| true),
        Command::BenchUpdates { target } => bench::updates::run(target).await.map(|()| true),
        Command::BenchDdl { tables } => bench::ddl::run(&tables).await.map(|()| true),
        Command::BenchWorkloads(options) => bench::applications::run(&options).await.map(|()| true),
        Command::BenchCold(options) => Box::pin(bench::large::cold::run(&options)).await.map(|()| true),
        Command::BenchThreads(options) => Box::pin(bench::large::threads::run(&options)).await.map(|()| true),
        Command::BenchMigration(options) => {
            Box::pin(bench::large::migration::run(&options)).await.map(|()| true)
        }
        Command::BenchSync(options) => bench::sync::run(&options).await.map(|_| true),
    };

    match done {
        Ok(true) => {
            println!("OK");
            ExitCode::SUCCESS
        }
        Ok(false) => {
            println!("FAILED: see above");
            ExitCode::FAILURE
        }
        Err(error) => {
            println!("FAILED: {error:#}");
            ExitCode::FAILURE
        }
    }
}
