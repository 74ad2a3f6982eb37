//! Finds the cluster that the flags and the environment name, and connects to it.

use crate::args::{Command, ConnectionArgs, OutputFormat};
use crate::client::{self, ClusterClient};
use crate::commands::fetch_overview;
use crate::context::Context;
use crate::cutover::{CutoverClient, describe_stage};
use crate::failure::Failure;
use crate::files::resolve_task_name;
use crate::interrupts::Interrupts;
use crate::output::write_stderr;
use crate::private_cluster::{DataDir, PrivateCluster, Servers};
use crate::profile::Profile;
use crate::retry::{RETRY_DELAY, retry_until};
use crate::terminal::Progress;
use crate::wording::Wording;
use dm_net::Security;
use dm_proto::config::{JoinTokenConfig, TlsConfig, TlsKeys, parse_duration};
use dm_proto::error::{Code, Error};
use dm_proto::pb::{SubtaskState, SubtaskView};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::Instant;

/// The cluster that a command is meant for.
pub(crate) enum ClusterChoice {
    /// `--master-addr` or `DM_MASTER_ADDR` names the masters.
    Masters,
    /// The private cluster of a migration has this data directory.
    Private(PathBuf),
    /// `migrate` starts a private cluster, and other commands use the profile. A profile is set once and then
    /// forgotten, so it must not move a migration and its passwords to a shared cluster.
    Unspecified,
}

