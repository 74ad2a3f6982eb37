//! `start-task`, `check-task`, `stop-task`, `pause-task`, `resume-task`.

use super::source_tasks;
use crate::{
    args::{CheckTask, LimitLoad, Reload, StartTask, TaskArgs},
    client::CallOptions,
    context::Context,
    failure::Failure,
    files::{read_config, resolve_task_name},
    jsonpb, table,
    terminal::Screen,
    terminal::pluralise,
};
use dm_proto::{
    config::{TaskConfig, parse_size},
    pb::{ReloadRequest, ReloadResponse},
};
use dm_proto::{
    error::Code,
    pb::{
        CheckTaskRequest, CheckTaskResponse, LimitLoadRequest, StartTaskRequest, StartTaskResponse, TaskOp,
    },
};

use std::io::IsTerminal;

/// DM's dmctl prints a pre-check report that contains this fixed sentence without JSON escaping.
const CHECK_FAILED_MARKER: &str = "fail to check synchronization configuration with type";

pub(super) async fn start_task(
    context: &mut Context,
    args: StartTask,
    sources: Vec<String>,
) -> Result<String, Failure> {
    let task = read_config(&args.config_file)?;
    TaskConfig::check_yaml(&task)?;
    check_sharding_keys(&task)?;

    let request = StartTaskRequest {
        task,
        sources,
        remove_meta: args.remove_meta,
        start_time: args.start_time,
        ..Default::default()
    };
    let options = CallOptions { adopt_meta: args.adopt_meta, ..Default::default() };
    let response = context.masters.call(request, options, async |mut c, r| c.start_task(r).await).await?;
    format_start_response(context, response)
}

/// Runs the pre-check for a task file. Unlike `start-task`, it leaves the validation of the YAML to the
/// master.
pub(super) async fn check_task(context: &mut Context, args: CheckTask) -> Result<String, Failure> {
    let task = read_config(&args.config_file)?;
    check_sharding_keys(&task)?;

    let request =
        CheckTaskRequest { task, err_cnt: args.error, warn_cnt: args.warn, start_time: args.start_time };
    let options = CallOptions::default();
    let response = context.masters.call(request, options, async |mut c, r| c.check_task(r).await).await?;
    format_check_response(context, response)
}

/// Returns true if a pre-check report is printed without escaping, which is readable but not valid JSON. As
/// in DM, this applies to a failed check; on a terminal, it applies to any report of several lines.
fn should_print_unescaped(text: &str) -> bool {
    text.contains(CHECK_FAILED_MARKER) || (text.contains('\n') && std::io::stdout().is_terminal())
}

/// Formats the response of `check-task` as a table or as JSON, in which the pre-check report may be
/// unescaped.
fn format_check_response(context: &mut Context, mut response: CheckTaskResponse) -> Result<String, Failure> {
    context.has_failed |= !response.result;
    if context.prints_tables() {
        return Ok(table::format_pre_check(&response.msg, &Screen::detect()));
    }
    if context.prints_strict_json() || !should_print_unescaped(&response.msg) {
        return jsonpb::format_message(&response, "CheckTaskResponse");
    }

    let text = std::mem::take(&mut response.msg);
    Ok(insert_unescaped(&jsonpb::format_message(&response, "CheckTaskResponse")?, "msg", &text))
}

/// Formats the response of `start-task` as tables or as JSON, in which the pre-check report may be unescaped.
fn format_start_response(context: &mut Context, mut response: StartTaskResponse) -> Result<String, Failure> {
    context.has_failed |= !response.result || response.sources.iter().any(|source| !source.result);
    if context.prints_tables() {
        let text = std::mem::take(&mut response.check_result);
        let rows = jsonpb::format_message(&response, "StartTaskResponse")?;
        let report = table::format_pre_check(&text, &Screen::detect());
        return Ok(format!("{report}\n{}", table::json_to_tables(&rows)));
    }
    if context.prints_strict_json() || !should_print_unescaped(&response.check_result) {
        return jsonpb::format_message(&response, "StartTaskResponse");
    }

    let text = std::mem::take(&mut response.check_result);
    Ok(insert_unescaped(&jsonpb::format_message(&response, "StartTaskResponse")?, "checkResult", &text))
}

/// Inserts `text` without escaping into the empty string field `field` of `json`.
fn insert_unescaped(json: &str, field: &str, text: &str) -> String {
    let raw = json.replacen(&format!("\"{field}\": \"\""), &format!("\"{field}\": \"{text}\""), 1);
    raw.replacen("detail: {", "   \tdetail: {", 1)
}

/// Rejects a task file whose top-level keys `is-sharding` and `shard-mode` contradict each other.
fn check_sharding_keys(task: &str) -> Result<(), Failure> {
    let value = |key: &str| {
        let text = task.lines().find_map(|line| line.strip_prefix(key)?.trim_start().strip_prefix(':'))?;
        let text = text.split('#').next().unwrap_or(text);
        Some(text.trim().trim_matches(['"', '\'']).to_owned())
    };
    match (value("is-sharding").as_deref(), value("shard-mode").as_deref()) {
        (Some("true"), Some("")) => Err(Failure::message(
            "is-sharding is true, but shard-mode is empty: remove one of the two keys from the task file",
        )),
        (Some("false"), Some(mode)) if !mode.is_empty() => Err(Failure::message(format!(
            "is-sharding is false, but shard-mode is {mode}: remove one of the two keys from the task file"
        ))),
        _ => Ok(()),
    }
}

