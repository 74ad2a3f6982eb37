//! Fetches the tables and the script of a diff from the workers. They are too large for the periodic reports.
use dm_proto::{
    error::{Code, Error, shell_word},
    pb::{DiffProgress, DiffStage, DiffTable},
    worker::{DiffDetailsRequest, DiffDetailsResponse},
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::timeout;

use super::merge::MergedTables;
use crate::{
    api::workers::{check::worker_client, owner::wait_for_owner},
    context::LeaderContext,
    diff_status::reported_progress,
    handler_error::RETRY_WHEN_WORKER_ONLINE,
    status::ObservedSource,
};

/// Limits the responses that are in memory at once for a task with many sources.
pub(super) const MAX_CONCURRENT_REQUESTS: usize = 16;

/// Returns the merged tables of the `reported` sources, and each source's progress at the time of its tables.
pub(super) async fn collect_tables(
    ctx: &LeaderContext,
    task: &str,
    reported: Vec<DiffProgress>,
    samples: bool,
) -> Result<(Vec<DiffProgress>, Vec<DiffTable>), Error> {
    let requests = stream::iter(reported).map(|reported| source_tables(ctx, task, reported, samples));
    let mut responses = requests.buffered(MAX_CONCURRENT_REQUESTS);
    let mut sources = Vec::new();
    let mut merged = MergedTables::default();
    while let Some((progress, tables)) = responses.try_next().await? {
        merged.add_source(&progress, tables);
        sources.push(progress);
    }
    Ok((sources, merged.finish()))
}

/// Fetches the tables of one source. A source that is still waiting for its worker has none.
async fn source_tables(
    ctx: &LeaderContext,
    task: &str,
    reported: DiffProgress,
    samples: bool,
) -> Result<(DiffProgress, Vec<DiffTable>), Error> {
    let source = reported.source.clone();
    let id = reported.id;
    let observed = ctx.state(|state| ObservedSource::capture(ctx, state, &source));
    let has_report = observed.is_some_and(|observed| reported_progress(&observed, task, id).is_some());
    if !has_report && reported.stage() == DiffStage::DiffRunning {
        return Ok((reported, Vec::new()));
    }

    let request =
        DiffDetailsRequest { source_id: source.clone(), task: task.to_owned(), id, samples, sql_page: None };
    let DiffDetailsResponse { progress, tables, .. } = fetch_details(ctx, request).await?;
    let is_complete = |progress: &DiffProgress| {
        progress.id == id
            && (progress.stage() != DiffStage::DiffFinished || progress.tables == tables.len() as u64)
    };
    match progress.filter(is_complete) {
        Some(progress) => Ok((DiffProgress { source, ..progress }, tables)),
        None => Err(Code::DiffFailed
            .error(format!(
                "the worker of source {source} returned an incomplete result for the diff of task {task}"
            ))
            .with_workaround(format!("Compare the tables again with `dmctl diff {}`.", shell_word(task)))),
    }
}

/// Sends `request` to the worker of its source. An error in the response becomes the error of the call.
pub(super) async fn fetch_details(
    ctx: &LeaderContext,
    request: DiffDetailsRequest,
) -> Result<DiffDetailsResponse, Error> {
    let DiffDetailsRequest { task, source_id: source, .. } = &request;
    let request_error = |cause: &str| {
        Code::WorkerTimeout
            .error(format!("cannot fetch the diff of task {task} from the worker of source {source}"))
            .with_cause(cause)
            .with_workaround(RETRY_WHEN_WORKER_ONLINE)
    };

    let channel = wait_for_owner(ctx, source).await.map(|owner| owner.channel);
    let mut client = worker_client(channel.ok_or_else(|| request_error("no worker is connected"))?);
    let rpc_timeout = ctx.node.settings.timing.rpc_timeout;
    let response = match timeout(rpc_timeout, client.diff_details(request.clone())).await {
        Ok(Ok(response)) => response.into_inner(),
        Ok(Err(status)) => return Err(request_error(status.message())),
        Err(_) => return Err(request_error(&format!("timed out after {} s", rpc_timeout.as_secs()))),
    };
    match response.error {
        Some(error) => Err(error.into()),
        None => Ok(response),
    }
}
