//! `binlog show, skip, skip-statements, overwrite, replace, inject, revert, list`, and `handle-error`.

use super::{overview::unsupported_command_error, sql_statements::split_statements};
use crate::{
    args::{Binlog, BinlogCommand, HandleError},
    client::{CallOptions, none_if_unimplemented},
    context::Context,
    failure::Failure,
    files::resolve_task_name,
    jsonpb,
    terminal::{Screen, escape_controls_in_json},
    view,
};
use dm_proto::pb::{ErrorOp, GetFailedTransactionsRequest, HandleErrorRequest};

/// Runs a `binlog` subcommand, which shows the failed transaction, or sets, cancels or lists binlog operators.
pub(super) async fn run_binlog(
    context: &mut Context,
    args: Binlog,
    sources: Vec<String>,
) -> Result<String, Failure> {
    let (op, task, sql) = match args.verb {
        BinlogCommand::Show { .. } if !args.binlog_pos.is_empty() => {
            return Err(Failure::message(
                "binlog show prints only the transaction at which the task has failed: omit `-b`",
            ));
        }
        BinlogCommand::Show { task } => {
            return show_failed_transactions(context, resolve_task_name(task), sources).await;
        }
        BinlogCommand::Overwrite { task } => (ErrorOp::Overwrite, task, Vec::new()),
        BinlogCommand::Skip { task } => (ErrorOp::Skip, task, Vec::new()),
        BinlogCommand::SkipStatements { task } => (ErrorOp::SkipStatements, task, Vec::new()),
        BinlogCommand::Replace { task, sql } => (ErrorOp::Replace, task, sql),
        BinlogCommand::Inject { task, sql } => (ErrorOp::Inject, task, sql),
        BinlogCommand::Revert { task, more: _ } => (ErrorOp::Revert, task, Vec::new()),
        BinlogCommand::List { task } => (ErrorOp::List, task, Vec::new()),
    };
    send_binlog_operator(context, op, task, &args.binlog_pos, &sql, sources).await
}

/// Returns the final output of `binlog show`, which is a view on a terminal and JSON elsewhere.
async fn show_failed_transactions(
    context: &mut Context,
    task: String,
    sources: Vec<String>,
) -> Result<String, Failure> {
    let request = GetFailedTransactionsRequest { task: task.clone(), sources };
    let call = context.masters.call(request, CallOptions::default(), async |mut c, r| {
        none_if_unimplemented(c.get_failed_transactions(r).await)
    });
    let response = call.await?.ok_or_else(|| unsupported_command_error("binlog show"))?;
    if !response.result {
        return Err(Failure::message(response.msg));
    }

    let text = if context.output_or_auto().is_table() {
        view::render_failed_transactions(&task, &response.transactions, &Screen::detect())
    } else {
        escape_controls_in_json(&jsonpb::format_message(&response, "GetFailedTransactionsResponse")?)
    };
    Ok(text + "\n")
}

/// Runs `handle-error`, the older form of `binlog skip`, `replace` and `revert`.
pub(super) async fn run_handle_error(
    context: &mut Context,
    args: HandleError,
    sources: Vec<String>,
) -> Result<String, Failure> {
    let op = match args.operation.as_str() {
        "skip" => ErrorOp::Skip,
        "replace" => ErrorOp::Replace,
        "revert" => ErrorOp::Revert,
        other => {
            return Err(Failure::message(format!(
                "invalid operation '{other}', please use `skip`, `replace` or `revert`"
            )));
        }
    };
    if op == ErrorOp::Replace && args.sql.is_empty() {
        return Err(Failure::message("must specify the replace SQLs for replace operation"));
    }
    if op != ErrorOp::Replace && !args.sql.is_empty() {
        return Err(Failure::message("only replace operation takes SQLs"));
    }

    send_binlog_operator(context, op, args.task, &args.binlog_pos, &args.sql, sources).await
}

/// Validates the position and the statements, sends the binlog operator to the masters and returns the
/// response as JSON.
async fn send_binlog_operator(
    context: &mut Context,
    op: ErrorOp,
    task: String,
    position_text: &str,
    sql: &[String],
    sources: Vec<String>,
) -> Result<String, Failure> {
    let binlog_pos = parse_binlog_position(position_text)?;
    let sqls = match sql {
        [] => Vec::new(),
        words => split_statements(words).map_err(Failure::message)?,
    };

    let request =
        HandleErrorRequest { op: op.into(), task: resolve_task_name(task), sources, binlog_pos, sqls };
    let response = context
        .masters
        .call(request, CallOptions::default(), async |mut c, r| c.handle_error(r).await)
        .await?;
    jsonpb::format_message(&response, "HandleErrorResponse")
}

/// Validates `FILE:POSITION` and returns it without surrounding quotes. An empty text is valid.
fn parse_binlog_position(text: &str) -> Result<String, Failure> {
    let bare = text.trim().trim_matches(['"', '\'']);
    if bare.is_empty() {
        return Ok(String::new());
    }
    let parts = bare.rsplit_once(':').filter(|(file, pos)| !file.is_empty() && pos.parse::<u64>().is_ok());
    match parts {
        Some(_) => Ok(bare.to_owned()),
        None => Err(Failure::message(format!(
            "invalid --binlog-pos '{text}': expected binlog-file:binlog-pos, such as mysql-bin.000001:4"
        ))),
    }
}
