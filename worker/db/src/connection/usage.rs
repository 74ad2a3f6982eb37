//! Counts a server's connections.
use dm_dial::Query as _;
use mysql_async::Conn;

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
