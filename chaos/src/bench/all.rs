//! Runs the benchmarks of loads, backlogs and diffs in turn, and compares each result with its goal.
use std::time::Duration;

use anyhow::{Context, Result};
use clap::ValueEnum as _;

use super::{
    Servers, diff, failover,
    goals::{self, Case, LOAD_GOAL},
    load::{self, Shape},
    setting::Setting,
    sync,
    table::{Goal, Table, format_seconds},
};

/// The round-trip time to a target in another city.
const REMOTE_ROUND_TRIP_MS: u64 = 30;
const REMOTE_TARGET: Setting =
    Setting { distance: Some(REMOTE_ROUND_TRIP_MS), default_servers: false, bandwidth: None };
const KILLS: u32 = 10;

fn backlog_options(name: &str, rows: u32, setting: Setting) -> sync::Options {
    sync::Options {
        rows,
        only: Some(name.to_owned()),
        no_rivals: false,
        compress: false,
        repeat: 1,
        servers: Servers::default(),
        setting,
    }
}

/// Measures every load shape, backlog and diff against its baseline, and prints Markdown tables.
pub async fn run_comparisons() -> Result<()> {
    let mut table = Table::default();
    measure_remote_target(&mut table).await?;

    let default_servers = Setting::DEFAULT_SERVERS;
    for (what, shape, setting) in [
        ("one table of 1.5 million rows with AUTO_INCREMENT", Shape::OneTable, Setting::default()),
        ("eight tables, 2 million rows", Shape::EightTables, Setting::default()),
        ("the same with default server settings", Shape::EightTables, default_servers),
        ("1,500 tables of two rows", Shape::ManyTables, Setting::default()),
        ("120,000 rows of 5 KB", Shape::LargeRows, Setting::default()),
        ("750,000 rows, five secondary indexes", Shape::FiveKeys, Setting::default()),
    ] {
        let figures = load::run(&load::Options { setting, ..load::Options::for_shape(shape) }).await?;
        let (ours, rival) = figures
            .ours
            .first()
            .zip(figures.rivals.first())
            .context("the baseline could not copy the tables")?;
        table.add_speed_ratio(
            &format!("load, {what}"),
            ours.time,
            ("OUTFILE + LOAD DATA", *rival),
            LOAD_GOAL,
        );
    }

    goals::measure_backlog(&mut table, Servers::default(), "1 row of", 1.5, 1).await?;
    for case in Case::value_variants() {
        case.measure(&mut table, 1).await?;
    }

    table.print();
    diff::run(&diff::Options::default()).await
}

/// Measures load, sync and failover with a remote target, and adds the results to `table`.
async fn measure_remote_target(table: &mut Table) -> Result<()> {
    let away = format!("{REMOTE_ROUND_TRIP_MS} ms round trip");
    let figures =
        load::run(&load::Options { setting: REMOTE_TARGET, ..load::Options::for_shape(Shape::FourTables) })
            .await?;
    let ([near, far], [rival]) = (figures.ours.as_slice(), figures.rivals.as_slice()) else {
        anyhow::bail!("the baseline could not copy the tables")
    };

    let start = [
        format!("{} round trips", far.start.round_trips),
        format!("local {}", format_seconds(near.start.time)),
    ];
    table.add(
        &format!("{away}: seconds from `start-task` to the first rows"),
        start,
        far.start.time.as_secs_f64(),
        Goal::AtMost(2.0),
    );

    let what = format!("{away}: load of 400,000 rows in four tables");
    table.add_speed_ratio(&what, far.time, ("OUTFILE + LOAD DATA", *rival), Goal::None);
    let what = format!("{away}: the same from the first rows on");
    table.add_speed_ratio(
        &what,
        far.time - far.start.time,
        ("local", near.time - near.start.time),
        Goal::AtLeast(0.9),
    );

    for name in ["1 row of", "at random"] {
        let [near, far] = &sync::run(&backlog_options(name, 1_000_000, REMOTE_TARGET)).await?[..] else {
            anyhow::bail!("the sync benchmark returned no result")
        };
        let what = format!(
            "{away}: backlog of a million transactions of {}, from the first rows on",
            far.workload.name()
        );
        table.add_speed_ratio(
            &what,
            far.times.ours - far.times.start,
            ("local", near.times.ours - near.times.start),
            Goal::AtLeast(0.9),
        );
    }

    let worst = failover::worst_worker_failover(KILLS, REMOTE_ROUND_TRIP_MS).await?.as_secs_f64();
    let what = format!("{away}: seconds from killing a worker to the next write");
    table.add(&what, [format!("the worst of {KILLS}"), String::new()], worst, Goal::AtMost(3.0));
    Ok(())
}

/// What one amount of work has cost.
#[derive(Clone, Copy, Default)]
struct Cost {
    time: Duration,
    peak_mib: u64,
}

/// Prints time and memory usage for a typical amount of work and for ten times as much.
pub async fn run_scaling() -> Result<()> {
    let mut lines = Vec::new();
    let mut add = |what: &str, [small, large]: [Cost; 2]| {
        let times = format!(
            "{} | {} | {:.1}",
            format_seconds(small.time),
            format_seconds(large.time),
            large.time.div_duration_f64(small.time)
        );
        lines.push(format!("| {what} | {times} | {} MiB | {} MiB |", small.peak_mib, large.peak_mib));
    };

    for (what, shape, tables, rows) in [
        ("10,000 tables", Shape::ManyTables, Some(1000), None),
        ("20 million rows in one table", Shape::OneTable, None, Some(2_000_000)),
        ("100 sources on one worker", Shape::ManySources, Some(10), None),
    ] {
        let mut costs = [Cost::default(); 2];
        for (cost, factor) in costs.iter_mut().zip([1, 10]) {
            let figures = load::run(&load::Options {
                tables: tables.map(|count| count * factor),
                rows: rows.map(|count| count * factor),
                rivals: Vec::new(),
                ..load::Options::for_shape(shape)
            })
            .await?;
            let ours = figures.ours.first().context("no load")?;
            *cost = Cost { time: ours.time, peak_mib: ours.peak_mib };
        }
        add(what, costs);
    }

    let mut costs = [Cost::default(); 2];
    for (cost, rows) in costs.iter_mut().zip([5_000_000, 50_000_000]) {
        let figures = sync::run(&sync::Options {
            no_rivals: true,
            compress: false,
            ..backlog_options("100 rows", rows, Setting::default())
        })
        .await?;
        let times = &figures.first().context("the sync benchmark returned no result")?.times;
        *cost = Cost { time: times.ours, peak_mib: times.peak_mib };
    }
    add("a backlog of 50 million changes", costs);

    println!(
        "\n| | time at a tenth | at full size | factor | worker's peak memory at a tenth | at full size |\n|---|---|---|---|---|---|\n{}",
        lines.join("\n")
    );
    Ok(())
}
