//! Polls for a condition.
use std::{
    fmt::Debug,
    time::{Duration, Instant},
};

/// The timeout is generous, because the machine may be busy with other tests.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(40);

/// Polls `probe` until it returns a value. Panics with `what` after the timeout.
pub async fn until<T, F: Future<Output = Option<T>>>(what: impl Debug, mut probe: impl FnMut() -> F) -> T {
    let started = Instant::now();
    loop {
        let remaining = WAIT_TIMEOUT.saturating_sub(started.elapsed()).max(Duration::from_millis(1));
        if let Ok(Some(value)) = tokio::time::timeout(remaining, probe()).await {
            return value;
        }
        assert!(started.elapsed() < WAIT_TIMEOUT, "timed out waiting for {what:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
