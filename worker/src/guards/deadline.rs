//! The deadline of catalog queries.
use std::time::Duration;

use dm_proto::error::{Code, Scope};

use crate::failure::{Failure, Next};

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
    tokio::time::timeout(limit, Box::pin(queries)).await.unwrap_or_else(|_| {
        let failure = Failure::new(Code::DatabaseQuery, action).scope(scope);
        Err(failure.cause(format!("no response within {limit:?}")).next(Next::Unreachable).into())
    })
}
