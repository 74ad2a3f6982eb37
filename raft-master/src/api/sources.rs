//! What `operate-source create` and `update` have in common.
use std::time::Duration;

use dm_proto::error::{Code, Error};
use tokio::time::Instant;

use crate::{context::LeaderContext, leader::OperationLock, problem::Problem};

/// Longest wait for another operation on sources.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// Keeps other operations from the sources.
pub async fn lock_sources(ctx: &LeaderContext) -> Result<OperationLock, Error> {
    ctx.leader.operations.lock("sources", LOCK_TIMEOUT).await.ok_or_else(|| {
        Error::new(Code::InvalidOperation, "another operation on sources is running, try again later")
    })
}

/// Said of a source that no worker could check.
pub const UNCHECKED: &str = "no dm-worker is online, so the source is not checked yet";

/// A live worker that can check a source: the one with this name, or any for an empty name. Waits for a lease: right after an election the
/// sessions are only being opened. `None`: no worker is online.
pub async fn checking_worker(ctx: &LeaderContext, name: &str) -> Result<Option<String>, Problem> {
    let mut changes = ctx.leader.workers.changes();
    let until = Instant::now() + ctx.node.settings.timing.liveness.lease;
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
        if tokio::time::timeout_at(until, changes.changed()).await.is_err() {
            return Ok(None);
        }
    }
}
