//! Estimates how many row changes the target can apply in one request of acceptable duration.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A takeover rolls back the running request, so requests must be much shorter than the time between takeovers.
const MAX_REQUEST_DURATION: Duration = Duration::from_secs(2);

/// The speed of a lane, as measured from the committed requests of all lanes.
#[derive(Debug, Default)]
pub(crate) struct Throughput {
    rows_per_request: AtomicU64,
}

impl Throughput {
    /// Records a committed request. Only a request that took too long lowers the estimate, because a small request
    /// spends most of its time on the network.
    pub(crate) fn record(&self, rows: u64, elapsed: Duration) {
        let estimate = (rows as f64 * MAX_REQUEST_DURATION.div_duration_f64(elapsed)) as u64;
        if elapsed > MAX_REQUEST_DURATION {
            self.rows_per_request.fetch_min(estimate, Ordering::Relaxed);
        } else {
            self.rows_per_request.fetch_max(estimate, Ordering::Relaxed);
        }
    }

    /// Returns the estimate, which is 0 until a request has been committed.
    pub(crate) fn rows_per_request(&self) -> u64 {
        self.rows_per_request.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fast_requests_raise_the_estimate_and_only_long_ones_lower_it() {
        let throughput = Throughput::default();
        assert_eq!(throughput.rows_per_request(), 0);
        let estimates = [(1000, 50), (1, 40), (30_000, 16_000), (3000, 1000)].map(|(rows, ms)| {
            throughput.record(rows, Duration::from_millis(ms));
            throughput.rows_per_request()
        });
        assert_eq!(estimates, [40_000, 40_000, 3750, 6000]);
    }
}
