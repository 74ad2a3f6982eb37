//! Compares the cost of the same requests with 100 and with 1,000 sources, on the same number of workers.

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use dm_proto::pb::{OperateTaskRequest, TaskOp, master_client::MasterClient};
use tonic::transport::Channel;

use super::{Bench, SOURCES, TASK_SOURCES, source_id, task_name};
use crate::bench::clients;

const REPETITIONS: usize = 3;
/// Each measurement takes this long, which is also the interval of the leader's periodic work.
const PERIOD: Duration = Duration::from_secs(5);
const ROWS: [&str; 7] = [
    "change of 50 subtasks, ms",
    "leader's CPU for it, ms",
    "pause or resume of one subtask, confirmed by its worker, ms",
    "leader's CPU for it, ms",
    "status of one source, ms",
    "leader's CPU for it, ms",
    "idle leader, % of a core",
];

/// Prints a table for these programs, and one for those in each of the `others` directories.
pub(super) async fn run(others: &[PathBuf]) -> Result<()> {
    for programs in std::iter::once(None).chain(others.iter().cloned().map(Some)) {
        let small = measure(programs.clone(), SOURCES / 10).await?;
        let large = measure(programs.clone(), SOURCES).await?;
        let title = programs.map_or("this version".to_owned(), |dir| dir.display().to_string());
        println!(
            "\n| {title} | 100 sources | 1,000 sources | factor (goal for a change: 2) |\n|---|---|---|---|"
        );
        for ((row, small), large) in ROWS.iter().zip(small).zip(large) {
            println!("| {row} | {small:.2} | {large:.2} | {:.2} |", large / small);
        }
    }
    Ok(())
}

/// Returns the median of each of the [`ROWS`].
async fn measure(programs: Option<PathBuf>, sources: usize) -> Result<Vec<f64>> {
    let bench = Bench::start(programs, sources).await?;
    bench.cluster.attach_logs(bench.measure_setup().await)?;

    let mut runs = Vec::new();
    for _ in 0..REPETITIONS {
        let change = time_requests(&bench, async |master, n| {
            clients::commit_change(master, &task_name(n % bench.tasks()), n as u64).await
        })
        .await?;
        let pause = time_requests(&bench, pause_or_resume).await?;
        let status = time_requests(&bench, async |master, n| {
            clients::count_subtasks(master, &[source_id(n % sources)]).await.map(drop)
        })
        .await?;
        let [idle_ms, idle_cpu_ms] = time_requests(&bench, async |_, _| {
            tokio::time::sleep(PERIOD).await;
            Ok(())
        })
        .await?;
        runs.push([&change[..], &pause, &status, &[idle_cpu_ms / idle_ms * 100.0]].concat());
    }

    let median = |row: usize| {
        let mut values: Vec<f64> = runs.iter().map(|run| run[row]).collect();
        values.sort_by(f64::total_cmp);
        values[REPETITIONS / 2]
    };
    Ok((0..ROWS.len()).map(median).collect())
}

async fn pause_or_resume(master: &mut MasterClient<Channel>, n: usize) -> Result<()> {
    let op = if n.is_multiple_of(2) { TaskOp::Pause } else { TaskOp::Resume };
    let request = OperateTaskRequest {
        op: op.into(),
        name: task_name(0),
        sources: vec![source_id(n / 2 % TASK_SOURCES)],
    };
    let response = master.operate_task(request).await?.into_inner();
    ensure!(response.result && response.sources.iter().all(|row| row.result), "{response:?}");
    Ok(())
}

/// Sends requests from one client to the leader. Returns the milliseconds of real time and of the leader's CPU
/// per request.
async fn time_requests(
    bench: &Bench,
    request: impl AsyncFn(&mut MasterClient<Channel>, usize) -> Result<()>,
) -> Result<[f64; 2]> {
    let (leader, usage) = bench.leader().await?;
    let mut master = clients::connect(&bench.cluster.member(&leader)?.addr()).await?;

    let cpu = usage.cpu()?;
    let begun = Instant::now();
    let mut count = 0;
    while begun.elapsed() < PERIOD {
        request(&mut master, count).await?;
        count += 1;
    }
    Ok([begun.elapsed(), usage.cpu()? - cpu].map(|total| total.as_secs_f64() * 1000.0 / count as f64))
}
