//! Compares the full load with other tools on the same data. Every copy goes into a new server.
mod background_impact;
mod conversion;
pub mod impact;
mod impact_setup;
mod outfile;
mod rivals;
pub(super) mod shape;
mod variant;

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use dm_tests::{Cluster, ClusterOptions, Database, Scratch, SourceFile, TaskFile, compare_databases, within};
use mysql_async::{Conn, prelude::Queryable};

pub use self::{rivals::Rival, shape::Shape, variant::Variant};
use self::{
    rivals::RivalCopy,
    shape::{Table, fill, schemas},
};
use super::{
    Servers, median_run, percentile,
    server_usage::{ServerUsage, wait_until_idle},
    setting::{Links, ServerLink, Setting},
    usage::ProcessUsage,
};

const TIMEOUT: Duration = Duration::from_secs(1800);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The options of `dm-chaos bench-load`.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    #[arg(long, default_value = "eight-tables")]
    pub shape: Shape,
    /// Override the shape's number of rows per table.
    #[arg(long)]
    pub rows: Option<u32>,
    /// Override the shape's number of tables or sources.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    pub tables: Option<u32>,
    #[command(flatten)]
    pub servers: Servers,
    /// The number of read and of write connections for every tool. Each listed number is measured.
    #[arg(long, value_delimiter = ',', default_value = "4", value_parser = clap::value_parser!(u32).range(1..=64))]
    pub connections: Vec<u32>,
    /// The tools to compare with. Pass the flag without a value to compare with none.
    #[arg(long, value_delimiter = ',', num_args = 0.., default_value = "outfile")]
    pub rivals: Vec<Rival>,
    /// Also measure raft-dm with each of these changes to the default settings.
    #[arg(long, value_delimiter = ',')]
    pub variants: Vec<Variant>,
    /// Also measure the programs in this directory, such as those of an earlier release, and print the speed ratio.
    #[arg(long, value_name = "DIR")]
    pub baseline: Option<PathBuf>,
    /// Create the tables in latin1, and compare a load that converts them to utf8mb4 with a plain load, not with other tools.
    #[arg(long, conflicts_with = "baseline")]
    pub convert: bool,
    /// Measure all versions and tools in turn this often, and compare their medians.
    #[arg(long, default_value_t = 1)]
    pub repeat: usize,
    #[command(flatten)]
    pub setting: Setting,
}

impl Options {
    /// Returns options that copy `shape` at its default size between two MariaDB servers, and compare with
    /// [`Rival::Outfile`].
    pub fn for_shape(shape: Shape) -> Self {
        Self {
            shape,
            rows: None,
            tables: None,
            servers: Servers::default(),
            connections: vec![4],
            rivals: vec![Rival::Outfile],
            variants: Vec::new(),
            baseline: None,
            convert: false,
            repeat: 1,
            setting: Setting::default(),
        }
    }
}

/// The time from `start-task` until the first rows are committed.
#[derive(Debug, Clone, Copy)]
pub struct LoadStart {
    pub time: Duration,
    /// The round trips to the target in that time.
    pub round_trips: u64,
}

/// The measurements of one load by raft-dm.
#[derive(Debug, Clone, Copy)]
pub struct LoadMeasurement {
    pub start: LoadStart,
    /// From `start-task` until the load is recorded as finished.
    pub time: Duration,
    /// The worker's peak resident memory.
    pub peak_mib: u64,
}

/// The results in the order of the options: raft-dm's for each connection count and distance, and the times
/// of the other tools that succeeded.
#[derive(Default)]
pub struct LoadResults {
    pub ours: Vec<LoadMeasurement>,
    pub rivals: Vec<Duration>,
}