impl ClusterChoice {
    /// Prefers a flag to the environment, and `DM_DATA_DIR` to `DM_MASTER_ADDR`.
    pub(crate) fn new(flags: &ConnectionArgs) -> Result<Self, Error> {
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
pub(crate) struct ClusterGuard {
    client_lock: Option<File>,
    started: Option<PrivateCluster>,
    /// The cutover that the command runs on the started cluster.
    cutover: Option<CutoverClient>,
}

impl ClusterGuard {
    /// Lets a task that was resumed for `command` catch up, or reach its error again.
    pub(crate) async fn prepare(
        &mut self,
        context: &mut Context,
        command: Option<&Command>,
    ) -> Result<(), Failure> {
        use SubtaskState::{NoWorker, Replicating, Starting, StateUnknown};
        if self.started.is_none() {
            return Ok(());
        }
        context.wording = Wording::FlagsWithoutCluster;
        if needed_servers(command) != Some(Servers::MasterAndWorker) {
            return Ok(());
        }

        // A task with an outdated password cannot catch up, and each of its attempts is a failed login.
        let mut needs_catch_up = !matches!(command, Some(Command::ChangePassword(_)));
        if let Some(Command::Cutover(args)) = command {
            self.cutover = Some(CutoverClient::new(context, resolve_task_name(args.task.clone())));
            if args.undo || args.force {
                return Ok(());
            }
            needs_catch_up = !args.finish;
        }
        if needs_catch_up {
            write_stderr(
                "`dmctl migrate` is not running, so changes are replicated only until this command exits.\n",
            );
        }

        let is_resuming = |subtask: &SubtaskView| match subtask.state() {
            NoWorker | StateUnknown => true,
            Starting => needs_catch_up,
            Replicating => needs_catch_up && subtask.caught_up_poll == 0,
            _ => false,
        };
        let started = Instant::now();
        while started.elapsed() < context.rpc_timeout
            && let Some(overview) = fetch_overview(&mut context.masters, "", &[], context.rpc_timeout).await?
            && overview.cutovers.iter().all(|cutover| cutover.stage().is_settled())
            && overview.subtasks.iter().any(is_resuming)
        {
            tokio::time::sleep(RETRY_DELAY).await;
        }
        Ok(())
    }

    /// Stops the private cluster if it was started for this command. The switch of a command that `was_interrupted` is
    /// settled first, because nothing would reopen a server afterwards.
    pub(crate) async fn release(self, was_interrupted: bool) {
        if was_interrupted && let Some(mut client) = self.cutover {
            write_stderr("Waiting until one side accepts writes.\n");
            let interrupts = Interrupts::default();
            let settled = tokio::select! {
                settled = Box::pin(client.settle(|_| {})) => settled,
                _ = interrupts.wait_for_exit_signal() => Err(Failure::message("interrupted again")),
            };
            write_stderr(&match settled {
                Ok(cutover) => describe_stage(&cutover) + "\n",
                Err(failure) => format!(
                    "Both sides may be closed, so run `dmctl migrate` again now: {}\n",
                    failure.text()
                ),
            });
        }

        if let Some(cluster) = self.started {
            Box::pin(cluster.stop()).await;
        }
    }
}

/// Returns what must be started for a command after `dmctl migrate` has exited. A worker resumes the task. The commands
/// that monitor a migration get nothing, so that they fail when it is not running.
fn needed_servers(command: Option<&Command>) -> Option<Servers> {
    use Command::{Audit, Cluster, Config, Cutover, Doctor, GetConfig, ListMember, QueryStatus, Top};
    match command? {
        QueryStatus(_) | Top(_) | Doctor | ListMember(_) | Cluster(_) => None,
        Cutover(args) if args.status => Some(Servers::Master),
        Audit(_) | Config(_) | GetConfig(_) | Command::Report(_) => Some(Servers::Master),
        _ => Some(Servers::MasterAndWorker),
    }
}

fn not_running_error(path: &Path) -> Failure {
    let error = Code::PrivateCluster.error(format!("no migration is running in {}", path.display()));
    error
        .with_workaround(
            "Run its `dmctl migrate` command again, without --once and --cutover, and keep it running.",
        )
        .into()
}

/// Fails if [`connect`] would reject the command because its migration is not running. Starts nothing.
pub(crate) async fn check_reachable(
    flags: &ConnectionArgs,
    command: Option<&Command>,
) -> Result<(), Failure> {
    if let ClusterChoice::Private(path) = ClusterChoice::new(flags)?
        && needed_servers(command).is_none()
    {
        DataDir::new(&path)?.register_client().await?.ok_or_else(|| not_running_error(&path))?;
    }
    Ok(())
}

/// Connects to the cluster, after starting a stopped private cluster for `command`. Waits for other masters until
/// `deadline`.
pub(crate) async fn connect(
    flags: &ConnectionArgs,
    command: Option<&Command>,
    deadline: Option<Instant>,
    guard: &mut ClusterGuard,
) -> Result<ClusterClient, Failure> {
    let ClusterChoice::Private(path) = ClusterChoice::new(flags)? else {
        return connect_to_masters(flags, deadline).await;
    };

    let directory = DataDir::new(&path)?;
    guard.client_lock = directory.register_client().await?;
    if guard.client_lock.is_some() {
        return directory.connect().await;
    }

    let servers = needed_servers(command).ok_or_else(|| not_running_error(&path))?;
    let cluster = Box::pin(PrivateCluster::start_existing(directory, servers)).await?;
    guard.started.insert(cluster).directory().connect().await
}

/// Connects to a master with the addresses, certificates and join token that [`Profile`] resolves.
pub(crate) async fn connect_to_masters(
    flags: &ConnectionArgs,
    deadline: Option<Instant>,
) -> Result<ClusterClient, Failure> {
    let (security, addresses) = resolve_masters(flags)?;
    retry_until(deadline, async || ClusterClient::connect(security.clone(), addresses.clone()).await).await
}

/// Returns the credentials for the masters and their addresses, without connecting.
pub(crate) fn resolve_masters(flags: &ConnectionArgs) -> Result<(Security, Vec<String>), Failure> {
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
    Ok((security, addresses))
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
pub(crate) fn new_context(
    masters: ClusterClient,
    flags: &ConnectionArgs,
    output: Option<OutputFormat>,
    interrupts: Interrupts,
) -> Result<Context, Failure> {
    let data_dir = match ClusterChoice::new(flags)? {
        ClusterChoice::Private(path) => Some(path),
        _ => None,
    };
    Ok(Context {
        wording: if data_dir.is_some() { Wording::Flags } else { Wording::TaskFile },
        data_dir,
        masters,
        rpc_timeout: rpc_timeout(flags)?,
        output,
        progress: Progress::new(""),
        interrupts,
        has_failed: false,
        input: tokio::io::BufReader::new(tokio::io::stdin()),
    })
}
