//! Keeps the keys that this member rejects up to date.
//!
//! They come from the applied state. A member that has been down or cut off lacks the latest ones, and a revoked master
//! could pose as its leader and keep it from ever getting them. So a member also asks the others: before it serves
//! anything, and regularly afterwards. Members report only their applied state, so a false report does not spread.
use std::{sync::Arc, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};
use openraft::{Raft, async_runtime::watch::WatchReceiver};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::{
    ConsensusConfig, Machine, Member,
    identity::Identity,
    leadership,
    network::{Channels, hello_with_revoked_keys},
    state::AppliedState,
    types::TypeConfig,
};

/// How often a member without a leader asks the others.
const ASK_INTERVAL: Duration = Duration::from_secs(1);
/// How often a member with a leader asks the others, because that leader may be a revoked master.
const ASK_INTERVAL_WITH_LEADER: Duration = Duration::from_secs(5);
/// How long a starting member waits for the rest once a majority has responded. The quickest may be the revoked one.
const STRAGGLER_TIMEOUT: Duration = Duration::from_millis(500);

/// A member is unreachable, or another cluster has its address.
struct NoResponse;

/// The response of a member that knows of further revocations.
struct Report {
    /// The key with which that member completes a handshake.
    server_key: String,
    revoked_keys: Vec<String>,
}

impl Report {
    fn revokes(&self, other: &Self) -> bool {
        self.revoked_keys.contains(&other.server_key)
    }
}

/// Returns the keys in `reports`, except in those of revoked members. Two members that revoke each other are both
/// believed, or else a revoked master could silence every report of its revocation.
fn credible_keys(reports: &[Report]) -> Vec<&String> {
    let is_revoked =
        |report: &Report| reports.iter().any(|other| other.revokes(report) && !report.revokes(other));
    reports.iter().filter(|report| !is_revoked(report)).flat_map(|report| &report.revoked_keys).collect()
}

/// Passes revoked keys to this member's [`dm_net::Security`].
pub(crate) struct Revocations<M: Machine> {
    pub raft: Raft<TypeConfig, AppliedState<M>>,
    pub state: AppliedState<M>,
    pub identity: Arc<Identity>,
    pub channels: Arc<Channels>,
    pub config: ConsensusConfig,
}

impl<M: Machine> Revocations<M> {
    /// Rejects the keys that the applied state lists.
    pub(crate) fn enforce_applied(&self) {
        self.state.with(|machine, _| self.config.security.revoke_keys(machine.revoked_keys()));
    }

    /// Rejects the keys that the other members have revoked. A member that does not respond is skipped, because a
    /// master must start without a quorum.
    pub(crate) async fn ask_at_start(&self) {
        self.ask_other_members(STRAGGLER_TIMEOUT).await;
    }

    /// Asks all other members, and waits at most `straggler_timeout` once a majority of the voters has responded.
    async fn ask_other_members(&self, straggler_timeout: Duration) {
        let security = &self.config.security;
        if security.config().is_none() {
            return;
        }

        let mut others = leadership::members(&self.raft.metrics().borrow_watched());
        let voters = others.iter().filter(|member| member.voter).count();
        others.retain(|member| member.id != self.identity.node_id);
        let mut silent_voters = others.iter().filter(|member| member.voter).count();
        let mut pending = FuturesUnordered::new();
        for member in &others {
            pending.push(async move { (member.voter, self.ask(member).await) });
        }

        let mut reports: Vec<Report> = Vec::new();
        let mut deadline = Instant::now() + self.config.peer_timeout * 2;
        while let Ok(Some((is_voter, response))) = timeout_at(deadline, pending.next()).await {
            let Ok(report) = response else { continue };
            reports.extend(report);
            silent_voters -= usize::from(is_voter);
            if silent_voters * 2 < voters {
                deadline = deadline.min(Instant::now() + straggler_timeout);
            }
        }

        // The applied state may have revoked a responder in the meantime.
        let known = security.revoked_keys();
        reports.retain(|report| !known.contains(&report.server_key));
        security.revoke_keys(credible_keys(&reports));
    }

    /// Returns the report of a member, or `None` if it knows of no further revocation.
    async fn ask(&self, member: &Member) -> Result<Option<Report>, NoResponse> {
        let address = self.channels.address(member.id).unwrap_or_else(|| member.peer_addr.clone());
        let time_limit = self.config.peer_timeout;
        let hello = hello_with_revoked_keys(&self.identity, &self.channels, &address, time_limit).await;
        let hello = hello.map_err(|_| NoResponse)?;
        if self.identity.cluster_id().is_none_or(|own| own != hello.cluster_id) {
            return Err(NoResponse);
        }

        // The usual response has no news, and needs no further handshake.
        let security = &self.config.security;
        let known = security.revoked_keys();
        if hello.revoked_keys.iter().all(|key| known.binary_search(key).is_ok()) {
            return Ok(None);
        }
        match timeout(time_limit, Box::pin(security.server_key(&address))).await {
            Ok(Ok(server_key)) => Ok(Some(Report { server_key, revoked_keys: hello.revoked_keys })),
            Ok(Err(_)) | Err(_) => Err(NoResponse),
        }
    }

    /// Follows the applied state and the other members until it is cancelled.
    pub(crate) async fn follow(self) {
        tokio::join!(self.follow_applied_state(), self.ask_regularly());
    }

    async fn follow_applied_state(&self) {
        let mut applied = self.state.applied();
        loop {
            self.enforce_applied();
            if applied.changed().await.is_err() {
                return;
            }
        }
    }

    /// Waits for every member in each round. The first round is due at once, because the start may have skipped some.
    async fn ask_regularly(&self) {
        loop {
            self.ask_other_members(self.config.peer_timeout * 2).await;

            let due = Instant::now() + ASK_INTERVAL_WITH_LEADER;
            sleep(ASK_INTERVAL).await;
            while Instant::now() < due
                && self.identity.leader_seen_ago().is_some_and(|ago| ago <= ASK_INTERVAL)
            {
                sleep(ASK_INTERVAL).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(server_key: &str, revoked_keys: &[&str]) -> Report {
        let revoked_keys = revoked_keys.iter().map(|key| (*key).to_owned()).collect();
        Report { server_key: server_key.to_owned(), revoked_keys }
    }

    #[test]
    fn the_report_of_a_revoked_master_is_dropped() {
        let reports = [report("lost", &["admin"]), report("honest", &["lost"])];
        assert_eq!(credible_keys(&reports), ["lost"]);
    }

    #[test]
    fn a_revoked_master_cannot_silence_the_report_of_its_revocation() {
        let reports = [report("lost", &["honest"]), report("honest", &["lost"])];
        assert_eq!(credible_keys(&reports), ["honest", "lost"]);
    }
}
