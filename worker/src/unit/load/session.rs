//! Sessions at the source that the load reads with.
use dm_binlog::BinlogLocation;
use dm_dial::Query as _;
use dm_proto::error::{Code, Scope};
use mysql_async::Conn;

use crate::{
    failure::{Failure, Next, from_mysql},
    source::binlog_end,
};

pub async fn begin(conn: &mut Conn) -> Result<(), Failure> {
    let sql = "START TRANSACTION WITH CONSISTENT SNAPSHOT";
    conn.query_drop(sql).await.map_err(|e| failed(&e, sql))
}

pub async fn mysql_position(conn: &mut Conn) -> Result<BinlogLocation, Failure> {
    let end = binlog_end(conn).await?.ok_or_else(no_binlog)?;
    let gtids: Option<String> = conn
        .query_first("SELECT @@GLOBAL.gtid_executed")
        .await
        .map_err(|e| failed(&e, "read gtid_executed"))?;
    Ok(BinlogLocation { gtids: gtids.unwrap_or_default().replace(['\n', '\r'], ""), ..end.at })
}

pub fn failed(error: &mysql_async::Error, doing: &str) -> Failure {
    from_mysql(error, Scope::Upstream, doing)
}

pub fn no_binlog() -> Failure {
    Failure::new(Code::DumpFailed, "the source reports no binlog position for a snapshot")
        .scope(Scope::Upstream)
        .next(Next::Person)
        .workaround("Please turn the binlog of the source on (log_bin) and resume the task.")
}
