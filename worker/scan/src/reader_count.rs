//! Doubles the readers of a load or a diff for as long as that raises the throughput.
use std::time::Duration;

/// The time over which a rate is measured.
pub const TRIAL_TIME: Duration = Duration::from_secs(5);
/// Twice the readers must be this much faster, or else they only add load.
const MIN_GAIN: f64 = 1.25;
/// Later tables may behave differently, so a failed trial is repeated after this many measurements.
const PAUSE_MEASUREMENTS: u32 = 30;

/// The current number of readers, and the state of the search for a better one.
#[derive(Debug, Clone, Copy)]
pub struct ReaderCount {
    current: usize,
    max: usize,
    /// The measurement before the running trial.
    previous: Option<Measurement>,
    /// The number of measurements until the next trial.
    pause: u32,
}

#[derive(Debug, Clone, Copy)]
struct Measurement {
    readers: usize,
    rate: f64,
}

impl ReaderCount {
    pub fn new(initial: u32, max: u32) -> Self {
        Self { current: initial.max(1) as usize, max: max as usize, previous: None, pause: 0 }
    }

    pub fn get(&self) -> usize {
        self.current
    }

    /// Returns whether the next measurement can change the number.
    pub fn is_searching(&self) -> bool {
        self.pause == 0 && (self.current < self.max || self.previous.is_some())
    }

    /// Records the rate of the current readers. The servers can accept `spare` further connections.
    pub fn record(&mut self, rate: f64, spare: usize) {
        if self.pause > 0 {
            self.pause -= 1;
        } else if self.previous.is_some_and(|previous| rate < previous.rate * MIN_GAIN) {
            self.undo_trial();
        } else {
            let next = (2 * self.current).min(self.max).min(self.current.saturating_add(spare));
            if next > self.current {
                self.previous = Some(Measurement { readers: self.current, rate });
                self.current = next;
            } else {
                self.previous = None;
                self.pause = PAUSE_MEASUREMENTS;
            }
        }
    }

    /// Returns to the number before the running trial. Returns false if there is no trial.
    pub fn undo_trial(&mut self) -> bool {
        let Some(previous) = self.previous.take() else { return false };
        self.current = previous.readers;
        self.pause = PAUSE_MEASUREMENTS;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of readers on servers that are saturated by `cores` and accept `limit` readers.
    fn settle(max: u32, cores: usize, limit: usize) -> usize {
        let mut count = ReaderCount::new(4, max);
        while count.is_searching() {
            count.record(count.get().min(cores) as f64, limit - count.get());
        }
        count.get()
    }

    #[test]
    fn readers_are_added_while_the_rate_grows() {
        assert_eq!(settle(16, 64, 100), 16);
        assert_eq!(settle(16, 8, 100), 8);
        assert_eq!(settle(16, 2, 100), 4);
        assert_eq!(settle(16, 64, 6), 6);
        assert_eq!(settle(4, 64, 100), 4);
    }
}
