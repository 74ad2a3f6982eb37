//! What every command works with.

use crate::args::Output;
use crate::client::{CallOptions, Masters};
use crate::failure::Failure;
use dm_proto::pb::{OperateTaskRequest, OperateTaskResponse, TaskOp};
use std::time::Duration;

/// The cluster, and the flags of the whole program.
#[derive(Debug)]
pub struct Context {
    /// The cluster.
    pub masters: Masters,
    /// Deadline of query-status.
    pub rpc_timeout: Duration,
    /// How answers are printed.
    pub output: Output,
}

impl Context {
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
