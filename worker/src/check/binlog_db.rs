//! Pre-check of the source's `binlog-do-db` and `binlog-ignore-db`.
use std::collections::BTreeSet;

use dm_proto::error::{Code, Scope};
use mysql_async::Conn;

use super::Items;
use crate::{
    failure::Failure,
    source::{BinlogEnd, binlog_end},
};

const ITEM: &str = "binlog_db";

/// Every migrated schema has to be in the binlog.
pub async fn check(source: &mut Conn, schemas: BTreeSet<&str>, items: &mut Items) {
    let end = match binlog_end(source).await {
        Ok(Some(end)) => end,
        // That is an item of its own.
        Ok(None) => return,
        Err(failure) => return items.fail(ITEM, &failure),
    };
    let missing: Vec<&str> = schemas.into_iter().filter(|schema| !logged(&end, schema)).collect();
    items.expect(ITEM, missing.is_empty(), || {
        let schemas = missing.join("`, `");
        Failure::new(
            Code::CheckFailed,
            format!("the source writes no changes of `{schemas}` into its binlog (binlog-do-db, binlog-ignore-db)"),
        )
        .scope(Scope::Upstream)
        .workaround("Please take these settings out of the source's configuration and restart it, or exclude the schemas with block-allow-list.")
    });
}

/// As the server decides: the list of the wanted comes first, and then the other one does not count.
fn logged(end: &BinlogEnd, schema: &str) -> bool {
    let holds = |list: &str| list.split(',').any(|name| name == schema);
    match end.do_db.is_empty() {
        true => !holds(&end.ignore_db),
        false => holds(&end.do_db),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wanted_come_first() {
        let end = |do_db: &str, ignore_db: &str| BinlogEnd {
            do_db: do_db.into(),
            ignore_db: ignore_db.into(),
            ..Default::default()
        };
        assert!(logged(&end("", ""), "a") && logged(&end("", "b"), "a") && !logged(&end("", "b,a"), "a"));
        assert!(logged(&end("a,b", "a"), "a") && !logged(&end("b", ""), "a"));
    }
}
