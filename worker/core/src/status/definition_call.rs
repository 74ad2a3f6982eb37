//! Passes a request about table definitions, or for a reload, to a subtask's actor.
use std::time::Duration;

use dm_proto::{
    error::{Code, shell_word},
    worker::{DefinitionRequest, DefinitionResponse},
};
use dm_worker_db::failure::Failure;
use tokio::sync::{mpsc, oneshot};
use tracing::info;

/// Shorter than the leader's timeout for the call.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

/// A request with its reply channel. Only the subtask's actor may handle it, because that requires a
/// takeover.
pub struct DefinitionCall {
    pub request: DefinitionRequest,
    reply: oneshot::Sender<Result<DefinitionResponse, Failure>>,
}

impl DefinitionCall {
    /// Sends `request` to the subtask's actor and waits for the result.
    pub async fn send(
        actor: &mpsc::Sender<Self>,
        request: DefinitionRequest,
    ) -> Result<DefinitionResponse, Failure> {
        let (reply, receiver) = oneshot::channel();
        let task = request.task.clone();
        let busy = |reason: &str| {
            Failure::new(
                Code::WorkerStage,
                format!("cannot access the table definitions of task {task}: {reason}"),
            )
            .workaround("Wait until `query-status` shows that the task is paused, then retry the command.")
        };

        actor
            .try_send(Self { request, reply })
            .map_err(|_| busy("the subtask is stopping or has too many pending requests"))?;
        match tokio::time::timeout(CALL_TIMEOUT, receiver).await {
            Ok(Ok(reply)) => reply,
            Ok(Err(_)) => Err(busy("the subtask has stopped")),
            Err(_) => Err(busy("timed out waiting for the subtask")),
        }
    }

    /// Replies with an error that asks the operator to pause the task.
    pub fn reject_not_paused(self) {
        let task = &self.request.task;
        let failure = Failure::new(
            Code::WorkerStage,
            format!("cannot access the table definition: task {task} is not paused"),
        )
        .workaround(format!("Run `dmctl pause-task {}` first.", shell_word(task)));
        // The caller may have timed out, so a failed send is ignored.
        let _ = self.reply.send(Err(failure));
    }

    /// Runs `work` with a timeout and sends its result to the caller.
    pub async fn respond_with(self, work: impl Future<Output = Result<DefinitionResponse, Failure>>) {
        let request = self.request;
        info!(op = ?request.op(), schema = %request.schema, table = %request.table, "handling a table definition request");

        let done = match tokio::time::timeout(CALL_TIMEOUT, work).await {
            Ok(done) => done,
            Err(_) => Err(Failure::new(
                Code::WorkerStage,
                format!(
                    "cannot access the tables of task {}: timed out waiting for the source or the target",
                    request.task
                ),
            )
            .workaround("Check that the source and the target respond, then retry the command.")),
        };

        // The caller may have timed out, so a failed send is ignored.
        let _ = self.reply.send(done);
    }
}
