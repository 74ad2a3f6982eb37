//! When a subtask that is behind will have caught up, by how fast its lag shrinks.
use std::time::{Duration, Instant};

/// Lag is known in whole seconds: over a shorter time its change says little.
const WINDOW: Duration = Duration::from_secs(10);

/// The trend of one subtask's lag.
pub(super) struct CatchingUp {
    since: Instant,
    lag_then: u64,
    /// Seconds of lag that go in a second; `None` while it does not shrink.
    speed: Option<f64>,
}

impl CatchingUp {
    pub(super) fn new(lag: u64, now: Instant) -> Self {
        Self { since: now, lag_then: lag, speed: None }
    }

    /// Seconds that are left; `None` while no end is in sight.
    pub(super) fn remaining(&mut self, lag: u64, now: Instant) -> Option<f64> {
        let passed = now.duration_since(self.since);
        if passed >= WINDOW {
            let speed = (lag < self.lag_then).then(|| (self.lag_then - lag) as f64 / passed.as_secs_f64());
            *self = Self { speed, ..Self::new(lag, now) };
        }
        // A second is what the rounding of the binlog's times makes of no lag at all.
        if lag <= 1 { Some(0.0) } else { self.speed.map(|speed| lag as f64 / speed) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lag_that_shrinks_has_an_end() {
        let start = Instant::now();
        let mut trend = CatchingUp::new(100, start);
        let mut after = |seconds, lag| trend.remaining(lag, start + Duration::from_secs(seconds));
        assert_eq!(after(5, 90), None);
        assert_eq!(after(10, 80), Some(40.0));
        assert_eq!(after(15, 70), Some(35.0));
        assert_eq!(after(20, 95), None);
        assert_eq!(after(21, 0), Some(0.0));
    }
}
