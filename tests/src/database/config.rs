//! The configuration of a test server.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use anyhow::Result;

use super::installation::Installation;
use super::{Flavor, Server, accounts};
use crate::Certificate;

/// Settings that save CPU time where many servers share a few cores. MySQL 8 spins while it waits for each new thread,
/// and starts threads for every index that it builds and every `COUNT(*)`. It also fills its redo log at its start.
const SHARED_MACHINE_OPTIONS: [&str; 11] = [
    "innodb-read-io-threads=1",
    "innodb-write-io-threads=1",
    "innodb-purge-threads=1",
    "loose-innodb-ddl-threads=1",
    "loose-innodb-parallel-read-threads=1",
    "innodb-sync-spin-loops=0",
    "loose-innodb-log-spin-cpu-pct-hwm=0",
    "loose-innodb-redo-log-capacity=32M",
    "innodb-log-buffer-size=4M",
    "innodb-buffer-pool-load-at-startup=0",
    "innodb-buffer-pool-dump-at-shutdown=0",
];

/// The durability of acknowledged commits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flush {
    /// Commits survive `kill -9` but not a power failure: the log is written at each commit without being
    /// synced (`innodb_flush_log_at_trx_commit=2`, `sync_binlog=0`). [`DatabaseOptions::surviving_kills`] describes
    /// an exception.
    Relaxed,
    /// Even `kill -9` may lose up to a second of commits (`innodb_flush_log_at_trx_commit=0`,
    /// `sync_binlog=0`).
    Lossy,
    /// Commits survive a power failure (`innodb_flush_log_at_trx_commit=1`, `sync_binlog=1`).
    Durable,
}

/// The settings of a test server.
#[derive(Debug, Clone)]
pub struct DatabaseOptions {
    /// GTIDs: MySQL `gtid_mode=ON` (else `OFF`), MariaDB `gtid_strict_mode=1` (else 0). On by default.
    pub gtid: bool,
    /// Whether there is a binlog (in ROW format with FULL images). On by default.
    pub binlog: bool,
    /// The durability of commits. `Relaxed` by default.
    pub flush: Flush,
    /// `server_id`; a random one by default.
    pub server_id: Option<u32>,
    /// The server's certificate. If it is set, all TCP connections must use TLS.
    pub certificate: Option<Certificate>,
    /// See [`Self::with_slow_disk`].
    pub slow_disk: bool,
    /// Additional environment variables of the server.
    pub env: Vec<(String, String)>,
    /// Additional lines for the `[mysqld]` section of `my.cnf`. They come last, so they override the other
    /// settings.
    pub extra: Vec<String>,
}

impl Default for DatabaseOptions {
    fn default() -> Self {
        Self {
            gtid: true,
            binlog: true,
            flush: Flush::Relaxed,
            server_id: None,
            certificate: None,
            slow_disk: false,
            env: Vec::new(),
            extra: Vec::new(),
        }
    }
}

impl DatabaseOptions {
    /// Adds a line to `my.cnf`.
    #[must_use]
    pub fn line(mut self, line: impl Into<String>) -> Self {
        self.extra.push(line.into());
        self
    }

    /// Makes the tables match the binlog after a kill or a copy during concurrent writes.
    ///
    /// In `/dev/shm`, MariaDB maps its redo log into memory, and a relaxed commit does not wait for other threads' earlier
    /// records. Recovery stops at the record of a preempted thread, and so loses later transactions that the binlog has.
    #[must_use]
    pub fn surviving_kills(self) -> Self {
        let device = |dir: &Path| fs::metadata(dir).map(|metadata| metadata.dev()).ok();
        let is_in_memory = device(&std::env::temp_dir()) == device(Path::new("/dev/shm"));
        if is_in_memory { self.line("innodb-flush-log-at-trx-commit=1") } else { self }
    }
}

/// Returns the options that affect the data directory. A server must start with the same values that its
/// template was initialised with.
pub(super) fn storage_options(server: Server) -> Vec<String> {
    let (redo_log, character_set): (_, &[&str]) = match server {
        // The builds of conda-forge default to utf8mb3; these are the vendor's defaults.
        Server::MySql57 => ("32M", &["character-set-server=latin1", "collation-server=latin1_swedish_ci"]),
        Server::MySql80 | Server::MySql84 | Server::MySql97 => {
            ("64M", &["character-set-server=utf8mb4", "collation-server=utf8mb4_0900_ai_ci"])
        }
        Server::MariaDb105 | Server::MariaDb | Server::MariaDb118 => {
            ("32M", &["character-set-server=utf8mb4"])
        }
    };
    // Simulated instead of native asynchronous I/O: many concurrent servers exhaust the kernel's aio slots, and
    // a frozen server must have no write in flight.
    let mut options = vec![server.redo_log_size(redo_log), "innodb-use-native-aio=0".to_owned()];
    options.extend(character_set.iter().map(|line| (*line).to_owned()));
    options
}

