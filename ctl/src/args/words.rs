//! Arguments of the commands.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

/// `operate-leader`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LeaderOperation {
    /// another master leads, until `cancel-evict` or until this one is started again
    Evict,
    /// this master may lead again
    CancelEvict,
}

/// `config`.
#[derive(Debug, Args)]
pub struct Config {
    /// File to write the configuration into; with `export` and `import` a folder. Default: standard output, and the folder `configs`.
    #[arg(short, long, global = true, value_name = "FILE")]
    pub path: Option<PathBuf>,
    /// Older name of --path
    #[arg(short, long, global = true, hide = true)]
    pub dir: Option<PathBuf>,
    #[command(subcommand)]
    pub of: ConfigOf,
}

/// Whose configuration.
#[derive(Debug, Subcommand)]
pub enum ConfigOf {
    /// Show the configuration of a task
    Task {
        /// Name of the task, or its file
        name: String,
    },
    /// Show the configuration of a source
    Source {
        /// Id of the source
        name: String,
    },
    #[command(hide = true)]
    TaskTemplate { name: String },
    /// Show the configuration of a master
    Master {
        /// Name of the master
        name: String,
    },
    /// Show the configuration of a worker
    Worker {
        /// Name of the worker
        name: String,
    },
    /// Write all sources and tasks into the files of a folder. Passwords are encrypted with the key of the masters; without one they are `******`.
    Export {
        /// Write the passwords in clear where the masters have no key (`secret-key-path`)
        #[arg(long)]
        with_passwords: bool,
    },
    /// Create the sources and start the tasks of such a folder. Those that exist already stay as they are.
    Import,
}

/// `encrypt` and `decrypt`.
#[derive(Debug, Args)]
pub struct SecretText {
    /// Text to encrypt or decrypt
    pub text: String,
    /// File with the secret key of the masters. `decrypt` needs it; without it `encrypt` asks a master.
    #[arg(long, value_name = "FILE")]
    pub secret_key_path: Option<PathBuf>,
}

/// A task, or all of them.
#[derive(Debug, Args)]
pub struct TaskOnly {
    /// Name of the task, or its file
    pub task: Option<String>,
}

/// `shard-ddl-lock`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct ShardDdlLock {
    #[command(flatten)]
    pub of: TaskOnly,
    #[command(subcommand)]
    pub verb: Option<LockVerb>,
}

/// What to do with a lock.
#[derive(Debug, Subcommand)]
pub enum LockVerb {
    /// End a wait: say what becomes of the DDL statement at the target
    Unlock(UnlockLock),
}

/// `shard-ddl-lock unlock`.
#[derive(Debug, Args)]
pub struct UnlockLock {
    /// Id of the lock, as `shard-ddl-lock` shows it
    pub lock_id: String,
    /// With `shard-mode: pessimistic`: the source whose statement is executed. Default: the one that came first.
    #[arg(short, long, default_value = "", hide_default_value = true)]
    pub owner: String,
    /// Only let the others go on without a shard that holds them up and does not answer
    #[arg(short, long)]
    pub force_remove: bool,
    /// What becomes of the statement, where shards are named (`-s`, `-d`, `-t`) or with `shard-mode: optimistic`
    #[arg(short, long, value_enum, default_value_t)]
    pub action: LockAction,
    /// Database of the shard
    #[arg(short, long, default_value = "", hide_default_value = true)]
    pub database: String,
    /// Table of the shard
    #[arg(short, long, default_value = "", hide_default_value = true)]
    pub table: String,
}

/// What becomes of a waiting DDL at the target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum LockAction {
    /// it is not executed
    #[default]
    Skip,
    /// it is executed as it is
    Exec,
}

/// `operate-source`.
#[derive(Debug, Args)]
pub struct OperateSource {
    /// `create`, `update`, `stop` or `show`, then source files; with `stop` and `show` also ids of sources
    #[arg(required_unless_present = "print_sample_config", value_name = "OPERATION [FILE]...")]
    pub words: Vec<String>,
    /// Print a sample of a source file
    #[arg(short, long)]
    pub print_sample_config: bool,
    /// With `create`: the worker that gets the sources
    #[arg(short, long)]
    pub worker: Option<String>,
}

/// `start-task`.
#[derive(Debug, Args)]
pub struct StartTask {
    /// The task file
    pub config_file: String,
    /// Forget the progress that the target holds for the task, and begin anew
    #[arg(long)]
    pub remove_meta: bool,
    /// No effect: the progress that another cluster has written is always taken over
    #[arg(long)]
    pub adopt_meta: bool,
    /// Follow the binlog from this time on, such as `"2021-01-01 00:00:00"`; needs `task-mode: incremental`
    #[arg(long, default_value = "", hide_default_value = true)]
    pub start_time: String,
}

/// `check-task`.
#[derive(Debug, Args)]
pub struct CheckTask {
    /// The task file
    pub config_file: String,
    /// Most errors that are shown; `0`: none, `-1`: all
    #[arg(short, long, default_value_t = 10, value_name = "COUNT", allow_negative_numbers = true)]
    pub error: i64,
    /// Most warnings that are shown; `0`: none, `-1`: all
    #[arg(short, long, default_value_t = 10, value_name = "COUNT", allow_negative_numbers = true)]
    pub warn: i64,
    /// Follow the binlog from this time on, such as `"2021-01-01 00:00:00"`; needs `task-mode: incremental`
    #[arg(long, default_value = "", hide_default_value = true)]
    pub start_time: String,
}

