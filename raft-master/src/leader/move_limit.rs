//! Limits how often a source moves, so that a persistent fault does not fill the Raft log with bindings.
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::{Duration, Instant},
};

use parking_lot::{Mutex, MutexGuard};

/// Counts the bindings of each source within the last minute. Beyond the limit there is a pause between two moves. The
/// pause is short, because a source without a worker is worse than one more move.
pub struct MoveLimit {
    per_minute: usize,
    moves: Mutex<BTreeMap<String, VecDeque<Instant>>>,
}

const WINDOW: Duration = Duration::from_secs(60);
/// The minimum time between two moves of a source that has reached the limit.
const THROTTLE_DELAY: Duration = Duration::from_secs(2);

impl MoveLimit {
    /// Creates a limit that throttles a source after `per_minute` bindings within one minute.
    pub fn new(per_minute: usize) -> Self {
        Self { per_minute: per_minute.max(1), moves: Mutex::default() }
    }

    /// Records a new binding of the source. Returns a log message if the source has reached the limit.
    pub fn record(&self, source_id: &str, now: Instant) -> Option<String> {
        {
            let mut moves = self.lock();
            let times = moves.entry(source_id.to_owned()).or_default();
            times.push_back(now);
            drop_expired_moves(times, now);
        }
        self.throttle_reason(source_id, now)
    }

    /// Returns the sources that must not move now.
    pub fn throttled_sources(&self, now: Instant) -> BTreeSet<String> {
        let mut moves = self.lock();
        for times in moves.values_mut() {
            drop_expired_moves(times, now);
        }
        moves.retain(|_, times| !times.is_empty());
        moves
            .iter()
            .filter(|(_, times)| self.remaining_delay(times, now).is_some())
            .map(|(id, _)| id.clone())
            .collect()
    }

    /// Returns a message that explains why the source must not move now, or `None` if it may.
    pub fn throttle_reason(&self, source_id: &str, now: Instant) -> Option<String> {
        let moves = self.lock();
        let times = moves.get(source_id)?;
        let left = self.remaining_delay(times, now)?;
        Some(format!(
            "source {source_id} was bound {} times within a minute: it can move again in {} ms",
            times.len(),
            left.as_millis()
        ))
    }

    /// Returns how long a source that moved at `times` must still wait, or `None` if it may move.
    fn remaining_delay(&self, times: &VecDeque<Instant>, now: Instant) -> Option<Duration> {
        if times.len() < self.per_minute {
            return None;
        }
        let last = times.back()?;
        THROTTLE_DELAY.checked_sub(now.duration_since(*last)).filter(|left| !left.is_zero())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, VecDeque<Instant>>> {
        self.moves.lock()
    }
}

fn drop_expired_moves(times: &mut VecDeque<Instant>, now: Instant) {
    while times.front().is_some_and(|at| now.duration_since(*at) >= WINDOW) {
        times.pop_front();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_that_moves_too_often_is_throttled_briefly() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let move_limit = MoveLimit::new(30);
        for n in 0..29 {
            assert_eq!(move_limit.record("a", at(n * 100)), None);
            assert!(move_limit.throttled_sources(at(n * 100)).is_empty(), "below the limit");
        }
        let message = move_limit.record("a", at(2900)).unwrap();
        assert!(message.contains("source a was bound 30 times") && message.contains("2000 ms"), "{message}");
        assert!(
            move_limit.throttled_sources(at(4899)).contains("a")
                && move_limit.throttle_reason("a", at(4899)).is_some()
        );
        assert!(
            move_limit.throttled_sources(at(4900)).is_empty()
                && move_limit.throttle_reason("a", at(4900)).is_none()
        );
        // The source is still above the limit, so it is delayed again.
        assert!(move_limit.record("a", at(5000)).is_some());
        assert!(move_limit.throttled_sources(at(7000)).is_empty());
        assert_eq!(move_limit.record("b", at(5000)), None, "other sources are not affected");
        assert_eq!(move_limit.record("a", at(70_000)), None, "the limit resets after a minute");
    }
}
