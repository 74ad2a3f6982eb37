//! Reads when a server started, which shows that it has restarted.

use crate::connection::{BatchQuery, convert_rows};

/// A reading is exact unless the server's clock passes a full second during it, in which case it is repeated up to this
/// limit.
const MAX_READINGS: usize = 3;

/// Returns the Unix time at which the server started, by its own clock, or `None` if it does not report its uptime.
/// The caller must apply a timeout.
pub async fn read_start_time(conn: &mut impl BatchQuery) -> mysql_async::Result<Option<u32>> {
    let now = "SELECT 'now', UNIX_TIMESTAMP()";
    let queries = [now, "SHOW GLOBAL STATUS LIKE 'Uptime'", now].map(str::to_owned);
    let mut started_at = None;
    for _ in 0..MAX_READINGS {
        let mut values: Vec<u32> = Vec::new();
        for rows in conn.query_batch(&queries).await? {
            let rows: Vec<(String, u32)> = convert_rows(rows.unwrap_or_default())?;
            values.extend(rows.first().map(|(_, value)| *value));
        }

        let [before, uptime, after] = values[..] else { return Ok(None) };
        started_at = before.checked_sub(uptime);
        if before == after {
            break;
        }
    }
    Ok(started_at)
}
