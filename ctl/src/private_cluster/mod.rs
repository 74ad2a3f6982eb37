//! A master and a worker that run as children of dmctl, on loopback ports and with a random join token.

mod credentials;
mod data_dir;
mod process;

pub(crate) use credentials::Credentials;
pub(crate) use data_dir::{DataDir, RESTORE_SETTINGS, migration_identity, restoring_statements, short_hash};

use crate::client::CallOptions;
use crate::failure::Failure;
use crate::output::write_stderr;
use data_dir::{CLIENT_LOCK, CLUSTER_LOCK, POLL_INTERVAL, SECRET_KEY, Settings, io_error};
use dm_proto::error::{Code, Error, shell_word};
use dm_proto::pb::{GetOverviewRequest, ListMemberRequest};
use process::ServerProcess;
use std::ffi::OsString;
use std::fs::File;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::time::{Duration, Instant};

/// How long to wait for the servers of a killed run to exit, and for other clients to receive their last response.
const LOCK_TIMEOUT: Duration = Duration::from_secs(3);
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// The start is retried, because another program can take a port before the server has bound it.
const START_ATTEMPTS: usize = 3;
/// A second crash within this time ends the command.
const MIN_CRASH_INTERVAL: Duration = Duration::from_secs(60);

/// The servers to start.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Servers {
    Master,
    MasterAndWorker,
}

/// The running servers of a data directory.
pub(crate) struct PrivateCluster {
    master: ServerProcess,
    worker: Option<ServerProcess>,
    directory: DataDir,
}

impl PrivateCluster {
    /// Starts the cluster of `migration`, and waits until its worker is online. Without a `hook`, the worker keeps that
    /// of the previous run, which an unfinished switch may need. It also keeps its earlier credentials.
    pub(crate) async fn start(
        directory: DataDir,
        migration: &str,
        hook: Option<&Path>,
        credentials: Credentials,
        servers: Servers,
    ) -> Result<Self, Error> {
        directory.create()?;
        let path = shell_word(&directory.path().to_string_lossy()).into_owned();
        let lock = directory.lock(CLUSTER_LOCK, LOCK_TIMEOUT).await?.ok_or_else(|| {
            let advice = format!(
                "Watch it with `dmctl --data-dir {path} top`. A second migration needs another --name and data directory."
            );
            Code::PrivateCluster.error(format!("a migration is already running in {path}")).with_workaround(advice)
        })?;

        let mut settings = directory.settings()?.unwrap_or_default();
        // Compare only the task names, because either address can change after a failover. The checkpoint then shows
        // whether it is the same migration.
        let task_of = |identity: &str| identity.rsplit_once('-').map(|(task, _)| task.to_owned());
        if !settings.migration.is_empty() && task_of(&settings.migration) != task_of(migration) {
            let message = format!("{path} belongs to a migration with another name");
            return Err(Code::PrivateCluster.error(message).with_workaround("Specify another --data-dir."));
        }
        if let Some(hook) = hook {
            settings.cutover_hook = Some(std::path::absolute(hook).map_err(|error| io_error(hook, &error))?);
        }
        credentials::merge(&mut settings.credentials, credentials)?;
        directory.create_secrets()?;

        let mut attempt = 1;
        loop {
            match Box::pin(start_servers(&directory, &lock, &mut settings, servers)).await {
                Ok((master, worker)) => return Ok(Self { master, worker, directory }),
                Err(error) if attempt == START_ATTEMPTS => return Err(error),
                Err(_) => attempt += 1,
            }
        }
    }

    /// Starts the cluster of whichever migration `directory` belongs to.
    pub(crate) async fn start_existing(directory: DataDir, servers: Servers) -> Result<Self, Error> {
        let Settings { migration, .. } = directory.existing_settings()?;
        Self::start(directory, &migration, None, Credentials::new(), servers).await
    }

    pub(crate) fn directory(&self) -> &DataDir {
        &self.directory
    }

    /// Restarts a server that has crashed. Returns only if that does not help.
    pub(crate) async fn supervise(&mut self) -> Error {
        tokio::select! {
            error = keep_running(&mut self.master) => error,
            Some(error) = async { Some(keep_running(self.worker.as_mut()?).await) } => error,
        }
    }

