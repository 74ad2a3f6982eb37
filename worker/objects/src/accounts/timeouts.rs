//! The time limits for the queries about accounts.
use std::time::Duration;

use dm_worker_db::connection::QueryTimeout;

pub(super) const SOURCE_TIMEOUT: QueryTimeout = QueryTimeout::source(Duration::from_secs(60));
pub(super) const TARGET_TIMEOUT: QueryTimeout = QueryTimeout::target(Duration::from_secs(60));
