//! `start-task`, `check-task`, `stop-task`, `pause-task`, `resume-task`.

use super::whole_source;
use crate::args::{CheckTask, LimitLoad, StartTask, TaskArgs};
use crate::client::CallOptions;
use crate::context::Context;
use crate::failure::Failure;
use crate::files::{read_config, task_name};
use crate::output::say;
use crate::{jsonpb, table};
use dm_proto::config::{TaskConfig, parse_size};
use dm_proto::pb::{
    CheckTaskRequest, CheckTaskResponse, LimitLoadRequest, StartTaskRequest, StartTaskResponse, TaskOp,
};

use std::io::IsTerminal;

/// A pre-check text with this sentence is printed raw, as DM's dmctl does.
const RAW_IF: &str = "fail to check synchronization configuration with type";

pub(super) async fn start(
    context: &mut Context,
    args: StartTask,
    sources: Vec<String>,
) -> Result<String, Failure> {
    let task = read_config(&args.config_file)?;
    TaskConfig::check_yaml(&task)?;
    sharding_keys_agree(&task)?;
    let (remove_meta, start_time) = (args.remove_meta, args.start_time);
    let request = StartTaskRequest { task, sources, remove_meta, start_time, ..Default::default() };
    let options = CallOptions { adopt_meta: args.adopt_meta, ..Default::default() };
    let answer = context.masters.call(request, options, async |mut c, r| c.start_task(r).await).await?;
    print_started(context, answer)
}

/// The master says what is wrong with the file.
pub(super) async fn check(context: &mut Context, args: CheckTask) -> Result<String, Failure> {
    let task = read_config(&args.config_file)?;
    sharding_keys_agree(&task)?;
    let request =
        CheckTaskRequest { task, err_cnt: args.error, warn_cnt: args.warn, start_time: args.start_time };
    let options = CallOptions::default();
    let answer = context.masters.call(request, options, async |mut c, r| c.check_task(r).await).await?;
    print_checked(context, answer)
}

/// Whether a pre-check's text keeps its lines, so that people can read it; the answer is no JSON then. DM's dmctl does so for a failed check.
/// Anything else is shown like this only at a terminal.
fn is_raw(text: &str) -> bool {
    text.contains(RAW_IF) || (text.contains('\n') && std::io::stdout().is_terminal())
}

fn print_checked(context: &Context, mut answer: CheckTaskResponse) -> Result<String, Failure> {
    if context.prints_tables() {
        return Ok(table::checked(&answer.msg));
    }
    if !is_raw(&answer.msg) {
        return jsonpb::print(&answer, "CheckTaskResponse");
    }
    let text = std::mem::take(&mut answer.msg);
    Ok(with_raw(&jsonpb::print(&answer, "CheckTaskResponse")?, "msg", &text))
}

fn print_started(context: &Context, mut answer: StartTaskResponse) -> Result<String, Failure> {
    if context.prints_tables() {
        let text = std::mem::take(&mut answer.check_result);
        let rows = jsonpb::print(&answer, "StartTaskResponse")?;
        return Ok(format!("{}\n{}", table::checked(&text), table::of(&rows)));
    }
    if !is_raw(&answer.check_result) {
        return jsonpb::print(&answer, "StartTaskResponse");
    }
    let text = std::mem::take(&mut answer.check_result);
    Ok(with_raw(&jsonpb::print(&answer, "StartTaskResponse")?, "checkResult", &text))
}

/// Puts the text into an empty field of the answer as it is.
fn with_raw(json: &str, field: &str, text: &str) -> String {
    let raw = json.replacen(&format!("\"{field}\": \"\""), &format!("\"{field}\": \"{text}\""), 1);
    raw.replacen("detail: {", "   \tdetail: {", 1)
}

/// `is-sharding` and `shard-mode` written at the beginning of a line must not contradict each other.
fn sharding_keys_agree(task: &str) -> Result<(), Failure> {
    let value = |key: &str| {
        let text = task.lines().find_map(|line| line.strip_prefix(key)?.trim_start().strip_prefix(':'))?;
        let text = text.split('#').next().unwrap_or(text);
        Some(text.trim().trim_matches(['"', '\'']).to_owned())
    };
    match (value("is-sharding").as_deref(), value("shard-mode").as_deref()) {
        (Some("true"), Some("")) => {
            Err(Failure::message("is-sharding is true, but shard-mode is empty: please keep one of them"))
        }
        (Some("false"), Some(mode)) if !mode.is_empty() => Err(Failure::message(format!(
            "is-sharding is false, but shard-mode is {mode}: please keep one of them"
        ))),
        _ => Ok(()),
    }
}

pub(super) async fn operate(
    context: &mut Context,
    op: TaskOp,
    args: TaskArgs,
    sources: Vec<String>,
) -> Result<String, Failure> {
    let Some(word) = args.task else {
        return match sources.as_slice() {
            [source] => whole_source::operate(context, op, source.clone(), args.batch_size).await,
            _ => Err(Failure::message(
                "can only operate one source at a time: give a task name, or exactly one `-s source`",
            )),
        };
    };
    let name = task_name(word);
    match context.operate_task(op, name.clone(), sources).await {
        Ok(answer) => jsonpb::print(&answer, "OperateTaskResponse"),
        Err(failure) => {
            context.progress.clear();
            say(&format!("can not {} task {name}\n", op.as_str_name().to_lowercase()));
            Err(failure)
        }
    }
}

pub(super) async fn limit_load(
    context: &mut Context,
    args: LimitLoad,
    sources: Vec<String>,
) -> Result<String, Failure> {
    let bytes_per_second = parse_size(&args.bytes)
        .ok_or_else(|| Failure::message(format!("--bytes `{}` is not a size", args.bytes)))?;
    let request = LimitLoadRequest {
        task: task_name(args.task),
        sources,
        rows_per_second: args.rows,
        bytes_per_second,
    };
    let answer =
        context.masters.call(request, CallOptions::default(), async |mut c, r| c.limit_load(r).await).await?;
    jsonpb::print(&answer, "LimitLoadResponse")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_pre_checks_list_is_printed_raw() {
        let text =
            format!("{RAW_IF}: check was failed, please see detail\n detail: {{\n\t\t\"results\": []\n\t}}");
        assert!(is_raw(&text));
        let answer = StartTaskResponse { result: true, ..Default::default() };
        let json = jsonpb::print(&answer, "StartTaskResponse").unwrap();
        let want = format!(
            "\"{RAW_IF}: check was failed, please see detail\n    \tdetail: {{\n\t\t\"results\": []\n\t}}\"\n}}"
        );
        assert!(with_raw(&json, "checkResult", &text).ends_with(&want), "{json}");
    }

    #[test]
    fn contradicting_sharding_keys_are_refused() {
        assert!(sharding_keys_agree("is-sharding: true\nshard-mode: \"\" # x\n").is_err());
        assert!(sharding_keys_agree("is-sharding: false\nshard-mode: pessimistic\n").is_err());
        assert!(sharding_keys_agree("is-sharding: true\nshard-mode: pessimistic\n").is_ok());
        assert!(sharding_keys_agree("# is-sharding: true\nshard-mode: ''\n").is_ok());
    }
}
