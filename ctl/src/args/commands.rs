//! Arguments of the commands.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

/// `operate-leader`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LeaderOperation {
    /// keep this master from leading until `cancel-evict` or until it restarts
    Evict,
    /// allow this master to lead again
    CancelEvict,
}

/// `config`.
#[derive(Debug, Args)]
pub struct Config {
    /// Output file, which is overwritten; for `export` and `import`, a directory. Default: standard output,
    /// or the directory `configs`.
    #[arg(short, long, global = true, value_name = "FILE")]
    pub path: Option<PathBuf>,
    /// Older name of --path
    #[arg(short, long, global = true, hide = true)]
    pub dir: Option<PathBuf>,
    #[command(subcommand)]
    pub verb: ConfigCommand,
}

/// The subcommands of `config`.
#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Show the configuration of a task
    Task {
        /// Name of the task, or its file
        name: String,
    },
    /// Show the configuration of a source
    Source {
        /// ID of the source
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
    /// Export all sources and tasks to a directory, overwriting an earlier export. Passwords are encrypted
    /// with the masters' secret key, or replaced by `******` if there is none.
    Export {
        /// Write the passwords in plaintext if the masters have no secret key (`secret-key-path`)
        #[arg(long)]
        with_passwords: bool,
    },
    /// Create the sources and start the tasks of an exported directory. Existing ones are left unchanged.
    Import,
}

/// `encrypt` and `decrypt`.
#[derive(Debug, Args)]
pub struct SecretText {
    /// Text to encrypt or decrypt
    pub text: String,
    /// File with the masters' secret key. `decrypt` requires it; without it, `encrypt` sends the text to a
    /// master.
    #[arg(long, value_name = "FILE")]
    pub secret_key_path: Option<PathBuf>,
}

/// Optionally restricts a command to one task.
#[derive(Debug, Args)]
pub struct TaskFilter {
    /// Name of the task, or its file
    pub task: Option<String>,
}

/// `shard-ddl-lock`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct ShardDdlLock {
    #[command(flatten)]
    pub filter: TaskFilter,
    #[command(subcommand)]
    pub verb: Option<LockCommand>,
}

/// The subcommands of `shard-ddl-lock`.
#[derive(Debug, Subcommand)]
pub enum LockCommand {
    /// Resolve a lock by skipping or executing its DDL statement on the target
    Unlock(UnlockLock),
}

/// `shard-ddl-lock unlock`.
#[derive(Debug, Args)]
pub struct UnlockLock {
    /// ID of the lock, as shown by `shard-ddl-lock`
    pub lock_id: String,
    /// With `shard-mode: pessimistic`: the source whose statement is executed. Default: the first source that
    /// reached it.
    #[arg(short, long, default_value = "", hide_default_value = true)]
    pub owner: String,
    /// Only revoke the turn of an unresponsive shard that blocks the others, so that they continue without it
    #[arg(short, long)]
    pub force_remove: bool,
    /// Whether to skip or execute the statement; applies if shards are selected (`-s`, `-d`, `-t`) or with
    /// `shard-mode: optimistic`
    #[arg(short, long, value_enum, default_value_t)]
    pub action: LockAction,
    /// Database of the shard
    #[arg(short, long, default_value = "", hide_default_value = true)]
    pub database: String,
    /// Table of the shard
    #[arg(short, long, default_value = "", hide_default_value = true)]
    pub table: String,
}

/// What happens to the DDL statement of a lock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum LockAction {
    /// do not execute the statement on the target
    #[default]
    Skip,
    /// execute the statement unchanged
    Exec,
}

/// `operate-source`.
#[derive(Debug, Args)]
pub struct OperateSource {
    /// `create`, `update`, `stop` (removes the source) or `show`, followed by source files; `stop` also
    /// accepts source IDs
    #[arg(required_unless_present = "print_sample_config", value_name = "OPERATION [FILE]...")]
    pub words: Vec<String>,
    /// Print a sample source file
    #[arg(short, long)]
    pub print_sample_config: bool,
    /// With `create`: the worker to which the sources are assigned
    #[arg(short, long)]
    pub worker: Option<String>,
}

