//! Compares the duration of `dmctl diff` with `SELECT *` of the same tables, and measures the worker's memory.
mod loaded_task;
mod options;
mod select;

use std::time::Duration;

use anyhow::{Context, Result};
use dm_tests::Proxy;

pub use self::options::{Case, Options};
use self::{
    loaded_task::{DiffMeasurement, Keys, LoadedTask, NO_DAMAGE},
    select::CONNECTIONS,
};
use super::{
    percentile,
    table::{Goal, Table},
};

const THIN_LINK_MBIT: u32 = 100;
const DISTANT_ROUND_TRIP: Duration = Duration::from_millis(30);
/// Each connection of the baseline reads one table.
const LARGE_TABLES: u32 = CONNECTIONS;
const ROWS_PER_SMALL_TABLE: u32 = 100;
const MEMORY_GOAL_MIB: Goal = Goal::AtMost(150.0);

/// Runs the selected cases. Prints each measurement at once, and a Markdown table at the end, even if a case fails.
pub async fn run(options: &Options) -> Result<()> {
    let mut bench = Bench { options, table: Table::default(), peak_mib: None };
    let outcome = Box::pin(bench.measure_cases()).await;
    bench.table.print();
    outcome
}

/// The alternating measurements of the diff and its baseline under one condition.
struct Series {
    label: String,
    diffs: Vec<DiffMeasurement>,
    selects: Vec<Duration>,
}

impl Series {
    fn new(label: impl Into<String>) -> Self {
        Self { label: label.into(), diffs: Vec::new(), selects: Vec::new() }
    }

    async fn add_repetition(&mut self, migration: &LoadedTask) -> Result<()> {
        self.diffs.push(migration.measure_diff(&self.label, NO_DAMAGE).await?);
        self.selects.push(migration.measure_select(&self.label).await?);
        Ok(())
    }

    /// Returns the diff of median duration with the highest memory of any repetition, and the baseline's median.
    fn medians(&self) -> Result<(DiffMeasurement, Duration)> {
        let time = percentile(&self.diffs.iter().map(|diff| diff.time).collect::<Vec<_>>(), 50);
        let median = self.diffs.iter().find(|diff| Some(diff.time) == time);
        let (diff, select) = median.zip(percentile(&self.selects, 50)).context("no repetition")?;
        let peak_mib = self.diffs.iter().map(|diff| diff.peak_mib).fold(0, u64::max);
        Ok((DiffMeasurement { peak_mib, ..*diff }, select))
    }
}

struct Bench<'a> {
    options: &'a Options,
    table: Table,
    /// The worker's highest memory in any diff of equal tables.
    peak_mib: Option<u64>,
}

