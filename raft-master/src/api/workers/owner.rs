//! Finds the worker that serves the requests for a source.
use std::collections::BTreeSet;

use dm_proto::error::{Code, Error};
use dm_state::Binding;
use futures::future::join_all;
use tokio::time::{Instant, timeout_at};
use tonic::transport::Channel;

use crate::{context::LeaderContext, handler_error::HandlerError};

/// The connected worker of a source.
pub(crate) struct Owner {
    pub binding: Binding,
    pub channel: Channel,
    /// The revision of the worker's last assignment.
    pub sent_revision: u64,
    /// Whether the worker has confirmed that it serves the source.
    has_source: bool,
}

/// Waits up to one lease until a worker serves `source`. After a restart, an election or a failover, a worker is online
/// shortly before it has its sources, and a command must not fail in that gap.
pub(crate) async fn wait_for_owner(ctx: &LeaderContext, source: &str) -> Option<Owner> {
    let deadline = Instant::now() + ctx.node.settings.timing.liveness.lease;
    let mut changes = ctx.leader.workers.changes();
    loop {
        changes.mark_unchanged();
        let owner = current_owner(ctx, source);
        let is_served = owner.as_ref().is_some_and(|owner| owner.has_source);
        if is_served || ctx.state(|state| !state.sources.contains_key(source)) {
            return owner;
        }
        if timeout_at(deadline, changes.changed()).await.is_err() {
            return owner;
        }
    }
}

fn current_owner(ctx: &LeaderContext, source: &str) -> Option<Owner> {
    let binding = ctx.binding(source)?;
    let observation = ctx.owner(&binding)?;
    let has_source = observation.source(source, binding.epoch).is_some();
    Some(Owner {
        binding,
        channel: observation.channel?,
        sent_revision: observation.sent_revision,
        has_source,
    })
}

/// Returns the binding of each source once its worker is connected. Fails if a source has no connected worker
/// after one lease.
pub(crate) async fn wait_for_owners(
    ctx: &LeaderContext,
    sources: &BTreeSet<String>,
) -> Result<Vec<(String, Binding)>, HandlerError> {
    let found = join_all(sources.iter().map(|id| wait_for_owner(ctx, id))).await;

    let mut owners = Vec::new();
    let mut unbound = Vec::new();
    for (id, owner) in sources.iter().zip(found) {
        match owner {
            Some(owner) => owners.push((id.clone(), owner.binding)),
            None => unbound.push(id.as_str()),
        }
    }

    if !unbound.is_empty() {
        let live = ctx.leader.workers.live(std::time::Instant::now());
        if let Some(error) = unbound.iter().find_map(|id| ctx.missing_credentials_error(id, &live)) {
            return Err(error.into());
        }
        let message = format!("sources [{}] have not bound", unbound.join(" "));
        return Err(Error::new(Code::SourcesUnbound, message).into());
    }
    Ok(owners)
}

/// Returns a live worker to check a source: the worker `name`, or any worker if `name` is empty. Returns
/// `None` if there is none within one lease, which gives a new leader time to connect. Fails if `name` is not
/// registered.
pub(crate) async fn find_worker_for_check(
    ctx: &LeaderContext,
    name: &str,
) -> Result<Option<String>, HandlerError> {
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
        if timeout_at(deadline, changes.changed()).await.is_err() {
            return Ok(None);
        }
    }
}
