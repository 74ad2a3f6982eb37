//! How far a sync unit is behind its source.
use std::time::{SystemTime, UNIX_EPOCH};

use super::State;

impl State {
    /// Returns the age in seconds of the oldest transaction that is read but not applied.
    pub(super) fn apply_lag(&self) -> u64 {
        let oldest_in_flight = self.in_flight.front().map(|entry| entry.timestamp);
        let oldest = oldest_in_flight.or(self.batch_timestamp).or(self.current_timestamp);
        oldest.map_or(0, seconds_since)
    }

    /// Returns the apply lag or, if only unread transactions remain, an upper bound of their age.
    pub(super) fn seconds_behind(&self) -> u64 {
        let own = match (self.apply_lag(), self.caught_up_at) {
            (0, Some(caught_up)) if self.end.is_some() && !self.has_reached_end() => {
                // Under steady writes the stream is never idle, and is known to catch up only at each poll.
                // The unread events are also younger than the last one read.
                caught_up.elapsed().as_secs().min(plausible_age(self.received_timestamp).unwrap_or(u64::MAX))
            }
            (lag, _) => lag,
        };

        // Events keep the time of the primary, so the subtask's lag and the source's own lag overlap. The result is
        // therefore the larger lag, not their sum.
        let last_event_age =
            if self.received_timestamp == 0 { 0 } else { seconds_since(self.received_timestamp) };
        own.max(self.replica_lag.seconds(last_event_age))
    }
}

/// Returns the seconds since a Unix `timestamp` from the source's clock.
pub(super) fn seconds_since(timestamp: u32) -> u64 {
    plausible_age(timestamp).unwrap_or(0)
}

/// Like [`seconds_since`], but returns `None` if the source's clock is more than a second ahead.
fn plausible_age(timestamp: u32) -> Option<u64> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_secs());
    let timestamp = u64::from(timestamp);
    if timestamp > now + 1 { None } else { Some(now.saturating_sub(timestamp)) }
}
