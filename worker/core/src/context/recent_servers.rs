//! Lets the subtasks of one worker share their periodic polls of a server.
use std::time::{Duration, Instant};

use dm_dial::ServerIdentity;
use dm_proto::{config::Endpoint, error::Scope};
use dm_worker_db::{failure::Failure, server::ServerInfo};
use parking_lot::Mutex;

/// A shared poll delays the detection of a failover by at most this time.
const MAX_AGE: Duration = Duration::from_secs(1);

/// The servers that were described within [`MAX_AGE`]. Without this cache, a hundred tasks would open 25 connections
/// per second to their target.
#[derive(Default)]
pub(crate) struct RecentServers(Mutex<Vec<RecentServer>>);

struct RecentServer {
    address: Endpoint,
    polled_at: Instant,
    server: ServerInfo,
}

impl RecentServers {
    /// Like [`ServerInfo::locate`], but reuses a poll that began after `since` and found the `expected` server.
    pub(crate) async fn locate(
        &self,
        address: &Endpoint,
        scope: Scope,
        expected: &ServerIdentity,
        since: Instant,
    ) -> Result<ServerInfo, Failure> {
        {
            let mut recent = self.0.lock();
            recent.retain(|entry| entry.polled_at.elapsed() < MAX_AGE);
            let latest = recent.iter().rfind(|entry| entry.address == *address);
            if let Some(entry) = latest.filter(|entry| entry.polled_at > since && entry.server.is(expected)) {
                return Ok(entry.server.clone());
            }
        }

        let polled_at = Instant::now();
        let server = ServerInfo::locate(address, scope, expected).await?;
        self.0.lock().push(RecentServer { address: address.clone(), polled_at, server: server.clone() });
        Ok(server)
    }
}
