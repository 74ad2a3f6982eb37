//! Watches openraft's metrics for leadership changes and engine failures.
use std::{future::Future, pin::pin, sync::Arc};

use openraft::{
    RaftMetrics, ServerState, alias::WatchReceiverOf, async_runtime::watch::WatchReceiver, errors::Fatal,
};
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;

use crate::{FatalError, Leadership, Member, fatal::FatalFlag, network::Channels, types::TypeConfig};

/// Returns a task that watches openraft's metrics until `stop`, and the channel on which it publishes the
/// leadership. The task also keeps the addresses in `channels` current, and raises a fatal error if the
/// engine stops.
pub(crate) fn watch_leadership(
    mut metrics: WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
    own_id: u64,
    channels: Arc<Channels>,
    fatal_flag: FatalFlag,
    stop: CancellationToken,
) -> (impl Future<Output = ()> + Send + 'static, watch::Receiver<Leadership>) {
    let (sender, receiver) = watch::channel(Leadership::default());
    let task = async move {
        let mut membership_id = None;
        let mut fatal = pin!(fatal_flag.wait());
        loop {
            let now = metrics.borrow_watched().clone();
            let running = now.running_state.clone();
            if membership_id != *now.membership_config.log_id() {
                membership_id = *now.membership_config.log_id();
                channels.set_members(&members(&now));
            }

            let mut leadership = leadership(&now, own_id, &sender.borrow());
            // An engine that has stopped does not lead.
            leadership.is_leader &= running.is_ok();
            sender.send_if_modified(|old| {
                let changed = *old != leadership;
                *old = leadership;
                changed
            });

            if let Err(error) = running {
                if !stop.is_cancelled() {
                    fatal_flag.raise(match error {
                        Fatal::StorageError(error) => FatalError::Storage(error.to_string()),
                        other => FatalError::Engine(other.to_string()),
                    });
                }
                return;
            }

            tokio::select! {
                changed = metrics.changed() => if changed.is_err() {
                    if !stop.is_cancelled() {
                        fatal_flag.raise(FatalError::Engine("it stopped unexpectedly".into()));
                    }
                    break;
                },
                () = stop.cancelled() => break,
                // After a fatal error this member is not the leader, even if the engine still reports that it
                // is.
                _ = &mut fatal => break,
            }
        }
        sender.send_modify(|leadership| leadership.is_leader = false);
    };
    (task, receiver)
}

fn leadership(metrics: &RaftMetrics<TypeConfig>, own_id: u64, previous: &Leadership) -> Leadership {
    let leader =
        metrics.current_leader.and_then(|id| members(metrics).into_iter().find(|member| member.id == id));
    let is_leader = metrics.state == ServerState::Leader && metrics.current_leader == Some(own_id);
    let term = metrics.current_term;
    let elected_at = match previous.elected_at {
        Some(at) if previous.term == term => Some(at),
        _ => is_leader.then(Instant::now),
    };
    Leadership { term, is_leader, elected_at, leader }
}

/// Returns all members, sorted by name.
pub(crate) fn members(metrics: &RaftMetrics<TypeConfig>) -> Vec<Member> {
    let membership = metrics.membership_config.membership();
    let mut members: Vec<Member> = membership
        .nodes()
        .map(|(id, node)| Member {
            id: *id,
            name: node.name.clone(),
            peer_addr: node.peer_addr.clone(),
            client_addr: node.client_addr.clone(),
            voter: membership.voter_ids().any(|voter| voter == *id),
        })
        .collect();
    members.sort_by(|a, b| a.name.cmp(&b.name));
    members
}
