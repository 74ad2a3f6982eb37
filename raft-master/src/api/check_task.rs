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

/// Informs although nothing is wrong: which table is written where.
const INFORMATION: &str = "table_map";
/// The same of what the target can do; each source finds the same.
const PROFILE: &str = "target_profile";

/// The answer has the results of the checks in DM's form, then warnings about the file, then information about the tables.
pub async fn handle(ctx: LeaderContext, request: CheckTaskRequest) -> Result<CheckTaskResponse, Problem> {
    let ctx = &ctx;
    let file = ctx.read(&request.task)?;
    let config = TaskConfig::parse(&file)?;
    let sources: BTreeSet<String> = config.sources().map(str::to_owned).collect();
    check_sources_exist(ctx, &sources)?;
    check_start_time(&config, &request.start_time)?;
    let owners = owners(ctx, &sources).await?;
    let items = pre_check(ctx, &config.name, &file, (false, &request.start_time), &owners).await?;
    let most = Most { errors: request.err_cnt, warnings: request.warn_cnt };
    let verdict = check_text::verdict(&items, most);
    let mut msg = verdict.text;
    if verdict.left_out != (0, 0) {
        let (errors, warnings) = verdict.left_out;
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
    Ok(CheckTaskResponse { result: verdict.passed, msg })
}
