//! Timeouts for the queries of the guards.
use std::time::Duration;

use dm_proto::error::Scope;
use dm_worker_db::{connection::QueryTimeout, failure::Failure};

/// The timeout is long, because MariaDB and MySQL 5.7 open every table to list triggers or foreign keys.
const GUARD_TIMEOUT: Duration = Duration::from_secs(120);

/// Awaits `queries` with a timeout that is long enough to list all triggers or foreign keys. An expired
/// timeout is a failure with `message`.
pub async fn with_guard_timeout<T, E: From<Failure>>(
    scope: Scope,
    message: &str,
    queries: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    with_timeout(GUARD_TIMEOUT, scope, message, queries).await
}

/// Awaits `queries` for at most `limit`. Unlike [`QueryTimeout::run`], accepts any error type that can hold a
/// failure.
pub(super) async fn with_timeout<T, E: From<Failure>>(
    limit: Duration,
    scope: Scope,
    message: &str,
    queries: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let result = tokio::time::timeout(limit, Box::pin(queries)).await;
    result.unwrap_or_else(|_| Err(QueryTimeout::new(scope, limit).expired(message).into()))
}
