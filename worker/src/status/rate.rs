//! How fast a counter grows.
use std::time::{Duration, Instant};

/// Shortest time over which a rate is measured.
const WINDOW: Duration = Duration::from_secs(1);

/// Measured when it is asked for, so that it falls to 0 when nothing happens.
#[derive(Debug, Default)]
pub struct Rate {
    /// Beginning of the window, and the counter then.
    since: Option<(Instant, u64)>,
    last: u64,
}

impl Rate {
    /// Growth in a second, during the last window that has ended.
    pub fn per_second(&mut self, now: Instant, counter: u64) -> u64 {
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
    fn a_counter_that_stands_or_begins_anew_has_no_rate() {
        let (mut rate, start) = (Rate::default(), Instant::now());
        let seen = [(0, 100), (500, 300), (2000, 500), (2100, 500), (3000, 500), (4000, 7), (5000, 17)]
            .map(|(ms, counter)| rate.per_second(start + Duration::from_millis(ms), counter));
        assert_eq!(seen, [0, 0, 200, 200, 0, 0, 10]);
    }
}
