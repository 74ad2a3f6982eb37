//! Arguments of `cutover` and `check-queries`.

use clap::{Args, ValueEnum};
use dm_proto::cutover::{MAX_QUERY_CHECK_TIME, MAX_TIMEOUT};
use dm_proto::pb::{CutoverOptions, StopWrites};
use dm_proto::{config::parse_duration, cutover::Risk};
use std::time::Duration;

/// `cutover`.
#[derive(Debug, Default, Args)]
#[command(
    after_help = "Exit code: 0 if the switch is complete, the dry run has no blocker, or --status, --undo or \
                        --finish has succeeded; otherwise 1."
)]
pub struct CutoverArgs {
    /// Name of the task, or its file
    pub task: String,
    /// Show the checklist and the accounts that would be locked, without changing anything
    #[arg(long, conflicts_with = "action")]
    pub dry_run: bool,
    /// After the switch, replicate from the target to the source, so that `--back` is possible
    #[arg(long, conflicts_with = "action")]
    pub reverse: bool,
    /// Account that is never locked, as `USER` or `USER@HOST`; can be repeated
    #[arg(long, value_name = "USER", conflicts_with = "action")]
    pub admin: Vec<String>,
    /// How the application's writes are stopped
    #[arg(long, value_enum, value_name = "METHOD", default_value = "accounts", conflicts_with = "action")]
    pub stop_writes: StopWritesMethod,
    /// Undo the switch if the wait for a low lag, or the pause of writes, takes longer. Default: 30s.
    #[arg(long, value_name = "DURATION", value_parser = parse_timeout, conflicts_with = "action")]
    pub timeout: Option<Duration>,
    /// Accept the blocker with this name, which the checklist shows; can be repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = Risk::NAMES, conflicts_with_all = ["status", "undo"])]
    pub allow: Vec<String>,
    /// Also print each check that has passed, all variables that differ, and longer lists of names
    #[arg(long)]
    pub verbose: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    pub yes: bool,
    /// Show the stage, the side in charge and the timeline of the running or the last switch
    #[arg(long, group = "action")]
    pub status: bool,
    /// Cancel a switch that has not reached the point of no return, and reopen the old side
    #[arg(long, group = "action")]
    pub undo: bool,
    /// Switch from the target back to the source; requires an earlier switch with `--reverse`
    #[arg(long, conflicts_with = "action", group = "forcible")]
    pub back: bool,
    /// End the cutover: remove its tasks and meta tables, and restore the triggers of the idle side, which
    /// stays closed
    #[arg(long, groups = ["action", "forcible"])]
    pub finish: bool,
    /// With `--back`: reopen the source although the target is lost. With `--finish`: end the cutover without
    /// connecting to any database
    #[arg(long, requires = "forcible", conflicts_with_all = ["status", "undo", "reverse"])]
    pub force: bool,
}

/// `check-queries`.
#[derive(Debug, Args)]
#[command(
    after_help = "Exit code: 0 if no problem was found, 1 if one was, otherwise 2. The command changes no data."
)]
pub struct CheckQueriesArgs {
    /// Name of the task, or its file
    pub task: String,
    /// Slow or general query log, or a file of statements, to try instead of the digests in `performance_schema`
    #[arg(long, value_name = "FILE")]
    pub queries: Option<std::path::PathBuf>,
    /// Also run each SELECT whose literals are known on both servers, and compare the rows
    #[arg(long)]
    pub compare_results: bool,
    /// Try no further statement after this time, which is at most 90s
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = |text: &str| parse_limited(text, MAX_QUERY_CHECK_TIME))]
    pub timeout: Duration,
}

/// The values of `--stop-writes`.
#[derive(Clone, Copy, Debug, Default, ValueEnum)]
pub enum StopWritesMethod {
    /// lock the accounts that can write, and close their connections; on a shared server, also close the tables
    #[default]
    Accounts,
    /// close the migrated tables to every writer, and lock no account
    Databases,
    /// run the worker's `cutover-hook`
    Hook,
    /// you have already stopped the application
    Manual,
}

impl CutoverArgs {
    /// Returns the options of the switch.
    pub fn options(&self) -> CutoverOptions {
        let stop_writes = match self.stop_writes {
            StopWritesMethod::Accounts => StopWrites::Accounts,
            StopWritesMethod::Databases => StopWrites::Databases,
            StopWritesMethod::Hook => StopWrites::Hook,
            StopWritesMethod::Manual => StopWrites::Manual,
        };
        CutoverOptions {
            back: self.back,
            force: self.force,
            allow: self.allow.clone(),
            reverse: self.reverse,
            admins: self.admin.clone(),
            stop_writes: stop_writes.into(),
            timeout_ms: self.timeout.map_or(0, |timeout| timeout.as_millis() as u64),
        }
    }
}

pub(super) fn parse_timeout(text: &str) -> Result<Duration, String> {
    parse_limited(text, MAX_TIMEOUT)
}

fn parse_limited(text: &str, limit: Duration) -> Result<Duration, String> {
    parse_duration(text)
        .filter(|timeout| (Duration::from_millis(1)..=limit).contains(timeout))
        .ok_or_else(|| format!("expected a duration from 1ms to {}s, such as 30s", limit.as_secs()))
}
