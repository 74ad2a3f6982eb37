//! Compares sync with a replica while both servers wait for their disks.
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::ValueEnum;
use dm_tests::{Cluster, Database, Server, TaskFile, compare_databases};
use futures::future::try_join_all;

use super::{SCHEMA, TIMEOUT, fill_table};
use crate::{
    bench::{
        median_run,
        replica::{gtid_position, start_replica},
        server_options,
        sync::time_backlog,
        table::{Goal, Table},
    },
    deployment::{Deployment, SOURCE, TASK},
};

const ROWS: u64 = 250_000;
const THREADS: u32 = 16;
const READ_DELAY: Duration = Duration::from_millis(2);
/// Each table has about six times the size of the buffer pool. The parent of a child has half its ID.
///
/// These tables have so few pages that the backlogs insert into each page several times. Unless splits are their point,
/// the inserted values are therefore short.
const TABLES: [(&str, &str, &str); 5] = [
    ("plain", "id INT PRIMARY KEY, n INT, pad VARBINARY(510)", "2 * i, 0, REPEAT('a', 510)"),
    ("parents", "id INT PRIMARY KEY, n INT, pad BINARY(255), more BINARY(255)", "i, 0, '', ''"),
    (
        "children",
        "id INT PRIMARY KEY, parent INT, n INT, pad BINARY(255), more BINARY(255), \
         FOREIGN KEY (parent) REFERENCES parents (id) ON DELETE CASCADE",
        "2 * i, i, 0, '', ''",
    ),
    ("accounts", "id INT PRIMARY KEY, name VARBINARY(500) NOT NULL UNIQUE", "i, RPAD(1000000 + i, 500, 'a')"),
    (
        "indexed",
        "id INT PRIMARY KEY, name VARBINARY(500) NOT NULL, KEY (name)",
        "i, RPAD(1000000 + i, 500, 'a')",
    ),
];

/// The changes that each transaction of a backlog makes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Shape {
    /// Updates a scattered row.
    Update,
    /// Inserts a scattered row, and updates one of 1,000 counters.
    Insert,
    /// Updates a scattered row of a table with ON DELETE CASCADE.
    Cascade,
    /// The same, but every tenth transaction deletes a parent.
    ParentDeletes,
    /// Inserts into a table with a second unique key, and updates a counter.
    UniqueKey,
    /// The same with a long value, so that most inserts split an index page.
    PageSplits,
    /// Updates an indexed column to a long value, and a counter.
    IndexedColumn,
}

impl Shape {
    /// Returns the statements of transaction `serial`. No row is changed twice, as in a table of billions.
    fn statements(self, serial: u64) -> String {
        let row = serial * 104_729 % ROWS + 1;
        let counter = format!("UPDATE counters SET n = n + 1 WHERE id = {}", row % 997 + 1);
        let short_name = format!("'{}'", 1_000_000 + ROWS - row);
        let name = format!("RPAD({short_name}, 500, 'b')");
        let insert_account =
            |name| format!("INSERT INTO accounts VALUES ({ROWS} + {serial}, {name}); {counter}");
        match self {
            Self::Update => format!("UPDATE plain SET n = n + 1 WHERE id = 2 * {row}"),
            Self::Insert => format!("INSERT INTO plain VALUES (2 * {row} + 1, 0, ''); {counter}"),
            Self::ParentDeletes if serial.is_multiple_of(10) => {
                format!("DELETE FROM parents WHERE id = {row}")
            }
            Self::Cascade | Self::ParentDeletes => {
                format!("UPDATE children SET n = n + 1 WHERE id = 2 * {row}")
            }
            Self::UniqueKey => insert_account(short_name),
            Self::PageSplits => insert_account(name),
            Self::IndexedColumn => format!("UPDATE indexed SET name = {name} WHERE id = {row}; {counter}"),
        }
    }
}

