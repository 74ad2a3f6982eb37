//! Counts a server's connections.
use dm_dial::Query as _;
use dm_proto::config::Endpoint;
use mysql_async::Conn;

use super::BatchQuery as _;

/// Returns the server's connection limit and the number of connections in use.
pub async fn read_connection_usage(conn: &mut Conn) -> mysql_async::Result<(u64, u64)> {
    let queries = ["SELECT 'max', @@GLOBAL.max_connections", "SHOW GLOBAL STATUS LIKE 'Threads_connected'"];
    let results = conn.query_each::<(String, u64)>(&queries.map(str::to_owned)).await?;
    let value = |query: usize| results.get(query)?.first().map(|(_, value)| *value);
    Ok((effective_limit(value(0)), value(1).unwrap_or(0)))
}

/// Returns the connection limit for a value of `max_connections`. TiDB reports 0 for no limit.
fn effective_limit(max_connections: Option<u64>) -> u64 {
    max_connections.filter(|max| *max > 0).unwrap_or(u64::MAX)
}

/// Returns how many optional connections a task may add: a quarter of those that the server and the account have free.
pub async fn read_spare_connections(server: &Endpoint) -> mysql_async::Result<u64> {
    let mut conn = super::open(server).await?;
    let (limit, used) = read_connection_usage(&mut conn).await?;
    let account_limit: Option<(String, i64)> =
        conn.query_first("SHOW SESSION VARIABLES LIKE 'max_user_connections'").await?;
    let sql =
        "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE USER = SUBSTRING_INDEX(USER(), '@', 1)";
    let account_used: Option<u64> = conn.query_first(sql).await?;
    conn.disconnect().await?;

    let account_limit = effective_limit(account_limit.map(|(_, limit)| limit.unsigned_abs()));
    let free_on_server = limit.saturating_sub(used);
    let free_for_account = account_limit.saturating_sub(account_used.unwrap_or(0));
    Ok(free_on_server.min(free_for_account) / 4)
}

#[cfg(test)]
mod tests {
    use super::effective_limit;

    #[test]
    fn zero_max_connections_on_tidb_is_unlimited() {
        assert_eq!((effective_limit(Some(0)), effective_limit(Some(151))), (u64::MAX, 151));
    }
}
