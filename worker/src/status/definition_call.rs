//! A request to show or change a table definition of a subtask, and who waits for the answer.
use std::time::Duration;

use dm_proto::{
    error::{Code, shell_word},
    worker::DefinitionRequest,
};
use tokio::sync::{mpsc, oneshot};
use tracing::info;

use crate::failure::Failure;

/// The leader waits longer than this.
const DEADLINE: Duration = Duration::from_secs(20);

/// Answered by the subtask's actor, which is the only one that may connect to the target for it.
pub struct DefinitionCall {
    pub request: DefinitionRequest,
    answer: oneshot::Sender<Result<String, Failure>>,
}

impl DefinitionCall {
    /// Hands the request to the subtask's actor and waits for the answer.
    pub async fn make(actor: &mpsc::Sender<Self>, request: DefinitionRequest) -> Result<String, Failure> {
        let (answer, answered) = oneshot::channel();
        let busy = |what: &str| Failure::new(Code::WorkerStage, what.to_owned());
        actor
            .try_send(Self { request, answer })
            .map_err(|_| busy("the subtask is ending, or has too many requests for table definitions"))?;
        match tokio::time::timeout(DEADLINE, answered).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Err(busy("the subtask has ended")),
            Err(_) => Err(busy("the subtask did not answer in time")),
        }
    }

    pub fn refuse_running(self) {
        let task = &self.request.task;
        let failure = Failure::new(
            Code::WorkerStage,
            format!("task {task} is not paused; its table definitions are in use"),
        )
        .workaround(format!("Please execute `dmctl pause-task {}` first.", shell_word(task)));
        // Who asked may have gone.
        let _ = self.answer.send(Err(failure));
    }

    /// Gives what `work` makes of the request, within the time that is waited for it.
    pub async fn answer(self, work: impl Future<Output = Result<String, Failure>>) {
        let request = self.request;
        info!(op = ?request.op(), schema = %request.schema, table = %request.table, "a table definition is shown or changed");
        let done = match tokio::time::timeout(DEADLINE, work).await {
            Ok(done) => done,
            Err(_) => Err(Failure::new(Code::WorkerStage, "the servers did not answer in time")),
        };
        // Who asked may have gone.
        let _ = self.answer.send(done);
    }
}
