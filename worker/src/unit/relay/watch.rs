//! Where the source is, and whether its stream has come to a stand without an error.
use std::{sync::Arc, time::Duration};

use dm_binlog::{BinlogLocation, BinlogPosition};
use dm_proto::{config::SourceConfig, error::Code};

use crate::{
    failure::{Failure, Next},
    metrics::SourceRelayMetrics,
    source::Definitions,
    status::RelayStatus,
};

const EVERY: Duration = Duration::from_secs(3);
/// So often the source may be ahead and say that it has nothing to send.
const STILL: u32 = 5;

/// Ends when the stream has to be asked for anew: a dump thread may go on with a file that was reset under it.
pub async fn watch_source(
    source: &Arc<SourceConfig>,
    status: &RelayStatus,
    metrics: &SourceRelayMetrics,
) -> Failure {
    let mut definitions = Definitions::new(Arc::clone(source));
    let (mut before, mut beats, mut still) = (BinlogPosition::default(), 0, 0);
    loop {
        let here = status.position();
        // Where it can't be asked, the stream itself will tell.
        if let Ok(BinlogLocation { position: end, gtids }) = definitions.end().await {
            metrics.places(&end, &here);
            status.set_source(end.clone(), gtids);
            let idle = std::mem::replace(&mut beats, status.heartbeats()) != beats;
            still = if end > here && here == before && idle { still + 1 } else { 0 };
            // An end that was asked for after `here` was read is never before it.
            if end < here || still >= STILL {
                let message =
                    format!("the source's binlog ends at {}, the relay log at {}", end.text(), here.text());
                return Failure::new(Code::RelayRead, message).next(Next::Retry);
            }
        }
        before = here;
        tokio::time::sleep(EVERY).await;
    }
}
