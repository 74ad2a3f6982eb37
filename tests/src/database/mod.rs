//! One real database server.

mod accounts;
mod clusters;
mod config;
mod datadir;
mod installation;
mod maintenance;
mod queries;
mod replication;
mod server;
mod slow_disk;
mod template;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail};
use dm_proto::config::SourceConfig;
use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, Opts, OptsBuilder};
use rand::RngExt as _;

pub use accounts::{
    SOURCE_GLOBAL_PRIVILEGES, SOURCE_PRIVILEGES, SOURCE_USER, TARGET_PRIVILEGES, TARGET_USER,
};
pub use config::{DatabaseOptions, Flush};
pub use datadir::DataCopy;
pub use installation::{find_program, is_in_checkout};
pub use server::{Flavor, Server, ServerChoice};
pub use template::copy_tree;

use self::accounts::PASSWORD;
use crate::{ChildProcess, Scratch, free_port};

/// How long a server may take to start; crash recovery on a loaded machine is the slowest case.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// Limits a connection attempt, because a frozen server or another program on the port never responds.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// Limits each probe of a server that is starting.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long one statement of [`Database::run`] may take.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a server may take to exit after SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(120);

/// A real server with its own data directory, on a free port of 127.0.0.1. Dropping it kills the server and
/// removes the directory.
#[derive(Debug)]
pub struct Database {
    server: Server,
    options: DatabaseOptions,
    server_id: u32,
    port: u16,
    process: Option<ChildProcess>,
    // Declared last, so that the process is killed before the directory is removed.
    scratch: Scratch,
}

impl Database {
    /// Starts an empty server and waits until it accepts connections. A [`Flavor`] selects its default source
    /// version.
    pub async fn start(server: impl ServerChoice, options: DatabaseOptions) -> Result<Self> {
        let server = server.as_source();
        let scratch = Scratch::new_in(&template::instances_dir(server, options.flush)?, server.name())?;
        template::copy_to(server, &scratch.path().join("data"))?;
        Self::start_in(server, options, scratch).await
    }

    /// Starts a server like [`Self::start`], but a [`Flavor`] selects its default target version.
    pub async fn start_target(server: impl ServerChoice, options: DatabaseOptions) -> Result<Self> {
        Self::start(server.as_target(), options).await
    }

    /// Starts a server on the data in `scratch`. Retries on another port if the port is in use.
    async fn start_in(server: Server, options: DatabaseOptions, scratch: Scratch) -> Result<Self> {
        let server_id = options.server_id.unwrap_or_else(|| rand::rng().random_range(1_000..2_000_000_000));
        let mut database = Self { server, options, server_id, port: free_port(), process: None, scratch };
        for _ in 0..5 {
            match database.launch().await {
                Ok(()) => return Ok(database),
                Err(_) if database.port_was_in_use()? => database.port = free_port(),
                Err(e) => {
                    database.scratch.keep();
                    return Err(e);
                }
            }
        }
        bail!("cannot start {server}: five ports in a row were already in use")
    }

    /// Returns whether the server is MySQL or MariaDB.
    pub fn flavor(&self) -> Flavor {
        self.server.flavor()
    }

    /// Returns the server's version.
    pub fn server(&self) -> Server {
        self.server
    }

    /// Returns the server's port on 127.0.0.1, which a restart preserves.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the server's `server_id`.
    pub fn server_id(&self) -> u32 {
        self.server_id
    }

