//! The command line as typed.

mod booleans;
mod older;
mod relay;
mod validation;
mod words;

use std::io::IsTerminal;
use std::path::PathBuf;

use clap::{Args, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;

pub use booleans::plain_flags;
pub use older::*;
pub use relay::*;
pub use validation::*;
pub use words::*;

/// Long flags of the root that DM's dmctl also takes with one dash.
pub const ONE_DASH: [&str; 7] =
    ["master-addr", "config", "rpc-timeout", "ssl-ca", "ssl-cert", "ssl-key", "version"];

/// Operates a raft-dm cluster.
#[derive(Debug, Parser)]
#[command(name = "dmctl", disable_version_flag = true, infer_long_args = false)]
pub struct Root {
    #[command(flatten)]
    pub connection: Connection,
    /// Sources that the command is about (`source-id`), separated by commas
    #[arg(short, long, global = true, value_delimiter = ',')]
    pub source: Vec<String>,
    /// Print the version and exit
    #[arg(short = 'V', long)]
    pub version: bool,
    /// Form of the answers. Default: the environment variable `DMCTL_OUTPUT`, else json (`doctor`: auto).
    #[arg(long, global = true, value_enum, env = "DMCTL_OUTPUT", hide_env = true)]
    pub output: Option<Output>,
    #[command(subcommand)]
    pub command: Option<Command>,
}

/// How answers are printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// as DM prints them, for scripts
    Json,
    /// for people
    Table,
    /// table on a terminal, json elsewhere
    Auto,
}

impl Output {
    /// Whether standard output gets the form for people.
    pub fn is_table(self) -> bool {
        self == Self::Table || (self == Self::Auto && std::io::stdout().is_terminal())
    }
}

/// How to reach the masters.
#[derive(Debug, Args)]
pub struct Connection {
    /// Addresses of masters, separated by commas. Default: the environment variable `DM_MASTER_ADDR`.
    #[arg(long, global = true, value_name = "ADDRESSES")]
    pub master_addr: Option<String>,
    /// How long to wait for the answer to `query-status`
    #[arg(long, global = true, default_value = "10m", value_name = "DURATION")]
    pub rpc_timeout: String,
    /// No effect: the file has to exist, and its addresses do not count
    #[arg(long, global = true, value_name = "FILE")]
    pub config: Option<String>,
    /// File with the certificates of the CAs that sign those of the masters. Switches TLS on.
    #[arg(long, global = true, value_name = "FILE")]
    pub ssl_ca: Option<String>,
    /// File with your certificate
    #[arg(long, global = true, value_name = "FILE")]
    pub ssl_cert: Option<String>,
    /// File with the private key of that certificate
    #[arg(long, global = true, value_name = "FILE")]
    pub ssl_key: Option<String>,
    /// File with the join token of a cluster without TLS; needed to change something. Default: the environment variable `DM_JOIN_TOKEN_PATH`.
    #[arg(long, global = true, value_name = "FILE")]
    pub join_token_path: Option<String>,
}

/// One line of the interactive mode: no root flags there.
#[derive(Debug, Parser)]
#[command(name = "dmctl", no_binary_name = true, disable_version_flag = true)]
pub struct Line {
    /// Sources that the command is about (`source-id`), separated by commas
    #[arg(short, long, global = true, value_delimiter = ',')]
    pub source: Vec<String>,
    #[command(subcommand)]
    pub command: Command,
}