/// Writes `my.cnf` and the file that creates the accounts into the server's directory.
pub(super) fn write(
    server: Server,
    options: &DatabaseOptions,
    server_id: u32,
    port: u16,
    dir: &Path,
) -> Result<()> {
    let flavor = server.flavor();
    let installation = Installation::locate(server)?;
    let inner = installation.inner_path(dir)?;
    let inner = inner.display();
    fs::create_dir_all(dir.join("tmp"))?;
    let mut lines = vec![
        "[mysqld]".to_owned(),
        format!("datadir={inner}/data"),
        // Each server needs its own tmpdir. At startup MariaDB deletes all temporary tables in that
        // directory, which would make other servers fail statements or crash.
        format!("tmpdir={inner}/tmp"),
        format!("socket={inner}/sock"),
        format!("pid-file={inner}/pid"),
        format!("log-error={inner}/error.log"),
        format!("init-file={inner}/init.sql"),
        format!("port={port}"),
        format!("server-id={server_id}"),
        "bind-address=127.0.0.1".to_owned(),
        "skip-name-resolve".to_owned(),
        "max-connections=400".to_owned(),
        // With the default of a day, a metadata lock that is never released would hang the test instead of
        // failing it.
        "lock-wait-timeout=60".to_owned(),
        "max-allowed-packet=64M".to_owned(),
        "innodb-buffer-pool-size=96M".to_owned(),
        // A server zeroes these buffers at its start, and MariaDB's defaults add up to 256 MiB.
        "innodb-log-buffer-size=16M".to_owned(),
        "key-buffer-size=8M".to_owned(),
        "loose-aria-pagecache-buffer-size=8M".to_owned(),
        "performance-schema=OFF".to_owned(),
        "secure-file-priv=".to_owned(),
    ];
    let lines_of = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
    lines.extend(lines_of(match options.flush {
        Flush::Relaxed => "innodb-flush-log-at-trx-commit=2 sync-binlog=0 innodb-doublewrite=0",
        Flush::Lossy => "innodb-flush-log-at-trx-commit=0 sync-binlog=0 innodb-doublewrite=0",
        Flush::Durable => "innodb-flush-log-at-trx-commit=1 sync-binlog=1",
    }));
    lines.extend(storage_options(server));
    lines.extend(installation.path_options());
    if flavor == Flavor::MySql {
        // The redo log's own threads wait by spinning, which only takes time from the other servers on the machine.
        lines.extend(lines_of("loose-mysqlx=0 log-error-verbosity=3 loose-innodb-log-writer-threads=OFF"));
    }
    // The benchmarks are release builds, and measure servers with their usual threads.
    if cfg!(debug_assertions) {
        lines.extend(SHARED_MACHINE_OPTIONS.map(str::to_owned));
    }
    if options.binlog {
        lines.extend(lines_of("log-bin=binlog binlog-format=ROW binlog-row-image=FULL"));
    } else {
        lines.push("skip-log-bin".to_owned());
    }
    lines.extend(lines_of(match (flavor, options.gtid) {
        (Flavor::MySql, true) => "gtid-mode=ON enforce-gtid-consistency=ON",
        (Flavor::MySql, false) => "gtid-mode=OFF",
        (Flavor::MariaDb, true) => "gtid-strict-mode=1",
        (Flavor::MariaDb, false) => "gtid-strict-mode=0",
    }));
    if let Some(Certificate { ca, cert, key }) = &options.certificate {
        for (name, pem) in [("ca", ca), ("cert", cert), ("key", key)] {
            fs::write(dir.join(name).with_extension("pem"), pem)?;
            lines.push(format!("ssl-{name}={inner}/{name}.pem"));
        }
        lines.push("require-secure-transport=ON".to_owned());
    }
    lines.extend(options.extra.iter().cloned());
    fs::write(dir.join("my.cnf"), lines.join("\n") + "\n")?;
    fs::write(dir.join("init.sql"), accounts::init_file())?;
    Ok(())
}
