//! Continues a stream that was lost, behind the very event that was read last.
use std::time::Duration;

use bytes::Bytes;
use dm_binlog::{BinlogPosition, EventHeader, type_code};
use dm_replication::StartAt;
use tracing::{info, warn};

use super::{Feed, Reader};
use crate::{
    context::SubtaskContext,
    failure::{Failure, Next},
    source::binlog_failure,
};

/// Between two attempts to reach the source.
const PAUSE: Duration = Duration::from_secs(1);
/// A stream begins with fewer events than this that say what the file is like.
const PREAMBLE: usize = 8;

/// The last event, if it tells where it is in its file.
#[derive(Debug, Default)]
pub struct LastEvent(Option<(u64, Bytes)>);

impl LastEvent {
    /// Takes each event that was read.
    pub fn follow(&mut self, event: &Bytes) {
        let header = EventHeader::parse(event).ok();
        if header.is_some_and(|h| matches!(h.type_code, type_code::HEARTBEAT | type_code::HEARTBEAT_V2)) {
            return;
        }
        let placed = header.filter(|h| h.type_code != type_code::ROTATE && !h.is_artificial());
        let begin = placed.and_then(|h| h.next_position()?.checked_sub(h.event_size));
        self.0 = begin.map(|begin| (u64::from(begin), event.clone()));
    }

    /// Waits until the source is there, and gives the events that follow in `file`. `None` unless the source has the same event in the
    /// same place, byte by byte: that is what proves that it has the binlog that was read.
    pub async fn continue_behind(&self, context: &SubtaskContext, file: &str) -> Option<Reader> {
        let (begin, event) = self.0.as_ref()?;
        let at = BinlogPosition::new(file, *begin);
        loop {
            match behind(context, &at, event).await {
                Ok(Some(feed)) => {
                    info!(position = %at.text(), "the stream goes on");
                    return Some(Reader::start(feed));
                }
                Ok(None) => return None,
                Err(failure) if failure.next == Next::Unreachable => tokio::time::sleep(PAUSE).await,
                Err(failure) => {
                    warn!(%failure, "the stream can't go on where it was lost");
                    return None;
                }
            }
        }
    }
}

async fn behind(
    context: &SubtaskContext,
    at: &BinlogPosition,
    event: &Bytes,
) -> Result<Option<Feed>, Failure> {
    let opened = Feed::open(context, StartAt::Position(at.clone())).await;
    let mut feed = opened.map_err(|error| binlog_failure(&error))?;
    for _ in 0..PREAMBLE {
        if feed.next().await? == *event {
            return Ok(Some(feed));
        }
    }
    feed.close().await;
    Ok(None)
}