    /// Returns the password shared by `root`@`127.0.0.1` (which has all privileges), [`SOURCE_USER`] and
    /// [`TARGET_USER`].
    pub fn password(&self) -> &'static str {
        PASSWORD
    }

    /// Returns the path of the server's Unix socket, as seen from outside any chroot.
    pub fn socket(&self) -> PathBuf {
        self.scratch.path().join("sock")
    }

    /// Returns the scratch directory as the server sees it, which differs under chroot.
    pub fn inner_dir(&self) -> Result<PathBuf> {
        installation::Installation::locate(self.server)?.inner_path(self.dir())
    }

    /// Returns the path of the server's error log.
    pub fn log(&self) -> PathBuf {
        self.scratch.path().join("error.log")
    }

    /// Returns the scratch directory, which contains `data`, `my.cnf`, `error.log` and `sock`.
    pub fn dir(&self) -> &Path {
        self.scratch.path()
    }

    /// Keeps the scratch directory after the server is dropped.
    pub fn keep(&self) {
        self.scratch.keep();
    }

    /// Returns the options for connecting as root.
    pub fn opts(&self) -> Opts {
        self.opts_for("root", PASSWORD)
    }

    /// Returns the options for connecting as `user`: over TCP, or over the Unix socket if the server requires
    /// TLS.
    pub fn opts_for(&self, user: &str, password: &str) -> Opts {
        // `prefer_socket` is off because mysql_async would query the server for the socket's path, which is
        // wrong under chroot. A server that requires secure transport accepts a socket in place of TLS.
        let socket = self.options.certificate.as_ref().map(|_| self.socket().display().to_string());
        OptsBuilder::default()
            .socket(socket)
            .ip_or_hostname("127.0.0.1")
            .tcp_port(self.port)
            .user(Some(user))
            .pass(Some(password))
            .prefer_socket(false)
            .max_allowed_packet(Some(64 << 20))
            .into()
    }

    /// Returns the URL for connecting as root over TCP.
    pub fn url(&self) -> String {
        format!("mysql://root:{PASSWORD}@127.0.0.1:{}/?prefer_socket=false", self.port)
    }

    /// Returns the configuration of this server as a source. Its account has only the documented privileges.
    pub fn source_config(&self) -> Result<SourceConfig> {
        let from =
            format!("{{host: 127.0.0.1, port: {}, user: {SOURCE_USER}, password: '{PASSWORD}'}}", self.port);
        Ok(SourceConfig::parse(&format!("source-id: s\nfrom: {from}\n"))?)
    }

    /// Opens a connection as root.
    pub async fn conn(&self) -> Result<Conn> {
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, Conn::new(self.opts())).await;
        let connected = connected.with_context(|| format!("timed out connecting to {}", self.server))?;
        connected.with_context(|| format!("cannot connect to {}", self.server))
    }

    /// Executes statements in order on a new root connection, stopping at the first error.
    pub async fn run(&self, statements: &[&str]) -> Result<()> {
        let mut conn = self.conn().await?;
        for sql in statements {
            let done = tokio::time::timeout(STATEMENT_TIMEOUT, conn.query_drop(*sql)).await;
            let done = done.with_context(|| format!("statement timed out on {}: {sql}", self.server))?;
            done.with_context(|| format!("{}: {sql}", self.server))?;
        }
        conn.disconnect().await?;
        Ok(())
    }

    /// Creates user `name`@`%` with the given privileges on `*.*` (`"ALL"`, `"SELECT, REPLICATION SLAVE"`),
    /// without writing to the binlog.
    pub async fn create_user(&self, name: &str, password: &str, privileges: &str) -> Result<()> {
        self.run(&[
            "SET sql_log_bin=0",
            &format!("CREATE USER '{name}'@'%' IDENTIFIED BY '{password}'"),
            &format!("GRANT {privileges} ON *.* TO '{name}'@'%'"),
        ])
        .await
    }

    /// Returns the process id. Fails if the server is not running.
    pub fn pid(&self) -> Result<u32> {
        Ok(self.running()?.pid())
    }

    /// Returns whether the server process is running.
    pub fn is_running(&mut self) -> Result<bool> {
        match &mut self.process {
            Some(process) => Ok(process.try_wait()?.is_none()),
            None => Ok(false),
        }
    }

    /// Kills the server with SIGKILL and waits until it has exited.
    pub fn kill9(&mut self) -> Result<()> {
        match self.process.take() {
            Some(mut process) => process.kill9(),
            None => bail!("{} is not running", self.server),
        }
    }

    /// Shuts the server down gracefully.
    pub async fn stop(&mut self) -> Result<()> {
        match self.process.take() {
            Some(mut process) => process.stop(STOP_TIMEOUT).await.map(drop),
            None => bail!("{} is not running", self.server),
        }
    }

    /// Restarts the server with the same port and data, killing it first if it is running, and waits until it
    /// accepts connections.
    pub async fn restart(&mut self) -> Result<()> {
        if let Some(mut process) = self.process.take() {
            process.kill9()?;
        }
        self.launch().await
    }

    /// Restarts the server with a row binlog.
    pub async fn enable_binlog(&mut self) -> Result<()> {
        self.options.binlog = true;
        self.stop().await?;
        self.restart().await
    }

    /// Restarts the server with a further line in its option file.
    pub async fn restart_with(&mut self, line: &str) -> Result<()> {
        self.options.extra.push(line.to_owned());
        self.stop().await?;
        self.restart().await
    }

    /// Makes this server listen on the port of `other` after its next restart. `other` must have stopped
    /// permanently.
    pub fn take_port_of(&mut self, other: &Self) {
        self.port = other.port;
    }

    /// Suspends the server with SIGSTOP. Connections stay open but get no response.
    pub fn freeze(&self) -> Result<()> {
        self.running()?.freeze()
    }

    /// Resumes the suspended server with SIGCONT.
    pub fn thaw(&self) -> Result<()> {
        self.running()?.thaw()
    }

    fn running(&self) -> Result<&ChildProcess> {
        self.process.as_ref().with_context(|| format!("{} is not running", self.server))
    }

    /// Writes `my.cnf`, starts the process and waits until root can connect.
    async fn launch(&mut self) -> Result<()> {
        config::write(self.server, &self.options, self.server_id, self.port, self.scratch.path())?;
        let mut program = template::server_program(self.server, self.scratch.path())?;
        for (name, value) in &self.options.env {
            program = program.env(name, value);
        }
        if self.options.slow_disk {
            program = slow_disk::preload(program, self.scratch.path())?;
        }
        let mut process = program.output_to(self.scratch.path().join("output.log")).start()?;
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            if let Some(status) = process.try_wait()? {
                bail!("{} exited during startup with {status}:\n{}", self.server, self.log_tail());
            }
            // Another program may have taken the port. The timeout covers a program that waits for its client
            // to send first. The server id exposes another test's server, which has the same password.
            let error = match tokio::time::timeout(PROBE_TIMEOUT, self.query_server_id()).await {
                Ok(Ok(id)) if id == Some(self.server_id) => {
                    self.process = Some(process);
                    return Ok(());
                }
                Ok(Ok(id)) => anyhow!("another server (server_id {id:?}) is listening on port {}", self.port),
                Ok(Err(e)) => e,
                Err(_) => anyhow!("timed out waiting for a response on port {}", self.port),
            };
            if Instant::now() >= deadline {
                bail!(
                    "{} did not accept connections within {START_TIMEOUT:?}: {error:#}\n{}",
                    self.server,
                    self.log_tail()
                );
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn query_server_id(&self) -> Result<Option<u32>> {
        let mut conn = Conn::new(self.opts()).await?;
        let id = conn.query_first("SELECT @@server_id").await?;
        conn.disconnect().await?;
        Ok(id)
    }

    /// Returns whether the error log shows that the server could not bind its port.
    fn port_was_in_use(&self) -> Result<bool> {
        Ok(std::fs::read_to_string(self.log())?.contains("Address already in use"))
    }

    fn log_tail(&self) -> String {
        let mut text = std::fs::read_to_string(self.log()).unwrap_or_default();
        text += &std::fs::read_to_string(self.scratch.path().join("output.log")).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(25)..].join("\n")
    }
}
