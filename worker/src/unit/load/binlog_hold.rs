//! Keeps the source from purging the binlogs since the snapshot, which the stream will need.
use std::time::{Duration, Instant};

use dm_dial::Query as _;
use dm_proto::error::Scope;
use dm_replication::{BinlogClient, StartAt};
use mysql_async::{Conn, Row};
use tracing::warn;

use crate::{
    context::SubtaskContext,
    failure::{Failure, from_mysql},
    scan::QUERY_TIMEOUT,
    source::{self, ServerLocation, hold_binlog},
    status::NeededBinlog,
};

/// The source runs ahead of a reader by what the sockets hold; so much of the binlog before the snapshot is asked for too.
const AHEAD: u64 = 8 << 20;

/// A stream that nobody reads: while the source sends a file, it purges neither it nor a later one.
pub struct BinlogHold {
    stream: Option<BinlogClient>,
    /// When the source may purge what was logged when the load began, were it not for the stream; `None`: never.
    pub expires: Option<Instant>,
}

impl BinlogHold {
    /// From the position of the first snapshot on. The load goes on without it: should the binlogs be purged, it stops and says so.
    pub async fn open(context: &SubtaskContext, since: &ServerLocation) -> Self {
        let mut hold = Self { stream: None, expires: None };
        // Without a stream nobody will need them.
        if since.server != context.identity.text() || !context.subtask.task_mode.syncs() {
            return hold;
        }
        if let Err(failure) = hold.begin(context, since).await {
            warn!(file = %since.at.position.file, %failure, "the source can't be kept from purging its binlogs while the load runs");
        }
        hold
    }

    async fn begin(&mut self, context: &SubtaskContext, since: &ServerLocation) -> Result<(), Failure> {
        let message = "cannot list the binlog files on the source";
        let asking = async {
            let mut conn = source::connect(&context.source).await?;
            let found = first_file(&mut conn, &since.at.position.file).await;
            // It was only read from.
            drop(conn.disconnect().await);
            found.map_err(|e| from_mysql(&e, Scope::Upstream, message))
        };
        let (file, keeps) = QUERY_TIMEOUT.run(message, asking).await?;
        self.expires = keeps.and_then(|time| Instant::now().checked_add(time));
        self.stream = Some(hold_binlog(&context.source, &context.identity, &file).await?);
        // The stream that follows the load begins no earlier.
        let at = StartAt::file(&file);
        context.status.set_needed_binlog(NeededBinlog::From { server: since.server.clone(), at });
        Ok(())
    }

    /// Ends it; the stream begins within moments, or nobody needs the binlogs.
    pub async fn close(self) {
        if let Some(stream) = self.stream {
            stream.close().await;
        }
    }
}

/// The file from which to begin, and how long the source keeps a file after its end.
async fn first_file(conn: &mut Conn, since: &str) -> mysql_async::Result<(String, Option<Duration>)> {
    let seconds: Option<f64> =
        conn.query_first("SELECT @@GLOBAL.binlog_expire_logs_seconds").await.or_else(|e| {
            // Older servers count days, under another name.
            if matches!(&e, mysql_async::Error::Server(e) if e.code == 1193) { Ok(None) } else { Err(e) }
        })?;
    let files: Vec<Row> = conn.query("SHOW BINARY LOGS").await?;
    let files: Vec<(String, u64)> =
        files.iter().filter_map(|row| Some((row.get_opt(0)?.ok()?, row.get_opt(1)?.ok()?))).collect();
    let keeps = seconds.filter(|s| *s > 0.0).map(Duration::from_secs_f64);
    Ok((far_enough(&files, since).to_owned(), keeps))
}

/// The last file with enough bytes between its beginning and that of the one that is needed.
fn far_enough<'f>(files: &'f [(String, u64)], since: &'f str) -> &'f str {
    let before = files.iter().position(|(name, _)| name == since).unwrap_or(0);
    let mut bytes = 0;
    let earlier = files[..before].iter().rev().take_while(|(_, size)| {
        let more = bytes < AHEAD;
        bytes += size;
        more
    });
    earlier.last().map_or(since, |(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_begins_as_far_back_as_sockets_hold() {
        let files = [("b.1", 9 << 20), ("b.2", 5 << 20), ("b.3", 4 << 20), ("b.4", 1), ("b.5", 9)]
            .map(|(name, size): (&str, u64)| (name.to_owned(), size));
        assert_eq!(far_enough(&files, "b.5"), "b.2");
        assert_eq!(far_enough(&files, "b.3"), "b.1");
        assert_eq!(far_enough(&files, "b.1"), "b.1");
        assert_eq!(far_enough(&files, "gone"), "gone");
    }
}
