//! The `doctor` checks of a task's target.
use dm_binlog::FIRST_EVENT_POS;
use dm_dial::{
    Query as _,
    error_number::{ER_DBACCESS_DENIED_ERROR, ER_TABLEACCESS_DENIED_ERROR},
};
use dm_proto::{
    config::{StartPosition, SubtaskConfig},
    error::Scope,
    pb::Severity,
};
use dm_schema::{TableName, quote_string};
use dm_target::MetaTable;
use dm_worker_db::{
    connection::is_missing_object,
    failure::{Failure, from_mysql},
};
use mysql_async::Conn;

use super::{
    findings::Findings,
    server::{describe_version, diagnose_server},
};
use crate::{connections::target_connections_needed, context::ConnectedServer, items::CheckItems, target};

/// Repeats the pre-checks of the target, and adds findings about its settings. Returns the position in the
/// task's checkpoint, if there is one.
pub(super) async fn diagnose_target(
    subtask: &SubtaskConfig,
    findings: &mut Findings,
) -> Result<Option<StartPosition>, Failure> {
    let mut items = CheckItems::default();
    let connected = target::check_target(subtask, &mut items).await;
    findings.add_items(items, Some(subtask));
    let Some(ConnectedServer { mut conn, info: server }) = connected else { return Ok(None) };

    findings.description = Some(format!("{}: {}", findings.object, describe_version(&server)));
    diagnose_server(
        &mut conn,
        &subtask.target,
        Scope::Downstream,
        target_connections_needed(subtask),
        findings,
    )
    .await?;
    if let Some(value) = server.non_durable_value("innodb_flush_log_at_trx_commit") {
        findings.add(
            Severity::Warning,
            "target-durability",
            &format!("may lose commits in a crash: innodb_flush_log_at_trx_commit is {value}"),
            "A running task writes lost commits again, but a finished or stopped task does not. Run 'SET \
             GLOBAL innodb_flush_log_at_trx_commit=1;' on the target before the cutover.",
        );
    }

    let stored = read_checkpoint_position(subtask, &mut conn).await?;
    // Nothing was written, so an error while disconnecting does not matter.
    let _ = conn.disconnect().await;
    Ok(stored)
}

/// Reads the task's position from the DM-compatible checkpoint table, which has a file name even if the task
/// uses GTIDs.
async fn read_checkpoint_position(
    subtask: &SubtaskConfig,
    conn: &mut Conn,
) -> Result<Option<StartPosition>, Failure> {
    let table = TableName::new(subtask.meta_schema.as_str(), MetaTable::SyncerCheckpoint.name(&subtask.task));
    let sql = format!(
        "SELECT binlog_name, binlog_pos, binlog_gtid FROM {} WHERE id = {} AND is_global",
        table.quoted(),
        quote_string(&subtask.source_id)
    );

    let non_empty = |text: Option<String>| text.filter(|text| !text.is_empty());
    match conn.query_first::<(Option<String>, Option<u64>, Option<String>), _>(sql).await {
        Ok(row) => Ok(row.map(|(file, pos, gtid)| StartPosition {
            file: non_empty(file),
            pos: pos.unwrap_or(FIRST_EVENT_POS),
            gtid: non_empty(gtid),
        })),
        Err(e) if is_missing_object(&e) => Ok(None),
        // A missing privilege is reported as a separate finding.
        Err(mysql_async::Error::Server(e))
            if matches!(e.code, ER_TABLEACCESS_DENIED_ERROR | ER_DBACCESS_DENIED_ERROR) =>
        {
            Ok(None)
        }
        Err(e) => Err(from_mysql(&e, Scope::Downstream, "cannot read the task's checkpoint on the target")),
    }
}
