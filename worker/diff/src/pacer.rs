//! Limits the background verification to its share of the time.
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// Measures the work, and follows it with a proportional pause. All time between two pauses counts as work, including
/// the time in which a query waits.
pub(crate) struct Pacer {
    /// The fraction of time that the verification may use, in thousandths. Subtasks on the same servers divide it.
    per_mille: u32,
    state: Mutex<State>,
}

struct State {
    subtasks: u32,
    working_since: Option<Instant>,
    /// The end of the pause that the work so far requires.
    resume_at: Instant,
    /// The work and its pauses since [`Pacer::take_elapsed`].
    elapsed: Duration,
}

impl Pacer {
    pub(crate) fn new(per_mille: u32) -> Self {
        let state =
            State { subtasks: 1, working_since: None, resume_at: Instant::now(), elapsed: Duration::ZERO };
        Self { per_mille, state: Mutex::new(state) }
    }

    /// Sets how many subtasks divide the share.
    pub(crate) fn divide_among(&self, subtasks: u32) {
        self.state.lock().subtasks = subtasks.max(1);
    }

    /// Waits for the pause and then for `other_limits`. The work continues when this returns.
    pub(crate) async fn pause(&self, other_limits: impl Future<Output = ()>) {
        sleep_until(self.stop_working()).await;
        other_limits.await;
        self.state.lock().working_since = Some(Instant::now());
    }

    /// Ends the current work, if any, and returns the instant at which the pause for that work ends.
    pub(crate) fn stop_working(&self) -> Instant {
        let mut state = self.state.lock();
        if let Some(since) = state.working_since.take() {
            let with_pause = since.elapsed() * state.subtasks * 1000 / self.per_mille;
            state.resume_at = since + with_pause;
            state.elapsed += with_pause;
        }
        state.resume_at
    }

    /// Returns the duration of the work and its pauses since the last call.
    pub(crate) fn take_elapsed(&self) -> Duration {
        std::mem::take(&mut self.state.lock().elapsed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_work_takes_its_share_of_the_time() {
        const READ: Duration = Duration::from_millis(10);
        for (subtasks, period) in [(1, 20 * READ), (3, 60 * READ)] {
            let pacer = Pacer::new(50);
            pacer.divide_among(subtasks);
            let began = Instant::now();

            for _ in 0..5 {
                pacer.pause(async {}).await;
                tokio::time::advance(READ).await;
            }
            pacer.pause(async {}).await;

            assert_eq!(began.elapsed(), 5 * period);
            assert_eq!(pacer.take_elapsed(), 5 * period);
        }
    }
}
