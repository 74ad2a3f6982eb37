//! `check-task`: runs the pre-checks of `start-task` without starting the task.
use std::collections::BTreeSet;

use dm_proto::{
    CheckState,
    config::TaskConfig,
    pb::{CheckTaskRequest, CheckTaskResponse},
};

use super::{
    check_text::{self, Most},
    tasks::{check_sources_exist, check_start_time, owners, pre_check},
};
use crate::{context::LeaderContext, problem::Problem};

/// The informational item that lists the target table of each source table.
const INFORMATION: &str = "table_map";
/// The informational item that lists the target's capabilities. It is the same for all sources.
const PROFILE: &str = "target_profile";

/// Runs the pre-check of a task file. The response contains the results in DM's format, warnings about the
/// file, and the table mapping.
pub async fn handle(ctx: LeaderContext, request: CheckTaskRequest) -> Result<CheckTaskResponse, Problem> {
    let ctx = &ctx;
    let file = ctx.read(&request.task)?;
    let config = TaskConfig::parse(&file)?;
    let sources: BTreeSet<String> = config.sources().map(str::to_owned).collect();
    check_sources_exist(ctx, &sources)?;
    check_start_time(&config, &request.start_time)?;
    let owners = owners(ctx, &sources).await?;
    let items = pre_check(ctx, &config.name, &file, (false, &request.start_time), &owners).await?;
    let limits = Most { errors: request.err_cnt, warnings: request.warn_cnt };
    let report = check_text::verdict(&items, limits);
    let mut msg = report.text;
    if report.left_out != (0, 0) {
        let (errors, warnings) = report.left_out;
        msg.push_str(&format!(
            "\n{errors} more errors and {warnings} more warnings are not shown: `--error -1 --warn -1` shows all"
        ));
    }
    for warning in &config.warnings {
        msg.push_str(&format!("\nwarning: {warning}"));
    }
    if let Some(item) = items.iter().find(|item| item.name == PROFILE && item.state() == CheckState::Success)
    {
        msg.push_str(&format!("\ntarget: {}", item.message));
    }
    for item in items.iter().filter(|item| item.name == INFORMATION) {
        msg.push_str(&format!("\n{}", item.message));
    }
    Ok(CheckTaskResponse { result: report.passed, msg })
}
