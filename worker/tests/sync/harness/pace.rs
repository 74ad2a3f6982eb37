//! A rate limit for writers that run in the background of a test.
use std::time::Duration;

use tokio::time::{Interval, MissedTickBehavior, interval};

/// Returns an interval that ticks at most `ticks` times per second. An unthrottled writer takes CPU from the
/// worker, so a test's backlog and duration would grow with the machine's load.
pub(crate) fn per_second(ticks: u32) -> Interval {
    let mut pace = interval(Duration::from_secs(1) / ticks);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    pace
}
