//! Throttles log messages that would otherwise repeat on every connection attempt.
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

/// The minimum time between two messages for the same peer and event.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of throttled messages per interval.
const MAX_LINES: usize = 64;

static LOGGED: Mutex<BTreeMap<(String, &str), Instant>> = Mutex::new(BTreeMap::new());

/// Returns whether `event` may be logged for `peer`. If so, suppresses it for the next interval. At most
/// `MAX_LINES` messages are allowed per interval, over all peers and events.
pub fn should_log(peer: &str, event: &'static str) -> bool {
    let mut logged = LOGGED.lock();
    logged.retain(|_, at| at.elapsed() < LOG_INTERVAL);

    let key = (peer.to_owned(), event);
    let due = logged.len() < MAX_LINES && !logged.contains_key(&key);
    if due {
        logged.insert(key, Instant::now());
    }
    due
}

/// Strips the port from `host:port`, because a client uses a different port for each attempt.
pub(crate) fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}
