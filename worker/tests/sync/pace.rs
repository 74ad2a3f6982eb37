//! A rate limit for writers that run in the background of a test.
use std::time::Duration;

use tokio::time::{Interval, MissedTickBehavior, interval};

/// Ticks at most this often per second. An unlimited writer takes the processor from the worker, so the backlog and the
/// time of a test grow with the load on the machine.
pub fn per_second(ticks: u32) -> Interval {
    let mut pace = interval(Duration::from_secs(1) / ticks);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    pace
}
