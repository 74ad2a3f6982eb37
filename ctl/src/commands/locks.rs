//! `shard-ddl-lock`.

use crate::args::{LockAction, TaskFilter, UnlockLock};
use crate::client::CallOptions;
use crate::context::Context;
use crate::failure::Failure;
use crate::files::resolve_task_name;
use crate::jsonpb;
use dm_proto::pb::{ShowDdlLocksRequest, UnlockDdlLockOp, UnlockDdlLockRequest};

pub(super) async fn show_shard_locks(
    context: &mut Context,
    args: TaskFilter,
    sources: Vec<String>,
) -> Result<String, Failure> {
    let request = ShowDdlLocksRequest { task: args.task.map(resolve_task_name).unwrap_or_default(), sources };
    let response = context
        .masters
        .call(request, CallOptions::default(), async |mut c, r| c.show_ddl_locks(r).await)
        .await?;
    jsonpb::format_message(&response, "ShowDDLLocksResponse")
}

pub(super) async fn unlock_shard_lock(
    context: &mut Context,
    args: UnlockLock,
    sources: Vec<String>,
) -> Result<String, Failure> {
    let op = match args.action {
        LockAction::Skip => UnlockDdlLockOp::SkipLock,
        LockAction::Exec => UnlockDdlLockOp::ExecLock,
    };
    let request = UnlockDdlLockRequest {
        id: args.lock_id,
        replace_owner: args.owner,
        force_remove: args.force_remove,
        op: op.into(),
        sources,
        database: args.database,
        table: args.table,
    };
    let response = context
        .masters
        .call(request, CallOptions::default(), async |mut c, r| c.unlock_ddl_lock(r).await)
        .await?;
    jsonpb::format_message(&response, "UnlockDDLLockResponse")
}