    /// Stops the worker, which stores its checkpoint, and then the master.
    pub(crate) async fn stop(mut self) {
        if let Some(worker) = &mut self.worker {
            worker.stop().await;
        }
        // A `dmctl cutover` in another terminal may not have read its outcome yet, so wait briefly for other clients to
        // disconnect before stopping the master.
        if let Err(error) = self.directory.lock(CLIENT_LOCK, LOCK_TIMEOUT).await {
            write_stderr(&format!("Warning: {error}\n"));
        }
        self.master.stop().await;
    }
}

async fn keep_running(server: &mut ServerProcess) -> Error {
    let mut last_crash: Option<Instant> = None;
    loop {
        let error = server.wait().await;
        let has_crashed_recently = last_crash.is_some_and(|at| at.elapsed() < MIN_CRASH_INTERVAL);
        last_crash = Some(Instant::now());
        if has_crashed_recently {
            return error;
        }

        write_stderr(&format!("\nWarning: {}. Restarting it.\n", error.message));
        if let Err(error) = server.restart() {
            return error;
        }
    }
}

async fn start_servers(
    directory: &DataDir,
    lock: &File,
    settings: &mut Settings,
    servers: Servers,
) -> Result<(ServerProcess, Option<ServerProcess>), Error> {
    choose_ports(&mut settings.ports)
        .map_err(|error| Code::PrivateCluster.error("cannot listen on 127.0.0.1").with_cause(error))?;
    directory.store_settings(settings)?;

    let [client, peer, worker] = settings.ports.map(|port| OsString::from(format!("127.0.0.1:{port}")));
    let key = directory.path().join(SECRET_KEY).into();
    let flags = [("--master-addr", client.clone()), ("--peer-urls", peer), ("--secret-key-path", key)];
    let mut master = ServerProcess::start("dm-master", directory.path(), lock, &flags)?;
    let options = CallOptions { timeout: Some(START_TIMEOUT), ..Default::default() };
    wait_until_ready(&mut master, async || {
        let mut masters = directory.connect().await?;
        let request = ListMemberRequest { leader: true, ..Default::default() };
        Ok(masters.call(request, options, async |mut c, r| c.list_member(r).await).await?.result)
    })
    .await?;
    if servers == Servers::Master {
        return Ok((master, None));
    }

    let mut flags = vec![("--worker-addr", worker), ("--join", client)];
    if let Some(hook) = &settings.cutover_hook {
        flags.push(("--cutover-hook", hook.into()));
    }
    if !settings.credentials.is_empty() {
        let config = credentials::worker_config(&settings.credentials)?;
        flags.push(("--config", directory.save(credentials::WORKER_CONFIG, &config)?.into()));
    }
    let mut worker = ServerProcess::start("dm-worker", directory.path(), lock, &flags)?;
    wait_until_ready(&mut worker, async || {
        let mut masters = directory.connect().await?;
        let request = GetOverviewRequest::default();
        let overview = masters.call(request, options, async |mut c, r| c.get_overview(r).await).await?;
        Ok(overview.workers.iter().any(|worker| worker.online && worker.started_ms > 0))
    })
    .await?;
    Ok((master, Some(worker)))
}

/// Replaces the ports that are 0 or in use. The others are kept, so that the address of the web page stays valid.
fn choose_ports(ports: &mut [u16; 3]) -> std::io::Result<()> {
    let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    let listeners = ports.map(|port| bind(port).or_else(|_| bind(0)));
    for (port, listener) in ports.iter_mut().zip(listeners) {
        *port = listener?.local_addr()?.port();
    }
    Ok(())
}

async fn wait_until_ready(
    server: &mut ServerProcess,
    is_ready: impl AsyncFn() -> Result<bool, Failure>,
) -> Result<(), Error> {
    let mut cause = String::new();
    let poll = async {
        loop {
            match is_ready().await {
                Ok(true) => return,
                Ok(false) => {}
                Err(failure) => cause = failure.text(),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };

    tokio::select! {
        () = Box::pin(poll) => return Ok(()),
        error = server.wait() => return Err(error),
        () = tokio::time::sleep(START_TIMEOUT) => {}
    }
    let message = format!("the private cluster was not ready after {} s", START_TIMEOUT.as_secs());
    Err(Code::PrivateCluster.error(message).with_cause(cause))
}
