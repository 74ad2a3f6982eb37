//! Runs a cutover and interprets its state, for every command that needs one.

mod client;
mod follow;
mod json;
mod report;

pub(crate) use client::CutoverClient;
pub(crate) use follow::CutoverUpdate;
pub(crate) use json::{format_checks, format_report};
pub(crate) use report::{
    CutoverReport, check_state_name, describe_stage, is_running_switch, is_same_state, side_name,
    switch_error,
};

use dm_proto::cutover::DEFAULT_TIMEOUT;
use dm_proto::error::shell_word;
use dm_proto::pb::CutoverOptions;

/// Returns the command line for the cutover of `task`, followed by `flags`.
pub(crate) fn cutover_command(task: &str, flags: &str) -> String {
    format!("dmctl cutover {} {flags}", shell_word(task)).trim_end().to_owned()
}

/// Returns the command line of a switch with `options`.
pub(crate) fn switch_command(task: &str, options: &CutoverOptions) -> String {
    let mut flags = options.flags();
    if options.timeout() != DEFAULT_TIMEOUT {
        flags += &format!(" --timeout {:?}", options.timeout());
    }
    cutover_command(task, flags.trim_start())
}
