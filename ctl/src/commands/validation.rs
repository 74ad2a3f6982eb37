//! `validation`.

use crate::args::{ErrorArgs, ErrorWord, ModeWord, TableStage, Tasks, ValidationArgs, ValidationVerb};
use crate::client::CallOptions;
use crate::context::Context;
use crate::failure::Failure;
use crate::files::task_name;
use crate::jsonpb;
use dm_proto::pb::{
    GetValidationErrorRequest, GetValidationStatusRequest, OperateValidationErrorRequest, Stage,
    StartValidationRequest, StopValidationRequest, UpdateValidationRequest, ValidateErrorState,
    ValidationErrOp,
    start_validation_request::{Mode, StartTime},
};

pub(super) async fn operate(
    context: &mut Context,
    args: ValidationArgs,
    sources: Vec<String>,
) -> Result<String, Failure> {
    let masters = &mut context.masters;
    let options = CallOptions::default();
    match args.verb {
        ValidationVerb::Start { tasks, mode, start_time } => {
            let word = |mode| if mode == ModeWord::Full { "full" } else { "fast" };
            let request = StartValidationRequest {
                task_name: chosen(tasks)?,
                sources,
                mode: mode.map(|mode| Mode::ModeValue(word(mode).to_owned())),
                start_time: start_time.map(StartTime::StartTimeValue),
            };
            let answer = masters.call(request, options, async |mut c, r| c.start_validation(r).await).await?;
            jsonpb::print(&answer, "StartValidationResponse")
        }
        ValidationVerb::Stop { tasks } => {
            let request = StopValidationRequest { task_name: chosen(tasks)?, sources };
            let answer = masters.call(request, options, async |mut c, r| c.stop_validation(r).await).await?;
            jsonpb::print(&answer, "StopValidationResponse")
        }
        ValidationVerb::Status { task, table_stage } => {
            let filter_status = match table_stage {
                None => Stage::InvalidStage,
                Some(TableStage::Running) => Stage::Running,
                Some(TableStage::Stopped) => Stage::Stopped,
            };
            let request = GetValidationStatusRequest {
                task_name: task_name(task),
                filter_status: filter_status.into(),
            };
            let answer =
                masters.call(request, options, async |mut c, r| c.get_validation_status(r).await).await?;
            jsonpb::print(&answer, "GetValidationStatusResponse")
        }
        ValidationVerb::ShowError { task, error } => {
            let state = match error {
                ErrorWord::All => ValidateErrorState::InvalidErr,
                ErrorWord::Unprocessed => ValidateErrorState::NewErr,
                ErrorWord::Ignored => ValidateErrorState::IgnoredErr,
            };
            let request = GetValidationErrorRequest { task_name: task_name(task), err_state: state.into() };
            let answer =
                masters.call(request, options, async |mut c, r| c.get_validation_error(r).await).await?;
            jsonpb::print(&answer, "GetValidationErrorResponse")
        }
        ValidationVerb::IgnoreError(rows) => judge(context, ValidationErrOp::IgnoreErrOp, rows).await,
        ValidationVerb::ResolveError(rows) => judge(context, ValidationErrOp::ResolveErrOp, rows).await,
        ValidationVerb::ClearError(rows) => judge(context, ValidationErrOp::ClearErrOp, rows).await,
        ValidationVerb::Update { task, cutover_binlog_pos, cutover_binlog_gtid } => {
            let request = UpdateValidationRequest {
                task_name: task_name(task),
                sources,
                binlog_pos: place(&cutover_binlog_pos)?,
                binlog_gtid: cutover_binlog_gtid,
            };
            if request.binlog_pos.is_empty() == request.binlog_gtid.is_empty() {
                return Err(Failure::message(
                    "either --cutover-binlog-pos or --cutover-binlog-gtid is needed",
                ));
            }
            let answer =
                masters.call(request, options, async |mut c, r| c.update_validation(r).await).await?;
            jsonpb::print(&answer, "UpdateValidationResponse")
        }
    }
}

/// The task's name. In the request an empty name means all tasks, which a script with an empty variable does not want.
fn chosen(tasks: Tasks) -> Result<String, Failure> {
    match tasks.task.map(task_name) {
        Some(name) if name.is_empty() => {
            Err(Failure::message("the task's name is empty; all tasks are meant by --all-task"))
        }
        name => Ok(name.unwrap_or_default()),
    }
}

async fn judge(context: &mut Context, op: ValidationErrOp, rows: ErrorArgs) -> Result<String, Failure> {
    let request = OperateValidationErrorRequest {
        op: op.into(),
        is_all_error: rows.all,
        task_name: task_name(rows.task),
        err_id: rows.error_id.unwrap_or(0),
    };
    let call = context
        .masters
        .call(request, CallOptions::default(), async |mut c, r| c.operate_validation_error(r).await);
    jsonpb::print(&call.await?, "OperateValidationErrorResponse")
}

/// `(FILE, POSITION)`, with or without the brackets, as in DM.
fn place(text: &str) -> Result<String, Failure> {
    let bare = text.trim().trim_start_matches('(').trim_end_matches(')');
    if bare.is_empty() {
        return Ok(String::new());
    }
    let parts = bare.split_once(", ").filter(|(file, pos)| !file.is_empty() && pos.parse::<u64>().is_ok());
    match parts {
        Some(_) => Ok(format!("({bare})")),
        None => Err(Failure::message(format!(
            "invalid --cutover-binlog-pos '{text}': the form is (binlog-file, position), as in (mysql-bin.000001, 2345)"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_in_dms_form() {
        for good in ["(mysql-bin.000001, 2345)", "mysql-bin.000001, 2345"] {
            assert_eq!(place(good).unwrap(), "(mysql-bin.000001, 2345)");
        }
        assert_eq!(place("").unwrap(), "");
        assert!(place("mysql-bin.000001:2345").is_err());
        assert!(place("mysql-bin.000001,2345").is_err());
    }
}
