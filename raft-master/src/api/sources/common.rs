//! Helpers for `operate-source create` and `update`.
use std::time::Duration;

use dm_proto::error::{Code, Error};
use tokio::time::Instant;

use crate::{
    context::LeaderContext,
    handler_error::{HandlerError, RETRY_AFTER_OTHER_OPERATION},
    leader::OperationLock,
};

/// How long to wait for another operation on sources to finish.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// Acquires the lock that serialises the creation, update and removal of sources.
pub async fn lock_sources(ctx: &LeaderContext) -> Result<OperationLock, Error> {
    ctx.leader.operations.lock("sources", LOCK_TIMEOUT).await.ok_or_else(|| {
        Error::new(Code::InvalidOperation, "another operation on sources is running, try again later")
            .with_workaround(RETRY_AFTER_OTHER_OPERATION)
    })
}

/// The warning for a source that no worker could check.
pub const UNCHECKED_WARNING: &str = "no dm-worker is online, so the source is not checked yet";

/// Returns a live worker to check a source: the worker `name`, or any worker if `name` is empty. Returns
/// `None` if there is none within one lease, which gives a new leader time to connect. Fails if `name` is not
/// registered.
pub async fn find_worker_for_check(ctx: &LeaderContext, name: &str) -> Result<Option<String>, HandlerError> {
    let mut changes = ctx.leader.workers.changes();
    let deadline = Instant::now() + ctx.node.settings.timing.liveness.lease;
    loop {
        changes.mark_unchanged();
        if name.is_empty() && ctx.state(|state| state.workers.is_empty()) {
            return Ok(None);
        }
        let live = ctx.leader.workers.live(std::time::Instant::now());
        if let Some(worker) = live.into_iter().find(|w| name.is_empty() || w == name) {
            return Ok(Some(worker));
        }
        if !name.is_empty() && !ctx.state(|state| state.workers.contains_key(name)) {
            let message = format!("dm-worker with name {name} not exists");
            return Err(Error::new(Code::WorkerUnknown, message).into());
        }
        if tokio::time::timeout_at(deadline, changes.changed()).await.is_err() {
            return Ok(None);
        }
    }
}
