//! Measures the round-trip time to the target and scales requests by it.
//!
//! A lane waits for each response before it sends the next request, so it idles for one round trip per
//! request. A request must keep the server busy for several round trips.

use std::time::Duration;

use tokio::time::Instant;

use crate::error::TargetError;
use crate::link::Link;

/// Below this round-trip time, network latency cannot be distinguished from a busy machine.
const MIN_REMOTE_ROUND_TRIP: Duration = Duration::from_millis(8);
/// The pings run concurrently with the takeover transaction, which has as many round trips.
const PINGS: usize = 3;
const MAX_SIZE_FACTOR: u128 = 4;
/// A row change takes about 10 µs, so this many rows take ten times the millisecond of latency.
const ROWS_PER_MILLISECOND: u128 = 1000;
const MAX_BATCH_ROWS: u128 = 32_000;

/// The shortest round-trip time that a takeover has measured.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RoundTripTime(pub Duration);

impl RoundTripTime {
    /// Pings the target several times and returns the shortest round trip.
    pub(crate) async fn measure(link: &mut Link, timeout: Duration) -> Result<Self, TargetError> {
        let mut shortest = Duration::MAX;
        for _ in 0..PINGS {
            let started = Instant::now();
            link.ping(timeout).await?;
            shortest = shortest.min(started.elapsed());
        }
        Ok(Self(shortest))
    }

    /// Returns the factor by which requests and the queue are larger than for a nearby target.
    pub fn size_factor(self) -> usize {
        (1 + self.0.as_micros() / MIN_REMOTE_ROUND_TRIP.as_micros()).min(MAX_SIZE_FACTOR) as usize
    }

    /// Returns the number of row changes that a batch needs to hide the latency while catching up, or 0 for a
    /// nearby target.
    pub fn batch_rows(self) -> u64 {
        if self.0 < MIN_REMOTE_ROUND_TRIP {
            0
        } else {
            (self.0.as_millis() * ROWS_PER_MILLISECOND).min(MAX_BATCH_ROWS) as u64
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_grow_with_the_round_trip_up_to_a_limit() {
        let at = |ms| RoundTripTime(Duration::from_millis(ms));
        let sizes = [0, 7, 8, 30, 3000].map(|ms| (at(ms).size_factor(), at(ms).batch_rows()));
        assert_eq!(sizes, [(1, 0), (1, 0), (2, 8000), (4, 30_000), (4, 32_000)]);
    }
}
