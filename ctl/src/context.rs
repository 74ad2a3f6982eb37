//! What every command works with.

use crate::args::Output;
use crate::client::{CallOptions, Masters};
use crate::failure::Failure;
use crate::terminal::{Progress, is_attended};
use dm_proto::pb::{OperateTaskRequest, OperateTaskResponse, TaskOp};
use std::time::Duration;

/// The cluster, and the flags of the whole program.
#[derive(Debug)]
pub struct Context {
    /// The cluster.
    pub masters: Masters,
    /// Deadline of query-status.
    pub rpc_timeout: Duration,
    /// How answers are printed, where the user has said it.
    pub output: Option<Output>,
    /// Of the command that runs.
    pub(crate) progress: Progress,
}

/// Whether standard error may show progress. It must not get between the JSON that a script reads from a pseudo-terminal.
pub(crate) fn shows_progress(output: Option<Output>) -> bool {
    is_attended() || output.is_some_and(Output::is_table)
}

impl Context {
    /// Whether answers are printed for people.
    pub fn prints_tables(&self) -> bool {
        self.output.is_some_and(Output::is_table)
    }

    /// Stops, pauses or resumes one task.
    pub async fn operate_task(
        &mut self,
        op: TaskOp,
        name: String,
        sources: Vec<String>,
    ) -> Result<OperateTaskResponse, Failure> {
        let request = OperateTaskRequest { op: op.into(), name, sources };
        self.masters.call(request, CallOptions::default(), async |mut c, r| c.operate_task(r).await).await
    }
}