impl Bench<'_> {
    async fn measure_cases(&mut self) -> Result<()> {
        let options = self.options;
        let large_table_cases = [Case::Nearby, Case::Rows, Case::Distant, Case::ThinLink];
        if large_table_cases.into_iter().any(|case| options.includes(case)) {
            Box::pin(self.measure_large_tables()).await?;
        }
        if options.includes(Case::Tables) {
            let small = self.load(options.tables / 10, ROWS_PER_SMALL_TABLE, Keys::Kept).await?;
            let large = self.load(options.tables, ROWS_PER_SMALL_TABLE, Keys::Kept).await?;
            self.measure_growth(options.tables, "tables", [&small, &large]).await?;
        }

        if let Some(peak) = self.peak_mib {
            self.table.add(
                "the worker's peak MiB in these cases",
                Default::default(),
                peak as f64,
                MEMORY_GOAL_MIB,
            );
        }

        for (case, keys) in [(Case::DifferentKeyed, Keys::Kept), (Case::DifferentKeyless, Keys::Dropped)] {
            if options.includes(case) {
                self.measure_all_different(keys).await?;
            }
        }
        Ok(())
    }

    async fn load(&self, tables: u32, rows: u32, keys: Keys) -> Result<LoadedTask> {
        Box::pin(LoadedTask::load(self.options, tables, rows, keys)).await
    }

    /// Measures the cases that share one load. Those with direct connections come first.
    async fn measure_large_tables(&mut self) -> Result<()> {
        let rows = self.options.rows / LARGE_TABLES;
        let mut large = self.load(LARGE_TABLES, rows, Keys::Kept).await?;
        if self.options.includes(Case::Nearby) {
            let series = self.measure_series("nearby servers", &large).await?;
            self.add_duration_ratio(&series, Goal::AtMost(1.25))?;
        }
        if self.options.includes(Case::Rows) {
            let small = self.load(LARGE_TABLES, rows / 10, Keys::Kept).await?;
            self.measure_growth(self.options.rows, "rows", [&small, &large]).await?;
        }

        let proxy = large.start_proxy().await?;
        if self.options.includes(Case::Distant) {
            large.connect_through(&proxy).await?;
            self.measure_distant(&large, &proxy).await?;
        }
        if self.options.includes(Case::ThinLink) {
            large.connect_through(&proxy).await?;
            proxy.limit_bandwidth(THIN_LINK_MBIT);
            let series =
                self.measure_series(&format!("{THIN_LINK_MBIT} Mbit/s to the target"), &large).await?;
            let (diff, select) = self.summarise(&series)?;
            let label = format!("{}: speed ratio", series.label);
            let speed = select.div_duration_f64(diff.time);
            self.table.add(&label, [format_diff(diff), format_select(select)], speed, Goal::AtLeast(3.0));
        }
        Ok(())
    }

    async fn measure_series(&self, label: &str, migration: &LoadedTask) -> Result<Series> {
        migration.warm_up().await?;
        let mut series = Series::new(label);
        for _ in 0..self.options.repetitions {
            series.add_repetition(migration).await?;
        }
        Ok(series)
    }

    /// The nearby diffs also use the proxy, so that both distances pay its CPU cost.
    async fn measure_distant(&mut self, migration: &LoadedTask, proxy: &Proxy) -> Result<()> {
        let away = format!("{} ms round trip", DISTANT_ROUND_TRIP.as_millis());
        let mut near = Series::new("proxy without a delay");
        let mut far = Series::new(&away);
        proxy.set_round_trip(DISTANT_ROUND_TRIP);
        migration.warm_up().await?;

        for _ in 0..self.options.repetitions {
            for (series, round_trip) in [(&mut far, DISTANT_ROUND_TRIP), (&mut near, Duration::ZERO)] {
                proxy.set_round_trip(round_trip);
                series.add_repetition(migration).await?;
            }
        }

        let near = self.add_duration_ratio(&near, Goal::None)?;
        let far = self.add_duration_ratio(&far, Goal::None)?;
        self.table.add_speed_ratio(
            &format!("{away}: share of the nearby speed"),
            far,
            ("nearby", near),
            Goal::AtLeast(0.8),
        );
        Ok(())
    }

    /// Compares a migration with a tenth of `size` rows or tables and a migration with all of them.
    async fn measure_growth(&mut self, size: u32, unit: &str, migrations: [&LoadedTask; 2]) -> Result<()> {
        let mut series = [size / 10, size].map(|size| Series::new(format!("{size} {unit}")));
        for migration in migrations {
            migration.warm_up().await?;
        }

        for _ in 0..self.options.repetitions {
            for (series, migration) in series.iter_mut().zip(migrations) {
                series.add_repetition(migration).await?;
            }
        }

        let small = self.add_duration_ratio(&series[0], Goal::None)?;
        let large = self.add_duration_ratio(&series[1], Goal::None)?;
        let cells =
            [format!("{:.2} s", large.as_secs_f64()), format!("a tenth {:.2} s", small.as_secs_f64())];
        let label = format!("ten times the {unit}: duration ratio");
        self.table.add(&label, cells, large.div_duration_f64(small), Goal::AtMost(12.0));
        Ok(())
    }

    /// Runs a single diff, because the figure is the memory and not the duration.
    async fn measure_all_different(&mut self, keys: Keys) -> Result<()> {
        let rows = self.options.rows / 2;
        let migration = self.load(1, rows, keys).await?;
        migration.toggle_rows("TRUE").await?;

        let (kind, damage) = match keys {
            Keys::Kept => ("with a key", [0, 0, rows]),
            Keys::Dropped => ("without a key", [rows, rows, 0]),
        };
        let label = format!("all {rows} rows differ, {kind}");
        let diff = migration.measure_diff(&label, damage.map(u64::from)).await?;
        let cells = [format_diff(diff), String::new()];
        self.table.add(
            &format!("{label}: the worker's peak MiB"),
            cells,
            diff.peak_mib as f64,
            MEMORY_GOAL_MIB,
        );
        Ok(())
    }

    /// Returns the medians of a series, and records its memory.
    fn summarise(&mut self, series: &Series) -> Result<(DiffMeasurement, Duration)> {
        let (diff, select) = series.medians()?;
        self.peak_mib = self.peak_mib.max(Some(diff.peak_mib));
        Ok((diff, select))
    }

    /// Adds a row that divides the diff's duration by the baseline's, and returns the diff's duration.
    fn add_duration_ratio(&mut self, series: &Series, goal: Goal) -> Result<Duration> {
        let (diff, select) = self.summarise(series)?;
        let label = format!("{}: duration ratio", series.label);
        self.table.add(
            &label,
            [format_diff(diff), format_select(select)],
            diff.time.div_duration_f64(select),
            goal,
        );
        Ok(diff.time)
    }
}

fn format_diff(diff: DiffMeasurement) -> String {
    format!(
        "diff {:.2} s, {:.0}% by checksum, {} MiB",
        diff.time.as_secs_f64(),
        diff.checksum_percent,
        diff.peak_mib
    )
}

fn format_select(time: Duration) -> String {
    format!("`SELECT *` {:.2} s", time.as_secs_f64())
}
