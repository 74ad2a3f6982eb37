//! Notices that the network link to a server limits the load.
//!
//! Waiting for a link looks the same as waiting for a slow server. The watch therefore sends a transfer that costs the
//! server nothing. On a link with spare capacity, that transfer is much faster than the load. On a saturated link, it
//! gets no more than the share of one of the load's connections.
use std::time::Duration;

use dm_dial::socket_path;
use dm_proto::config::Endpoint;
use dm_worker_db::connection::open;
use mysql_async::{Conn, prelude::Queryable as _};
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info};

use crate::attempt::Load;

/// It is below the smallest `max_allowed_packet` in common use.
const PROBE_BYTES: u64 = 512 << 10;
/// A link is saturated if the load copies this much during one transfer of the probe.
const SATURATED_BYTES: u64 = PROBE_BYTES * 3 / 2;
/// A busy CPU can delay a transfer by tens of milliseconds, during which a fast load copies more than
/// `SATURATED_BYTES`. A link that carries the probe in less time than this is too fast to gain much from compression.
const MIN_SLOW_TRANSFER: Duration = Duration::from_millis(70);
/// All of these transfers must be slow. The first also opens the TCP window, and any may be delayed by a busy CPU.
const TRANSFERS: usize = 3;
const PROBE_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The bytes that the load copies before the first probe. The distance doubles with each probe, so that the probes add
/// little to a bill for traffic.
const FIRST_DISTANCE_BYTES: u64 = 16 << 20;
const MAX_DISTANCE_BYTES: u64 = 1 << 30;

/// The direction in which the rows cross a link.
#[derive(Clone, Copy)]
enum Link {
    FromSource,
    ToTarget,
}

impl Link {
    /// Returns a statement that moves `PROBE_BYTES` in the direction of the rows.
    fn probe_statement(self) -> String {
        match self {
            Self::FromSource => format!("SELECT SPACE({PROBE_BYTES})"),
            Self::ToTarget => {
                format!("SELECT /* raft-dm measures the link{} */ 1", " ".repeat(PROBE_BYTES as usize))
            }
        }
    }
}

impl Load<'_> {
    /// Keeps the status's hint about a slow link current, until the future is dropped.
    pub(crate) async fn watch_links(&self) -> ! {
        let mut distance = FIRST_DISTANCE_BYTES;
        loop {
            let rate = self.wait_for_bytes(distance).await;
            let (is_source_slow, is_target_slow) = tokio::join!(
                is_saturated(&self.context.source.from, Link::FromSource, rate),
                is_saturated(&self.context.subtask.target, Link::ToTarget, rate),
            );

            let hint = describe(is_source_slow, is_target_slow);
            if self.ledger.progress.set_slow_link(&hint) && !hint.is_empty() {
                info!("{hint}");
            }
            distance = (2 * distance).min(MAX_DISTANCE_BYTES);
        }
    }

    /// Waits until the load has copied `bytes` more, and returns its bytes per second during that time.
    async fn wait_for_bytes(&self, bytes: u64) -> f64 {
        let started = Instant::now();
        let earlier = self.throttle.counted_bytes();
        loop {
            sleep(POLL_INTERVAL).await;
            let copied = self.throttle.counted_bytes().saturating_sub(earlier);
            if copied >= bytes {
                return copied as f64 / started.elapsed().as_secs_f64();
            }
        }
    }
}

/// Returns whether a link that could be compressed limits a load of `rate` bytes per second.
async fn is_saturated(server: &Endpoint, link: Link, rate: f64) -> bool {
    if server.compress || socket_path(&server.host).is_some() {
        return false;
    }

    let probing = async {
        let mut conn = open(server).await?;
        let is_slow = are_transfers_slow(&mut conn, link, rate).await?;
        conn.disconnect().await?;
        Ok::<_, mysql_async::Error>(is_slow)
    };
    // The result is only a hint, and the load's own connections report a server that is unreachable.
    match timeout(PROBE_TIMEOUT, Box::pin(probing)).await {
        Ok(Ok(is_slow)) => is_slow,
        Ok(Err(error)) => {
            debug!(%error, %server, "cannot measure the link");
            false
        }
        Err(_) => false,
    }
}

async fn are_transfers_slow(conn: &mut Conn, link: Link, rate: f64) -> mysql_async::Result<bool> {
    let started = Instant::now();
    conn.ping().await?;
    let round_trip = started.elapsed();

    let statement = link.probe_statement();
    for _ in 0..TRANSFERS {
        let started = Instant::now();
        conn.query_drop(statement.as_str()).await?;
        let transfer_time = started.elapsed().saturating_sub(round_trip);
        debug!(?transfer_time, rate, "measured the link");
        if !is_slow_transfer(transfer_time, rate) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns whether a transfer of the probe had to share the link with a load of `rate` bytes per second.
fn is_slow_transfer(transfer_time: Duration, rate: f64) -> bool {
    let copied_meanwhile = transfer_time.as_secs_f64() * rate;
    transfer_time >= MIN_SLOW_TRANSFER && copied_meanwhile >= SATURATED_BYTES as f64
}

/// Returns the text for the status, which is empty if no link is saturated.
fn describe(is_source_slow: bool, is_target_slow: bool) -> String {
    let (server, blocks) = match (is_source_slow, is_target_slow) {
        (true, true) => ("both servers", "`from` and `target-database`"),
        (true, false) => ("the source", "`from`"),
        (false, true) => ("the target", "`target-database`"),
        (false, false) => return String::new(),
    };
    format!(
        "the load is waiting for the network link to {server}; compress the traffic with the flag --compress of \
         migrate, or with `compress: true` in {blocks}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEGABYTE: f64 = 1e6;

    #[test]
    fn a_transfer_that_shares_a_full_link_is_slow() {
        assert!(is_slow_transfer(Duration::from_millis(200), 12.0 * MEGABYTE));
    }

    #[test]
    fn a_busy_cpu_does_not_make_the_link_of_a_fast_load_slow() {
        assert!(!is_slow_transfer(Duration::from_millis(30), 60.0 * MEGABYTE));
    }

    #[test]
    fn a_link_that_a_throttled_load_does_not_fill_is_not_slow() {
        assert!(!is_slow_transfer(Duration::from_millis(200), MEGABYTE));
    }
}
