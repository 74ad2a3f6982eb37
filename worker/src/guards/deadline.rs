//! The deadline of catalog queries.
use std::time::Duration;

use dm_proto::error::Scope;

use crate::{connection::QueryTimeout, failure::Failure};

/// MariaDB and MySQL 5.7 open every table to list triggers or foreign keys.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Fails with `action` as the message if the queries take too long.
pub async fn within<T, E: From<Failure>>(
    scope: Scope,
    action: &str,
    queries: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    within_limit(TIMEOUT, scope, action, queries).await
}

pub(super) async fn within_limit<T, E: From<Failure>>(
    limit: Duration,
    scope: Scope,
    action: &str,
    queries: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let result = tokio::time::timeout(limit, Box::pin(queries)).await;
    result.unwrap_or_else(|_| Err(QueryTimeout::new(scope, limit).expired(action).into()))
}
