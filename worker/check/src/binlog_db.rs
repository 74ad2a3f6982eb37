//! Pre-check of the source's `binlog-do-db` and `binlog-ignore-db`.
use std::collections::BTreeSet;

use dm_proto::error::{Code, Scope};
use dm_worker_db::{
    failure::Failure,
    source::{BinlogStatus, read_binlog_status},
};
use mysql_async::Conn;

use super::CheckItems;

const ITEM: &str = "binlog_db";

/// Checks that `binlog-do-db` and `binlog-ignore-db` on the source exclude none of the migrated databases.
/// Adds no item if binary logging is disabled.
pub async fn check_binlog_filters(source: &mut Conn, schemas: BTreeSet<&str>, items: &mut CheckItems) {
    let end = match read_binlog_status(source).await {
        Ok(Some(end)) => end,
        // A separate item reports a disabled binlog.
        Ok(None) => return,
        Err(failure) => return items.fail(ITEM, &failure),
    };
    let missing: Vec<&str> = schemas.into_iter().filter(|schema| !is_database_logged(&end, schema)).collect();
    items.require(ITEM, missing.is_empty(), || {
        let schemas = missing.join("`, `");
        Failure::new(
            Code::CheckFailed,
            format!(
                "the source does not write changes of `{schemas}` to its binlog because of binlog-do-db or \
             binlog-ignore-db"
            ),
        )
        .scope(Scope::Upstream)
        .workaround(
            "Remove these options from the configuration of the source server and restart it, or exclude the \
         databases with block-allow-list.",
        )
    });
}

/// Returns whether the source logs changes of a database. As on the server, `binlog-ignore-db` has no effect
/// if `binlog-do-db` is set.
fn is_database_logged(status: &BinlogStatus, schema: &str) -> bool {
    let is_listed = |list: &str| list.split(',').any(|name| name == schema);
    match status.do_db.is_empty() {
        true => !is_listed(&status.ignore_db),
        false => is_listed(&status.do_db),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn do_db_overrides_ignore_db() {
        let end = |do_db: &str, ignore_db: &str| BinlogStatus {
            do_db: do_db.into(),
            ignore_db: ignore_db.into(),
            ..Default::default()
        };
        assert!(
            is_database_logged(&end("", ""), "a")
                && is_database_logged(&end("", "b"), "a")
                && !is_database_logged(&end("", "b,a"), "a")
        );
        assert!(is_database_logged(&end("a,b", "a"), "a") && !is_database_logged(&end("b", ""), "a"));
    }
}
