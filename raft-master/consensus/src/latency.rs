//! Warns about members whose network latency is too high for the heartbeat interval.
use std::{collections::BTreeSet, sync::Arc, time::Duration};

use openraft::{Raft, async_runtime::watch::WatchReceiver};
use tokio::time::Instant;

use crate::{
    ConsensusConfig, Machine,
    identity::Identity,
    leadership,
    network::{Channels, hello},
    state::AppliedState,
    types::TypeConfig,
};

/// The longest `heartbeat-interval` that a master accepts, in milliseconds.
const MAX_HEARTBEAT_MS: u128 = 300;
/// Delay before an unreachable member is probed again.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Measures the round-trip time to each member once, as soon as it responds, and logs a warning if the time
/// is too long. Runs until it is dropped.
pub(crate) async fn warn_about_high_latency<M: Machine>(
    raft: Raft<TypeConfig, AppliedState<M>>,
    identity: Arc<Identity>,
    channels: Arc<Channels>,
    config: ConsensusConfig,
) {
    let mut measured = BTreeSet::from([identity.node.name.clone()]);
    // A heartbeat times out after three intervals. The last third is reserved for the follower's disk, which leaves two
    // intervals for the round trip.
    let allowed = config.heartbeat * 2;

    loop {
        let members = leadership::members(&raft.metrics().borrow_watched());
        let members = members.into_iter().map(|member| (member.name, member.peer_addr));
        // Include the configured members: with too much latency, even the first membership is never
        // replicated.
        for (name, addr) in members.chain(config.initial_cluster.clone()) {
            if measured.contains(&name) {
                continue;
            }
            let Some(trip) = measure_round_trip(&identity, &channels, &addr, &config, allowed).await else {
                continue;
            };
            if trip > allowed {
                let round_trip_ms = trip.as_millis();
                let heartbeat_ms = config.heartbeat.as_millis();
                tracing::warn!(master = %name, round_trip_ms, heartbeat_ms, "the network latency to a master is too high: {}", advice(trip));
            }
            measured.insert(name);
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Returns the first round-trip time within `allowed`, or else the shortest of five, because the first probe
/// has to connect and a busy machine delays others. Returns `None` if the member does not respond.
async fn measure_round_trip(
    identity: &Identity,
    channels: &Channels,
    addr: &str,
    config: &ConsensusConfig,
    allowed: Duration,
) -> Option<Duration> {
    let mut shortest = Duration::MAX;
    for _ in 0..5 {
        let started = Instant::now();
        hello(identity, channels, addr, config.peer_timeout).await.ok()?;
        shortest = shortest.min(started.elapsed());
        if shortest <= allowed {
            break;
        }
    }
    Some(shortest)
}

/// Returns advice on the `heartbeat-interval` that suits the round-trip time `trip`.
fn advice(trip: Duration) -> String {
    match trip.as_millis().div_ceil(2).next_multiple_of(50) {
        heartbeat @ ..=MAX_HEARTBEAT_MS => format!(
            "set heartbeat-interval to {heartbeat}ms in the configuration file of every master, and \
             restart them one at a time"
        ),
        _ => format!(
            "no heartbeat-interval is long enough; place the masters within {} ms of each other",
            MAX_HEARTBEAT_MS * 2
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advised_heartbeat_is_half_a_round_trip_or_more() {
        let advice = |ms| advice(Duration::from_millis(ms));
        assert!(advice(301).contains(" 200ms ") && advice(600).contains(" 300ms "));
        assert!(advice(601).contains("within 600 ms"));
    }
}
