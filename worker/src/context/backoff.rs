//! Pauses between attempts.
use std::time::Duration;

const FIRST: Duration = Duration::from_millis(200);
/// What a server that is back may have to wait for us at most.
const LONGEST: Duration = Duration::from_secs(5);

/// Each pause is twice as long as the one before. They begin anew after an attempt that lasted longer than the longest of them: it was
/// worth its start.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Backoff {
    attempts: u32,
}

impl Backoff {
    /// The pause after an attempt that ran for this time.
    pub fn pause(&mut self, ran_for: Duration) -> Duration {
        if ran_for >= LONGEST {
            self.attempts = 0;
        }
        let pause = FIRST.saturating_mul(2u32.saturating_pow(self.attempts.min(16)));
        self.attempts = self.attempts.saturating_add(1);
        pause.min(LONGEST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_only_while_nothing_runs() {
        let mut backoff = Backoff::default();
        let pauses: Vec<u128> = (0..8).map(|_| backoff.pause(Duration::ZERO).as_millis()).collect();
        assert_eq!(pauses, [200, 400, 800, 1600, 3200, 5000, 5000, 5000]);
        // Lost again, half a minute later: it is tried at once.
        assert_eq!(backoff.pause(Duration::from_secs(30)), FIRST);
        assert_eq!(backoff.pause(Duration::from_secs(1)), 2 * FIRST);
    }
}
