//! Prevents the source from purging the binlog that replication will need after the load.
use std::time::Duration;

use dm_proto::error::Scope;
use dm_replication::{BinlogClient, StartAt};
use dm_worker_core::{context::SubtaskContext, status::NeededBinlog};
use dm_worker_db::{
    failure::{Failure, from_mysql},
    source::{self, ServerLocation, list_binlog_files, pin_binlog_file},
};
use dm_worker_scan::QUERY_TIMEOUT;
use tracing::warn;

/// How far before the needed file the hold starts. The source sends ahead of a reader by the size of the
/// socket buffers.
const SOCKET_BUFFER_BYTES: u64 = 8 << 20;
const RENEWAL_INTERVAL: Duration = Duration::from_secs(30);

/// A binlog connection that is never read. While the source is sending a file, it purges neither that file
/// nor a later one.
#[derive(Default)]
pub(crate) struct BinlogHold {
    stream: Option<BinlogClient>,
}

impl BinlogHold {
    /// Keeps the source from purging its binlog from `since` onwards, unless `since` belongs to another
    /// server or the task does not replicate. An error is only logged: if the binlog is then purged, the load
    /// detects that and stops.
    pub(crate) async fn open(context: &SubtaskContext, since: &ServerLocation) -> Self {
        let mut hold = Self::default();
        // A position of another server cannot be held, and a task without replication needs no binlog.
        if !context.identity.has_binlog_of(&since.server) || !context.subtask.task_mode.syncs() {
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
            let found = list_binlog_files(&mut conn).await;
            // The connection only read, so an error on disconnect does not matter.
            drop(conn.disconnect().await);
            found.map_err(|e| from_mysql(&e, Scope::Upstream, message))
        };
        let files = QUERY_TIMEOUT.run(message, query).await?;

        let file = choose_start_file(&files, &since.at.position.file);
        self.stream = Some(pin_binlog_file(&context.source, &context.identity, file).await?);

        // Replication after the load starts no earlier than this file.
        let at = StartAt::beginning_of_file(file);
        context.status.set_needed_binlog(NeededBinlog::From { server: since.server.clone(), at });
        Ok(())
    }

    /// Replaces the connection periodically. A connection that is never read does not notice that it was killed.
    pub(crate) async fn renew_periodically(&mut self, context: &SubtaskContext, since: &ServerLocation) -> ! {
        loop {
            tokio::time::sleep(RENEWAL_INTERVAL).await;
            let renewed = Self::open(context, since).await;
            if renewed.stream.is_some() {
                std::mem::replace(self, renewed).close().await;
            }
        }
    }

    /// Releases the hold. Call this when replication is about to start, or when the binlog is no longer
    /// needed.
    pub(crate) async fn close(self) {
        if let Some(stream) = self.stream {
            stream.close().await;
        }
    }
}

/// Returns the latest file that starts at least [`SOCKET_BUFFER_BYTES`] before the file `since`, or else the
/// oldest file. `files` holds names and sizes. Returns `since` if it is not listed.
fn choose_start_file<'f>(files: &'f [(String, u64)], since: &'f str) -> &'f str {
    let earlier_files = files.iter().position(|(name, _)| name == since).unwrap_or(0);

    let mut start = since;
    let mut bytes = 0;
    for (name, size) in files[..earlier_files].iter().rev() {
        if bytes >= SOCKET_BUFFER_BYTES {
            break;
        }
        start = name;
        bytes += size;
    }
    start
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
