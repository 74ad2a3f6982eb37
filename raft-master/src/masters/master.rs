//! The observed condition of one master.

use std::time::{Duration, Instant};

use dm_consensus::Member;
use dm_proto::peer::{HelloResponse, MasterHealth};

/// A master is behind if it has not applied an entry this long after the leader.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// The last known condition of one master.
#[derive(Clone, Debug)]
pub struct ObservedMaster {
    /// The master's entry in the membership.
    pub member: Member,
    /// Whether the master has responded to the last probe.
    pub is_online: bool,
    /// The last response, or the default value if there was none.
    pub response: HelloResponse,
    /// The number of entries that the leader has applied and this master has not.
    pub lag_entries: u64,
    /// Whether the master responds, but has not kept up with the leader for [`APPLY_TIMEOUT`].
    pub is_behind: bool,
    /// The index that the master has to reach, and since when.
    pub(super) awaited: Option<(u64, Instant)>,
}

impl ObservedMaster {
    /// Returns what the master has reported about itself. Earlier versions report nothing.
    pub fn health(&self) -> Option<&MasterHealth> {
        self.response.health.as_ref()
    }

    /// Returns how many of this master's probes of member `id` have failed in a row, if it has reported that.
    pub(super) fn failed_probes(&self, id: u64) -> Option<u64> {
        self.health()?.probes.as_ref()?.failed.get(&id).copied()
    }

    pub(super) fn can_lead(&self) -> bool {
        self.health().is_none_or(|health| health.key_error.is_none() && !health.in_minority)
    }

    pub(super) fn update(&mut self, response: Option<HelloResponse>, leader_index: u64, now: Instant) {
        self.is_online = response.is_some();
        if let Some(response) = response {
            self.response = response;
        }

        // A master without a health report may not report its applied index either, so it counts as up to date.
        let applied = if self.health().is_some() { self.response.applied_index } else { leader_index };
        self.lag_entries = leader_index.saturating_sub(applied);
        self.awaited = match self.awaited {
            _ if !self.is_online || self.lag_entries == 0 => None,
            Some((index, since)) if applied < index => Some((index, since)),
            _ => Some((leader_index, now)),
        };
        self.is_behind = self.awaited.is_some_and(|(_, since)| now.duration_since(since) >= APPLY_TIMEOUT);
    }
}
