//! Checks whether this worker's host may use a task's target. The leader asks before it relies on the worker.
use std::time::Duration;

use dm_dial::Query as _;
use dm_proto::{
    config::SubtaskConfig,
    error::Scope,
    worker::{CheckRequest, CheckResponse},
};
use dm_schema::TableName;
use dm_target::MetaTable;
use dm_worker_core::target_server;
use dm_worker_db::{
    connection::{QueryTimeout, none_if_missing},
    failure::{Failure, from_mysql},
    server::ServerInfo,
};
use futures::future::BoxFuture;
use mysql_async::Conn;

use crate::{
    base_privileges::check_target_privileges,
    ignored::apply_ignored_items,
    items::{CheckItems, TARGET_CONNECTION},
    task_file::parse_subtasks,
};

const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Opens one connection to the target, and checks what can differ by host: the login and the privileges.
pub fn check_target_access(request: &CheckRequest) -> BoxFuture<'_, CheckResponse> {
    Box::pin(async move {
        let mut items = CheckItems::default();
        if let Err(failure) = log_in_and_check(request, &mut items).await {
            items.fail(TARGET_CONNECTION, &failure);
        }
        items.into_response()
    })
}

async fn log_in_and_check(request: &CheckRequest, items: &mut CheckItems) -> Result<(), Failure> {
    let subtask = parse_subtasks(&request.task_config, &request.source_id)?.own;
    let mut conn = target_server::connect(&subtask).await?;

    let timeout = QueryTimeout::new(Scope::Downstream, QUERY_TIMEOUT);
    let checking = tokio::time::timeout(QUERY_TIMEOUT, check_account(&subtask, &mut conn, items));
    let outcome = checking.await.map_err(|_| timeout.expired("cannot read the privileges on the target"))?;

    // Nothing was written, so an error while disconnecting does not matter.
    let _ = conn.disconnect().await;
    outcome
}

async fn check_account(
    subtask: &SubtaskConfig,
    conn: &mut Conn,
    items: &mut CheckItems,
) -> Result<(), Failure> {
    check_target_privileges(subtask, &ServerInfo::of_target(conn).await?, items);
    apply_ignored_items(&subtask.ignore_checks, items);

    // The grants alone do not show whether an account with roles or table privileges could take over the task, so the
    // account also tries to read the checkpoint.
    let table = TableName::new(subtask.meta_schema.as_str(), MetaTable::SyncerCheckpoint.name(&subtask.task));
    let read = conn.query_drop(format!("SELECT 1 FROM {} LIMIT 0", table.quoted())).await;
    none_if_missing(read).map(drop).map_err(|error| {
        from_mysql(&error, Scope::Downstream, "cannot read the task's checkpoint on the target")
    })
}
