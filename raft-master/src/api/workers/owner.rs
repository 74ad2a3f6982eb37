//! Finds the worker that serves the requests for a source.
use dm_state::Binding;
use tokio::time::{Instant, timeout_at};
use tonic::transport::Channel;

use crate::context::LeaderContext;

/// The connected worker of a source.
pub struct Owner {
    pub binding: Binding,
    pub channel: Channel,
    /// The revision of the worker's last assignment.
    pub sent_revision: u64,
    /// Whether the worker has confirmed that it serves the source.
    has_source: bool,
}

/// Waits up to one lease until a worker serves `source`. After a restart, an election or a failover, a worker is online
/// shortly before it has its sources, and a command must not fail in that gap.
pub async fn wait_for_owner(ctx: &LeaderContext, source: &str) -> Option<Owner> {
    let deadline = Instant::now() + ctx.node.settings.timing.liveness.lease;
    let mut changes = ctx.leader.workers.changes();
    loop {
        changes.mark_unchanged();
        let owner = current_owner(ctx, source);
        if owner.as_ref().is_some_and(|owner| owner.has_source)
            || ctx.state(|state| !state.sources.contains_key(source))
            || timeout_at(deadline, changes.changed()).await.is_err()
        {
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
