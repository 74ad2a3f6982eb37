//! `validation`.

use crate::args::{
    ErrorFilter, ErrorSelection, TableStage, TaskSelection, ValidationArgs, ValidationCommand, ValidationMode,
};
use crate::client::CallOptions;
use crate::context::Context;
use crate::failure::Failure;
use crate::files::resolve_task_name;
use crate::jsonpb;
use dm_proto::pb::{
    GetValidationErrorRequest, GetValidationStatusRequest, OperateValidationErrorRequest, Stage,
    StartValidationRequest, StopValidationRequest, UpdateValidationRequest, ValidateErrorState,
    ValidationErrOp,
    start_validation_request::{Mode, StartTime},
};

/// Runs a `validation` subcommand and returns the response as JSON.
pub(super) async fn run_validation(
    context: &mut Context,
    args: ValidationArgs,
    sources: Vec<String>,
) -> Result<String, Failure> {
    let masters = &mut context.masters;
    let options = CallOptions::default();
    match args.verb {
        ValidationCommand::Start { tasks, mode, start_time } => {
            let word = |mode| if mode == ValidationMode::Full { "full" } else { "fast" };
            let request = StartValidationRequest {
                task_name: selected_task_name(tasks)?,
                sources,
                mode: mode.map(|mode| Mode::ModeValue(word(mode).to_owned())),
                start_time: start_time.map(StartTime::StartTimeValue),
            };
            let response =
                masters.call(request, options, async |mut c, r| c.start_validation(r).await).await?;
            jsonpb::format_message(&response, "StartValidationResponse")
        }
        ValidationCommand::Stop { tasks } => {
            let request = StopValidationRequest { task_name: selected_task_name(tasks)?, sources };
            let response =
                masters.call(request, options, async |mut c, r| c.stop_validation(r).await).await?;
            jsonpb::format_message(&response, "StopValidationResponse")
        }
        ValidationCommand::Status { task, table_stage } => {
            let filter_status = match table_stage {
                None => Stage::InvalidStage,
                Some(TableStage::Running) => Stage::Running,
                Some(TableStage::Stopped) => Stage::Stopped,
            };
            let request = GetValidationStatusRequest {
                task_name: resolve_task_name(task),
                filter_status: filter_status.into(),
            };
            let response =
                masters.call(request, options, async |mut c, r| c.get_validation_status(r).await).await?;
            jsonpb::format_message(&response, "GetValidationStatusResponse")
        }
        ValidationCommand::ShowError { task, error } => {
            let state = match error {
                ErrorFilter::All => ValidateErrorState::InvalidErr,
                ErrorFilter::Unprocessed => ValidateErrorState::NewErr,
                ErrorFilter::Ignored => ValidateErrorState::IgnoredErr,
            };
            let request =
                GetValidationErrorRequest { task_name: resolve_task_name(task), err_state: state.into() };
            let response =
                masters.call(request, options, async |mut c, r| c.get_validation_error(r).await).await?;
            jsonpb::format_message(&response, "GetValidationErrorResponse")
        }
        ValidationCommand::IgnoreError(rows) => {
            operate_validation_errors(context, ValidationErrOp::IgnoreErrOp, rows).await
        }
        ValidationCommand::ResolveError(rows) => {
            operate_validation_errors(context, ValidationErrOp::ResolveErrOp, rows).await
        }
        ValidationCommand::ClearError(rows) => {
            operate_validation_errors(context, ValidationErrOp::ClearErrOp, rows).await
        }
        ValidationCommand::Update { task, cutover_binlog_pos, cutover_binlog_gtid } => {
            let request = UpdateValidationRequest {
                task_name: resolve_task_name(task),
                sources,
                binlog_pos: parse_cutover_position(&cutover_binlog_pos)?,
                binlog_gtid: cutover_binlog_gtid,
            };
            if request.binlog_pos.is_empty() == request.binlog_gtid.is_empty() {
                return Err(Failure::message(
                    "specify exactly one of --cutover-binlog-pos and --cutover-binlog-gtid",
                ));
            }
            let response =
                masters.call(request, options, async |mut c, r| c.update_validation(r).await).await?;
            jsonpb::format_message(&response, "UpdateValidationResponse")
        }
    }
}

/// Returns the task name for a request, which is empty for `--all-task`. Rejects an empty argument, so that a
/// script with an unset variable does not select all tasks.
fn selected_task_name(tasks: TaskSelection) -> Result<String, Failure> {
    match tasks.task.map(resolve_task_name) {
        Some(name) if name.is_empty() => {
            Err(Failure::message("the task name is empty: specify a name, or --all-task for all tasks"))
        }
        name => Ok(name.unwrap_or_default()),
    }
}

/// Ignores, resolves or clears the selected validation errors.
async fn operate_validation_errors(
    context: &mut Context,
    op: ValidationErrOp,
    rows: ErrorSelection,
) -> Result<String, Failure> {
    let request = OperateValidationErrorRequest {
        op: op.into(),
        is_all_error: rows.all,
        task_name: resolve_task_name(rows.task),
        err_id: rows.error_id.unwrap_or(0),
    };
    let call = context
        .masters
        .call(request, CallOptions::default(), async |mut c, r| c.operate_validation_error(r).await);
    jsonpb::format_message(&call.await?, "OperateValidationErrorResponse")
}

/// Parses DM's `(FILE, POSITION)`, whose parentheses are optional, and returns it with parentheses. An empty
/// text is valid.
fn parse_cutover_position(text: &str) -> Result<String, Failure> {
    let bare = text.trim().trim_start_matches('(').trim_end_matches(')');
    if bare.is_empty() {
        return Ok(String::new());
    }
    let parts = bare.split_once(", ").filter(|(file, pos)| !file.is_empty() && pos.parse::<u64>().is_ok());
    match parts {
        Some(_) => Ok(format!("({bare})")),
        None => Err(Failure::message(format!(
            "invalid --cutover-binlog-pos '{text}': expected (binlog-file, position), such as \
             (mysql-bin.000001, 2345)"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_positions_in_dms_format() {
        for good in ["(mysql-bin.000001, 2345)", "mysql-bin.000001, 2345"] {
            assert_eq!(parse_cutover_position(good).unwrap(), "(mysql-bin.000001, 2345)");
        }
        assert_eq!(parse_cutover_position("").unwrap(), "");
        assert!(parse_cutover_position("mysql-bin.000001:2345").is_err());
        assert!(parse_cutover_position("mysql-bin.000001,2345").is_err());
    }
}
