//! Chooses between reading rows and server-side checksums, by measuring both.
//!
//! A checksum costs a server more CPU than sending the rows, so it pays only if the network is the limit.
use std::time::Duration;

use dm_proto::config::DiffMethod;
use parking_lot::Mutex;

/// Checksums are not tried while a connection delivers rows faster than this, in bytes per second.
const FAST_READ_RATE: f64 = 8e6;
/// Checksums must be this many times as fast to be worth their CPU.
const REQUIRED_GAIN: f64 = 2.0;
/// One chunk in this many uses the slower method, in case the conditions have changed.
const RETRIAL_INTERVAL: u64 = 500;
/// The duration of a smaller chunk is mostly latency.
const MIN_MEASURED_BYTES: u64 = 256 << 10;

/// The recent throughput of one method.
#[derive(Default)]
struct Throughput {
    bytes: f64,
    seconds: f64,
}

impl Throughput {
    fn rate(&self) -> Option<f64> {
        if self.seconds > 0.0 { Some(self.bytes / self.seconds) } else { None }
    }
}

#[derive(Default)]
struct Measurements {
    rows: Throughput,
    checksums: Throughput,
    chunks: u64,
}

/// Decides for each chunk how it is surveyed.
pub(crate) struct MethodChooser {
    configured: DiffMethod,
    measured: Mutex<Measurements>,
}

impl MethodChooser {
    pub(crate) fn new(configured: DiffMethod) -> Self {
        Self { configured, measured: Mutex::default() }
    }

    /// Returns whether the first measurement is missing. Chunks are small until then, in case the link is slow.
    pub(crate) fn is_measuring(&self) -> bool {
        self.configured == DiffMethod::Auto && self.measured.lock().rows.rate().is_none()
    }

    /// Returns whether the next chunk should be surveyed by checksums.
    pub(crate) fn use_checksums(&self) -> bool {
        if self.configured != DiffMethod::Auto {
            return self.configured == DiffMethod::Checksum;
        }

        let mut measured = self.measured.lock();
        measured.chunks += 1;
        let Some(rows) = measured.rows.rate().filter(|rate| *rate < FAST_READ_RATE) else { return false };

        // Checksums count as faster until they have been measured, so that they are tried.
        let is_faster = measured.checksums.rate().is_none_or(|checksums| checksums > rows * REQUIRED_GAIN);
        let is_retrial = measured.chunks.is_multiple_of(RETRIAL_INTERVAL);
        if is_retrial { !is_faster } else { is_faster }
    }

    /// Records the duration of a survey. For checksums that disagreed, it includes reading the rows afterwards.
    pub(crate) fn record(&self, tried_checksums: bool, bytes: u64, duration: Duration) {
        const DECAY: f64 = 0.75;
        if bytes >= MIN_MEASURED_BYTES {
            let mut measured = self.measured.lock();
            let method = if tried_checksums { &mut measured.checksums } else { &mut measured.rows };
            method.bytes = method.bytes * DECAY + bytes as f64;
            method.seconds = method.seconds * DECAY + duration.as_secs_f64();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how many of 1000 chunks use checksums if the two methods have these rates in MB/s.
    fn checksum_chunks(rows: f64, checksums: f64) -> usize {
        let chooser = MethodChooser::new(DiffMethod::Auto);
        let survey = |_: &u32| {
            let chosen = chooser.use_checksums();
            chooser.record(
                chosen,
                8_000_000,
                Duration::from_secs_f64(8.0 / if chosen { checksums } else { rows }),
            );
            chosen
        };
        (0..1000).filter(survey).count()
    }

    #[test]
    fn a_configured_method_is_used_without_a_measurement() {
        let choosers = [DiffMethod::Rows, DiffMethod::Checksum].map(MethodChooser::new);
        assert!(!choosers.iter().any(MethodChooser::is_measuring));
        assert_eq!(choosers.map(|chooser| chooser.use_checksums()), [false, true]);
    }

    #[test]
    fn checksums_are_used_only_where_they_are_clearly_faster() {
        assert_eq!(checksum_chunks(60.0, 25.0), 0);
        assert_eq!(checksum_chunks(3.0, 25.0), 997);
        assert_eq!(checksum_chunks(7.0, 11.0), 3);
    }
}
