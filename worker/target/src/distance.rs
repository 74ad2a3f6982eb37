//! How far away a target is, and what follows from that for the size of packets.
//!
//! A lane sends a packet when the one before is answered, so it rests for a round trip after each. A packet has to keep the server
//! busy for several of them.

use std::time::Duration;

use tokio::time::Instant;

use crate::error::TargetError;
use crate::link::Link;

/// Below it a busy machine can't be told from a distant one.
const NEAR: Duration = Duration::from_millis(8);
/// As many as the transaction of a take-over has round trips, beside which they are sent.
const PINGS: usize = 3;
const MOST_GROWTH: u128 = 4;
/// A row change takes a server about 10 µs: so many of them take ten times as long as a millisecond on the way.
const ROWS_PER_MILLISECOND: u128 = 1000;
const MOST_ROWS: u128 = 32_000;

/// The shortest round trip that a take-over has seen.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Distance(pub Duration);

impl Distance {
    pub(crate) async fn measure(link: &mut Link, deadline: Duration) -> Result<Self, TargetError> {
        let mut shortest = Duration::MAX;
        for _ in 0..PINGS {
            let begun = Instant::now();
            link.ping(deadline).await?;
            shortest = shortest.min(begun.elapsed());
        }
        Ok(Self(shortest))
    }

    /// By how much packets, and the queue before the lanes, are larger than for a target nearby.
    pub fn growth(self) -> usize {
        (1 + self.0.as_micros() / NEAR.as_micros()).min(MOST_GROWTH) as usize
    }

    /// Row changes that a batch of a backlog should have for the way's sake; 0 nearby.
    pub fn rows(self) -> u64 {
        if self.0 < NEAR { 0 } else { (self.0.as_millis() * ROWS_PER_MILLISECOND).min(MOST_ROWS) as u64 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_grow_with_the_round_trip_up_to_a_bound() {
        let at = |ms| Distance(Duration::from_millis(ms));
        let sizes = [0, 7, 8, 30, 3000].map(|ms| (at(ms).growth(), at(ms).rows()));
        assert_eq!(sizes, [(1, 0), (1, 0), (2, 8000), (4, 30_000), (4, 32_000)]);
    }
}
