//! Keeps what happens at every attempt to connect from filling the log.
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

/// The same thing is logged at most this often.
const EVERY: Duration = Duration::from_secs(60);
/// Most lines in that time.
const MAX_LINES: usize = 64;

static LOGGED: Mutex<BTreeMap<(String, &str), Instant>> = Mutex::new(BTreeMap::new());

/// Whether it is time to log `what` about `whom` again.
pub fn is_due(whom: &str, what: &'static str) -> bool {
    let mut logged = LOGGED.lock();
    logged.retain(|_, at| at.elapsed() < EVERY);
    let key = (whom.to_owned(), what);
    let due = logged.len() < MAX_LINES && !logged.contains_key(&key);
    if due {
        logged.insert(key, Instant::now());
    }
    due
}

/// Of `host:port`: a client has another port at each attempt.
pub fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}