/// What dmctl can do.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create, change, remove or show sources
    OperateSource(OperateSource),
    /// Start a task
    StartTask(StartTask),
    /// Check a task file, and show which table goes where; nothing is changed
    CheckTask(CheckTask),
    /// Stop and remove a task, or all tasks of a source; what it has copied and its progress stay at the target
    StopTask(TaskArgs),
    /// Pause a task, or all tasks of a source
    PauseTask(TaskArgs),
    /// Resume a paused task, or all tasks of a source
    ResumeTask(TaskArgs),
    /// Limit how fast a task copies its tables, also while it does so
    LimitLoad(LimitLoad),
    /// Show the state of tasks
    QueryStatus(QueryStatus),
    /// Watch the whole cluster: what needs a person, lag, loads, workers, masters, failovers
    Top(Top),
    /// Examine cluster, sources and targets, and say what will hurt; exit code 2 if something is critical
    Doctor,
    /// Show who has changed what in the cluster
    Audit(Audit),
    /// List masters and workers
    ListMember(ListMember),
    /// Skip or replace an event of the binlog, or execute statements before it
    #[command(arg_required_else_help = true)]
    Binlog(Binlog),
    /// Show, set or delete the table definitions with which a paused task reads the binlog
    #[command(arg_required_else_help = true)]
    BinlogSchema(BinlogSchema),
    /// Compare changed rows at source and target while a task follows the binlog
    #[command(arg_required_else_help = true)]
    Validation(ValidationArgs),
    /// Older name of `binlog`
    #[command(hide = true)]
    HandleError(HandleError),
    /// Older name of `binlog-schema`
    #[command(hide = true)]
    OperateSchema(OperateSchema),
    /// Remove a master, or a worker that is offline, from the cluster
    OfflineMember(OfflineMember),
    /// Make another master lead than the one of `--master-addr`, or let that one lead again
    OperateLeader {
        #[arg(value_enum)]
        op: LeaderOperation,
    },
    /// Show a configuration without its passwords, write all into files, or create all from files
    #[command(arg_required_else_help = true)]
    Config(Config),
    /// Older name of `config`
    #[command(hide = true, alias = "get-task-config")]
    GetConfig(GetConfig),
    /// Encrypt a password for task and source files
    Encrypt(SecretText),
    /// Decrypt what `encrypt` gave
    Decrypt(SecretText),
    /// Move a source to another worker
    TransferSource(TransferSource),
    /// Move sources until all workers have equally many
    BalanceSources {
        /// Only show what would move
        #[arg(long)]
        dry_run: bool,
    },
    /// Keep a relay log of a source: its binlog on the disk of its worker, from which its tasks read
    StartRelay(RelayWorkers),
    /// Keep no relay log of a source; its tasks read from the source
    StopRelay(RelayWorkers),
    /// Pause the relay log of a source; its tasks read from the source meanwhile
    PauseRelay,
    /// Resume the relay log of a source
    ResumeRelay,
    /// Remove files of a relay log that no task needs
    PurgeRelay(PurgeRelay),
    /// Show the merged tables whose shards have not had the same DDL statements, or end a wait for them
    ShardDdlLock(ShardDdlLock),
    /// Older name of `shard-ddl-lock`
    #[command(hide = true)]
    ShowDdlLocks(TaskOnly),
    /// Older name of `shard-ddl-lock unlock`
    #[command(hide = true)]
    UnlockDdlLock(UnlockLock),
    /// Print a script with which a shell completes commands: `source <(dmctl completion bash)`
    Completion {
        /// The shell
        shell: Shell,
    },
    /// Write manual pages
    Man {
        /// Folder of the pages; it is created if necessary
        #[arg(default_value = "man1")]
        dir: PathBuf,
    },
    /// DM 1.0: `binlog skip`
    #[command(hide = true)]
    SqlSkip(OldOperator),
    /// DM 1.0: `binlog replace`
    #[command(hide = true)]
    SqlReplace(OldOperator),
    /// DM 1.0: `binlog inject`
    #[command(hide = true)]
    SqlInject(OldOperator),
    /// DM 1.0: `query-status`
    #[command(hide = true)]
    QueryError(OldTask),
    /// DM 1.0: not needed
    #[command(hide = true)]
    RefreshWorkerTasks(Gone),
    /// DM 1.0: stop, edit and start the task
    #[command(hide = true)]
    UpdateTask(Gone),
    /// DM 1.0: workers hold no locks
    #[command(hide = true)]
    BreakDdlLock(Gone),
    /// DM 1.0: the worker notices another server by itself
    #[command(hide = true)]
    SwitchRelayMaster(Gone),
    /// DM 1.0: stop and create the source
    #[command(hide = true)]
    UpdateRelay(Gone),
    /// DM 1.0: the start point is in the source's file
    #[command(hide = true)]
    MigrateRelay(Gone),
    /// DM 1.0: sources find their workers by themselves
    #[command(hide = true)]
    UpdateMasterConfig(Gone),
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;
    use dm_proto::config::two_dashes;

    #[test]
    fn the_command_line_is_well_formed() {
        Root::command().debug_assert();
        Line::command().debug_assert();
    }

    #[test]
    fn one_dash_is_enough_for_the_roots_flags() {
        let words = ["-master-addr=a:1", "-master-addr", "-s", "-x", "--config"].map(str::to_owned);
        let words = two_dashes(words, |flag| ONE_DASH.contains(&flag));
        assert_eq!(words, ["--master-addr=a:1", "--master-addr", "-s", "-x", "--config"]);
    }
}