/// The options of `dm-chaos bench-cold`.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    /// The version of all three servers: mysql-8.0, mysql-8.4 or mariadb.
    #[arg(long, default_value = "mysql-8.4", value_parser = Server::parse_target)]
    server: Server,
    /// Run only these shapes.
    #[arg(long, value_delimiter = ',')]
    only: Vec<Shape>,
    /// The transactions of each backlog.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=13_000))]
    transactions: u64,
    /// Measure this many backlogs of each shape without page splits, and report the median.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=3))]
    repeat: u64,
}

pub async fn run(options: &Options) -> Result<()> {
    let (deployment, replica) = Box::pin(start_servers(options.server)).await?;
    let Deployment { cluster, source, target } = &deployment;

    let mut table = Table::default();
    let mut serials = 1..;
    for &shape in
        Shape::value_variants().iter().filter(|shape| options.only.is_empty() || options.only.contains(shape))
    {
        let mut runs = Vec::new();
        // After one backlog, most pages have been split.
        let repeat =
            if matches!(shape, Shape::PageSplits | Shape::IndexedColumn) { 1 } else { options.repeat };
        for _ in 0..repeat {
            cluster.dmctl(&["pause-task", TASK]).await?.success()?;
            let transactions = serials
                .by_ref()
                .take(options.transactions as usize)
                .map(|serial| format!("BEGIN; {}; COMMIT", shape.statements(serial)));
            let backlog = Vec::from_iter([format!("USE {SCHEMA}")].into_iter().chain(transactions));
            source.run(&Vec::from_iter(backlog.iter().map(String::as_str))).await?;

            let before = target.page_read_time()?;
            let run = time_backlog(&deployment, &[(&replica, THREADS)]).await?;
            let reads = (target.page_read_time()? - before).div_duration_f64(run.ours);
            println!(
                "{shape:?}: raft-dm {:.2?} with {reads:.1} reads in progress, replica {:.2?}; CPU of the worker {:.2?}, the target {:.2?}",
                run.ours, run.native[0], run.worker_cpu, run.target_cpu
            );
            runs.push((run, reads));
        }

        let (run, reads) = median_run(runs, |(run, _)| run.ours);
        table.add_speed_ratio(
            &format!("{shape:?}"),
            run.ours,
            ("replica", run.native[0]),
            Goal::AtLeast(4.0),
        );
        table.add("page reads in progress", Default::default(), reads, Goal::AtLeast(7.0));
    }
    table.print();

    target.delay_page_reads(Duration::ZERO)?;
    let diff = compare_databases(source, target, &[SCHEMA]).await?;
    ensure!(diff.is_equal(), "source and target differ after the benchmark: {diff}");
    Ok(())
}

/// Returns a replicating deployment and a stopped replica, with the same rows.
async fn start_servers(server: Server) -> Result<(Deployment, Database)> {
    let cold = server_options().with_slow_disk().line("log-slave-updates=ON");
    let source = Database::start(
        server,
        server_options().line("loose-binlog-transaction-dependency-tracking=WRITESET"),
    )
    .await?;
    let target = Database::start(server, cold.clone()).await?;
    let replica = Database::start(server, cold).await?;

    try_join_all([&source, &target, &replica].map(async |server| {
        for (name, columns, values) in TABLES {
            fill_table(server, name, columns, values, ROWS).await?;
        }
        fill_table(server, "counters", "id INT PRIMARY KEY, n INT", "i, 0", 1000).await
    }))
    .await?;

    start_replica(&source, &replica, &gtid_position(&mut source.conn().await?, TIMEOUT).await?).await?;
    replica.run(&["STOP REPLICA"]).await?;

    let deployment = Deployment { cluster: Cluster::start(1, 1).await?, source, target };
    deployment
        .run_task(&TaskFile {
            mode: "incremental".to_owned(),
            ..TaskFile::new(TASK, SOURCE, &deployment.target, &[SCHEMA])
        })
        .await?;
    deployment
        .target
        .wait_for_row(&format!("SELECT 1 FROM dm_meta.{TASK}_checkpoint WHERE stream = 0"))
        .await?;

    deployment.target.delay_page_reads(READ_DELAY)?;
    replica.delay_page_reads(READ_DELAY)?;
    Ok((deployment, replica))
}
