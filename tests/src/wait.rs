//! Timeouts and polling.

use std::fmt::Display;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail};

const MIN_POLL_INTERVAL: Duration = Duration::from_millis(20);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Awaits `future` for at most `timeout`. Both a timeout and the future's own error are labelled with
/// `description`.
pub async fn within<T, E>(
    timeout: Duration,
    description: impl Display,
    future: impl Future<Output = Result<T, E>>,
) -> Result<T>
where
    E: Into<anyhow::Error>,
{
    match tokio::time::timeout(timeout, future).await {
        Ok(outcome) => outcome.map_err(Into::into).with_context(|| description.to_string()),
        Err(_) => Err(anyhow!("timed out after {timeout:?}: {description}")),
    }
}

/// Polls `condition` until it returns `Ok(true)`, retrying after errors. Fails after `timeout`, with
/// `description` and the error of the last poll.
pub async fn wait_until<F, Fut>(timeout: Duration, description: &str, mut condition: F) -> Result<()>
where
    F: FnMut() -> Fut,
    Fut: Future<Output = Result<bool>>,
{
    wait_until_value(timeout, description, || {
        let poll = condition();
        async move { Ok(poll.await?.then_some(())) }
    })
    .await
}

/// Polls `observe` until it returns `Ok(Some(value))`, and returns that value.
///
/// The interval grows with the time already spent, and with the time that a poll takes. A poll often starts a process
/// or opens a connection, and would otherwise take the processor from the work that it waits for.
pub async fn wait_until_value<F, Fut, T>(
    timeout: Duration,
    description: impl Display,
    mut observe: F,
) -> Result<T>
where
    F: FnMut() -> Fut,
    Fut: Future<Output = Result<Option<T>>>,
{
    let started = Instant::now();
    let end = started + timeout;
    let mut last_error = None;
    loop {
        let remaining = end.saturating_duration_since(Instant::now()).max(Duration::from_millis(1));
        let polled = Instant::now();
        last_error = match tokio::time::timeout(remaining, observe()).await {
            Ok(Ok(Some(value))) => return Ok(value),
            Ok(Ok(None)) => None,
            Ok(Err(error)) => Some(error),
            // The error of the previous poll is more informative than this timeout.
            Err(_) => last_error
                .or_else(|| Some(anyhow::anyhow!("the last poll did not finish before the deadline"))),
        };
        if Instant::now() >= end {
            match last_error {
                Some(error) => {
                    return Err(
                        error.context(format!("timed out after {timeout:?} waiting for: {description}"))
                    );
                }
                None => bail!("timed out after {timeout:?} waiting for: {description}"),
            }
        }
        let interval = (started.elapsed() / 5).max(2 * polled.elapsed());
        tokio::time::sleep(interval.clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn errors_name_the_awaited_operation() {
        let never = std::future::pending::<Result<()>>();
        let error = within(Duration::from_millis(20), "the answer", never).await.unwrap_err();
        assert!(error.to_string().contains("the answer"), "{error}");
        let failed = async { Err::<(), _>(anyhow!("no")) };
        let error = within(Duration::from_secs(1), "the answer", failed).await.unwrap_err();
        assert_eq!(format!("{error:#}"), "the answer: no");
    }
}
