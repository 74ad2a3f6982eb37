//! The lease of one worker process, which adapts to the round-trip times of its pings.
//!
//! The target fences a worker that has lost its sources, so a lease that is too short costs time but never data.
use std::time::{Duration, Instant};

use crate::settings::LivenessTimeouts;

/// The lease is this many times the slowest recent round trip. The maximum predicts the stalls of a busy machine
/// better than the mean and the variance do.
const ROUND_TRIP_FACTOR: u32 = 8;
/// A round trip counts for one to two such periods.
const SAMPLE_PERIOD: Duration = Duration::from_secs(30);

/// The time for which a worker counts as alive without further messages.
#[derive(Clone, Debug)]
pub struct Lease {
    limits: LivenessTimeouts,
    start: Instant,
    duration: Duration,
    /// Pings that were sent before this time measure an outage instead of a round trip.
    measured_since: Instant,
    /// Whether a round trip has been measured since `measured_since`.
    is_measured: bool,
    period_start: Instant,
    /// The slowest round trip of the previous period.
    previous_slowest: Duration,
    /// The slowest round trip of the current period.
    slowest: Duration,
}

impl Lease {
    /// Creates a full lease that begins at `start`.
    pub fn new(limits: LivenessTimeouts, start: Instant) -> Self {
        Self {
            limits,
            start,
            duration: limits.lease,
            measured_since: start,
            is_measured: false,
            period_start: start,
            previous_slowest: Duration::ZERO,
            slowest: Duration::ZERO,
        }
    }

    /// Returns when the lease was last renewed.
    pub fn start(&self) -> Instant {
        self.start
    }

    pub fn duration(&self) -> Duration {
        self.duration
    }

    pub fn is_expired(&self, now: Instant) -> bool {
        now.duration_since(self.start) >= self.duration
    }

    /// Renews the lease for a message that arrives `now` and shows that the worker was responsive at `alive_at`.
    pub fn renew(&mut self, alive_at: Instant, now: Instant) {
        if self.is_expired(now) {
            // The link may have become slower than the lease, so the next round trip gets the full lease.
            self.measured_since = now;
            self.is_measured = false;
        }
        self.start = self.start.max(alive_at);
    }

    /// Records a ping that was sent at `sent` and is acknowledged `now`.
    pub fn record_round_trip(&mut self, sent: Instant, now: Instant) {
        if now.duration_since(self.period_start) >= SAMPLE_PERIOD {
            self.period_start = now;
            self.previous_slowest = self.slowest;
            self.slowest = Duration::ZERO;
        }
        if sent >= self.measured_since {
            self.slowest = self.slowest.max(now.duration_since(sent));
            self.is_measured = true;
        }
    }

    /// Sets the duration of the lease from the recorded round trips.
    pub fn adapt(&mut self) {
        let LivenessTimeouts { lease, min_lease } = self.limits;
        self.duration = if self.is_measured {
            (self.previous_slowest.max(self.slowest) * ROUND_TRIP_FACTOR).clamp(min_lease, lease)
        } else {
            lease
        };
    }

    /// Grants the full lease until the next call of [`Self::adapt`]. An expired lease stays expired.
    pub fn extend_to_full(&mut self, now: Instant) {
        if !self.is_expired(now) {
            self.duration = self.limits.lease;
        }
    }

    /// Postpones the expiry by a `pause` of the leader that ends `now`.
    pub fn postpone(&mut self, pause: Duration, now: Instant) {
        self.start = (self.start + pause).min(now).max(self.start);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// Acknowledges `count` consecutive pings after `round_trip_ms` each, and returns the lease in milliseconds.
    fn ping(lease: &mut Lease, count: u32, round_trip_ms: u64) -> u128 {
        for _ in 0..count {
            let sent = lease.start() + ms(200);
            let now = sent + ms(round_trip_ms);
            lease.renew(now, now);
            lease.record_round_trip(sent, now);
            lease.adapt();
        }
        lease.duration().as_millis()
    }

    fn short_lease() -> Lease {
        let mut lease = Lease::new(LivenessTimeouts::default(), Instant::now());
        lease.adapt();
        assert_eq!(lease.duration(), ms(3000), "no round trip is known");
        assert_eq!(ping(&mut lease, 1, 1), 1000);
        lease
    }

    #[test]
    fn the_lease_follows_the_slowest_recent_round_trip() {
        let mut lease = short_lease();
        assert_eq!(ping(&mut lease, 1, 250), 2000);
        assert_eq!(ping(&mut lease, 1, 900), 3000);
        assert_eq!(ping(&mut lease, 150, 0), 3000);
        assert_eq!(ping(&mut lease, 150, 0), 1000);
    }

    #[test]
    fn an_outage_is_not_a_round_trip_but_a_slower_link_is() {
        let mut lease = short_lease();
        assert_eq!(ping(&mut lease, 1, 2000), 3000);
        assert_eq!(ping(&mut lease, 3, 1), 1000);
        assert_eq!(ping(&mut lease, 10, 2000), 3000);
        assert_eq!(ping(&mut lease, 3, 1), 3000);
    }

    #[test]
    fn a_configured_lease_does_not_adapt() {
        let mut lease = Lease::new(LivenessTimeouts::fixed(ms(2000)), Instant::now());
        assert_eq!([ping(&mut lease, 5, 1), ping(&mut lease, 5, 900)], [2000, 2000]);
    }

    #[test]
    fn only_a_response_revives_an_expired_lease() {
        let mut lease = short_lease();
        let start = lease.start();
        lease.extend_to_full(start + ms(1000));
        lease.renew(start, start + ms(1100));
        lease.postpone(ms(500), start + ms(1600));
        assert!(lease.is_expired(start + ms(1600)));
    }

    #[test]
    fn a_pause_of_the_leader_does_not_count() {
        let mut lease = short_lease();
        let start = lease.start();
        lease.postpone(ms(5000), start + ms(5200));
        assert!(!lease.is_expired(start + ms(5999)) && lease.is_expired(start + ms(6000)));
    }
}
