//! Finds the cluster that the flags and the environment name, and connects to it.

use crate::args::{ConnectionArgs, OutputFormat};
use crate::client::{self, ClusterClient};
use crate::context::Context;
use crate::failure::Failure;
use crate::interrupts::Interrupts;
use crate::private_cluster::{DataDir, PrivateCluster};
use crate::profile::Profile;
use crate::terminal::Progress;
use dm_net::Security;
use dm_proto::config::{JoinTokenConfig, TlsConfig, TlsKeys, parse_duration};
use dm_proto::error::{Code, Error};
use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::Instant;

const RETRY_DELAY: Duration = Duration::from_millis(250);

/// The cluster that a command is meant for.
pub enum ClusterChoice {
    /// `--master-addr` or `DM_MASTER_ADDR` names the masters.
    Masters,
    /// The private cluster of a migration has this data directory.
    Private(PathBuf),
    /// `migrate` starts a private cluster, and other commands use the profile. A profile is set once and then forgotten,
    /// so it must not move a migration and its passwords to a shared cluster.
    Unspecified,
}

impl ClusterChoice {
    /// Prefers a flag to the environment, and `DM_DATA_DIR` to `DM_MASTER_ADDR`.
    pub fn new(flags: &ConnectionArgs) -> Result<Self, Error> {
        let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
        Ok(match (&flags.master_addr, &flags.data_dir, variable("DM_DATA_DIR")) {
            (Some(_), Some(_), _) => {
                let error =
                    Code::MigrateArguments.error("--master-addr and --data-dir name two different clusters");
                return Err(error.with_workaround("Omit one of the flags."));
            }
            (Some(_), None, _) => Self::Masters,
            (None, Some(path), _) => Self::Private(path.clone()),
            (None, None, Some(path)) => Self::Private(path.into()),
            (None, None, None) if variable("DM_MASTER_ADDR").is_some() => Self::Masters,
            (None, None, None) => Self::Unspecified,
        })
    }
}

/// Keeps a private cluster available while a command runs.
#[derive(Default)]
pub struct ClusterGuard {
    _client_lock: Option<File>,
    started: Option<PrivateCluster>,
}

impl ClusterGuard {
    /// Stops the private cluster if it was started for this command.
    pub async fn release(self) {
        if let Some(cluster) = self.started {
            Box::pin(cluster.stop()).await;
        }
    }
}

/// Connects to the cluster. Starts a stopped private cluster only if `may_start`, because its task then resumes.
/// Waits for other masters until `deadline`.
pub async fn connect(
    flags: &ConnectionArgs,
    may_start: bool,
    deadline: Option<Instant>,
) -> Result<(ClusterClient, ClusterGuard), Failure> {
    let ClusterChoice::Private(path) = ClusterChoice::new(flags)? else {
        return Ok((connect_to_masters(flags, deadline).await?, ClusterGuard::default()));
    };
    let directory = DataDir::new(&path)?;
    if let Some(lock) = directory.register_client().await? {
        return Ok((directory.connect().await?, ClusterGuard { _client_lock: Some(lock), started: None }));
    }
    if !may_start {
        let error = Code::PrivateCluster.error(format!("no migration is running in {}", path.display()));
        let advice =
            "Run its `dmctl migrate` command again, without --once and --cutover, and keep it running.";
        return Err(error.with_workaround(advice).into());
    }
    let cluster = Box::pin(PrivateCluster::start_existing(directory)).await?;
    Ok((cluster.directory().connect().await?, ClusterGuard { _client_lock: None, started: Some(cluster) }))
}

/// Connects to a master with the addresses, certificates and join token that [`Profile`] resolves.
pub async fn connect_to_masters(
    flags: &ConnectionArgs,
    deadline: Option<Instant>,
) -> Result<ClusterClient, Failure> {
    if let Some(path) = &flags.config {
        // As in DM, the addresses in the file are ignored, but an unreadable file is an error.
        std::fs::read_to_string(path).map_err(|e| Failure::message(format!("open {path}: {e}")))?;
    }
    let profile = Profile::resolve(flags)?;
    let keys =
        TlsKeys { ca: profile.ssl_ca, cert: profile.ssl_cert, key: profile.ssl_key, ..TlsKeys::default() };
    let tls = TlsConfig::from_keys(keys).and_then(|tls| Security::for_client(tls.as_ref()));
    let security =
        tls.map_err(|error| Code::CtlTls.error(error.message.clone()).with_cause(&error.raw_cause))?;
    // The token is optional because scripts are configured with it before the cluster is.
    let token = profile
        .join_token_path
        .filter(|path| !path.is_empty())
        .map(|path| JoinTokenConfig { path: path.into(), optional: true });
    let security = security.with_join_token(token.as_ref())?;
    let addresses = client::parse_addresses(&profile.master_addr.unwrap_or_default())?;
    // An invalid flag is reported even if no master responds.
    rpc_timeout(flags)?;
    retry_until(deadline, async || ClusterClient::connect(security.clone(), addresses.clone()).await).await
}

/// Repeats `attempt` until it succeeds or the deadline has passed. Without a deadline, there is one attempt.
pub async fn retry_until<T>(
    deadline: Option<Instant>,
    mut attempt: impl AsyncFnMut() -> Result<T, Failure>,
) -> Result<T, Failure> {
    loop {
        match attempt().await {
            Err(_) if deadline.is_some_and(|deadline| Instant::now() < deadline) => {
                tokio::time::sleep(RETRY_DELAY).await
            }
            result => return result,
        }
    }
}

fn rpc_timeout(flags: &ConnectionArgs) -> Result<Duration, Failure> {
    parse_duration(&flags.rpc_timeout).filter(|d| !d.is_zero()).ok_or_else(|| {
        Failure::message(format!(
            "--rpc-timeout `{}` is invalid: expected a positive duration, such as 30s",
            flags.rpc_timeout
        ))
    })
}

/// Creates the state that the commands share.
pub fn new_context(
    masters: ClusterClient,
    flags: &ConnectionArgs,
    output: Option<OutputFormat>,
    interrupts: Interrupts,
) -> Result<Context, Failure> {
    Ok(Context {
        masters,
        rpc_timeout: rpc_timeout(flags)?,
        output,
        progress: Progress::new(""),
        interrupts,
        has_failed: false,
        input: tokio::io::BufReader::new(tokio::io::stdin()),
    })
}
