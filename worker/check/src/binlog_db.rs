//! Pre-check of the source's `binlog-do-db` and `binlog-ignore-db`.
use std::collections::BTreeSet;

use dm_proto::error::Scope;
use dm_worker_core::guards::{Hazard, unlogged_databases};
use dm_worker_db::source::read_binlog_status;
use mysql_async::Conn;

use crate::items::CheckItems;

/// Checks that `binlog-do-db` and `binlog-ignore-db` on the source exclude none of the migrated databases.
/// Adds no item if binary logging is disabled.
pub(crate) async fn check_binlog_filters(source: &mut Conn, schemas: BTreeSet<&str>, items: &mut CheckItems) {
    let hazard = Hazard::UnloggedDatabases;
    let end = match read_binlog_status(source).await {
        Ok(Some(end)) => end,
        // A separate item reports a disabled binlog.
        Ok(None) => return,
        Err(failure) => return items.fail(hazard.item(), &failure),
    };

    match hazard.failure(&unlogged_databases(&end, schemas)) {
        Some(failure) => items.fail(hazard.item(), &failure.scope(Scope::Upstream)),
        None => items.pass(hazard.item()),
    }
}
