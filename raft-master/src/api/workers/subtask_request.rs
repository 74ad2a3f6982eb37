//! Sends a request about a subtask's tables to the worker that runs the subtask.
use dm_proto::{
    error::{Code, Error},
    pb::CommonWorkerResponse,
    worker::{DefinitionRequest, DefinitionResponse},
};
use tokio::time::timeout;

use super::{
    check::worker_client,
    owner::{Owner, wait_for_owner},
    source_results::source_failure,
};
use crate::context::LeaderContext;

/// Sends the request of `command` to the worker that runs the subtask. Returns the worker's name and its response.
pub(crate) async fn call_worker(
    ctx: &LeaderContext,
    command: &str,
    request: DefinitionRequest,
) -> Result<(String, DefinitionResponse), CommonWorkerResponse> {
    let task = &request.task.clone();
    let source = &request.source_id.clone();
    let Some(task_revision) = ctx.state(|state| state.subtask(task, source).map(|s| s.revision)) else {
        let error = Error::new(Code::TaskNotFound, format!("task {task} has no source {source}"))
            .with_workaround("Check the task and source names with `dmctl query-status`.");
        return Err(source_failure(error.to_string(), source, ""));
    };
    let Some(Owner { binding, channel, sent_revision, .. }) = wait_for_owner(ctx, source).await else {
        return Err(source_failure(format!("source {source} relevant worker-client not found"), source, ""));
    };

    // Use the revision of the last assignment. A higher one would make the worker reject the session's pings.
    let request =
        DefinitionRequest { authority: Some(ctx.leader.authority(sent_revision)), task_revision, ..request };
    let mut client = worker_client(channel);

    let worker = &binding.worker;
    let rpc_timeout = ctx.node.settings.timing.rpc_timeout;
    let no_response = |cause: String| {
        let message = format!("dm-worker {worker} did not respond to the {command} request for task {task}");
        Error::new(Code::WorkerTimeout, message)
            .with_workaround(
                "Check with `dmctl list-member --worker` that the worker is online, then retry. A \
                 requested change may already have taken effect.",
            )
            .with_cause(cause)
    };

    let error = match timeout(rpc_timeout, client.definition(request)).await {
        Ok(Ok(response)) => match response.into_inner() {
            DefinitionResponse { error: Some(error), .. } => Error::from(error),
            response => return Ok((worker.clone(), response)),
        },
        Ok(Err(status)) => no_response(status.message().to_owned()),
        Err(_) => no_response(format!("timed out after {} s", rpc_timeout.as_secs())),
    };
    Err(source_failure(error.to_string(), source, worker))
}
