//! Holds the writers back while the target is far behind. A machine that can't apply what they write would never recover from a fault,
//! and the run would find its own load.
use std::{
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use tokio_util::sync::CancellationToken;

use super::{system::Load, timeline::Timeline};

/// More lag than one fault leaves.
const FAR_BEHIND: Duration = Duration::from_secs(8);
const CAUGHT_UP: Duration = Duration::from_secs(2);
const LOOK: Duration = Duration::from_millis(100);

/// Does so until told to stop. The probes write on, so a source that stands still is found as before.
pub fn keep(load: &Load, timeline: Timeline, stop: CancellationToken) -> impl Future<Output = ()> + use<> {
    let sources: Vec<_> = load
        .probes
        .iter()
        .zip(&load.writers)
        .map(|(probe, writers)| (probe.gauge(), writers.held()))
        .collect();
    async move {
        while stop.run_until_cancelled(tokio::time::sleep(LOOK)).await.is_some() {
            for (n, (gauge, held)) in (1..).zip(&sources) {
                let was_held = held.load(Ordering::Relaxed);
                let behind = gauge.lag(Instant::now()) > if was_held { CAUGHT_UP } else { FAR_BEHIND };
                if behind != was_held {
                    held.store(behind, Ordering::Relaxed);
                    let what = if behind { "wait for the target" } else { "go on" };
                    timeline.note(format!("the writers of source-{n} {what}"));
                }
            }
        }
    }
}
