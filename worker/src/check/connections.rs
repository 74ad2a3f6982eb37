//! Pre-check of the connections that a server has left.
use dm_dial::Query as _;
use dm_proto::error::{Code, Scope};
use mysql_async::Conn;

use super::Items;
use crate::failure::{Failure, from_mysql, server_role};

const ITEM: &str = "conn_number";

/// Warns when fewer than `needed` are free now, fails when the server never has as many.
pub async fn check(conn: &mut Conn, needed: u64, scope: Scope, items: &mut Items) {
    let server = server_role(scope);
    let (most, used) = match read(conn).await {
        Ok(found) => found,
        Err(error) => {
            return items
                .fail(ITEM, &from_mysql(&error, scope, format!("fail to count the {server}'s connections")));
        }
    };
    let remedy = format!(
        "Please raise max_connections of the {server}, or let the task use fewer (threads, pool-size, worker-count)."
    );
    if most < needed {
        let message = format!("max_connections of the {server} is {most}, and the task needs {needed}");
        items.fail(ITEM, &Failure::new(Code::CheckFailed, message).scope(scope).workaround(remedy));
    } else if most.saturating_sub(used) < needed {
        items.warn(
            ITEM,
            format!("the {server} has {used} of {most} connections in use, and the task needs {needed}"),
            remedy,
        );
    } else {
        items.pass(ITEM);
    }
}

/// The most that there can be, and those in use.
pub async fn read(conn: &mut Conn) -> mysql_async::Result<(u64, u64)> {
    let most: Option<u64> = conn.query_first("SELECT @@GLOBAL.max_connections").await?;
    let used: Option<(String, u64)> = conn.query_first("SHOW GLOBAL STATUS LIKE 'Threads_connected'").await?;
    Ok((limit(most), used.map_or(0, |(_, used)| used)))
}

/// TiDB says 0 where there is none.
fn limit(max_connections: Option<u64>) -> u64 {
    max_connections.filter(|most| *most > 0).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::limit;

    #[test]
    fn tidb_without_a_limit_has_enough() {
        assert_eq!((limit(Some(0)), limit(Some(151))), (u64::MAX, 151));
    }
}
