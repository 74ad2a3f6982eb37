//! Timeouts for queries.
use std::time::Duration;

use dm_proto::{
    cutover::MAX_CHECK_TIME,
    error::{Code, Scope},
};
use futures::{StreamExt, stream::FuturesUnordered};
use tokio::time::Instant;

use crate::failure::{Failure, RetryPolicy, from_mysql};

/// How long to wait for the source or the target, and which error to report when that time has passed.
///
/// Without a timeout, a half-open connection or a locked table would block a task without any error. After a timeout the
/// connection is in an unknown state, so the caller must not reuse it.
#[derive(Debug, Clone, Copy)]
pub struct QueryTimeout {
    duration: Duration,
    scope: Scope,
    code: Code,
}

impl QueryTimeout {
    /// Creates a timeout for queries on the server that `scope` names.
    pub const fn new(scope: Scope, duration: Duration) -> Self {
        Self { duration, scope, code: Code::DatabaseQuery }
    }

    /// Creates a timeout for queries on the source.
    pub const fn source(duration: Duration) -> Self {
        Self::new(Scope::Upstream, duration)
    }

    /// Creates a timeout for queries on the target.
    pub const fn target(duration: Duration) -> Self {
        Self::new(Scope::Downstream, duration)
    }

    /// Sets the error code of an expired timeout. The default is [`Code::DatabaseQuery`].
    #[must_use]
    pub const fn with_code(self, code: Code) -> Self {
        Self { code, ..self }
    }

    /// Returns how long a query may take.
    pub const fn duration(self) -> Duration {
        self.duration
    }

    /// Awaits `query`, and reports a driver error or an expired timeout as a failure with `message`.
    pub async fn query<T>(
        self,
        message: &str,
        query: impl Future<Output = mysql_async::Result<T>>,
    ) -> Result<T, Failure> {
        match tokio::time::timeout(self.duration, query).await {
            Ok(result) => result.map_err(|error| from_mysql(&error, self.scope, message)),
            Err(_) => Err(self.expired(message)),
        }
    }

    /// Awaits `work`, and reports an expired timeout as a failure with `message`. Failures of `work` pass unchanged.
    pub async fn run<T>(
        self,
        message: &str,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        tokio::time::timeout(self.duration, work).await.unwrap_or_else(|_| Err(self.expired(message)))
    }

    /// Like [`Self::run`], but each response of a server restarts the timeout, for up to [`MAX_CHECK_TIME`]. This suits
    /// work whose number of queries grows with the schema.
    pub async fn run_while_progressing<T>(
        self,
        message: &str,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let limit = Instant::now() + MAX_CHECK_TIME;
        let (progress, last_progress) = tokio::sync::watch::channel(Instant::now());
        let mut work = Box::pin(work);

        // The set polls the work only when one of the work's own sockets, channels or timers is ready.
        let mut running = FuturesUnordered::from_iter([std::future::poll_fn(|context| {
            let state = work.as_mut().poll(context);
            progress.send_replace(Instant::now());
            state
        })]);

        loop {
            let deadline = limit.min(*last_progress.borrow() + self.duration);
            if deadline <= Instant::now() {
                let duration = if deadline == limit { MAX_CHECK_TIME } else { self.duration };
                return Err(Self { duration, ..self }.expired(message));
            }

            if let Ok(Some(outcome)) = tokio::time::timeout_at(deadline, running.next()).await {
                return outcome;
            }
        }
    }

    /// Returns the failure for an expired timeout. The server counts as unreachable, so retries are unlimited.
    pub fn expired(self, message: impl Into<String>) -> Failure {
        Failure::new(self.code, message)
            .scope(self.scope)
            .cause(format!("timed out after {:?}", self.duration))
            .retry_policy(RetryPolicy::Unreachable)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn progress_extends_a_timeout_up_to_a_limit() {
        let run = async |steps, seconds| {
            let work = async {
                for _ in 0..steps {
                    tokio::time::sleep(Duration::from_secs(seconds)).await;
                }
                Ok(())
            };
            let outcome = QueryTimeout::source(Duration::from_secs(20)).run_while_progressing("", work).await;
            outcome.map_err(|failure| failure.error.raw_cause.clone())
        };
        assert_eq!(run(100, 19).await, Ok(()));
        assert_eq!(run(1, 21).await, Err("timed out after 20s".to_owned()));
        assert_eq!(run(1000, 19).await, Err("timed out after 3600s".to_owned()));
    }

    #[tokio::test]
    async fn an_expired_timeout_reports_an_unreachable_server() {
        let timeout = QueryTimeout::target(Duration::from_millis(1)).with_code(Code::LoadFailed);
        let failure =
            timeout.query::<()>("cannot list the tables", std::future::pending()).await.unwrap_err();
        assert!(failure.error.is(Code::LoadFailed));
        assert_eq!(failure.error.scope, Scope::Downstream.as_str());
        assert_eq!(failure.error.message, "cannot list the tables");
        assert_eq!(failure.error.raw_cause, "timed out after 1ms");
        assert_eq!(failure.retry_policy, RetryPolicy::Unreachable);
    }
}