/// Runs the benchmark, and prints each result as soon as it is measured.
pub async fn run(options: &Options) -> Result<LoadResults> {
    let mut tables = options.shape.tables(options.tables, options.rows);
    for table in &mut tables {
        table.is_latin1 = options.convert;
    }
    let rows: u64 = tables.iter().map(|table| u64::from(table.rows)).sum();
    let (from, to) = options.servers.pair();
    println!("{:?}, {from} to {to}: {rows} rows in {} tables", options.shape, tables.len());

    let source = Database::start(from, options.setting.server(from, "2G")).await?;
    within(TIMEOUT, "fill the source", fill(&source, &tables)).await?;
    let bench = Bench { options, source, tables };
    let mut figures = LoadResults::default();
    for &connections in &options.connections {
        if options.convert {
            bench.measure_conversion(connections, rows).await?;
        } else {
            bench.measure_in_turn(connections, &mut figures).await?;
        }
    }
    Ok(figures)
}

struct Bench<'a> {
    options: &'a Options,
    source: Database,
    tables: Vec<Table>,
}

impl Bench<'_> {
    /// Starts an empty target, and waits until both servers are idle.
    async fn start_target(&self) -> Result<Database> {
        let server = self.options.servers.target;
        let target = Database::start(server, self.options.setting.server(server, "2G")).await?;
        wait_until_idle(&[&self.source, &target]).await?;
        Ok(target)
    }

    /// Measures raft-dm at each distance, the baseline and the rivals in turn. Prints the medians, and adds them to
    /// `figures`.
    async fn measure_in_turn(&self, connections: u32, figures: &mut LoadResults) -> Result<()> {
        let Options { rivals, variants, baseline, repeat, setting, .. } = self.options;
        let distances = setting.distances();
        let mut our_runs = vec![Vec::new(); distances.len()];
        let mut baseline_runs = vec![Vec::new(); distances.len()];
        let mut variant_runs = vec![Vec::new(); variants.len()];
        let mut rival_runs = vec![Vec::new(); rivals.len()];

        for _ in 0..(*repeat).max(1) {
            for (index, &distance) in distances.iter().enumerate() {
                our_runs[index]
                    .push(self.measure_raft_dm(connections, distance, None, Variant::Plain).await?);
                if baseline.is_some() {
                    print!("  baseline:");
                    let run =
                        self.measure_raft_dm(connections, distance, baseline.clone(), Variant::Plain).await?;
                    baseline_runs[index].push(run.time);
                }
            }
            for (runs, &variant) in variant_runs.iter_mut().zip(variants) {
                print!("  {variant:?}:");
                runs.push(self.measure_raft_dm(connections, setting.distance, None, variant).await?.time);
            }
            for (runs, &rival) in rival_runs.iter_mut().zip(rivals) {
                runs.extend(self.measure_rival(rival, connections).await?);
            }
        }

        let rival_times = Vec::from_iter(rival_runs.iter().map(|runs| percentile(runs, 50)));
        for ((runs, baseline_runs), distance) in our_runs.into_iter().zip(baseline_runs).zip(distances) {
            let ours = median_run(runs, |run| run.time);
            println!(
                "median of raft-dm, {}: {:.2?}, first rows after {:.2?}, {} MiB",
                format_conditions(connections, distance),
                ours.time,
                ours.start.time,
                ours.peak_mib
            );

            // The rivals run only at the full distance.
            let rivals = if distance == setting.distance { rivals.as_slice() } else { &[] };
            let others = rivals.iter().map(|rival| format!("{rival:?}")).zip(rival_times.iter().copied());
            for (name, time) in others.chain([("the baseline".to_owned(), percentile(&baseline_runs, 50))]) {
                if let Some(time) = time {
                    println!(
                        "  median of {name}: {time:.2?}, speed ratio {:.2}",
                        time.div_duration_f64(ours.time)
                    );
                }
            }
            figures.ours.push(ours);
        }

        let default_time = figures.ours.last().context("no load")?.time;
        for (variant, runs) in variants.iter().zip(&variant_runs) {
            let time = percentile(runs, 50).context("no load")?;
            let share = 100.0 * time.div_duration_f64(default_time);
            println!("median of raft-dm with {variant:?}: {time:.2?}, {share:.0}% of the time without it");
            for (rival, rival_time) in rivals.iter().zip(&rival_times) {
                if let Some(rival_time) = rival_time {
                    println!("  speed ratio to {rival:?} {:.2}", rival_time.div_duration_f64(time));
                }
            }
        }
        figures.rivals.extend(rival_times.into_iter().flatten());
        Ok(())
    }

    async fn measure_raft_dm(
        &self,
        connections: u32,
        distance: Option<u64>,
        programs: Option<PathBuf>,
        variant: Variant,
    ) -> Result<LoadMeasurement> {
        let target = self.start_target().await?;
        variant.configure_target(&target).await?;
        let cluster = Cluster::start_with(ClusterOptions {
            masters: 1,
            workers: 1,
            programs,
            ..ClusterOptions::default()
        })
        .await?;

        let copied = self.copy(&cluster, &target, connections, distance, variant).await;
        if copied.is_err() {
            cluster.keep();
        }
        let ours = copied.with_context(|| cluster.log_tails())?;
        if variant == Variant::Converting {
            within(TIMEOUT, "compare the text", self.compare_converted(&target)).await?;
        } else {
            within(TIMEOUT, "compare the databases", self.compare(&target)).await?;
        }
        Ok(ours)
    }

    /// Loads every database through a source and a task of the same name, and prints the measurements.
    async fn copy(
        &self,
        cluster: &Cluster,
        target: &Database,
        connections: u32,
        distance: Option<u64>,
        variant: Variant,
    ) -> Result<LoadMeasurement> {
        let names = schemas(&self.tables);
        let bandwidth = self.options.setting.bandwidth;
        let links = Links::open(&self.source, target, distance, bandwidth).await?;
        for name in &names {
            let mut source = SourceFile { port: links.source.port(), ..SourceFile::new(name, &self.source) };
            variant.configure_source(&mut source);
            cluster.create_source(&source).await?;
        }

        let way = &links.target;
        let worker = ProcessUsage::for_pid(cluster.member("w1")?.pid()?);
        let mut conn = target.conn().await?;
        worker.reset_peak_memory()?;
        let before = ServerUsage::now(&self.source, target).await?;
        let worker_before = worker.cpu()?;

        let began = Instant::now();
        let starting = async {
            for name in &names {
                let mut task = TaskFile::new(name, name, target, &[name]);
                task.target_port = way.port();
                task.instance = ["mydumper", "loader", "syncer"]
                    .map(|unit| format!("{unit}-thread: {connections}"))
                    .to_vec();
                variant.configure_task(&mut task);
                cluster.start_task(&task).await?;
            }
            anyhow::Ok(())
        };
        let loading = async {
            let mut start = None;
            for name in &names {
                wait_for_load_record(&mut conn, name, "chunk >= 0 AND pieces > 0").await?;
                start.get_or_insert(LoadStart { time: began.elapsed(), round_trips: way.round_trips() });
                wait_for_load_record(&mut conn, name, "chunk = -1 AND state = 'finished'").await?;
            }
            start.context("no table")
        };
        let ((), start) = tokio::try_join!(starting, within(TIMEOUT, "the load", loading))?;

        let ours = LoadMeasurement { start, time: began.elapsed(), peak_mib: worker.peak_mib()? };
        let spent = ServerUsage::now(&self.source, target).await?.since(before);
        let cpu = worker.cpu()? - worker_before;
        let is_distant = distance.is_some_and(|ms| ms > 0);
        let trips =
            if is_distant { format!(" and {} round trips", start.round_trips) } else { String::new() };
        println!(
            "  raft-dm, {}: {:.1} s, first rows after {:.2} s{trips}; worker: {:.1} s of CPU, {} MiB\n    {spent}",
            format_conditions(connections, distance),
            ours.time.as_secs_f64(),
            start.time.as_secs_f64(),
            cpu.as_secs_f64(),
            ours.peak_mib,
        );
        if bandwidth.is_some() {
            println!("    the link carried {} MB", links.bytes() / 1_000_000);
        }

        for name in &names {
            cluster.wait_subtask(TIMEOUT, (name, name), ("Running", "Sync")).await?;
        }
        Ok(ours)
    }

    /// Times a copy by another tool. Returns `None` if the tool fails, because not every tool supports every
    /// server.
    async fn measure_rival(&self, rival: Rival, connections: u32) -> Result<Option<Duration>> {
        let target = self.start_target().await?;
        let scratch = Scratch::new("bench-load")?;
        let distance = if rival == Rival::MariadbDump { None } else { self.options.setting.distance };
        let way = ServerLink::open(&target, distance).await?;
        let source = &self.source;
        let tables = self.tables.as_slice();
        let copy =
            RivalCopy { source, target: &target, port: way.port(), tables, connections, dir: scratch.path() };
        copy.prepare(rival).await?;

        let before = ServerUsage::now(source, &target).await?;
        let began = Instant::now();
        if let Err(error) = copy.run(rival).await {
            println!("  {rival:?} cannot copy the tables: {error:#}");
            return Ok(None);
        }
        let time = began.elapsed();
        let spent = ServerUsage::now(source, &target).await?.since(before);
        if rival == Rival::Outfile {
            copy.delete_outfiles()?;
        }

        let last = tables.last().context("no table")?;
        let copied_rows: Option<u32> = target
            .conn()
            .await?
            .query_first(format!("SELECT COUNT(*) FROM {}", last.qualified_name()))
            .await?;
        ensure!(
            copied_rows == Some(last.rows),
            "{rival:?} has copied {copied_rows:?} of {} rows of {}",
            last.rows,
            last.name
        );

        println!(
            "  {rival:?}, {}: {:.1} s\n    {spent}",
            format_conditions(connections, distance),
            time.as_secs_f64()
        );
        Ok(Some(time))
    }

    /// Fails if the target differs from the source. Servers of the same version are compared by checksum,
    /// which is faster than reading every row.
    async fn compare(&self, target: &Database) -> Result<()> {
        if self.options.servers.source != self.options.servers.target {
            let diff = compare_databases(&self.source, target, &schemas(&self.tables)).await?;
            ensure!(diff.is_equal(), "source and target differ after the benchmark: {diff}");
            return Ok(());
        }

        let names: Vec<String> = self.tables.iter().map(Table::qualified_name).collect();
        let sums = async |server: &Database| {
            let sql = format!("CHECKSUM TABLE {}", names.join(", "));
            anyhow::Ok(server.conn().await?.query::<(String, Option<u64>), _>(sql).await?)
        };
        let (ours, theirs) = tokio::try_join!(sums(&self.source), sums(target))?;
        let other = ours.iter().zip(&theirs).find(|(ours, theirs)| ours.1.is_none() || ours != theirs);
        ensure!(other.is_none(), "source and target differ after the benchmark: {other:?}");
        Ok(())
    }
}

fn format_conditions(connections: u32, distance: Option<u64>) -> String {
    format!(
        "{connections} connections{}",
        distance.map(|ms| format!(", {ms} ms round trip")).unwrap_or_default()
    )
}

/// Waits until the task's load table has a row that matches `condition`. Polls the target directly, because
/// starting `dmctl` repeatedly would distort the measurement.
async fn wait_for_load_record(conn: &mut Conn, task: &str, condition: &str) -> Result<()> {
    let sql = format!("SELECT 1 FROM dm_meta.{task}_load WHERE source_id = '{task}' AND {condition} LIMIT 1");
    loop {
        match conn.query_first::<u8, _>(&sql).await {
            Ok(Some(_)) => return Ok(()),
            Ok(None) => {}
            Err(mysql_async::Error::Server(e)) if matches!(e.code, 1049 | 1146) => {}
            Err(error) => return Err(error.into()),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
