//! `dm-chaos`: the demo and the benchmarks on real servers and processes.
use std::{path::PathBuf, process::ExitCode, time::Duration};

use clap::{Parser, Subcommand};
use dm_chaos::{
    bench,
    run::{Options, Scenario, Sources, Target},
};

#[derive(Parser)]
#[command(
    name = "dm-chaos",
    version,
    about = "Breaks a real cluster on purpose and proves that nothing was lost"
)]
struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Copies and follows a sample database, kills the leader and a worker, and compares every row.
    Demo {
        /// Leave everything running at the end, also after a failure, until SIGINT or SIGTERM; says how to connect.
        #[arg(long)]
        keep: bool,
    },
    /// Injects faults drawn from a seed, one or two at a time, while writers and operators work; checks afterwards that nothing
    /// was lost and nothing came twice, and writes a report.
    Run {
        /// `mixed`, a part (`leader`, `masters`, `worker`, `target`, `source`), or one fault by its name.
        #[arg(long, default_value = "mixed")]
        scenario: Scenario,
        /// Decides which faults come, whom they meet and how long they last; drawn and printed when absent.
        #[arg(long)]
        seed: Option<u64>,
        /// Time in which faults are injected.
        #[arg(long, default_value_t = 5.0)]
        minutes: f64,
        /// Goes on past that time until so many faults were injected.
        #[arg(long, default_value_t = 0)]
        faults: usize,
        /// Round trips between the masters in milliseconds, such as `0,30,200`; each holds for an equal share of the run.
        #[arg(long, value_delimiter = ',')]
        distances: Vec<u64>,
        /// The round trip to the target in milliseconds.
        #[arg(long)]
        target_distance: Option<u64>,
        /// The two sources: mariadb, mysql (8.0), mysql-5.7, mysql-8.0, mysql-8.4, mysql-9.7, mariadb-10.5 or mariadb-11.8. One
        /// name applies to both.
        #[arg(long, value_name = "FIRST,SECOND", default_value_t)]
        sources: Sources,
        /// The target: a server as for `--sources`, where mysql means 8.4, or tidb-stand-in.
        #[arg(long, default_value = "mariadb")]
        target: Target,
        /// Folder for `report.json` and `report.html`.
        #[arg(long, default_value = "chaos-report")]
        out: PathBuf,
    },
    /// Breaks a cluster of your own with commands of your own, and checks a ledger that it writes at the sources and finds at the
    /// target. `--help` shows what the file holds.
    #[command(after_help = SAMPLE)]
    Attack {
        /// Names the masters, the databases and the commands.
        file: PathBuf,
        /// Decides which faults come and how long they last; drawn and printed when absent.
        #[arg(long)]
        seed: Option<u64>,
        /// Time in which faults are injected.
        #[arg(long, default_value_t = 5.0)]
        minutes: f64,
        /// Transactions per second that are written at each source.
        #[arg(long, default_value_t = 100)]
        tps: u32,
        /// Seconds that rows may take to flow again after a fault, and tables to be equal at the end.
        #[arg(long, default_value_t = 120)]
        patience: u32,
        /// Folder for `report.json` and `report.html`.
        #[arg(long, default_value = "chaos-report")]
        out: PathBuf,
    },
    /// Failover times, under write load: leader killed and frozen, worker killed, frozen, and apart from the masters.
    BenchFailover {
        #[command(flatten)]
        servers: bench::Servers,
        /// Faults of each kind.
        #[arg(long, default_value_t = 50)]
        kills: u32,
        /// Transactions per second that the writers try to keep up at the source; fewer than 500 are a failure.
        #[arg(long, default_value_t = 600)]
        tps: u32,
        /// The round trip to the target.
        #[arg(long, value_name = "MS")]
        distance: Option<u64>,
    },
    /// Elections without a cause, and the time until a killed leader is replaced: near, on a busy machine with a slow disk, and
    /// 30 and 200 ms apart.
    BenchElections {
        /// Seconds without a fault, in each setting.
        #[arg(long, default_value_t = 60)]
        seconds: u64,
        /// Kills of the leader, in each setting.
        #[arg(long, default_value_t = 100)]
        kills: u32,
        /// Only the settings whose name holds this.
        #[arg(long, default_value = "")]
        only: String,
    },
    /// The masters with 1,000 sources, 3,000 subtasks and 50 simulated workers: CPU, traffic, memory, disk, rates, failover.
    BenchScale {
        /// Changes that a day brings.
        #[arg(long, default_value_t = 86_400)]
        changes: u64,
        /// Kills of the leader.
        #[arg(long, default_value_t = 100)]
        kills: u32,
    },
    /// Load and sync in rows per second, beside mariadb-dump and MariaDB's own replica on the same data.
    BenchSpeed {
        /// Rows to load, and row changes to follow.
        #[arg(long, default_value_t = 200_000)]
        rows: u32,
    },
    /// Load and sync in the shapes and places that users have, each beside its rival: the table of the manual's benchmarks.
    Bench {
        /// In place of that: time and memory with ten times the usual work.
        #[arg(long)]
        ten_times: bool,
    },
    /// The full load of one shape, and where its seconds go, beside mydumper and myloader, mariadb-dump, and LOAD DATA of prepared
    /// files.
    BenchLoad(bench::load::Options),
    /// What each guard statement costs; and rows through the stand-in for TiDB, 1 ms away, beside plain multi-row INSERTs.
    BenchTarget {
        /// Rows of each of four tables.
        #[arg(long, default_value_t = 250_000)]
        rows: u32,
    },
    /// What an updated row costs MariaDB in each form of statement.
    BenchUpdates,
    /// Bytes of the target's binlog for one DDL, and for one checkpoint, by the number of tables.
    BenchDdl {
        /// Numbers of tables, each at least 2.
        #[arg(long, value_delimiter = ',', default_value = "10,1000,10000", value_parser = clap::value_parser!(u32).range(2..))]
        tables: Vec<u32>,
    },
    /// Backlogs of several shapes and the lag at a steady rate, beside MariaDB's own replica with 1 and 4 threads; with the
    /// worker's CPU time and memory.
    BenchSync(bench::sync::Options),
}

