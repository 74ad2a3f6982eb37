//! Prevents the source from purging the binlog that replication will need after the load.
use std::time::{Duration, Instant};

use dm_dial::Query as _;
use dm_proto::error::Scope;
use dm_replication::{BinlogClient, StartAt};
use dm_worker_core::{context::SubtaskContext, scan::QUERY_TIMEOUT, status::NeededBinlog};
use dm_worker_db::{
    failure::{Failure, from_mysql},
    source::{self, ServerLocation, pin_binlog_file},
};
use mysql_async::{Conn, Row};
use tracing::warn;

/// How far before the needed file the hold starts. The source sends ahead of a reader by the size of the
/// socket buffers.
const SOCKET_BUFFER_BYTES: u64 = 8 << 20;

/// A binlog connection that is never read. While the source is sending a file, it purges neither that file
/// nor a later one.
pub struct BinlogHold {
    stream: Option<BinlogClient>,
    /// When the source could purge the binlog from the start of the load if it were not held. `None` means
    /// never.
    pub expires: Option<Instant>,
}

impl BinlogHold {
    /// Keeps the source from purging its binlog from `since` onwards, unless `since` belongs to another
    /// server or the task does not replicate. An error is only logged: if the binlog is then purged, the load
    /// detects that and stops.
    pub async fn open(context: &SubtaskContext, since: &ServerLocation) -> Self {
        let mut hold = Self { stream: None, expires: None };
        // A position of another server cannot be held, and a task without replication needs no binlog.
        if since.server != context.identity.unique_id() || !context.subtask.task_mode.syncs() {
            return hold;
        }
        if let Err(failure) = hold.connect(context, since).await {
            warn!(file = %since.at.position.file, %failure, "cannot prevent the source from purging its binlog during the load");
        }
        hold
    }

    /// Opens the binlog connection, and publishes the oldest binlog file that the subtask needs.
    async fn connect(&mut self, context: &SubtaskContext, since: &ServerLocation) -> Result<(), Failure> {
        let message = "cannot list the binlog files on the source";
        let query = async {
            let mut conn = source::connect(&context.source).await?;
            let found = read_start_file_and_retention(&mut conn, &since.at.position.file).await;
            // The connection only read, so an error on disconnect does not matter.
            drop(conn.disconnect().await);
            found.map_err(|e| from_mysql(&e, Scope::Upstream, message))
        };
        let (file, retention) = QUERY_TIMEOUT.run(message, query).await?;
        self.expires = retention.and_then(|time| Instant::now().checked_add(time));
        self.stream = Some(pin_binlog_file(&context.source, &context.identity, &file).await?);
        // Replication after the load starts no earlier than this file.
        let at = StartAt::beginning_of_file(&file);
        context.status.set_needed_binlog(NeededBinlog::From { server: since.server.clone(), at });
        Ok(())
    }

    /// Releases the hold. Call this when replication is about to start, or when the binlog is no longer
    /// needed.
    pub async fn close(self) {
        if let Some(stream) = self.stream {
            stream.close().await;
        }
    }
}

/// Returns the file at which to start the hold for the file `since`, and the source's binlog retention
/// period.
async fn read_start_file_and_retention(
    conn: &mut Conn,
    since: &str,
) -> mysql_async::Result<(String, Option<Duration>)> {
    let seconds: Option<f64> =
        conn.query_first("SELECT @@GLOBAL.binlog_expire_logs_seconds").await.or_else(|e| {
            // Older servers lack this variable, and set the retention in days.
            if matches!(&e, mysql_async::Error::Server(e) if e.code == 1193) { Ok(None) } else { Err(e) }
        })?;
    let files: Vec<Row> = conn.query("SHOW BINARY LOGS").await?;
    let files: Vec<(String, u64)> =
        files.iter().filter_map(|row| Some((row.get_opt(0)?.ok()?, row.get_opt(1)?.ok()?))).collect();
    let retention = seconds.filter(|s| *s > 0.0).map(Duration::from_secs_f64);
    Ok((choose_start_file(&files, since).to_owned(), retention))
}

/// Returns the latest file that starts at least [`SOCKET_BUFFER_BYTES`] before the file `since`, or else the
/// oldest file. `files` holds names and sizes. Returns `since` if it is not listed.
fn choose_start_file<'f>(files: &'f [(String, u64)], since: &'f str) -> &'f str {
    let before = files.iter().position(|(name, _)| name == since).unwrap_or(0);
    let mut bytes = 0;
    let earlier = files[..before].iter().rev().take_while(|(_, size)| {
        let more = bytes < SOCKET_BUFFER_BYTES;
        bytes += size;
        more
    });
    earlier.last().map_or(since, |(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hold_starts_a_socket_buffer_before_the_needed_file() {
        let files = [("b.1", 9 << 20), ("b.2", 5 << 20), ("b.3", 4 << 20), ("b.4", 1), ("b.5", 9)]
            .map(|(name, size): (&str, u64)| (name.to_owned(), size));
        assert_eq!(choose_start_file(&files, "b.5"), "b.2");
        assert_eq!(choose_start_file(&files, "b.3"), "b.1");
        assert_eq!(choose_start_file(&files, "b.1"), "b.1");
        assert_eq!(choose_start_file(&files, "gone"), "gone");
    }
}