/// `stop-task`, `pause-task`, `resume-task`.
#[derive(Debug, Args)]
pub struct TaskArgs {
    /// Name of the task, or its file. Default: all tasks of the source that `-s` names.
    pub task: Option<String>,
    /// With all tasks of a source: how many at once
    #[arg(long, default_value_t = 5)]
    pub batch_size: usize,
}

/// `limit-load`.
#[derive(Debug, Args)]
pub struct LimitLoad {
    /// Name of the task, or its file
    pub task: String,
    /// Most rows in a second; `0`: no limit
    #[arg(long, default_value_t = 0, value_name = "COUNT")]
    pub rows: u64,
    /// Most bytes in a second, such as `10MiB`; `0`: no limit
    #[arg(long, default_value = "0", value_name = "SIZE")]
    pub bytes: String,
}

/// `audit`.
#[derive(Debug, Args)]
pub struct Audit {
    /// How many entries are shown, the newest; `0`: all that are kept
    #[arg(long, default_value_t = 50, value_name = "COUNT")]
    pub limit: u32,
}

/// `query-status`.
#[derive(Debug, Args)]
pub struct QueryStatus {
    /// Name of the task, or its file
    pub task: Option<String>,
    /// Show details also of all tasks, and what each target can do
    #[arg(long)]
    pub more: bool,
    /// Show the state as a table, again and again after so many seconds
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, require_equals = true, default_missing_value = "1")]
    pub watch: Option<u64>,
}

/// `top`.
#[derive(Debug, Args)]
pub struct Top {
    /// Only this task: its name, or its file
    pub task: Option<String>,
}

/// `list-member`.
#[derive(Debug, Args)]
pub struct ListMember {
    /// Only the leader
    #[arg(short, long)]
    pub leader: bool,
    /// Only masters
    #[arg(short, long)]
    pub master: bool,
    /// Only workers
    #[arg(short, long)]
    pub worker: bool,
    /// Only members with these names, separated by commas
    #[arg(short, long, value_delimiter = ',')]
    pub name: Vec<String>,
}

/// `offline-member`.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("kind").required(true).args(["master", "worker"]))]
pub struct OfflineMember {
    /// The member is a master
    #[arg(short, long)]
    pub master: bool,
    /// The member is a worker
    #[arg(short, long)]
    pub worker: bool,
    /// Name of the member
    #[arg(short, long)]
    pub name: String,
}

/// `transfer-source`.
#[derive(Debug, Args)]
pub struct TransferSource {
    /// Id of the source
    pub source_id: String,
    /// Name of the worker that gets the source
    pub worker_id: String,
}

/// `binlog`.
#[derive(Debug, Args)]
pub struct Binlog {
    /// Position at which the event begins, `FILE:POS`. Default: where the task has stopped.
    #[arg(short, long, global = true, default_value = "", hide_default_value = true)]
    pub binlog_pos: String,
    #[command(subcommand)]
    pub verb: BinlogVerb,
}

/// What to do with the event.
#[derive(Debug, Subcommand)]
pub enum BinlogVerb {
    /// Skip a DDL statement, or the whole transaction of a row event
    Skip {
        /// Name of the task, or its file
        task: String,
    },
    /// Execute other DDL statements in place of the event
    Replace {
        /// Name of the task, or its file
        task: String,
        /// DDL statements, `;` between them; tables are named with their database
        #[arg(required = true)]
        sql: Vec<String>,
    },
    /// Execute DDL statements before the event
    Inject {
        /// Name of the task, or its file
        task: String,
        /// DDL statements, `;` between them; tables are named with their database
        #[arg(required = true)]
        sql: Vec<String>,
    },
    /// Withdraw commands that have not taken effect yet
    Revert {
        /// Name of the task, or its file
        task: String,
        #[arg(hide = true)]
        more: Vec<String>,
    },
    /// Show commands that have not taken effect yet
    List {
        /// Name of the task, or its file
        task: String,
    },
}

/// `binlog-schema`.
#[derive(Debug, Args)]
pub struct BinlogSchema {
    #[command(subcommand)]
    pub verb: SchemaVerb,
}

/// Which table.
#[derive(Debug, Args)]
pub struct TableArgs {
    /// Name of the task, or its file
    pub task: String,
    /// Database at the source
    pub database: String,
    /// Table at the source
    pub table: String,
}

/// What to do with the definition.
#[derive(Debug, Subcommand)]
pub enum SchemaVerb {
    /// Show the definition of a table
    List(TableArgs),
    /// Set the definition of a table, from a file or from one of the servers
    Update {
        #[command(flatten)]
        table: TableArgs,
        /// File with one CREATE TABLE statement
        schema_file: Option<String>,
        /// No effect: a definition is always stored at once
        #[arg(long, default_value_t = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
        flush: bool,
        /// No effect: other shards need no change
        #[arg(long, default_value_t = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
        sync: bool,
        /// Take the definition that the source has now
        #[arg(long)]
        from_source: bool,
        /// Take the definition that the target has now
        #[arg(long)]
        from_target: bool,
    },
    /// Delete the definition of a table: it is read from the source at the next row
    Delete(TableArgs),
}
