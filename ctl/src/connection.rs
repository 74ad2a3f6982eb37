//! Finds the cluster that the flags and the environment name, and connects to it.

use crate::args::{ConnectionArgs, OutputFormat};
use crate::client::{self, ClusterClient};
use crate::context::Context;
use crate::failure::Failure;
use crate::interrupts::Interrupts;
use crate::private_cluster::{DataDir, PrivateCluster};
use crate::terminal::Progress;
use dm_net::Security;
use dm_proto::config::{JoinTokenConfig, TlsConfig, TlsKeys, parse_duration};
use dm_proto::error::{Code, Error};
use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;

/// The cluster that a command is meant for.
pub enum ClusterChoice {
    /// `--master-addr` or `DM_MASTER_ADDR` names the masters.
    Masters,
    /// The private cluster of a migration has this data directory.
    Private(PathBuf),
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
pub async fn connect(
    flags: &ConnectionArgs,
    may_start: bool,
) -> Result<(ClusterClient, ClusterGuard), Failure> {
    let ClusterChoice::Private(path) = ClusterChoice::new(flags)? else {
        return Ok((connect_to_masters(flags).await?, ClusterGuard::default()));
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

/// Connects to a master with the addresses, certificates and join token from the flags and the environment.
pub async fn connect_to_masters(flags: &ConnectionArgs) -> Result<ClusterClient, Failure> {
    if let Some(path) = &flags.config {
        // As in DM, the addresses in the file are ignored, but an unreadable file is an error.
        std::fs::read_to_string(path).map_err(|e| Failure::message(format!("open {path}: {e}")))?;
    }
    let keys = TlsKeys {
        ca: flags.ssl_ca.clone(),
        cert: flags.ssl_cert.clone(),
        key: flags.ssl_key.clone(),
        ..TlsKeys::default()
    };
    let tls = TlsConfig::from_keys(keys).and_then(|tls| Security::for_client(tls.as_ref()));
    let security =
        tls.map_err(|error| Code::CtlTls.error(error.message.clone()).with_cause(&error.raw_cause))?;
    let token = flags.join_token_path.clone().or_else(|| std::env::var("DM_JOIN_TOKEN_PATH").ok());
    // The token is optional because scripts are configured with it before the cluster is.
    let token = token
        .filter(|path| !path.is_empty())
        .map(|path| JoinTokenConfig { path: path.into(), optional: true });
    let security = security.with_join_token(token.as_ref())?;
    let given = flags.master_addr.clone().filter(|a| !a.is_empty());
    let addresses = given.or_else(|| std::env::var("DM_MASTER_ADDR").ok()).unwrap_or_default();
    let addresses = client::parse_addresses(&addresses)?;
    // An invalid flag is reported even if no master responds.
    rpc_timeout(flags)?;
    ClusterClient::connect(security, addresses).await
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
