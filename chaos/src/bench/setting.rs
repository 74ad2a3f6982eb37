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
    /// Send all of raft-dm's traffic with the source and the target over one link of this rate.
    #[arg(long, value_name = "MBIT_PER_S", value_parser = clap::value_parser!(u32).range(1..))]
    pub bandwidth: Option<u32>,
}

impl Setting {
    /// Servers with their default settings, and direct links.
    pub(super) const DEFAULT_SERVERS: Self = Self { distance: None, default_servers: true, bandwidth: None };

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

/// The links from raft-dm to both servers.
pub(super) struct Links {
    pub source: ServerLink,
    pub target: ServerLink,
}

impl Links {
    /// Creates the links. `distance` applies to the target, and both links share the `bandwidth` in Mbit/s.
    pub(super) async fn open(
        source: &Database,
        target: &Database,
        distance: Option<u64>,
        bandwidth: Option<u32>,
    ) -> Result<Self> {
        let Some(bandwidth) = bandwidth else {
            let source = ServerLink::open(source, None).await?;
            return Ok(Self { source, target: ServerLink::open(target, distance).await? });
        };

        let to_source = Proxy::start(source.port()).await?;
        let to_target = Proxy::start(target.port()).await?;
        Proxy::limit_shared_bandwidth(&[&to_source, &to_target], bandwidth);
        let links = Self { source: ServerLink::through(to_source), target: ServerLink::through(to_target) };
        links.target.set_distance(distance.unwrap_or_default());
        Ok(links)
    }

    /// Returns the bytes that have passed the proxies so far.
    pub(super) fn bytes(&self) -> u64 {
        let proxies = [&self.source.proxy, &self.target.proxy].into_iter().flatten();
        proxies.flat_map(Proxy::forwarded_bytes).sum()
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
        let link = Self::through(Proxy::start(server.port()).await?);
        link.set_distance(distance);
        Ok(link)
    }

    fn through(proxy: Proxy) -> Self {
        Self { port: proxy.port(), proxy: Some(proxy) }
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
