//! Resumes an interrupted binlog stream directly after the last event that was read.
use std::time::Duration;

use bytes::Bytes;
use dm_binlog::{BinlogPosition, EventHeader, type_code};
use dm_replication::StartAt;
use dm_worker_db::{
    failure::{Failure, RetryPolicy},
    source::binlog_failure,
};
use tracing::{info, warn};

use super::{BinlogFeed, BinlogReader};
use crate::context::SubtaskContext;

const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// A new stream starts with fewer header events (ROTATE, FORMAT_DESCRIPTION and the like) than this.
const MAX_PREAMBLE_EVENTS: usize = 8;

/// The last event of a stream, if its header has a position.
#[derive(Debug, Default)]
pub struct LastEvent(Option<ResumePoint>);

#[derive(Debug)]
struct ResumePoint {
    start_offset: u64,
    event: Bytes,
}

impl LastEvent {
    /// Remembers `event` as the point after which to resume. Heartbeats are ignored, and a ROTATE or an event
    /// without a position clears the point. The caller must pass every event that it reads.
    pub fn record_event(&mut self, event: &Bytes) {
        let header = EventHeader::parse(event).ok();
        if header.is_some_and(|h| matches!(h.type_code, type_code::HEARTBEAT | type_code::HEARTBEAT_V2)) {
            return;
        }

        let in_file = header.filter(|h| h.type_code != type_code::ROTATE && !h.is_artificial());
        let start = in_file.and_then(|h| h.next_position()?.checked_sub(h.event_size));
        self.0 = start.map(|start| ResumePoint { start_offset: u64::from(start), event: event.clone() });
    }

    /// Reconnects, retrying while the source is unreachable, and returns a reader of the events after the
    /// last event.
    ///
    /// Returns `None` unless `file` still has the same bytes at the same position, which shows that it is the
    /// same binlog.
    pub async fn resume_stream(&self, context: &SubtaskContext, file: &str) -> Option<BinlogReader> {
        let ResumePoint { start_offset, event } = self.0.as_ref()?;
        let at = BinlogPosition::new(file, *start_offset);

        loop {
            match open_after_event(context, &at, event).await {
                Ok(Some(feed)) => {
                    info!(position = %at.text(), "resumed the binlog stream");
                    return Some(BinlogReader::start(feed));
                }
                Ok(None) => return None,
                Err(failure) if failure.retry_policy == RetryPolicy::Unreachable => {
                    tokio::time::sleep(RECONNECT_DELAY).await
                }
                Err(failure) => {
                    warn!(%failure, "cannot resume the binlog stream where it was interrupted");
                    return None;
                }
            }
        }
    }
}

/// Opens a feed at `at` and reads past `event`. Returns `None` if the event is not there.
async fn open_after_event(
    context: &SubtaskContext,
    at: &BinlogPosition,
    event: &Bytes,
) -> Result<Option<BinlogFeed>, Failure> {
    let opened = BinlogFeed::open(context, StartAt::Position(at.clone())).await;
    let mut feed = opened.map_err(|error| binlog_failure(&error))?;

    for _ in 0..MAX_PREAMBLE_EVENTS {
        if feed.next().await? == *event {
            return Ok(Some(feed));
        }
    }

    feed.close().await;
    Ok(None)
}
