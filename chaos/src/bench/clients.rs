//! Requests to the masters, sent singly or concurrently.
use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use dm_proto::pb::{
    LimitLoadRequest, OperateSourceRequest, QueryStatusListRequest, SourceOp, StartTaskRequest,
    master_client::MasterClient,
};
use futures::future::try_join_all;
use tonic::transport::{Channel, Endpoint};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

/// Connects to the master at `address`.
pub(super) async fn connect(address: &str) -> Result<MasterClient<Channel>> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?;
    let channel = endpoint.connect_timeout(Duration::from_secs(1)).timeout(REQUEST_TIMEOUT).connect().await?;
    Ok(MasterClient::new(channel).max_decoding_message_size(usize::MAX))
}

/// Creates a source from each configuration text in `files`.
pub(super) async fn create_sources(master: &mut MasterClient<Channel>, files: Vec<String>) -> Result<()> {
    let request =
        OperateSourceRequest { op: SourceOp::StartSource.into(), config: files, ..Default::default() };
    let response = master.operate_source(request).await?.into_inner();
    let rejected = response.sources.iter().find(|row| !row.result);
    ensure!(response.result && rejected.is_none(), "{}: {rejected:?}", response.msg);
    Ok(())
}

/// Starts a task from its configuration text.
pub(super) async fn start_task(master: &mut MasterClient<Channel>, file: String) -> Result<()> {
    let response =
        master.start_task(StartTaskRequest { task: file, ..Default::default() }).await?.into_inner();
    let rejected = response.sources.iter().find(|row| !row.result);
    ensure!(
        response.result && rejected.is_none(),
        "{} {}: {rejected:?}",
        response.msg,
        response.check_result
    );
    Ok(())
}

/// Commits a small state change through Raft by setting the task's load limit to `n + 1`.
pub(super) async fn commit_change(master: &mut MasterClient<Channel>, task: &str, n: u64) -> Result<()> {
    let request = LimitLoadRequest { task: task.to_owned(), rows_per_second: n + 1, ..Default::default() };
    let response = master.limit_load(request).await?.into_inner();
    ensure!(response.result, "{}", response.msg);
    Ok(())
}

/// Returns the number of subtasks that `query-status` reports for `sources`.
pub(super) async fn count_subtasks(master: &mut MasterClient<Channel>, sources: &[String]) -> Result<usize> {
    let request = QueryStatusListRequest { name: String::new(), sources: sources.to_vec() };
    let response = master.query_status(request).await?.into_inner();
    ensure!(response.result, "{}", response.msg);
    Ok(response.sources.iter().map(|s| s.sub_task_status.len()).sum())
}

/// Runs `call` `total` times from concurrent clients that are spread over the masters. Returns the calls per
/// second.
pub(super) async fn measure_throughput<F>(
    masters: &[String],
    clients: usize,
    total: u64,
    call: F,
) -> Result<f64>
where
    F: AsyncFn(&mut MasterClient<Channel>, u64) -> Result<()>,
{
    let next = AtomicU64::new(0);
    let mut connections = Vec::new();
    for address in masters.iter().cycle().take(clients) {
        connections.push(connect(address).await.with_context(|| address.clone())?);
    }

    let begun = Instant::now();
    // Each client's `async move` block must take references, not the values.
    let next = &next;
    let call = &call;
    try_join_all(connections.into_iter().map(|mut connection| async move {
        loop {
            let n = next.fetch_add(1, Ordering::Relaxed);
            if n >= total {
                return anyhow::Ok(());
            }
            call(&mut connection, n).await?;
        }
    }))
    .await?;
    Ok(total as f64 / begun.elapsed().as_secs_f64())
}
