//! The target of one task.
use dm_dial::Query as _;
use dm_proto::{
    config::{StartPosition, SubtaskConfig},
    error::Scope,
    pb::Severity,
};
use dm_schema::{TableName, quote_string};
use mysql_async::Conn;

use super::{findings::Findings, server::Server};
use crate::{
    check::{Items, at_target, target},
    connection::is_missing_object,
    failure::{Failure, from_mysql},
};

/// Gives the position that the target has stored for the task.
pub async fn examine(
    subtask: &SubtaskConfig,
    found: &mut Findings,
) -> Result<Option<StartPosition>, Failure> {
    let mut items = Items::default();
    let conn = target::check(subtask, &mut items).await;
    found.add_items(items, Some(subtask));
    let Some(mut conn) = conn else { return Ok(None) };
    let server = Server::read(&mut conn, Scope::Downstream).await?;
    found.described = Some(format!("{}: {}", found.object, server.version()));
    server.examine(&mut conn, (&subtask.target, Scope::Downstream), at_target(subtask), found).await?;
    if let Some(value) = server.unless_one("innodb_flush_log_at_trx_commit") {
        found.add(
            Severity::Warning,
            "target-durability",
            &format!("may lose commits in a crash: innodb_flush_log_at_trx_commit is {value}"),
            "A task that runs writes them again; one that has finished or was stopped does not. Please execute \
             'SET GLOBAL innodb_flush_log_at_trx_commit=1;' at the target before the cut-over.",
        );
    }
    let stored = stored_position(subtask, &mut conn).await?;
    // Everything is read; a connection that does not close in order closes all the same.
    let _ = conn.disconnect().await;
    Ok(stored)
}

/// From the checkpoint in DM's form, which names a file also where transactions are named by GTID.
async fn stored_position(subtask: &SubtaskConfig, conn: &mut Conn) -> Result<Option<StartPosition>, Failure> {
    let table = TableName::new(subtask.meta_schema.as_str(), format!("{}_syncer_checkpoint", subtask.task));
    let sql = format!(
        "SELECT binlog_name, binlog_pos, binlog_gtid FROM {} WHERE id = {} AND is_global",
        table.quoted(),
        quote_string(&subtask.source_id)
    );
    let given = |text: Option<String>| text.filter(|text| !text.is_empty());
    match conn.query_first::<(Option<String>, Option<u64>, Option<String>), _>(sql).await {
        Ok(row) => Ok(row.map(|(file, pos, gtid)| StartPosition {
            file: given(file),
            pos: pos.unwrap_or(4),
            gtid: given(gtid),
        })),
        Err(e) if is_missing_object(&e) => Ok(None),
        // A missing privilege is reported as a separate finding.
        Err(mysql_async::Error::Server(e)) if matches!(e.code, 1142 | 1044) => Ok(None),
        Err(e) => Err(from_mysql(&e, Scope::Downstream, "fail to read the checkpoint")),
    }
}
