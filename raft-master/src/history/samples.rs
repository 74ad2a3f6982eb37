//! The lag and throughput of one subtask over time. Older samples are downsampled to one per minute.
use std::collections::VecDeque;

/// The time between two samples.
pub(crate) const SAMPLE_INTERVAL_MS: u64 = 2000;
/// How long samples are kept at full resolution.
const FULL_RESOLUTION_MS: u64 = 15 * MINUTE_MS;
const MINUTE_MS: u64 = 60_000;
/// How long the per-minute samples are kept.
const RETENTION_MS: u64 = 24 * 60 * MINUTE_MS;

/// A measurement at `at_ms`, or the aggregate of an interval that starts then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Sample {
    pub at_ms: u64,
    /// Negative if the lag is unknown.
    pub lag_seconds: i32,
    pub rows_per_second: u32,
}

/// A time series of at most about 1,900 samples of 16 bytes, in chronological order.
#[derive(Debug, Default)]
pub(super) struct Samples {
    minutes: VecDeque<Sample>,
    fine: VecDeque<Sample>,
}

impl Samples {
    /// Appends a sample, and downsamples or expires old ones. First drops the samples with the same or a
    /// later time, which exist if a clock was set back or another leader recorded that period.
    pub(super) fn push(&mut self, sample: Sample) {
        for samples in [&mut self.minutes, &mut self.fine] {
            samples.truncate(samples.partition_point(|known| known.at_ms < sample.at_ms));
        }
        self.fine.push_back(sample);

        let old_minute = sample.at_ms.saturating_sub(FULL_RESOLUTION_MS) / MINUTE_MS;
        let old = self.fine.partition_point(|known| known.at_ms / MINUTE_MS < old_minute);
        let old: Vec<Sample> = self.fine.drain(..old).collect();
        self.minutes.extend(downsample(&old, MINUTE_MS));

        let expired = self.minutes.partition_point(|known| known.at_ms + RETENTION_MS < sample.at_ms);
        self.minutes.drain(..expired);
    }

    /// Returns the samples since `from_ms`, downsampled to about `points` unless that is 0. Also returns the
    /// largest distance between samples that is not a gap.
    pub(super) fn read(&self, from_ms: u64, now_ms: u64, points: u32) -> (Vec<Sample>, u64) {
        let all = self.minutes.iter().chain(&self.fine);
        let samples: Vec<Sample> = all.filter(|sample| sample.at_ms >= from_ms).copied().collect();
        let has_minutes = self.minutes.back().is_some_and(|last| last.at_ms >= from_ms);
        let step_ms = if has_minutes { MINUTE_MS } else { SAMPLE_INTERVAL_MS };

        let span_ms = samples.first().map_or(0, |first| now_ms.saturating_sub(first.at_ms));
        match span_ms.checked_div(points.into()).filter(|interval_ms| *interval_ms > SAMPLE_INTERVAL_MS) {
            Some(interval_ms) => (downsample(&samples, interval_ms), step_ms.max(interval_ms)),
            None => (samples, step_ms),
        }
    }
}

/// Merges the samples of each interval into one, with the mean throughput and the maximum lag, so that peaks
/// stay visible.
fn downsample(samples: &[Sample], interval_ms: u64) -> Vec<Sample> {
    let buckets = samples.chunk_by(|a, b| a.at_ms / interval_ms == b.at_ms / interval_ms);
    let merge = |bucket: &[Sample]| {
        let rows: u64 = bucket.iter().map(|sample| u64::from(sample.rows_per_second)).sum();
        Some(Sample {
            at_ms: bucket.first()?.at_ms,
            lag_seconds: bucket.iter().map(|sample| sample.lag_seconds).max()?,
            rows_per_second: u32::try_from(rows / bucket.len() as u64).ok()?,
        })
    };
    buckets.filter_map(merge).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: u64 = 1000 * RETENTION_MS;

    fn sample(after_ms: u64, lag_seconds: i32) -> Sample {
        Sample { at_ms: START + after_ms, lag_seconds, rows_per_second: 10 }
    }

    #[test]
    fn a_day_is_kept_in_bounded_memory_with_its_peaks() {
        let mut samples = Samples::default();
        let (end, peak) = (2 * RETENTION_MS, RETENTION_MS + 90 * MINUTE_MS + SAMPLE_INTERVAL_MS);
        for at in (0..=end).step_by(SAMPLE_INTERVAL_MS as usize) {
            samples.push(sample(at, if at == peak { 77 } else { 0 }));
        }
        let (all, step_ms) = samples.read(0, START + end, 0);
        assert!((1800..2000).contains(&all.len()) && step_ms == MINUTE_MS, "{}", all.len());
        assert!(all.is_sorted_by_key(|s| s.at_ms) && all[0].at_ms == START + RETENTION_MS);
        let (few, _) = samples.read(0, START + end, 100);
        assert!(few.len() <= 101 && few.iter().all(|s| s.rows_per_second == 10));
        assert_eq!(few.iter().filter(|s| s.lag_seconds == 77).count(), 1);
        assert_eq!(
            samples.read(START + end - 10_000, START + end, 100),
            (all[all.len() - 6..].to_vec(), SAMPLE_INTERVAL_MS)
        );

        let mut copy = Samples::default();
        all.iter().for_each(|sample| copy.push(*sample));
        assert_eq!(copy.read(0, START + end, 0).0, all, "a follower has the same");
    }

    #[test]
    fn a_clock_that_is_set_back_keeps_the_order() {
        let mut samples = Samples::default();
        [0, 2000, 4000, 1000].into_iter().for_each(|at| samples.push(sample(at, 0)));
        assert_eq!(samples.read(0, START + 1000, 0).0, [sample(0, 0), sample(1000, 0)]);
    }
}
