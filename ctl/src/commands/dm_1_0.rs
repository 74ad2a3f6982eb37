//! Commands of DM 1.0.

use super::{binlog, status};
use crate::args::{Binlog, BinlogCommand, Command, LegacyOperatorArgs, QueryStatus};
use crate::context::Context;
use crate::failure::Failure;
use std::io::Write;

/// Runs the successor of a DM 1.0 command and prints its name to standard error. Fails with advice if there
/// is no successor.
pub(super) async fn run_legacy_command(
    context: &mut Context,
    command: Command,
    sources: Vec<String>,
) -> Result<String, Failure> {
    match command {
        Command::SqlSkip(args) => {
            let verb = BinlogCommand::Skip { task: args.task.clone() };
            run_legacy_operator(context, "sql-skip", "binlog skip", args, verb, sources).await
        }
        Command::SqlReplace(args) => {
            let verb = BinlogCommand::Replace { task: args.task.clone(), sql: args.sql.clone() };
            run_legacy_operator(context, "sql-replace", "binlog replace", args, verb, sources).await
        }
        Command::SqlInject(args) => {
            let verb = BinlogCommand::Inject { task: args.task.clone(), sql: args.sql.clone() };
            run_legacy_operator(context, "sql-inject", "binlog inject", args, verb, sources).await
        }
        Command::QueryError(args) => {
            print_new_name("query-error", "query-status", &args.worker);
            status::query_status(context, QueryStatus { task: args.task, more: true, watch: None }, sources)
                .await
        }
        Command::RefreshWorkerTasks(_) => Ok(
            "{\n    \"result\": true,\n    \"msg\": \"nothing to refresh: the masters know every task\"\n}"
                .to_owned(),
        ),
        Command::UpdateTask(_) => Err(removed_command_error(
            "update-task",
            "run stop-task, edit the task file and run start-task; the task resumes from its checkpoint",
        )),
        Command::BreakDdlLock(_) => Err(removed_command_error(
            "break-ddl-lock",
            "use `shard-ddl-lock`, because the masters hold all locks",
        )),
        Command::SwitchRelayMaster(_) => Err(removed_command_error(
            "switch-relay-master",
            "do nothing, because a worker detects automatically that the address leads to another server",
        )),
        Command::UpdateRelay(_) => {
            Err(removed_command_error("update-relay", "edit the source file and run operate-source update"))
        }
        Command::MigrateRelay(_) => Err(removed_command_error(
            "migrate-relay",
            "do nothing, because tasks read the source's binlog from their checkpoints",
        )),
        Command::UpdateMasterConfig(_) => Err(removed_command_error(
            "update-master-config",
            "let the masters assign the sources to workers, or move a source with `transfer-source SOURCE \
             WORKER`",
        )),
        _ => Err(Failure::message("no such command")),
    }
}

/// Prints the new name of `sql-skip`, `sql-replace` or `sql-inject`, and runs the equivalent `binlog`
/// command.
async fn run_legacy_operator(
    context: &mut Context,
    old: &str,
    new: &str,
    args: LegacyOperatorArgs,
    verb: BinlogCommand,
    sources: Vec<String>,
) -> Result<String, Failure> {
    print_new_name(old, new, &args.worker);
    binlog::run_binlog(context, Binlog { binlog_pos: args.binlog_pos, verb }, sources).await
}

/// Prints to standard error that a command was renamed, and that `--worker` is ignored if it was given.
fn print_new_name(old: &str, new: &str, workers: &[String]) {
    let ignored =
        if workers.is_empty() { "" } else { "; --worker is ignored, select a source with `-s SOURCE`" };
    // A closed standard error must not fail the command.
    let _ = writeln!(std::io::stderr(), "`{old}` has been renamed to `{new}`{ignored}");
}

fn removed_command_error(old: &str, advice: &str) -> Failure {
    Failure::message(format!("the DM 1.0 command `{old}` has been removed: {advice}"))
}
