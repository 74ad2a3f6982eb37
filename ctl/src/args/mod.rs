//! Defines the command line. The doc comments of commands and flags are their help texts.

mod booleans;
mod cluster;
mod commands;
mod cutover;
mod diff;
mod legacy;
mod migrate;
mod password;
mod relay;
mod report;
mod validation;

use std::io::IsTerminal;
use std::path::PathBuf;

use clap::{Args, Parser, Subcommand, ValueEnum, builder::FalseyValueParser};
use clap_complete::Shell;

pub use booleans::normalise_bool_flags;
pub use cluster::*;
pub use commands::*;
pub use cutover::*;
pub use diff::*;
pub use legacy::*;
pub use migrate::*;
pub use password::*;
pub use relay::*;
pub use report::*;
pub use validation::*;

/// Global long flags that DM's dmctl also accepts with a single dash.
pub const SINGLE_DASH_FLAGS: [&str; 7] =
    ["master-addr", "config", "rpc-timeout", "ssl-ca", "ssl-cert", "ssl-key", "version"];

/// Migrates MySQL databases, and manages a raft-dm cluster.
#[derive(Debug, Parser)]
#[command(name = "dmctl", disable_version_flag = true, infer_long_args = false)]
pub struct Root {
    #[command(flatten)]
    pub connection: ConnectionArgs,
    /// Comma-separated IDs of the sources to which the command applies (`source-id`)
    #[arg(short, long, global = true, value_delimiter = ',')]
    pub source: Vec<String>,
    /// Print the version and exit
    #[arg(short = 'V', long)]
    pub version: bool,
    /// Output format. Default: the environment variable `DMCTL_OUTPUT`, else DM's output (`check-queries`,
    /// `cutover`, `diff` and `doctor`: auto).
    #[arg(long, global = true, value_enum, env = "DMCTL_OUTPUT", hide_env = true)]
    pub output: Option<OutputFormat>,
    /// Exit with 1 instead of DM's 0 if a response has `"result": false`. Default: the environment variable
    /// `DMCTL_EXIT_CODE`.
    #[arg(long, global = true, env = "DMCTL_EXIT_CODE", hide_env = true, value_name = "BOOL")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(value_parser = FalseyValueParser::new(), hide_possible_values = true)]
    pub exit_code: Option<bool>,
    /// Only check that the command is valid, and that it can reach the migration in the data directory
    #[arg(long, hide = true)]
    pub check_usage: bool,
    #[command(subcommand)]
    pub command: Option<Command>,
}

/// The format in which responses are printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum OutputFormat {
    /// always valid JSON, for scripts
    Json,
    /// human-readable tables
    Table,
    /// table on a terminal, DM's output elsewhere
    Auto,
}

impl OutputFormat {
    /// Finds the format in the environment, or in a command line that cannot be parsed.
    pub fn from_invalid_arguments(words: &[String]) -> Option<Self> {
        let flag = words.iter().enumerate().find_map(|(n, word)| match word.strip_prefix("--output")? {
            "" => words.get(n + 1).cloned(),
            rest => rest.strip_prefix('=').map(str::to_owned),
        });
        Self::from_str(&flag.or_else(|| std::env::var("DMCTL_OUTPUT").ok())?, false).ok()
    }

    /// Returns true if responses are printed as tables. `Auto` depends on whether standard output is a
    /// terminal.
    pub fn is_table(self) -> bool {
        self == Self::Table || (self == Self::Auto && std::io::stdout().is_terminal())
    }
}

/// Flags for the connection to the masters.
#[derive(Debug, Default, Args)]
pub struct ConnectionArgs {
    /// Comma-separated addresses of the masters. Default: the environment variable `DM_MASTER_ADDR`.
    #[arg(long, global = true, value_name = "ADDRESSES")]
    pub master_addr: Option<String>,
    /// File with defaults for the masters' addresses, the certificates and the join token; `cluster init` writes one.
    /// Default: the environment variable `DM_PROFILE`.
    #[arg(long, global = true, value_name = "FILE")]
    pub profile: Option<String>,
    /// Directory with the state of a `migrate` that runs without a cluster; other commands connect to that migration.
    /// Default: the environment variable `DM_DATA_DIR`; for `migrate`, else a directory in `~/.local/state/raft-dm`.
    #[arg(long, global = true, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Timeout for `query-status`, `doctor`, each request of `diff` and `cutover`, and reading a configuration
    #[arg(long, global = true, default_value = "10m", value_name = "DURATION")]
    pub rpc_timeout: String,
    /// No effect: the file must exist, but its content is ignored
    #[arg(long, global = true, hide = true, value_name = "FILE")]
    pub config: Option<String>,
    /// File with the CA certificates that verify the masters. Enables TLS. Default: the environment variable `DM_SSL_CA`.
    #[arg(long, global = true, value_name = "FILE")]
    pub ssl_ca: Option<String>,
    /// File with the client certificate. Default: the environment variable `DM_SSL_CERT`.
    #[arg(long, global = true, value_name = "FILE")]
    pub ssl_cert: Option<String>,
    /// File with the private key of the client certificate. Default: the environment variable `DM_SSL_KEY`.
    #[arg(long, global = true, value_name = "FILE")]
    pub ssl_key: Option<String>,
    /// File with the join token of a cluster without TLS; required for commands that make changes. Default:
    /// the environment variable `DM_JOIN_TOKEN_PATH`.
    #[arg(long, global = true, value_name = "FILE")]
    pub join_token_path: Option<String>,
}

