//! Arguments of the commands that earlier versions of DM had.

use std::path::PathBuf;

use clap::Args;

/// `query-error` of DM 1.0.
#[derive(Debug, Args)]
pub struct LegacyQueryErrorArgs {
    /// No effect: the masters know which worker runs the task
    #[arg(short, long)]
    pub worker: Vec<String>,
    /// Name of the task, or its file
    pub task: Option<String>,
}

/// `sql-skip`, `sql-replace`, `sql-inject` of DM 1.0.
#[derive(Debug, Args)]
pub struct LegacyOperatorArgs {
    /// No effect: the masters know which worker runs the task
    #[arg(short, long)]
    pub worker: Vec<String>,
    /// Start position of the event, as `FILE:POS`
    #[arg(short, long, default_value = "", hide_default_value = true)]
    pub binlog_pos: String,
    /// Name of the task, or its file
    pub task: String,
    /// SQL statements, separated by `;`
    pub sql: Vec<String>,
}

/// A command of DM 1.0 that has no successor.
#[derive(Debug, Args)]
pub struct RemovedCommandArgs {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub words: Vec<String>,
}

/// `get-config`.
#[derive(Debug, Args)]
pub struct GetConfig {
    /// `task` or `source`, then its name
    #[arg(required = true, num_args = 1..=2)]
    pub words: Vec<String>,
    /// Output file; it is overwritten. Default: standard output.
    #[arg(short, long)]
    pub file: Option<PathBuf>,
}

/// `handle-error`.
#[derive(Debug, Args)]
pub struct HandleError {
    /// Start position of the event, as `FILE:POS`. Default: the event at which the task failed.
    #[arg(short, long, default_value = "", hide_default_value = true)]
    pub binlog_pos: String,
    /// Name of the task, or its file
    pub task: String,
    /// `skip`, `replace` or `revert`
    pub operation: String,
    /// With `replace`: the statements
    pub sql: Vec<String>,
}

/// `operate-schema`.
#[derive(Debug, Args)]
pub struct OperateSchema {
    /// `get`, `set` or `remove`
    pub operation: String,
    /// Name of the task, or its file
    pub task: String,
    /// With `set`: file with one CREATE TABLE statement
    pub schema_file: Option<String>,
    /// Database on the source
    #[arg(short, long, default_value = "", hide_default_value = true)]
    pub database: String,
    /// Table on the source
    #[arg(short, long, default_value = "", hide_default_value = true)]
    pub table: String,
    /// No effect: a definition is always stored immediately
    #[arg(long, default_value_t = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub flush: bool,
    /// No effect: other shards need no change
    #[arg(long, default_value_t = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub sync: bool,
}
