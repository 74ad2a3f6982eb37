//! Samples the replication lag and throughput of each source.
use std::time::{Duration, Instant};

use serde::Serialize;
use tokio_util::sync::CancellationToken;

use super::timeline::Timeline;
use crate::probe::{Gauge, Probe};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

/// Lag and throughput of one source at one moment.
#[derive(Debug, Clone, Copy, Serialize)]
pub(crate) struct Sample {
    pub at: f64,
    /// Age of the oldest row of the probe that the target lacks, in seconds.
    pub lag: f64,
    /// Probe rows written per second on the source.
    pub written: f64,
    /// Rows of the probe that arrived per second.
    pub arrived: f64,
}

/// A time in which no new row of some source reached the target.
#[derive(Debug, Clone, Copy, Serialize)]
pub(crate) struct Pause {
    /// Seconds from the run's beginning.
    pub at: f64,
    pub seconds: f64,
}

/// Returns the longest pause of any probe so far, or `None` if no row has arrived.
pub(crate) fn longest_pause<'a>(
    probes: impl Iterator<Item = &'a Probe>,
    timeline: &Timeline,
) -> Option<Pause> {
    let (began, length) = probes.filter_map(Probe::longest_pause).max_by_key(|(_, length)| *length)?;
    Some(Pause { at: timeline.seconds(began), seconds: length.as_secs_f64() })
}

/// The counters of a probe at the previous sample.
struct Reading {
    written: u64,
    seen: u64,
    at: Instant,
}

/// Samples the probes until `stop` is cancelled, and returns one series per probe.
pub(crate) async fn samples(
    gauges: Vec<Gauge>,
    timeline: Timeline,
    stop: CancellationToken,
) -> Vec<Vec<Sample>> {
    let mut samples = vec![Vec::new(); gauges.len()];
    let mut before: Vec<Reading> = gauges
        .iter()
        .map(|gauge| Reading { written: gauge.written(), seen: gauge.seen(), at: Instant::now() })
        .collect();

    while stop.run_until_cancelled(tokio::time::sleep(SAMPLE_INTERVAL)).await.is_some() {
        for ((gauge, samples), before) in gauges.iter().zip(&mut samples).zip(&mut before) {
            let now = Instant::now();
            let written = gauge.written();
            let seen = gauge.seen();

            let seconds = (now - before.at).as_secs_f64();
            let rate = |new: u64, old: u64| new.saturating_sub(old) as f64 / seconds;
            samples.push(Sample {
                at: timeline.seconds(now),
                lag: gauge.lag(now).as_secs_f64(),
                written: rate(written, before.written),
                arrived: rate(seen, before.seen),
            });
            *before = Reading { written, seen, at: now };
        }
    }
    samples
}
