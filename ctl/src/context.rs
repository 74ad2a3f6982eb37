//! The state that all commands share.

use crate::args::OutputFormat;
use crate::client::{CallOptions, ClusterClient};
use crate::failure::Failure;
use crate::terminal::{Progress, is_interactive_job};
use dm_proto::pb::{OperateTaskRequest, OperateTaskResponse, TaskOp};
use std::time::Duration;

/// The connection to the cluster and the global flags.
#[derive(Debug)]
pub struct Context {
    /// The client for requests to the masters.
    pub masters: ClusterClient,
    /// The value of `--rpc-timeout`.
    pub rpc_timeout: Duration,
    /// The output format, if the user has selected one.
    pub output: Option<OutputFormat>,
    /// The progress indicator of the running command.
    pub(crate) progress: Progress,
}

/// Returns true if progress may be drawn on standard error. It must not mix with JSON that a script reads
/// from a pseudo-terminal.
pub(crate) fn shows_progress(output: Option<OutputFormat>) -> bool {
    is_interactive_job() || output.is_some_and(OutputFormat::is_table)
}

impl Context {
    /// Returns true if responses are printed as tables rather than JSON.
    pub fn prints_tables(&self) -> bool {
        self.output.is_some_and(OutputFormat::is_table)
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
