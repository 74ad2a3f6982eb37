//! Throttles duties that scan the whole state, so that they do not occupy a CPU core.
use std::time::Duration;

/// The pause is this many times as long as the round.
const PAUSE_FACTOR: u32 = 9;
/// Caps the pause, because a slow round on a busy machine must not delay a failover.
const MAX_PAUSE: Duration = Duration::from_millis(100);

/// Returns how long a duty sleeps after a round that took `round`. The next round handles all changes made in
/// between.
pub(super) fn pause_after_round(round: Duration) -> Duration {
    (round * PAUSE_FACTOR).min(MAX_PAUSE)
}
