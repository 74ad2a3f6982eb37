//! Arguments of `validation`.

use clap::{Args, Subcommand, ValueEnum};

/// `validation`.
#[derive(Debug, Args)]
pub struct ValidationArgs {
    #[command(subcommand)]
    pub verb: ValidationVerb,
}

/// What to do.
#[derive(Debug, Subcommand)]
pub enum ValidationVerb {
    /// Start to compare every row that changes
    Start {
        #[command(flatten)]
        tasks: Tasks,
        /// What is compared. Default: as the task file says, else all columns.
        #[arg(long, value_enum)]
        mode: Option<ModeWord>,
        /// Compare also what the source has changed since then, such as `"2021-10-21 00:01:00"`. Default: now.
        #[arg(long, value_name = "TIME")]
        start_time: Option<String>,
    },
    /// Stop comparing rows; the next `start` goes on from there
    Stop {
        #[command(flatten)]
        tasks: Tasks,
    },
    /// Show how far the validation is, and which tables it compares
    Status {
        /// Name of the task, or its file
        task: String,
        /// Only show tables in this state
        #[arg(long, value_enum)]
        table_stage: Option<TableStage>,
    },
    /// Show the rows that differ
    ShowError {
        /// Name of the task, or its file
        task: String,
        /// Which rows
        #[arg(long, value_enum, default_value_t)]
        error: ErrorWord,
    },
    /// Mark a row as one that may differ
    IgnoreError(ErrorArgs),
    /// Mark a row as corrected
    ResolveError(ErrorArgs),
    /// Remove a row from the list
    ClearError(ErrorArgs),
    /// Set a position of the binlog that `status` shows until all changes before it are compared
    Update {
        /// Name of the task, or its file
        task: String,
        /// Position, such as `"(mysql-bin.000001, 2345)"`
        #[arg(long, default_value = "", hide_default_value = true)]
        cutover_binlog_pos: String,
        /// Position as a GTID set of the source
        #[arg(long, default_value = "", hide_default_value = true)]
        cutover_binlog_gtid: String,
    },
}

/// One task, or all of them.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("which").required(true).args(["task", "all_task"]))]
pub struct Tasks {
    /// Name of the task, or its file
    pub task: Option<String>,
    /// All tasks that there are
    #[arg(long)]
    pub all_task: bool,
}

/// One error, or all.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("rows").required(true).args(["error_id", "all"]))]
pub struct ErrorArgs {
    /// Name of the task, or its file
    pub task: String,
    /// Id of the row, as `show-error` shows it
    pub error_id: Option<u64>,
    /// All rows that differ now
    #[arg(long)]
    pub all: bool,
}

/// `--mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ModeWord {
    Full,
    Fast,
}

/// `--table-stage`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum TableStage {
    Running,
    Stopped,
}

/// `--error`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum ErrorWord {
    All,
    Ignored,
    #[default]
    Unprocessed,
}