/// One command of the interactive mode, which accepts no connection or output flags.
#[derive(Debug, Parser)]
#[command(name = "dmctl", no_binary_name = true, disable_version_flag = true)]
#[command(bin_name = "dmctl", about = "Type a command, or `help COMMAND` for its flags and examples.")]
pub struct InteractiveLine {
    /// Comma-separated IDs of the sources to which the command applies (`source-id`)
    #[arg(short, long, global = true, value_delimiter = ',')]
    pub source: Vec<String>,
    #[command(subcommand)]
    pub command: Command,
}

/// The commands of dmctl.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Copy databases to another server, follow their changes and verify every row; needs no cluster
    Migrate(Box<MigrateArgs>),
    /// Create, update, remove or show sources
    OperateSource(OperateSource),
    /// Start a task
    StartTask(StartTask),
    /// Run the pre-check for a task file and show where each table is routed, without changing anything
    CheckTask(CheckTask),
    /// Stop and remove a task, or all tasks of a source; the copied data and the checkpoint remain on the
    /// target
    StopTask(TaskArgs),
    /// Pause a task, or all tasks of a source
    PauseTask(TaskArgs),
    /// Resume a paused task, or all tasks of a source
    ResumeTask(TaskArgs),
    /// Throttle the full load of a task; also applies to a running load
    LimitLoad(LimitLoad),
    /// Copy tables again while the others keep replicating
    Reload(Reload),
    /// Store a new password or new TLS files for the account of a source or a target, wherever that account is used
    ChangePassword(ChangePassword),
    /// Show the state of tasks
    QueryStatus(QueryStatus),
    /// Show a live view of the cluster: problems, lag, loads, workers, masters and failovers
    Top(Top),
    /// Check the cluster, sources and targets for problems and risks; exits with 2 if a finding is critical
    Doctor,
    /// Show the audit log of changes to the cluster
    Audit(Audit),
    /// List masters and workers
    ListMember(ListMember),
    /// Skip or replace a binlog event, or execute statements before it
    #[command(arg_required_else_help = true)]
    Binlog(Binlog),
    /// Show, set or delete the table definitions that a paused task uses to decode the binlog
    #[command(arg_required_else_help = true)]
    BinlogSchema(BinlogSchema),
    /// Compare every row between source and target while a task runs, and repair what differs
    Diff(DiffArgs),
    /// Try the application's SQL on the target, and list what fails or loses its index only there
    CheckQueries(CheckQueriesArgs),
    /// Move the application's writes from the sources of a task to its target, or back
    Cutover(CutoverArgs),
    /// Write the record of a migration to an HTML or Markdown file: tables, warnings, switches and clean-up
    Report(ReportArgs),
    /// Compare changed rows between source and target while a task replicates
    #[command(arg_required_else_help = true)]
    Validation(ValidationArgs),
    /// Older name of `binlog`
    #[command(hide = true)]
    HandleError(HandleError),
    /// Older name of `binlog-schema`
    #[command(hide = true)]
    OperateSchema(OperateSchema),
    /// Set up a cluster, show its health, move its leader, or rotate its key
    #[command(subcommand, arg_required_else_help = true)]
    Cluster(ClusterCommand),
    /// Back up the state of the cluster
    #[command(subcommand, arg_required_else_help = true)]
    Snapshot(SnapshotCommand),
    /// Remove a master or an offline worker from the cluster
    OfflineMember(OfflineMember),
    /// Move leadership away from the master at `--master-addr`, or allow that master to lead again
    OperateLeader {
        #[arg(value_enum)]
        op: LeaderOperation,
    },
    /// Show a configuration with its passwords masked, or export or import all sources and tasks
    #[command(arg_required_else_help = true)]
    Config(Config),
    /// Older name of `config`
    #[command(hide = true, alias = "get-task-config")]
    GetConfig(GetConfig),
    /// Encrypt a password for task and source files
    Encrypt(SecretText),
    /// Decrypt the output of `encrypt`
    Decrypt(SecretText),
    /// Move a source to another worker
    TransferSource(TransferSource),
    /// Distribute the sources evenly over the workers
    BalanceSources {
        /// Show the planned transfers without performing them
        #[arg(long)]
        dry_run: bool,
    },
    /// Start the relay log of a source: its worker copies the binlog to disk, and its tasks read that copy
    StartRelay(RelayWorkers),
    /// Stop the relay log of a source; its tasks then read directly from the source
    StopRelay(RelayWorkers),
    /// Pause the relay log of a source; its tasks read directly from the source until it resumes
    PauseRelay,
    /// Resume the relay log of a source
    ResumeRelay,
    /// Delete old relay log files that no task needs
    PurgeRelay(PurgeRelay),
    /// Show or resolve shard DDL locks: merged tables whose shards have not all applied the same DDL
    ShardDdlLock(ShardDdlLock),
    /// Older name of `shard-ddl-lock`
    #[command(hide = true)]
    ShowDdlLocks(TaskFilter),
    /// Older name of `shard-ddl-lock unlock`
    #[command(hide = true)]
    UnlockDdlLock(UnlockLock),
    /// Print a shell completion script: `source <(dmctl completion bash)`
    Completion {
        /// Shell for which the script is generated
        shell: Shell,
    },
    /// Write manual pages
    Man {
        /// Output directory; it is created if necessary
        #[arg(default_value = "man1")]
        dir: PathBuf,
    },
    /// DM 1.0: `binlog skip`
    #[command(hide = true)]
    SqlSkip(LegacyOperatorArgs),
    /// DM 1.0: `binlog replace`
    #[command(hide = true)]
    SqlReplace(LegacyOperatorArgs),
    /// DM 1.0: `binlog inject`
    #[command(hide = true)]
    SqlInject(LegacyOperatorArgs),
    /// DM 1.0: `query-status`
    #[command(hide = true)]
    QueryError(LegacyQueryErrorArgs),
    /// DM 1.0: not needed
    #[command(hide = true)]
    RefreshWorkerTasks(RemovedCommandArgs),
    /// DM 1.0: stop, edit and start the task
    #[command(hide = true)]
    UpdateTask(RemovedCommandArgs),
    /// DM 1.0: workers hold no locks
    #[command(hide = true)]
    BreakDdlLock(RemovedCommandArgs),
    /// DM 1.0: the worker detects a change of server automatically
    #[command(hide = true)]
    SwitchRelayMaster(RemovedCommandArgs),
    /// DM 1.0: stop and create the source
    #[command(hide = true)]
    UpdateRelay(RemovedCommandArgs),
    /// DM 1.0: set the start position in the source file
    #[command(hide = true)]
    MigrateRelay(RemovedCommandArgs),
    /// DM 1.0: sources are assigned to workers automatically
    #[command(hide = true)]
    UpdateMasterConfig(RemovedCommandArgs),
}

