//! Repeats a request for as long as the user is willing to wait.

use crate::failure::Failure;
use std::time::Duration;
use tokio::time::Instant;

pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Repeats `attempt` until it succeeds or the deadline has passed. Without a deadline, there is one attempt.
pub(crate) async fn retry_until<T>(
    deadline: Option<Instant>,
    mut attempt: impl AsyncFnMut() -> Result<T, Failure>,
) -> Result<T, Failure> {
    loop {
        match attempt().await {
            Err(_) if deadline.is_some_and(|deadline| Instant::now() < deadline) => {
                tokio::time::sleep(RETRY_DELAY).await
            }
            result => return result,
        }
    }
}
