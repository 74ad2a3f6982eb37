//! Pauses between the rounds of a duty that reads the whole state, so that it does not take a whole core.
use std::time::Duration;

/// The pause is this many times as long as the round.
const TIMES: u32 = 9;
/// A round may take long on a busy machine; that must not delay a failover.
const LONGEST: Duration = Duration::from_millis(50);

/// The pause after a round that took `round`. The next round handles everything that changes meanwhile.
pub fn pause_after(round: Duration) -> Duration {
    (round * TIMES).min(LONGEST)
}
