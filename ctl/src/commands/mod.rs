//! The commands. Each one validates its arguments, sends a request to a master and returns the text to print.

mod access;
mod audit;
mod balance;
mod binlog;
mod binlog_schema;
mod change_password;
mod check_queries;
mod cluster;
mod config;
mod cutover;
mod diff;
mod dm_1_0;
mod doctor;
mod export;
mod locks;
mod member;
mod overview;
mod relay;
mod report;
mod secret;
mod snapshot;
mod source;
mod source_tasks;
mod sql_statements;
mod stages;
mod status;
mod status_summary;
mod task;
mod top;
mod validation;

pub(crate) use access::{Masters, run_removal};
pub(crate) use change_password::send_password_change;
pub(crate) use cutover::run_cutover;
pub(crate) use overview::fetch_overview;

pub(crate) use source::SOURCE_OPERATIONS;

use std::io::Write as _;

use crate::args::{BinlogCommand, ClusterCommand, Command, LockCommand, OutputFormat};
use crate::context::{Context, shows_progress};
use crate::failure::Failure;
use crate::files::resolve_task_name;
use crate::terminal::{Progress, escape_controls_in_json};
use crate::{cluster_files, go_json, manual, table};
use serde_json::{Value, json};
use std::io::IsTerminal;

/// Runs one command and returns the text for standard output. `sources` holds the values of `-s`.
pub(crate) async fn execute(
    context: &mut Context,
    command: Command,
    sources: Vec<String>,
) -> Result<String, Failure> {
    if let Some(done) = run_locally(&command, context.output).await {
        return done;
    }

    let message = progress_message(&command);
    let progress = Progress::new(message.unwrap_or_default());
    context.progress = progress.clone();
    let visible = message.is_some() && shows_progress(context.output);
    progress.show_during(visible, Box::pin(dispatch_command(context, command, sources))).await
}

/// Returns the message shown next to the spinner, or `None` for commands that redraw the screen themselves.
fn progress_message(command: &Command) -> Option<&'static str> {
    Some(match command {
        Command::Top(_) | Command::Diff(_) | Command::Cutover(_) => return None,
        Command::QueryStatus(args) if args.watch.is_some() => return None,
        Command::CheckQueries(_) => "trying the application's statements",
        Command::StartTask(_) => "checking the databases, then starting the task",
        Command::CheckTask(_) => "checking the databases",
        Command::StopTask(_) | Command::PauseTask(_) => "waiting until the workers have stopped writing",
        Command::ResumeTask(_) => "waiting until the task runs",
        Command::TransferSource(_) => "moving the source",
        Command::Report(_) => "collecting the report",
        Command::Doctor => "checking the cluster, sources and targets",
        _ => "waiting for the cluster",
    })
}

/// Returns whether a command acts on all sources, although `--source` suggests that it could select some.
fn ignores_sources(command: &Command) -> bool {
    use crate::args::ValidationCommand::{Start, Stop, Update};
    match command {
        Command::Validation(args) => !matches!(args.verb, Start { .. } | Stop { .. } | Update { .. }),
        _ => matches!(
            command,
            Command::CheckTask(_)
                | Command::CheckQueries(_)
                | Command::Report(_)
                | Command::Config(_)
                | Command::Cluster(_)
                | Command::Snapshot(_)
                | Command::BalanceSources { .. }
        ),
    }
}