/// Removes the empty entries of comma-separated lists, which a shell loop easily leaves. A list without any entry stays
/// invalid, because an unset variable must not select everything.
pub fn trim_lists(mut words: Vec<String>) -> Vec<String> {
    const LISTS: [&str; 8] = [
        "--tables",
        "--exclude",
        "--objects",
        "--exclude-objects",
        "--ignore-checks",
        "--allow",
        "--target-replicas",
        "--login-path",
    ];
    let mut follows_flag = false;
    for word in &mut words {
        let start = match word.split_once('=') {
            _ if follows_flag => Some(0),
            Some((flag, _)) if LISTS.contains(&flag) => Some(flag.len() + 1),
            _ => None,
        };
        follows_flag = LISTS.contains(&word.as_str());
        let Some(start) = start else { continue };
        let entries =
            Vec::from_iter(word[start..].split(',').filter(|entry| !entry.trim().is_empty())).join(",");
        word.replace_range(start.., &entries);
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;
    use dm_proto::config::normalize_long_flags;

    #[test]
    fn the_command_line_is_well_formed() {
        Root::command().debug_assert();
        InteractiveLine::command().debug_assert();
    }

    #[test]
    fn global_flags_accept_a_single_dash() {
        let words = ["-master-addr=a:1", "-master-addr", "-s", "-x", "--config"].map(str::to_owned);
        let words = normalize_long_flags(words, |flag| SINGLE_DASH_FLAGS.contains(&flag));
        assert_eq!(words, ["--master-addr=a:1", "--master-addr", "-s", "-x", "--config"]);
    }
}
