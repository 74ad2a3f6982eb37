//! The servers of a benchmark, and the way to its target.
use std::time::Duration;

use anyhow::Result;
use dm_tests::{Database, DatabaseOptions, Flavor, Flush, Proxy};

/// What `bench-load` and `bench-sync` have in common.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub struct Setting {
    /// Also measures with the target so many milliseconds away (round trip), behind a proxy that delays and counts.
    #[arg(long, value_name = "MS")]
    pub distance: Option<u64>,
    /// Buffer pool, redo log and flushing as the servers are installed, in place of sizes that hold all data.
    #[arg(long)]
    pub default_servers: bool,
}

impl Setting {
    /// Options of a server whose buffer pool and redo log have this `size`, unless they are the default ones.
    pub(super) fn server(self, flavor: Flavor, size: &str) -> DatabaseOptions {
        let options = DatabaseOptions::default().line("max-connections=2000");
        let durable =
            DatabaseOptions { flush: Flush::Durable, ..options.clone() }.line("innodb-buffer-pool-size=128M");
        let sized = options.line(format!("innodb-buffer-pool-size={size}")).line("local-infile=ON");
        match (flavor, self.default_servers) {
            (Flavor::MariaDb, true) => durable.line("innodb-log-file-size=96M").line("sync-binlog=0"),
            (Flavor::MySql, true) => durable.line("innodb-redo-log-capacity=100M"),
            (Flavor::MariaDb, false) => sized.line(format!("innodb-log-file-size={size}")),
            (Flavor::MySql, false) => sized.line(format!("innodb-redo-log-capacity={size}")),
        }
    }

    /// The round trips that are measured. Where there is a distance, the near figure goes through the proxy too, which takes CPU time.
    pub(super) fn distances(self) -> Vec<Option<u64>> {
        match self.distance {
            Some(distance) => vec![Some(0), Some(distance)],
            None => vec![None],
        }
    }
}

/// How a server is reached.
pub(super) struct Way {
    port: u16,
    proxy: Option<Proxy>,
}

impl Way {
    /// Directly without a distance.
    pub async fn to(server: &Database, distance: Option<u64>) -> Result<Self> {
        let Some(distance) = distance else { return Ok(Self { port: server.port(), proxy: None }) };
        let proxy = Proxy::start(server.port()).await?;
        let way = Self { port: proxy.port(), proxy: Some(proxy) };
        way.set_distance(distance);
        Ok(way)
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    pub fn set_distance(&self, milliseconds: u64) {
        self.proxy.iter().for_each(|proxy| proxy.set_distance(Duration::from_millis(milliseconds)));
    }

    /// See [`Proxy::round_trips`].
    pub fn round_trips(&self) -> u64 {
        self.proxy.as_ref().map_or(0, Proxy::round_trips)
    }
}