/// Calls the handler of `command` and converts its result to the selected output format.
async fn dispatch_command(
    context: &mut Context,
    command: Command,
    sources: Vec<String>,
) -> Result<String, Failure> {
    use dm_proto::pb::{RelayOp, RelayOpV2, TaskOp};
    if !sources.is_empty() && ignores_sources(&command) {
        // A closed standard error must not fail the command.
        let _ = writeln!(
            std::io::stderr(),
            "warning: `--source` is ignored, because this command applies to all sources"
        );
    }

    let text_field = text_field(&command);
    // A status query has succeeded even if it shows a failed source.
    let is_status = matches!(command, Command::QueryStatus(_) | Command::QueryError(_));
    let mut text = match command {
        Command::Migrate(_) => {
            let error =
                dm_proto::error::Code::MigrateArguments.error("`migrate` is not available at the prompt");
            return Err(error.with_workaround("Run `dmctl migrate` from the shell.").into());
        }
        // These commands format their own output.
        Command::Top(args) => return top::run_top(context, args, sources).await,
        Command::Diff(args) => return diff::run_diff(context, args, sources).await,
        Command::CheckQueries(args) => return check_queries::run_check_queries(context, args).await,
        Command::Cutover(args) if args.finish => {
            let task = resolve_task_name(args.task.clone());
            let stdout = cutover::run_cutover(context, args, sources).await.output?;
            return Ok(stdout + &Box::pin(report::offer_after_finish(context, &task)).await);
        }
        Command::Cutover(args) => return cutover::run_cutover(context, args, sources).await.output,
        Command::Report(args) => return report::run_report(context, args).await,
        Command::Binlog(args) if matches!(args.verb, BinlogCommand::Show { .. }) => {
            return binlog::run_binlog(context, args, sources).await;
        }
        Command::Doctor => return doctor::run_doctor(context, &sources).await,
        Command::QueryStatus(args) if context.prints_tables() || args.watch.is_some() => {
            return status::show_status(context, args, sources).await;
        }
        Command::Cluster(ClusterCommand::Status { wait }) => {
            return cluster::show_status(context, wait).await;
        }
        Command::Cluster(ClusterCommand::Removal(command)) => {
            let masters =
                Masters { security: context.masters.security(), addresses: context.masters.addresses() };
            return Box::pin(run_removal(masters, &command, context.output)).await;
        }
        Command::Cluster(ClusterCommand::ListAccess) => access::list_access(context).await,
        Command::Cluster(command) => cluster::operate(context, command).await,
        Command::Snapshot(command) => snapshot::save(context, command).await,
        Command::OperateSource(args) => source::operate_source(context, args, sources).await,
        Command::StartTask(args) => task::start_task(context, args, sources).await,
        Command::CheckTask(args) => task::check_task(context, args).await,
        Command::StopTask(args) => task::operate_task(context, TaskOp::Delete, args, sources).await,
        Command::PauseTask(args) => task::operate_task(context, TaskOp::Pause, args, sources).await,
        Command::ResumeTask(args) => task::operate_task(context, TaskOp::Resume, args, sources).await,
        Command::Reload(args) => task::reload(context, args, sources).await,
        Command::ChangePassword(args) => change_password::run_change_password(context, args, sources).await,
        Command::LimitLoad(args) => task::limit_load(context, args, sources).await,
        Command::QueryStatus(args) => status::query_status(context, args, sources).await,
        Command::Audit(args) => audit::show_audit_log(context, args).await,
        Command::ListMember(args) => member::list_members(context, args).await,
        Command::Binlog(args) => binlog::run_binlog(context, args, sources).await,
        Command::Validation(args) => validation::run_validation(context, args, sources).await,
        Command::HandleError(args) => binlog::run_handle_error(context, args, sources).await,
        Command::BinlogSchema(args) => binlog_schema::run_binlog_schema(context, args, sources).await,
        Command::OperateSchema(args) => binlog_schema::run_operate_schema(context, args, sources).await,
        Command::OfflineMember(args) => member::offline_member(context, args).await,
        Command::OperateLeader { op } => member::operate_leader(context, op).await,
        Command::Config(args) => config::run_config(context, args).await,
        Command::GetConfig(args) => config::run_get_config(context, args).await,
        Command::Encrypt(args) => secret::encrypt(context, args).await,
        Command::BalanceSources { dry_run } => balance::balance_sources(context, dry_run).await,
        Command::TransferSource(args) => source::transfer_source(context, args).await,
        Command::StartRelay(args) => {
            relay::start_or_stop_relay(context, RelayOpV2::StartRelayV2, args, sources).await
        }
        Command::StopRelay(args) => {
            relay::start_or_stop_relay(context, RelayOpV2::StopRelayV2, args, sources).await
        }
        Command::PauseRelay => relay::pause_or_resume_relay(context, RelayOp::PauseRelay, sources).await,
        Command::ResumeRelay => relay::pause_or_resume_relay(context, RelayOp::ResumeRelay, sources).await,
        Command::PurgeRelay(args) => relay::purge_relay(context, args, sources).await,
        Command::ShardDdlLock(args) => match args.verb {
            Some(LockCommand::Unlock(unlock)) => locks::unlock_shard_lock(context, unlock, sources).await,
            None => locks::show_shard_locks(context, args.filter, sources).await,
        },
        Command::ShowDdlLocks(args) => locks::show_shard_locks(context, args, sources).await,
        Command::UnlockDdlLock(args) => locks::unlock_shard_lock(context, args, sources).await,
        old => dm_1_0::run_legacy_command(context, old, sources).await,
    }?;

    if !is_status {
        context.record_response(&text);
    }
    if context.prints_strict_json() && !matches!(serde_json::from_str(&text), Ok(Value::Object(_))) {
        return Ok(wrap_in_json(text_field, &text));
    }
    if context.prints_tables() {
        text = table::json_to_tables(&text);
    } else if std::io::stdout().is_terminal() {
        text = escape_controls_in_json(&text);
    }
    text.push('\n');
    Ok(text)
}

/// Runs a command that needs no master. Returns `None` for every other command.
pub(crate) async fn run_locally(
    command: &Command,
    output: Option<OutputFormat>,
) -> Option<Result<String, Failure>> {
    let text = match command {
        // These two print files, which the output format must not change.
        Command::Completion { shell } => return Some(manual::completion_script(*shell)),
        Command::OperateSource(args) if args.print_sample_config => {
            return Some(Ok(source::SAMPLE_SOURCE_FILE.to_owned()));
        }
        Command::Cluster(ClusterCommand::Files(command)) => {
            Box::pin(cluster_files::run(command)).await.map_err(Failure::from)
        }
        Command::Man { dir } => manual::write_man_pages(dir),
        _ => secret::run_locally(command)?,
    };
    Some(text.map(|text| match output {
        Some(OutputFormat::Json) => wrap_in_json(text_field(command), &text),
        _ => text + "\n",
    }))
}

/// Returns the JSON field for the output of a command that prints plain text by default.
fn text_field(command: &Command) -> &'static str {
    match command {
        Command::Encrypt(_) => "ciphertext",
        Command::Decrypt(_) => "plaintext",
        _ => "msg",
    }
}

/// Formats a successful response that has `text` in `field`.
pub(crate) fn wrap_in_json(field: &str, text: &str) -> String {
    let mut response = json!({ "result": true, "msg": "" });
    response[field] = text.into();
    go_json::format_value(&response) + "\n"
}
