//! Arguments of `diff`.

use clap::Args;
use std::path::PathBuf;

/// `diff`.
#[derive(Debug, Args)]
#[command(
    after_help = "Exit code: 0 if all is equal, 1 if something differs, 2 on an error or if something \
                        was not compared."
)]
pub struct DiffArgs {
    /// Name of the task, or its file
    pub task: String,
    /// Comma-separated tables, by their source or target names; `DB.*` selects a database. Default: all.
    #[arg(long, value_name = "DB.TABLE", value_delimiter = ',', value_parser = parse_table)]
    #[arg(conflicts_with_all = ["status", "stop"])]
    pub tables: Vec<String>,
    /// Start the diff without waiting for its result
    #[arg(long, conflicts_with_all = ["status", "stop", "fix_sql", "acknowledge", "show_repairs"])]
    pub detach: bool,
    /// Show the progress of the running diff, or the result of the last one
    #[arg(long, group = "action")]
    pub status: bool,
    /// Stop the running diff
    #[arg(long, group = "action")]
    pub stop: bool,
    /// Insert, update and delete target rows to make them equal to the source; shows the counts and asks
    /// first
    #[arg(long, group = "action")]
    pub repair: bool,
    /// With `--repair`: do not ask for confirmation
    #[arg(long, requires = "repair", conflicts_with_all = ["status", "stop", "fix_sql", "acknowledge", "show_repairs"])]
    pub yes: bool,
    /// Write the statements that would repair the target to this file, which is overwritten
    #[arg(long, group = "action", value_name = "FILE")]
    pub fix_sql: Option<PathBuf>,
    /// Accept the differences that are known in the target tables, so that they raise no finding and block no switch
    #[arg(long, group = "action")]
    pub acknowledge: bool,
    /// Print the target rows that repairs have deleted or overwritten in the last 30 days, as they were before
    #[arg(long, group = "action")]
    pub show_repairs: bool,
}

pub(super) fn parse_table(name: &str) -> Result<String, &'static str> {
    match name.split_once('.') {
        Some((database, table)) if !database.is_empty() && !table.is_empty() => Ok(name.to_owned()),
        _ => Err("expected DB.TABLE or DB.*"),
    }
}
