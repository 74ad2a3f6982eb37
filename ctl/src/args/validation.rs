//! Arguments of `validation`.

use clap::{Args, Subcommand, ValueEnum};

/// `validation`.
#[derive(Debug, Args)]
pub struct ValidationArgs {
    #[command(subcommand)]
    pub verb: ValidationCommand,
}

/// The subcommands of `validation`.
#[derive(Debug, Subcommand)]
pub enum ValidationCommand {
    /// Start comparing every changed row
    Start {
        #[command(flatten)]
        tasks: TaskSelection,
        /// Compare all columns (`full`), or only check that the row exists (`fast`). Default: the mode in the
        /// task file, else `full`.
        #[arg(long, value_enum)]
        mode: Option<ValidationMode>,
        /// Also compare the rows changed since this time, such as `"2021-10-21 00:01:00"`. Default: now.
        #[arg(long, value_name = "TIME")]
        start_time: Option<String>,
    },
    /// Stop comparing rows; the next `start` resumes from the same position
    Stop {
        #[command(flatten)]
        tasks: TaskSelection,
    },
    /// Show the progress of the validation and the tables that it compares
    Status {
        /// Name of the task, or its file
        task: String,
        /// Only show tables in this stage
        #[arg(long, value_enum)]
        table_stage: Option<TableStage>,
    },
    /// Show the rows that differ
    ShowError {
        /// Name of the task, or its file
        task: String,
        /// Only show rows with this status
        #[arg(long, value_enum, default_value_t)]
        error: ErrorFilter,
    },
    /// Mark a differing row as ignored
    IgnoreError(ErrorSelection),
    /// Compare a differing row again, and mark it as fixed if it is equal
    ResolveError(ErrorSelection),
    /// Delete the record of a differing row; the row itself is not changed
    ClearError(ErrorSelection),
    /// Set a cutover position, which `status` shows until all earlier changes have been compared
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

/// Selects one task or all tasks.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("which").required(true).args(["task", "all_task"]))]
pub struct TaskSelection {
    /// Name of the task, or its file
    pub task: Option<String>,
    /// Apply to all tasks
    #[arg(long)]
    pub all_task: bool,
}

/// Selects one validation error or all errors of a task.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("rows").required(true).args(["error_id", "all"]))]
pub struct ErrorSelection {
    /// Name of the task, or its file
    pub task: String,
    /// ID of the error, as shown by `show-error`
    pub error_id: Option<u64>,
    /// Apply to all rows that currently differ
    #[arg(long)]
    pub all: bool,
}

/// `--mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ValidationMode {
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
pub enum ErrorFilter {
    All,
    Ignored,
    #[default]
    Unprocessed,
}
