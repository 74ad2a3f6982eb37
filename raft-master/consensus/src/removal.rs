//! Detects that this member was removed while it was down or partitioned. Its own log does not show that, so
//! it polls the other members.
use std::{sync::Arc, time::Duration};

use openraft::{RaftMetrics, ServerState};
use tokio::time::Instant;

use crate::{
    FatalError,
    identity::Identity,
    network::{Channels, hello},
    types::TypeConfig,
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Finds out whether this member was removed from the cluster.
#[derive(Debug)]
pub(crate) struct RemovalDetector {
    pub identity: Arc<Identity>,
    pub channels: Arc<Channels>,
    /// Peer addresses of other members in this member's configuration.
    pub configured: Vec<String>,
    /// Timeout of a request to another member.
    pub timeout: Duration,
    /// Time without contact from a leader after which polling starts.
    pub leader_timeout: Duration,
    /// When the other members were last polled.
    pub last_poll: Option<Instant>,
    /// Whether a leader has already reported that it does not know this member. Only the second report
    /// counts, because the leader may be about to lose that membership change.
    pub reported_once: bool,
    /// This member's peer address according to the last leader that was polled.
    pub listed_address: Option<String>,
}

impl RemovalDetector {
    /// Returns a fatal error once a leader has reported twice that it does not know this member. Polls the
    /// other members at most once a second, and only if this member has been a voter and has no contact with
    /// a leader.
    pub(crate) async fn check(&mut self, metrics: &RaftMetrics<TypeConfig>) -> Option<FatalError> {
        let identity = &self.identity;
        let in_contact =
            identity.has_leader_contact(self.leader_timeout) || metrics.state == ServerState::Leader;
        if !identity.was_voter() || in_contact {
            self.last_poll = None;
            self.reported_once = false;
            return None;
        }
        if self.last_poll.is_some_and(|at| at.elapsed() < POLL_INTERVAL) {
            return None;
        }
        self.last_poll = Some(Instant::now());

        let own = identity.cluster_id()?;
        let membership = metrics.membership_config.membership();
        let others = membership.nodes().filter(|(id, _)| **id != identity.node_id);
        let mut addresses: Vec<String> = others.map(|(_, node)| node.peer_addr.clone()).collect();
        addresses.extend(self.configured.iter().cloned());
        addresses.sort();
        addresses.dedup();

        for address in addresses.iter().filter(|address| **address != identity.node.peer_addr) {
            let Ok(hello) = hello(identity, &self.channels, address, self.timeout).await else { continue };
            if !hello.leads || hello.cluster_id != own {
                continue;
            }

            self.listed_address = Some(hello.your_address).filter(|address| !address.is_empty());
            if hello.knows_you {
                self.reported_once = false;
                return None;
            }
            if !self.reported_once {
                self.reported_once = true;
                return None;
            }

            let leader = hello.node.unwrap_or_default().name;
            return Some(FatalError::Refused(format!(
                "`{}` was removed from cluster {own}, according to the leader `{leader}`. To add it \
                 again, wipe its data directory {} and start it with another master in --initial-cluster or --join",
                identity.node.name,
                identity.path().display()
            )));
        }
        None
    }
}
