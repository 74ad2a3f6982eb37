//! Polls the source's binlog position and detects a stream that has silently stalled.
use std::{sync::Arc, time::Duration};

use dm_binlog::{BinlogLocation, BinlogPosition};
use dm_proto::{config::SourceConfig, error::Code};
use dm_worker_core::{metrics::SourceRelayMetrics, status::RelayStatus};
use dm_worker_db::{
    failure::{Failure, RetryPolicy},
    source::SourceCatalog,
};

const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// The number of consecutive polls in which the source may be ahead while it sends only heartbeats.
const MAX_STALLED_POLLS: u32 = 5;

/// Publishes the source's binlog position until the stream stalls or the position moves backwards, and then
/// returns an error. A dump thread can keep reading a file after the binlog was reset.
pub(super) async fn watch_source(
    source: &Arc<SourceConfig>,
    status: &RelayStatus,
    metrics: &SourceRelayMetrics,
) -> Failure {
    let mut catalog = SourceCatalog::new(Arc::clone(source));
    let mut previous = BinlogPosition::default();
    let mut previous_heartbeats = 0;
    let mut stalled_polls = 0;
    loop {
        let written = status.position();
        // If the source is unreachable, the stream reports the error.
        if let Ok(BinlogLocation { position: end, gtids }) = catalog.binlog_end().await {
            metrics.set_positions(&end, &written);
            status.set_source(end.clone(), gtids);

            // A source sends heartbeats only while it has no events to send.
            let heartbeats = status.heartbeats();
            let idle = heartbeats != previous_heartbeats;
            previous_heartbeats = heartbeats;
            let is_behind = !written.has_reached(&end);
            stalled_polls = if is_behind && written == previous && idle { stalled_polls + 1 } else { 0 };

            // The source's end was read after `written`, so under the same binlog name it can be lower only after a
            // reset.
            if written.is_after(&end) || stalled_polls >= MAX_STALLED_POLLS {
                let message = format!(
                    "the relay log has stalled or the source's binlog was reset: the binlog ends at {}, \
                     the relay log at {}",
                    end.text(),
                    written.text()
                );
                return Failure::new(Code::RelayRead, message).retry_policy(RetryPolicy::Retry);
            }
        }

        previous = written;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
