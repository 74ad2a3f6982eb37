//! The locks that keep two commands from changing the same task or source at once.
use std::time::Duration;

use dm_proto::error::{Code, Error};

use crate::{context::LeaderContext, handler_error::RETRY_AFTER_OTHER_OPERATION, leader::OperationLock};

/// How long to wait for another operation to release a lock.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// Acquires the lock that serialises the operations on `task`.
pub(super) async fn lock_task(ctx: &LeaderContext, task: &str) -> Result<OperationLock, Error> {
    ctx.leader.operations.lock(&format!("task {task}"), LOCK_TIMEOUT).await.ok_or_else(|| {
        let message = format!("another operation on task {task} is running, try again later");
        Error::new(Code::InvalidOperation, message).with_workaround(RETRY_AFTER_OTHER_OPERATION)
    })
}

/// Acquires the lock that serialises the creation, update and removal of sources.
pub(super) async fn lock_sources(ctx: &LeaderContext) -> Result<OperationLock, Error> {
    ctx.leader.operations.lock("sources", LOCK_TIMEOUT).await.ok_or_else(|| {
        Error::new(Code::InvalidOperation, "another operation on sources is running, try again later")
            .with_workaround(RETRY_AFTER_OTHER_OPERATION)
    })
}

/// Acquires the lock that serialises the moves of a source.
pub(crate) async fn lock_source(ctx: &LeaderContext, source_id: &str) -> Result<OperationLock, Error> {
    let lock = ctx.leader.operations.lock(&format!("source {source_id}"), LOCK_TIMEOUT).await;
    lock.ok_or_else(|| {
        Error::new(Code::InvalidOperation, format!("another operation on source {source_id} is running"))
            .with_workaround(RETRY_AFTER_OTHER_OPERATION)
    })
}