/// What `attack` reads.
const SAMPLE: &str = r#"The file:

  masters = "10.0.0.1:8261,10.0.0.2:8261,10.0.0.3:8261"
  task = "migration"                                # it runs, and migrates the ledgers' schemas under their own names
  target = "mysql://chaos:PASSWORD@10.0.1.1:4000"   # reads
  [[sources]]
  id = "mysql-replica-01"
  url = "mysql://chaos:PASSWORD@10.0.2.1:3306"      # creates and writes the schema
  schema = "dm_chaos"                               # nothing else may be in it
  [faults]
  kill-worker = "ssh w1 systemctl kill -s KILL dm-worker"
  freeze-leader = "ssh m1 systemctl kill -s STOP dm-master"
  [heal]                                            # for those that do not mend themselves
  freeze-leader = "ssh m1 systemctl kill -s CONT dm-master""#;

#[tokio::main]
async fn main() -> ExitCode {
    let done = match Args::parse().command {
        Command::Demo { keep } => dm_chaos::demo::run(keep).await,
        Command::Run {
            scenario,
            seed,
            minutes,
            faults,
            distances,
            target_distance,
            sources,
            target,
            out,
        } => {
            let seed = seed.unwrap_or_else(rand::random);
            let time = Duration::try_from_secs_f64(minutes * 60.0);
            match time {
                Ok(time) => {
                    dm_chaos::run::run(Options {
                        scenario,
                        seed,
                        time,
                        faults,
                        distances,
                        target_distance,
                        sources,
                        target,
                        out,
                    })
                    .await
                }
                Err(error) => Err(anyhow::anyhow!("--minutes {minutes}: {error}")),
            }
        }
        Command::Attack { file, seed, minutes, tps, patience, out } => {
            let seed = seed.unwrap_or_else(rand::random);
            match Duration::try_from_secs_f64(minutes * 60.0) {
                Ok(time) => {
                    let patience = Duration::from_secs(patience.into());
                    dm_chaos::attack::run(dm_chaos::attack::Options { file, seed, time, tps, patience, out })
                        .await
                }
                Err(error) => Err(anyhow::anyhow!("--minutes {minutes}: {error}")),
            }
        }
        Command::BenchFailover { servers, kills, tps, distance } => {
            bench::failover::run(servers, kills, tps, distance).await.map(|()| true)
        }
        Command::BenchElections { seconds, kills, only } => {
            bench::elections::run(Duration::from_secs(seconds), kills, &only).await.map(|()| true)
        }
        Command::BenchScale { changes, kills } => {
            bench::scale::run(bench::scale::Options { changes, kills }).await.map(|()| true)
        }
        Command::BenchSpeed { rows } => bench::speed::run(rows).await.map(|()| true),
        Command::Bench { ten_times: false } => bench::all::shapes().await.map(|()| true),
        Command::Bench { ten_times: true } => bench::all::ten_times().await.map(|()| true),
        Command::BenchLoad(options) => bench::load::run(&options).await.map(|_| true),
        Command::BenchTarget { rows } => bench::target::run(rows).await.map(|()| true),
        Command::BenchUpdates => bench::updates::run().await.map(|()| true),
        Command::BenchDdl { tables } => bench::ddl::run(&tables).await.map(|()| true),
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
