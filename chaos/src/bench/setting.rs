//! The servers of a benchmark, and the way to its target.
use std::time::Duration;

use anyhow::Result;
use dm_tests::{Database, DatabaseOptions, Flavor, Flush, Pair, Proxy, Server};

/// The server versions of a benchmark.
#[derive(Debug, Clone, Copy, clap::Args)]
pub struct Servers {
    /// The source: mariadb, mysql (8.0), mysql-5.7, mysql-8.0, mysql-8.4, mysql-9.7, mariadb-10.5 or mariadb-11.8.
    #[arg(long, default_value = "mariadb", value_parser = Server::parse_source)]
    pub source: Server,
    /// The target, with the same names; mysql means 8.4.
    #[arg(long, default_value = "mariadb", value_parser = Server::parse_target)]
    pub target: Server,
}

impl Default for Servers {
    fn default() -> Self {
        Self { source: Server::MariaDb, target: Server::MariaDb }
    }
}

impl Servers {
    pub(super) fn pair(self) -> Pair {
        (self.source, self.target)
    }
}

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
