//! Pre-check that a server has enough free connections.
use dm_dial::Query as _;
use dm_proto::error::{Code, Scope};
use mysql_async::Conn;

use super::CheckItems;
use crate::failure::{Failure, from_mysql, server_role};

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

/// Returns the server's connection limit and the number of connections in use.
pub async fn read_connection_usage(conn: &mut Conn) -> mysql_async::Result<(u64, u64)> {
    let max: Option<u64> = conn.query_first("SELECT @@GLOBAL.max_connections").await?;
    let used: Option<(String, u64)> = conn.query_first("SHOW GLOBAL STATUS LIKE 'Threads_connected'").await?;
    Ok((effective_limit(max), used.map_or(0, |(_, used)| used)))
}

/// Returns the connection limit for a value of `max_connections`. TiDB reports 0 for no limit.
fn effective_limit(max_connections: Option<u64>) -> u64 {
    max_connections.filter(|max| *max > 0).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::effective_limit;

    #[test]
    fn zero_max_connections_on_tidb_is_unlimited() {
        assert_eq!((effective_limit(Some(0)), effective_limit(Some(151))), (u64::MAX, 151));
    }
}
