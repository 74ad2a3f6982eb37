//! Exponential backoff between attempts.
use std::time::Duration;

const INITIAL_DELAY: Duration = Duration::from_millis(200);
/// Limits the time until a recovered server is used again.
const MAX_DELAY: Duration = Duration::from_secs(5);

/// Doubles the delay after each attempt. An attempt that lasts at least the maximum delay resets it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Backoff {
    attempts: u32,
}

impl Backoff {
    /// Returns the delay before the next attempt, given how long the failed one ran.
    pub fn next_delay(&mut self, ran_for: Duration) -> Duration {
        if ran_for >= MAX_DELAY {
            self.attempts = 0;
        }
        let pause = INITIAL_DELAY.saturating_mul(2u32.saturating_pow(self.attempts.min(16)));
        self.attempts = self.attempts.saturating_add(1);
        pause.min(MAX_DELAY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_grows_until_an_attempt_lasts() {
        let mut backoff = Backoff::default();
        let pauses: Vec<u128> = (0..8).map(|_| backoff.next_delay(Duration::ZERO).as_millis()).collect();
        assert_eq!(pauses, [200, 400, 800, 1600, 3200, 5000, 5000, 5000]);
        // A failure after half a minute is retried promptly.
        assert_eq!(backoff.next_delay(Duration::from_secs(30)), INITIAL_DELAY);
        assert_eq!(backoff.next_delay(Duration::from_secs(1)), 2 * INITIAL_DELAY);
    }
}
