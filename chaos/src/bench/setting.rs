//! The servers of a benchmark, and the network link to its target.
use std::time::Duration;

use anyhow::Result;
use dm_tests::{Database, DatabaseOptions, Flavor, Flush, Proxy, Server};

/// The options shared by `bench-load` and `bench-sync`.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub struct Setting {
    /// Also measure with this round-trip time to the target, through a proxy that adds the delay and counts
    /// round trips.
    #[arg(long, value_name = "MS")]
    pub distance: Option<u64>,
    /// Use the servers' default buffer pool, redo log and flushing settings instead of sizes that fit all
    /// data.
    #[arg(long)]
    pub default_servers: bool,
}

impl Setting {
    /// Returns the options for `server`: a buffer pool and a redo log of `size`, or its defaults with
    /// `--default-servers`.
    pub(super) fn server(self, server: Server, size: &str) -> DatabaseOptions {
        let options = DatabaseOptions::default().line("max-connections=2000");
        let durable =
            DatabaseOptions { flush: Flush::Durable, ..options.clone() }.line("innodb-buffer-pool-size=128M");
        let sized = options.line(format!("innodb-buffer-pool-size={size}")).line("local-infile=ON");

        match (server.flavor(), self.default_servers) {
            (Flavor::MariaDb, true) => durable.line(server.redo_log_size("96M")).line("sync-binlog=0"),
            (Flavor::MySql, true) if server == Server::MySql57 => durable.line(server.redo_log_size("48M")),
            (Flavor::MySql, true) => durable.line(server.redo_log_size("100M")),
            (_, false) => sized.line(server.redo_log_size(size)),
        }
    }

    /// Returns the round-trip times to measure; `None` means no proxy. With `--distance`, the local run also
    /// uses the proxy, so that both runs pay its CPU cost.
    pub(super) fn distances(self) -> Vec<Option<u64>> {
        match self.distance {
            Some(distance) => vec![Some(0), Some(distance)],
            None => vec![None],
        }
    }
}

/// The link to a server, either direct or through a delaying proxy.
pub(super) struct ServerLink {
    port: u16,
    proxy: Option<Proxy>,
}

impl ServerLink {
    /// Creates a link with a round-trip time of `distance` milliseconds, or a direct link for `None`.
    pub(super) async fn open(server: &Database, distance: Option<u64>) -> Result<Self> {
        let Some(distance) = distance else { return Ok(Self { port: server.port(), proxy: None }) };
        let proxy = Proxy::start(server.port()).await?;
        let link = Self { port: proxy.port(), proxy: Some(proxy) };
        link.set_distance(distance);
        Ok(link)
    }

    pub(super) fn port(&self) -> u16 {
        self.port
    }

    pub(super) fn set_distance(&self, milliseconds: u64) {
        if let Some(proxy) = &self.proxy {
            proxy.set_round_trip(Duration::from_millis(milliseconds));
        }
    }

    /// See [`Proxy::round_trips`].
    pub(super) fn round_trips(&self) -> u64 {
        self.proxy.as_ref().map_or(0, Proxy::round_trips)
    }
}
