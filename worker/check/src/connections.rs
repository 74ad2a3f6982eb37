//! Pre-check that a server has enough free connections.
use dm_proto::{
    config::{SubtaskConfig, TaskMode},
    error::{Code, Scope},
};
use dm_worker_core::context::lane_count;
use dm_worker_db::{
    connection::read_connection_usage,
    failure::{Failure, from_mysql, server_role},
};
use mysql_async::Conn;

use crate::items::CheckItems;

const ITEM: &str = "conn_number";

/// The connections for catalog queries, DDL and locks, in addition to those that read or write rows.
pub(crate) const AUXILIARY_CONNECTIONS: u64 = 3;

/// Returns how many connections the subtask opens to the source at most.
pub(crate) fn source_connections_needed(subtask: &SubtaskConfig) -> u64 {
    let readers = match subtask.task_mode {
        TaskMode::Full | TaskMode::All | TaskMode::Dump => subtask.mydumper.threads,
        TaskMode::Incremental | TaskMode::Load | TaskMode::LoadSync => 0,
    };
    u64::from(readers) + AUXILIARY_CONNECTIONS
}

/// Returns how many connections the subtask opens to the target at most. The load closes its connections
/// before the sync starts.
pub(crate) fn target_connections_needed(subtask: &SubtaskConfig) -> u64 {
    u64::from(lane_count(subtask.loader.pool_size.max(subtask.syncer.worker_count))) + AUXILIARY_CONNECTIONS
}

/// Fails the item if `max_connections` is below `needed`, and warns if fewer than `needed` connections are
/// currently free.
pub(crate) async fn check_free_connections(
    conn: &mut Conn,
    needed: u64,
    scope: Scope,
    items: &mut CheckItems,
) {
    let server = server_role(scope);
    let (max, used) = match read_connection_usage(conn).await {
        Ok(found) => found,
        Err(error) => {
            let failure = from_mysql(&error, scope, format!("cannot count the {server}'s connections"));
            return items.fail(ITEM, &failure);
        }
    };

    let remedy = format!(
        "Raise max_connections on the {server}, or lower the task's concurrency (threads, pool-size, \
         worker-count)."
    );
    if max < needed {
        let message = format!("max_connections of the {server} is {max}, and the task needs {needed}");
        items.fail(ITEM, &Failure::new(Code::CheckFailed, message).scope(scope).workaround(remedy));
    } else if max.saturating_sub(used) < needed {
        items.warn(
            ITEM,
            format!("the {server} has {used} of {max} connections in use, and the task needs {needed}"),
            remedy,
        );
    } else {
        items.pass(ITEM);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::task_file::parse_subtasks;

    #[test]
    fn needed_connections_are_capped_by_the_lane_limit() {
        let task = |count: u32| {
            let target = "target-database: {host: h, port: 1, user: u}";
            let instances = format!("mysql-instances: [{{source-id: s, syncer-thread: {count}}}]");
            parse_subtasks(&format!("name: t\ntask-mode: all\n{target}\n{instances}\n"), "s").unwrap().own
        };
        assert_eq!((target_connections_needed(&task(20)), target_connections_needed(&task(500))), (23, 67));
    }
}
