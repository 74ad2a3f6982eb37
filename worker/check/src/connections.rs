//! Pre-check that a server has enough free connections.
use dm_proto::error::{Code, Scope};
use dm_worker_db::{
    connection::read_connection_usage,
    failure::{Failure, from_mysql, server_role},
};
use mysql_async::Conn;

use super::CheckItems;

const ITEM: &str = "conn_number";

/// Fails the item if `max_connections` is below `needed`, and warns if fewer than `needed` connections are
/// currently free.
pub async fn check_free_connections(conn: &mut Conn, needed: u64, scope: Scope, items: &mut CheckItems) {
    let server = server_role(scope);
    let (max, used) = match read_connection_usage(conn).await {
        Ok(found) => found,
        Err(error) => {
            return items
                .fail(ITEM, &from_mysql(&error, scope, format!("cannot count the {server}'s connections")));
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
