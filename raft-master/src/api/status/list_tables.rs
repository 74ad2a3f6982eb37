//! Fetches the state of a task's tables from the workers, page by page.
use std::time::Duration;

use dm_proto::{
    error::{Code, Error},
    pb::{ListTablesRequest, ListTablesResponse, TableSource},
    tables::keep_first_tables,
    worker::{SubtaskTablesRequest, SubtaskTablesResponse},
};
use futures::{StreamExt as _, stream};
use tokio::time::{Instant, timeout_at};

use crate::{
    api::workers::{check::worker_client, fan_out::fan_out_sources, wait::wait_for_first_reports},
    context::LeaderContext,
    handler_error::HandlerError,
    node::now_ms,
};

const DEFAULT_PAGE_TABLES: u32 = 100;
const MAX_PAGE_TABLES: u32 = 1000;
/// Limits the responses that are in memory at once for a task with many sources.
const MAX_CONCURRENT_REQUESTS: usize = 16;
/// Workers respond from memory, so one that needs longer is frozen or unreachable.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns one page of the tables. A source whose worker does not respond is named, and does not fail the request.
pub(crate) async fn handle(
    ctx: LeaderContext,
    request: ListTablesRequest,
) -> Result<ListTablesResponse, HandlerError> {
    let task = &request.task;
    let sources = task_sources(&ctx, task);
    let sources = fan_out_sources(&ctx, &sources, &[task, &request.filter])?;
    if sources.is_empty() {
        let error = Code::TaskNotFound.error(format!("task {task} does not exist"));
        return Err(error.with_workaround("List the tasks with `dmctl query-status`.").into());
    }
    let page_tables = page_size(&request)?;
    wait_for_first_reports(&ctx, &sources.iter().cloned().collect()).await?;

    // Any source may have all tables up to the end of the page.
    let page_end = request.offset.saturating_add(page_tables);
    let order = request.order();
    let query = SubtaskTablesRequest {
        source_id: String::new(),
        task: task.clone(),
        filter: request.filter.clone(),
        order: order.into(),
        descending: request.descending,
        limit: page_end,
    };

    let mut page = ListTablesResponse { result: true, ..ListTablesResponse::default() };
    for_each_source(&ctx, sources, &query, |response| {
        page.matching += response.matching;
        page.total += response.total;
        page.sources.extend(response.source);
        page.tables.extend(response.tables);
        keep_first_tables(&mut page.tables, order, request.descending, page_end as usize);
    })
    .await;

    page.tables.drain(..page.tables.len().min(request.offset as usize));
    page.sources.sort_by(|a, b| a.source.cmp(&b.source));
    page.now_ms = now_ms();
    Ok(page)
}

/// Returns the sources on which `task` exists.
pub(crate) fn task_sources(ctx: &LeaderContext, task: &str) -> Vec<String> {
    ctx.state(|state| state.tasks.get(task).iter().flat_map(|task| task.subtasks.keys().cloned()).collect())
}

fn page_size(request: &ListTablesRequest) -> Result<u32, Error> {
    match request.limit {
        0 => Ok(DEFAULT_PAGE_TABLES),
        1..=MAX_PAGE_TABLES => Ok(request.limit),
        limit => Err(Code::RequestTooLarge
            .error(format!("a page can have at most {MAX_PAGE_TABLES} tables, not {limit}"))
            .with_workaround("Request the tables in several pages.")),
    }
}

/// Sends `query` to the worker of each source, and passes the responses to `receive` as they arrive.
pub(crate) async fn for_each_source(
    ctx: &LeaderContext,
    sources: Vec<String>,
    query: &SubtaskTablesRequest,
    mut receive: impl FnMut(SubtaskTablesResponse),
) {
    // All sources share the deadline, so that a frozen worker with many sources delays the caller only once.
    let deadline = Instant::now() + RESPONSE_TIMEOUT;
    let requests = stream::iter(sources).map(|source| async move {
        let request = SubtaskTablesRequest { source_id: source.clone(), ..query.clone() };
        fetch_tables(ctx, request, deadline).await.unwrap_or_else(|error| SubtaskTablesResponse {
            source: Some(TableSource { source, error, ..TableSource::default() }),
            ..SubtaskTablesResponse::default()
        })
    });

    let mut responses = requests.buffer_unordered(MAX_CONCURRENT_REQUESTS);
    while let Some(response) = responses.next().await {
        receive(response);
    }
}

/// Returns the response of the source's worker, or the reason why there is none.
async fn fetch_tables(
    ctx: &LeaderContext,
    request: SubtaskTablesRequest,
    deadline: Instant,
) -> Result<SubtaskTablesResponse, String> {
    let binding = ctx.binding(&request.source_id).ok_or("the source has no worker")?;
    let worker = &binding.worker;
    let channel = ctx.owner(&binding).and_then(|owner| owner.channel);
    let mut client = worker_client(channel.ok_or_else(|| format!("worker {worker} is not connected"))?);

    match timeout_at(deadline, client.subtask_tables(request)).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) if status.code() == tonic::Code::Unimplemented => {
            Err(format!("worker {worker} runs an earlier version, which does not list tables"))
        }
        Ok(Err(status)) => Err(format!("the request to worker {worker} has failed: {}", status.message())),
        Err(_) => Err(format!("worker {worker} has not responded within {} s", RESPONSE_TIMEOUT.as_secs())),
    }
}
