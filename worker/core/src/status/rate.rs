//! Measures the rate of a counter.
use std::time::{Duration, Instant};

/// Shortest time over which a rate is measured.
const WINDOW: Duration = Duration::from_secs(1);

/// A rate that is computed on demand, so that it drops to 0 when the counter stops.
#[derive(Debug, Default)]
pub(super) struct Rate {
    /// The start of the window and the counter's value at that time.
    since: Option<(Instant, u64)>,
    last: u64,
}

impl Rate {
    /// Returns the counter's increase per second in the last completed window, or 0 before the first. Starts
    /// a new window if the current one has lasted at least `WINDOW`.
    pub(super) fn per_second(&mut self, now: Instant, counter: u64) -> u64 {
        let (since, before) = *self.since.get_or_insert((now, counter));
        let elapsed = now.duration_since(since);
        if elapsed >= WINDOW {
            self.last = (counter.saturating_sub(before) as f64 / elapsed.as_secs_f64()).round() as u64;
            self.since = Some((now, counter));
        }
        self.last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stalled_or_reset_counter_has_rate_zero() {
        let (mut rate, start) = (Rate::default(), Instant::now());
        let seen = [(0, 100), (500, 300), (2000, 500), (2100, 500), (3000, 500), (4000, 7), (5000, 17)]
            .map(|(ms, counter)| rate.per_second(start + Duration::from_millis(ms), counter));
        assert_eq!(seen, [0, 0, 200, 200, 0, 0, 10]);
    }
}
