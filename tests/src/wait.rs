//! Timeouts and polling.

use std::fmt::Display;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Error, Result, anyhow};
use futures::FutureExt as _;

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

/// Polls `observe` until it returns `Ok(Some(value))`, and returns that value. Errors are retried, as in [`wait_until`].
pub async fn wait_until_value<F, Fut, T>(
    timeout: Duration,
    description: impl Display,
    mut observe: F,
) -> Result<T>
where
    F: FnMut() -> Fut,
    Fut: Future<Output = Result<Option<T>>>,
{
    // A call of `poll` would keep callers from spawning this future: the compiler cannot prove `Send` for its closure.
    let mut wait = Wait::start(timeout, description);
    loop {
        let observation = Box::pin(observe()).map(|outcome| match outcome {
            Ok(Some(value)) => Ok(Progress::Done(value)),
            Ok(None) => Ok(Progress::Pending),
            Err(error) => Ok(Progress::PendingBecause(error)),
        });
        if let Some(value) = wait.poll_once(observation).await? {
            return Ok(value);
        }
    }
}

/// What one observation of [`poll`] has found.
#[derive(Debug)]
pub enum Progress<T> {
    /// The wait ends with this value.
    Done(T),
    /// The wait continues.
    Pending,
    /// The wait continues. If it times out, its error includes this reason.
    PendingBecause(Error),
}

/// Calls `observe` until it is done. An error ends the wait at once, and `observe` may change its captured variables;
/// [`wait_until`] allows neither.
pub async fn poll<T>(
    timeout: Duration,
    description: impl Display,
    mut observe: impl AsyncFnMut() -> Result<Progress<T>>,
) -> Result<T> {
    let mut wait = Wait::start(timeout, description);
    loop {
        if let Some(value) = wait.poll_once(Box::pin(observe())).await? {
            return Ok(value);
        }
    }
}

/// The deadline and the intervals of one wait.
struct Wait {
    started: Instant,
    timeout: Duration,
    description: String,
    /// Why the last poll was pending.
    reason: Option<Error>,
}

impl Wait {
    fn start(timeout: Duration, description: impl Display) -> Self {
        Self { started: Instant::now(), timeout, description: description.to_string(), reason: None }
    }

    /// Returns the value of an observation that is done. Otherwise sleeps until the next one is due, or fails after the
    /// deadline.
    async fn poll_once<T>(
        &mut self,
        observation: impl Future<Output = Result<Progress<T>>>,
    ) -> Result<Option<T>> {
        let polled = Instant::now();
        let remaining = self.timeout.saturating_sub(self.started.elapsed()).max(Duration::from_millis(1));
        self.reason = match tokio::time::timeout(remaining, observation).await {
            Ok(Ok(Progress::Done(value))) => return Ok(Some(value)),
            Ok(Ok(Progress::Pending)) => None,
            Ok(Ok(Progress::PendingBecause(reason))) => Some(reason),
            Ok(Err(error)) => return Err(error.context(format!("while waiting for: {}", self.description))),
            // The reason from the previous poll is more informative than this timeout.
            Err(_) => self
                .reason
                .take()
                .or_else(|| Some(anyhow!("the last poll did not finish before the deadline"))),
        };

        if self.started.elapsed() >= self.timeout {
            let message = format!("timed out after {:?} waiting for: {}", self.timeout, self.description);
            return Err(match self.reason.take() {
                Some(reason) => reason.context(message),
                None => anyhow!(message),
            });
        }

        // The interval grows with the time already spent, and with the time that a poll takes. A poll often starts a
        // process or opens a connection, and would otherwise take the processor from the work that it waits for.
        let interval = (self.started.elapsed() / 5).max(2 * polled.elapsed());
        tokio::time::sleep(interval.clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)).await;
        Ok(None)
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

    const ENDLESS: Duration = Duration::from_secs(86_400);

    #[tokio::test]
    async fn a_poll_ends_with_its_value_or_with_its_first_error() {
        let mut polls = 0;
        let third = poll(ENDLESS, "the third poll", async || {
            polls += 1;
            Ok(if polls == 3 { Progress::Done(polls) } else { Progress::Pending })
        });
        assert_eq!(third.await.unwrap(), 3);

        let failed = poll::<()>(ENDLESS, "the answer", async || Err(anyhow!("no"))).await;
        assert_eq!(format!("{:#}", failed.unwrap_err()), "while waiting for: the answer: no");
    }

    #[tokio::test]
    async fn a_wait_retries_errors_and_reports_the_last_one() {
        let timed_out =
            wait_until(Duration::from_millis(50), "the answer", async || Err(anyhow!("no"))).await;
        assert_eq!(
            format!("{:#}", timed_out.unwrap_err()),
            "timed out after 50ms waiting for: the answer: no"
        );
    }
}
