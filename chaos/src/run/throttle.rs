//! Throttles the writers while the target is far behind. Otherwise, a machine that is too slow for the write
//! load would never catch up after a fault, and the run would report a false finding.
use std::{
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use tokio_util::sync::CancellationToken;

use super::{system::WriteLoad, timeline::Timeline};

/// More lag than a single fault causes.
const FAR_BEHIND: Duration = Duration::from_secs(8);
const CAUGHT_UP: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Pauses and resumes each source's writers according to its lag, until `stop` is cancelled. The probes keep
/// writing, so stalled replication is still detected.
pub(super) fn throttle_writers(
    load: &WriteLoad,
    timeline: Timeline,
    stop: CancellationToken,
) -> impl Future<Output = ()> + use<> {
    let sources: Vec<_> = load
        .probes
        .iter()
        .zip(&load.writers)
        .map(|(probe, writers)| (probe.gauge(), writers.pause_flag()))
        .collect();

    async move {
        while stop.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_some() {
            for (n, (gauge, held)) in (1..).zip(&sources) {
                let was_held = held.load(Ordering::Relaxed);
                let max_lag = if was_held { CAUGHT_UP } else { FAR_BEHIND };
                let behind = gauge.lag(Instant::now()) > max_lag;
                if behind != was_held {
                    held.store(behind, Ordering::Relaxed);
                    let what = if behind { "wait for the target" } else { "resume" };
                    timeline.record(format!("the writers of source-{n} {what}"));
                }
            }
        }
    }
}
