//! Estimates when a subtask will catch up, from the rate at which its lag shrinks.
use std::time::{Duration, Instant};

/// Lag has a resolution of one second, so a shorter window would be too noisy.
const WINDOW: Duration = Duration::from_secs(10);

/// The trend of one subtask's lag.
pub(super) struct LagTrend {
    since: Instant,
    initial_lag: u64,
    /// The decrease of the lag per second, or `None` if it is not decreasing.
    speed: Option<f64>,
}

impl LagTrend {
    pub(super) fn new(lag: u64, now: Instant) -> Self {
        Self { since: now, initial_lag: lag, speed: None }
    }

    /// Records the current lag and returns the estimated seconds to catch up, or `None` if the lag is not
    /// decreasing.
    pub(super) fn seconds_to_catch_up(&mut self, lag: u64, now: Instant) -> Option<f64> {
        let passed = now.duration_since(self.since);
        if passed >= WINDOW {
            let speed =
                (lag < self.initial_lag).then(|| (self.initial_lag - lag) as f64 / passed.as_secs_f64());
            *self = Self { speed, ..Self::new(lag, now) };
        }

        // Binlog timestamps are rounded, so a lag of one second can mean none.
        if lag <= 1 { Some(0.0) } else { self.speed.map(|speed| lag as f64 / speed) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_shrinking_lag_has_an_estimate() {
        let start = Instant::now();
        let mut trend = LagTrend::new(100, start);
        let mut after = |seconds, lag| trend.seconds_to_catch_up(lag, start + Duration::from_secs(seconds));
        assert_eq!(after(5, 90), None);
        assert_eq!(after(10, 80), Some(40.0));
        assert_eq!(after(15, 70), Some(35.0));
        assert_eq!(after(20, 95), None);
        assert_eq!(after(21, 0), Some(0.0));
    }
}