/// `start-task`.
#[derive(Debug, Args)]
pub struct StartTask {
    /// The task file
    pub config_file: String,
    /// Delete the task's checkpoint, load progress and validation results, and start over. A full load
    /// overwrites target rows that have the same key.
    #[arg(long)]
    pub remove_meta: bool,
    /// No effect: a checkpoint written by another cluster is always adopted
    #[arg(long)]
    pub adopt_meta: bool,
    /// Replicate from this time instead of the checkpoint, such as `"2021-01-01 00:00:00"`; requires
    /// `task-mode: incremental`
    #[arg(long, default_value = "", hide_default_value = true)]
    pub start_time: String,
}

/// `check-task`.
#[derive(Debug, Args)]
pub struct CheckTask {
    /// The task file
    pub config_file: String,
    /// Maximum number of errors to show; `0`: none, `-1`: all
    #[arg(short, long, default_value_t = 10, value_name = "COUNT", allow_negative_numbers = true)]
    pub error: i64,
    /// Maximum number of warnings to show; `0`: none, `-1`: all
    #[arg(short, long, default_value_t = 10, value_name = "COUNT", allow_negative_numbers = true)]
    pub warn: i64,
    /// Check a start from this time, such as `"2021-01-01 00:00:00"`; requires `task-mode: incremental`
    #[arg(long, default_value = "", hide_default_value = true)]
    pub start_time: String,
}

/// `stop-task`, `pause-task`, `resume-task`.
#[derive(Debug, Args)]
pub struct TaskArgs {
    /// Name of the task, or its file. Default: all tasks of the source given with `-s`.
    pub task: Option<String>,
    /// For all tasks of a source: upper limit on the tasks handled concurrently (dmctl handles one at a time)
    #[arg(long, default_value_t = 5)]
    pub batch_size: usize,
}

/// `reload`.
#[derive(Debug, Args)]
pub struct Reload {
    /// Name of the task, or its file
    pub task: String,
    /// Comma-separated tables, by their source or target names; `DB.*` selects a database
    #[arg(long, required = true, value_name = "DB.TABLE", value_delimiter = ',', value_parser = super::diff::parse_table)]
    pub tables: Vec<String>,
    /// Empty the tables without asking
    #[arg(long)]
    pub yes: bool,
}

/// `limit-load`.
#[derive(Debug, Args)]
pub struct LimitLoad {
    /// Name of the task, or its file
    pub task: String,
    /// Maximum rows per second; `0`: no limit
    #[arg(long, default_value_t = 0, value_name = "COUNT")]
    pub rows: u64,
    /// Maximum bytes per second, such as `10MiB`; `0`: no limit
    #[arg(long, default_value = "0", value_name = "SIZE")]
    pub bytes: String,
}

/// `audit`.
#[derive(Debug, Args)]
pub struct Audit {
    /// Number of recent entries to show; `0`: all retained entries
    #[arg(long, default_value_t = 50, value_name = "COUNT")]
    pub limit: u32,
}

/// `query-status`.
#[derive(Debug, Args)]
pub struct QueryStatus {
    /// Name of the task, or its file
    pub task: Option<String>,
    /// Show full details even without a task name, and the capabilities of each target
    #[arg(long)]
    pub more: bool,
    /// Show the state as a table and refresh it at this interval
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, require_equals = true, default_missing_value = "1")]
    pub watch: Option<u64>,
}

/// `top`.
#[derive(Debug, Args)]
pub struct Top {
    /// Only show this task, given by its name or its file
    pub task: Option<String>,
}

/// `list-member`.
#[derive(Debug, Args)]
pub struct ListMember {
    /// Only list the leader
    #[arg(short, long)]
    pub leader: bool,
    /// Only list masters
    #[arg(short, long)]
    pub master: bool,
    /// Only list workers
    #[arg(short, long)]
    pub worker: bool,
    /// Only list the members with these comma-separated names
    #[arg(short, long, value_delimiter = ',')]
    pub name: Vec<String>,
}

