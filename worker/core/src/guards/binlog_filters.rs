//! Finds the migrated databases whose changes the source omits from its binlog.
use std::collections::BTreeSet;

use dm_schema::quote_identifier;
use dm_worker_db::source::BinlogStatus;

/// Returns the quoted names of those `schemas` that `binlog-do-db` or `binlog-ignore-db` excludes.
pub fn unlogged_databases(status: &BinlogStatus, schemas: BTreeSet<&str>) -> Vec<String> {
    schemas.into_iter().filter(|schema| !is_database_logged(status, schema)).map(quote_identifier).collect()
}

/// Returns whether the source logs changes of a database. As on the server, `binlog-ignore-db` has no effect
/// if `binlog-do-db` is set.
fn is_database_logged(status: &BinlogStatus, schema: &str) -> bool {
    let is_listed = |list: &str| list.split(',').any(|name| name == schema);
    if status.do_db.is_empty() { !is_listed(&status.ignore_db) } else { is_listed(&status.do_db) }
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
