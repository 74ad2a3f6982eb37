//! Measures the scale goals, each against its baseline.
use anyhow::{Context, Result};
use clap::ValueEnum;
use dm_tests::Server;

use super::{
    Servers, applications,
    load::{self, Shape},
    setting::Setting,
    sync,
    table::{Goal, Table, format_seconds},
};

const MYSQL: Servers = Servers { source: Server::MySql80, target: Server::MySql84 };
/// The goal for the speed ratio between any load and its baseline.
pub(super) const LOAD_GOAL: Goal = Goal::AtLeast(1.1);

/// A measurement that has a goal.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Case {
    /// The load of 10,000 tables against the load of 1,000, on MariaDB.
    TableScaling,
    /// The load of 1,500 small tables from MySQL 8.0 to 8.4.
    SmallTables,
    /// The load of one large table from MySQL 8.0 to 8.4.
    LargeTable,
    /// Backlogs of single-row and of 100-row transactions from MySQL 8.0 to 8.4.
    MysqlBacklog,
    /// A backlog of 100-row transactions on MariaDB.
    MariadbBacklog,
    /// The backlogs of `bench-workloads` from MySQL 8.0 to 8.4.
    MysqlWorkloads,
    /// The backlogs of `bench-workloads` on MariaDB.
    MariadbWorkloads,
    /// Four loads between MySQL 8.4 servers with default settings.
    DefaultLoads,
}

/// Measures `cases`, or all cases if there are none, and prints a Markdown table.
pub async fn run(cases: &[Case], shrink: u32) -> Result<()> {
    let mut table = Table::default();
    for case in if cases.is_empty() { Case::value_variants() } else { cases } {
        case.measure(&mut table, shrink).await?;
    }
    table.print();
    Ok(())
}

impl Case {
    /// Adds this case's results to `table`. The amount of data is divided by `shrink`.
    pub(super) async fn measure(self, table: &mut Table, shrink: u32) -> Result<()> {
        match self {
            Self::TableScaling => measure_table_scaling(table, 1000 / shrink).await,
            Self::SmallTables => measure_mysql_load(table, Shape::ManyTables, 1500 / shrink, 2).await,
            Self::LargeTable => measure_mysql_load(table, Shape::OneTable, 1, 1_500_000 / shrink).await,
            Self::MysqlBacklog => {
                measure_backlog(table, MYSQL, "1 row of", 3.3, shrink).await?;
                measure_backlog(table, MYSQL, "100 rows", 1.35, shrink).await
            }
            Self::MysqlWorkloads => measure_workloads(table, MYSQL, shrink).await,
            Self::MariadbWorkloads => measure_workloads(table, Servers::default(), shrink).await,
            Self::DefaultLoads => measure_default_loads(table, shrink).await,
            Self::MariadbBacklog => measure_backlog(table, Servers::default(), "100 rows", 1.0, shrink).await,
        }
    }
}

/// Compares the loads of `tables` tables and of ten times as many.
async fn measure_table_scaling(table: &mut Table, tables: u32) -> Result<()> {
    let time = async |tables| {
        let options = load::Options {
            tables: Some(tables),
            rivals: Vec::new(),
            ..load::Options::for_shape(Shape::ManyTables)
        };
        Box::pin(load::run(&options)).await?.ours.first().map(|ours| ours.time).context("no load")
    };

    // One short load depends too much on the machine's varying speed, so four of them surround the long one.
    let before = time(tables).await? + time(tables).await?;
    let many = time(tables * 10).await?;
    let few = (before + time(tables).await? + time(tables).await?) / 4;

    let times = [format_seconds(many), format!("{tables} tables {}", format_seconds(few))];
    let what = format!("load of {} tables, times as long", tables * 10);
    table.add(&what, times, many.div_duration_f64(few), Goal::AtMost(12.0));
    Ok(())
}

async fn measure_mysql_load(table: &mut Table, shape: Shape, tables: u32, rows: u32) -> Result<()> {
    let options = load::Options {
        servers: MYSQL,
        tables: Some(tables),
        rows: Some(rows),
        ..load::Options::for_shape(shape)
    };
    compare_load(table, &format!("load into {}, {tables} × {rows} rows", MYSQL.target), &options).await
}

async fn measure_default_loads(table: &mut Table, shrink: u32) -> Result<()> {
    let servers = Servers { source: Server::MySql84, target: Server::MySql84 };
    let setting = Setting::DEFAULT_SERVERS;
    for (shape, tables, rows) in [
        (Shape::Documents, 1, 80_000 / shrink),
        (Shape::OneTable, 1, 1_000_000 / shrink),
        (Shape::UuidKeys, 1, 500_000 / shrink),
        (Shape::ManyTables, 1500 / shrink, 2),
    ] {
        let options = load::Options {
            servers,
            setting,
            tables: Some(tables),
            rows: Some(rows),
            ..load::Options::for_shape(shape)
        };
        let what = format!("load with default settings, {shape:?}, {tables} × {rows} rows");
        compare_load(table, &what, &options).await?;
    }
    Ok(())
}

/// Compares one load with the baseline.
async fn compare_load(table: &mut Table, what: &str, options: &load::Options) -> Result<()> {
    let figures = Box::pin(load::run(options)).await?;
    let results = figures.ours.first().zip(figures.rivals.first());
    let (ours, rival) = results.context("the baseline could not copy the tables")?;
    table.add_speed_ratio(what, ours.time, ("OUTFILE + LOAD DATA", *rival), LOAD_GOAL);
    Ok(())
}

async fn measure_workloads(table: &mut Table, servers: Servers, shrink: u32) -> Result<()> {
    let options = applications::Options { only: Vec::new(), repeat: 3, shrink, servers };
    Box::pin(applications::measure(&options, table)).await
}

/// Compares raft-dm with the parallel replica on the backlog whose name contains `name`.
pub(super) async fn measure_backlog(
    table: &mut Table,
    servers: Servers,
    name: &str,
    goal: f64,
    shrink: u32,
) -> Result<()> {
    let rows = 1_000_000 / shrink;
    let only = Some(name.to_owned());
    let options = sync::Options {
        rows,
        only,
        no_rivals: false,
        compress: false,
        repeat: 1,
        servers,
        setting: Setting::default(),
    };
    let figures = Box::pin(sync::run(&options)).await?;
    let figures = figures.first().context("the sync benchmark returned no result")?;
    let replica = *figures.times.native.last().context("no replica")?;

    let what = format!(
        "backlog into {}, {rows} updates in transactions of {}",
        servers.target,
        figures.workload.name()
    );
    table.add_speed_ratio(
        &what,
        figures.times.ours,
        ("replica with 4 threads", replica),
        Goal::AtLeast(goal),
    );
    Ok(())
}