/// `offline-member`.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("kind").required(true).args(["master", "worker"]))]
pub struct OfflineMember {
    /// Remove a master; it can rejoin only with an empty data directory
    #[arg(short, long)]
    pub master: bool,
    /// Remove a worker, which must be offline
    #[arg(short, long)]
    pub worker: bool,
    /// Name of the member; repeat the flag to remove several members in turn
    #[arg(short, long, required = true)]
    pub name: Vec<String>,
    /// Skip a name that is not a member
    #[arg(long)]
    pub if_exists: bool,
}

/// `transfer-source`.
#[derive(Debug, Args)]
pub struct TransferSource {
    /// ID of the source
    pub source_id: String,
    /// Name of the destination worker
    pub worker_id: String,
}

/// `binlog`.
#[derive(Debug, Args)]
pub struct Binlog {
    /// Start position of the event, as `FILE:POS`. Default: the event at which the task failed.
    #[arg(short, long, global = true, default_value = "", hide_default_value = true)]
    pub binlog_pos: String,
    #[command(subcommand)]
    pub verb: BinlogCommand,
}

/// The subcommands of `binlog`.
#[derive(Debug, Subcommand)]
pub enum BinlogCommand {
    /// Show the transaction at which the task has failed: its tables, its row counts and any conflicting rows
    Show {
        /// Name of the task, or its file
        task: String,
    },
    /// Apply a transaction that has failed with a duplicate key; deletes the target rows that conflict with it
    Overwrite {
        /// Name of the task, or its file
        task: String,
    },
    /// Skip a DDL statement, or the entire transaction of a row event; its changes never reach the target
    Skip {
        /// Name of the task, or its file
        task: String,
    },
    /// Skip every change that the source has so far logged as a statement instead of rows; blocks the switch until all tables are verified
    SkipStatements {
        /// Name of the task, or its file
        task: String,
    },
    /// Execute the given DDL statements instead of the event
    Replace {
        /// Name of the task, or its file
        task: String,
        /// DDL statements, separated by `;`; qualify each table with its database
        #[arg(required = true)]
        sql: Vec<String>,
    },
    /// Execute DDL statements before the event
    Inject {
        /// Name of the task, or its file
        task: String,
        /// DDL statements, separated by `;`; qualify each table with its database
        #[arg(required = true)]
        sql: Vec<String>,
    },
    /// Cancel pending binlog operators (skip, overwrite, replace, inject)
    Revert {
        /// Name of the task, or its file
        task: String,
        #[arg(hide = true)]
        more: Vec<String>,
    },
    /// List pending binlog operators (skip, overwrite, replace, inject)
    List {
        /// Name of the task, or its file
        task: String,
    },
}

/// `binlog-schema`.
#[derive(Debug, Args)]
pub struct BinlogSchema {
    #[command(subcommand)]
    pub verb: SchemaCommand,
}

/// Identifies a source table of a task.
#[derive(Debug, Args)]
pub struct TableArgs {
    /// Name of the task, or its file
    pub task: String,
    /// Database on the source
    pub database: String,
    /// Table on the source
    pub table: String,
}

/// The subcommands of `binlog-schema`.
#[derive(Debug, Subcommand)]
pub enum SchemaCommand {
    /// Show the definition of a table
    List(TableArgs),
    /// Replace the stored definition of a table with one from a file, the source or the target
    Update {
        #[command(flatten)]
        table: TableArgs,
        /// File with one CREATE TABLE statement
        schema_file: Option<String>,
        /// No effect: a definition is always stored immediately
        #[arg(long, default_value_t = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
        flush: bool,
        /// No effect: other shards need no change
        #[arg(long, default_value_t = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
        sync: bool,
        /// Use the current definition on the source
        #[arg(long)]
        from_source: bool,
        /// Use the current definition on the target
        #[arg(long)]
        from_target: bool,
    },
    /// Delete the stored definition of a table; it is read from the source again at the next row event
    Delete(TableArgs),
}