/// Stops, pauses or resumes the given task, or all tasks of one source if no task is given.
pub(super) async fn operate_task(
    context: &mut Context,
    op: TaskOp,
    args: TaskArgs,
    sources: Vec<String>,
) -> Result<String, Failure> {
    let Some(word) = args.task else {
        return match sources.as_slice() {
            [source] => {
                source_tasks::operate_source_tasks(context, op, source.clone(), args.batch_size).await
            }
            _ => Err(Failure::message(
                "can only operate one source at a time: give a task name, or exactly one `-s source`",
            )),
        };
    };

    let name = resolve_task_name(word);
    match context.operate_task(op, name.clone(), sources).await {
        Ok(response) => jsonpb::format_message(&response, "OperateTaskResponse"),
        Err(failure) => {
            context.print_notice(&format!("can not {} task {name}", op.as_str_name().to_lowercase()));
            Err(failure)
        }
    }
}

/// Runs `limit-load`, which throttles the full load of a task.
pub(super) async fn limit_load(
    context: &mut Context,
    args: LimitLoad,
    sources: Vec<String>,
) -> Result<String, Failure> {
    let bytes_per_second = parse_size(&args.bytes).ok_or_else(|| {
        Failure::message(format!("invalid --bytes `{}`: expected a size, such as 10MiB", args.bytes))
    })?;
    let request = LimitLoadRequest {
        task: resolve_task_name(args.task),
        sources,
        rows_per_second: args.rows,
        bytes_per_second,
    };
    let response =
        context.masters.call(request, CallOptions::default(), async |mut c, r| c.limit_load(r).await).await?;
    jsonpb::format_message(&response, "LimitLoadResponse")
}

/// Runs `reload`. Without `--yes`, it first lists the tables that would be emptied, and asks for confirmation.
pub(super) async fn reload(
    context: &mut Context,
    args: Reload,
    sources: Vec<String>,
) -> Result<String, Failure> {
    let mut request = ReloadRequest {
        task: resolve_task_name(args.task),
        sources,
        tables: args.tables,
        ..Default::default()
    };

    if !args.yes {
        let tables = send_reload(context, ReloadRequest { dry_run: true, ..request.clone() }).await?.tables;
        let lines: String = tables.iter().map(|table| format!("  {}\n", table.escape_debug())).collect();
        // A long list scrolls its heading away, so the question repeats it.
        let count = pluralise(tables.len(), "table");
        let question = format!(
            "These tables will be emptied on the target, and copied again:\n{lines}Empty and copy {count}?"
        );
        if context.confirm(&question).await? != Some(true) {
            let error =
                Code::ReloadRejected.error(format!("the reload of task {} was not confirmed", request.task));
            return Err(error
                .with_workaround("Nothing was changed. To confirm, answer `y`, or add --yes.")
                .into());
        }
        // While the prompt was open, a new foreign key may have made another table depend on the listed tables.
        request.confirmed_tables = tables;
    }

    jsonpb::format_message(&send_reload(context, request).await?, "ReloadResponse")
}

/// Sends a reload request. A refusal is a failure, so that a script does not continue as if the tables were repaired.
async fn send_reload(context: &mut Context, request: ReloadRequest) -> Result<ReloadResponse, Failure> {
    let response =
        context.masters.call(request, CallOptions::default(), async |mut c, r| c.reload(r).await).await?;
    if response.result { Ok(response) } else { Err(Failure::message(response.msg)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_pre_check_report_is_printed_unescaped() {
        let text = format!(
            "{CHECK_FAILED_MARKER}: check was failed, please see detail\n detail: {{\n\t\t\"results\": []\n\t}}"
        );
        assert!(should_print_unescaped(&text));
        let response = StartTaskResponse { result: true, ..Default::default() };
        let json = jsonpb::format_message(&response, "StartTaskResponse").unwrap();
        let want = format!(
            "\"{CHECK_FAILED_MARKER}: check was failed, please see detail\n    \tdetail: {{\n\t\t\"results\": []\n\t}}\"\n}}"
        );
        assert!(insert_unescaped(&json, "checkResult", &text).ends_with(&want), "{json}");
    }

    #[test]
    fn contradicting_sharding_keys_are_rejected() {
        assert!(check_sharding_keys("is-sharding: true\nshard-mode: \"\" # x\n").is_err());
        assert!(check_sharding_keys("is-sharding: false\nshard-mode: pessimistic\n").is_err());
        assert!(check_sharding_keys("is-sharding: true\nshard-mode: pessimistic\n").is_ok());
        assert!(check_sharding_keys("# is-sharding: true\nshard-mode: ''\n").is_ok());
    }
}
