//! Sessions that read whole tables of a source.
use std::time::Duration;

use dm_dial::Query as _;
use dm_proto::{
    config::SourceConfig,
    error::{Code, Scope},
};
use mysql_async::Conn;

use super::connect;
use crate::failure::{Failure, Next, from_mysql};

const DEADLINE: Duration = Duration::from_secs(30);

/// A connection whose results are the stored bytes: no character set conversion, times in UTC. Strings in statements are UTF-8.
pub async fn reader(source: &SourceConfig) -> Result<Conn, Failure> {
    let doing = "set up a reading session at the source";
    let settings = [
        // Dates that are none can be bounds of chunks. A session that has read its last chunk waits for the others, and
        // keeps the tables' definitions meanwhile.
        "SET SESSION character_set_results = NULL, time_zone = '+00:00', sql_mode = 'ALLOW_INVALID_DATES', \
         wait_timeout = 31536000, net_write_timeout = 3600",
        "SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ",
    ];
    let mut conn = connect(source).await?;
    let setting = async {
        for sql in settings {
            conn.query_drop(sql).await.map_err(|e| from_mysql(&e, Scope::Upstream, sql))?;
        }
        Ok(())
    };
    match tokio::time::timeout(DEADLINE, setting).await {
        Ok(set) => set.map(|()| conn),
        Err(_) => Err(Failure::new(Code::DatabaseOpen, doing)
            .scope(Scope::Upstream)
            .cause(format!("no answer within {DEADLINE:?}"))
            .next(Next::Unreachable)),
    }
}
