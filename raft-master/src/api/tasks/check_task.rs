//! `check-task`: runs the pre-checks of `start-task` without starting the task.
use std::collections::BTreeSet;

use dm_proto::{
    CheckState,
    config::TaskConfig,
    pb::{CheckTaskRequest, CheckTaskResponse},
};

use super::common::{check_sources_exist, check_start_time};
use crate::{
    api::{
        checks::{
            check_report::{self, CheckReport, ReportLimits},
            pre_check::{StartOptions, pre_check},
        },
        cutover::check_objects_supported,
        workers::owner::wait_for_owners,
    },
    context::LeaderContext,
    handler_error::HandlerError,
};

/// The informational item that lists the target table of each source table.
const TABLE_MAP_ITEM: &str = "table_map";
/// The informational item that lists what the task's `transform` changes in each table.
const TRANSFORM_PLAN_ITEM: &str = "transform_plan";
/// The informational item that lists the target's capabilities. It is the same for all sources.
const TARGET_PROFILE_ITEM: &str = "target_profile";

/// Runs the pre-check of a task file. The response contains the results in DM's format, warnings about the
/// file, and the table mapping.
pub(crate) async fn handle(
    ctx: LeaderContext,
    request: CheckTaskRequest,
) -> Result<CheckTaskResponse, HandlerError> {
    let ctx = &ctx;
    let file = ctx.resolve_config(&request.task)?;
    let config = TaskConfig::parse_submitted(&file)?;
    let sources: BTreeSet<String> = config.sources().map(str::to_owned).collect();
    check_sources_exist(ctx, &sources)?;
    check_start_time(&config, &request.start_time)?;

    let owners = wait_for_owners(ctx, &sources).await?;
    check_objects_supported(ctx, &config)?;
    let start = StartOptions { remove_meta: false, start_time: &request.start_time };
    let items = pre_check(ctx, &config, &file, start, &owners).await?;
    let limits = ReportLimits { errors: request.err_cnt, warnings: request.warn_cnt };
    let report = check_report::build_report(&items, limits);

    let mut msg = report.text;
    let CheckReport { omitted_errors: errors, omitted_warnings: warnings, .. } = report;
    if errors > 0 || warnings > 0 {
        msg.push_str(&format!(
            "\n{errors} more errors and {warnings} more warnings are not shown: `--error -1 --warn -1` shows all"
        ));
    }
    for warning in &config.warnings {
        msg.push_str(&format!("\nwarning: {warning}"));
    }
    if let Some(item) =
        items.iter().find(|item| item.name == TARGET_PROFILE_ITEM && item.state() == CheckState::Success)
    {
        msg.push_str(&format!("\ntarget: {}", item.message));
    }
    for item in
        items.iter().filter(|item| [TABLE_MAP_ITEM, TRANSFORM_PLAN_ITEM].contains(&item.name.as_str()))
    {
        msg.push_str(&format!("\n{}", item.message));
    }
    Ok(CheckTaskResponse { result: report.passed, msg })
}
