//! Commands of DM 1.0. Those that have another name now are carried out, and the new name is printed to standard error.

use super::{binlog, status};
use crate::args::{Binlog, BinlogVerb, Command, OldOperator, QueryStatus};
use crate::context::Context;
use crate::failure::Failure;
use std::io::Write;

pub(super) async fn run(
    context: &mut Context,
    command: Command,
    sources: Vec<String>,
) -> Result<String, Failure> {
    match command {
        Command::SqlSkip(args) => {
            let verb = BinlogVerb::Skip { task: args.task.clone() };
            operator(context, ("sql-skip", "binlog skip"), args, verb, sources).await
        }
        Command::SqlReplace(args) => {
            let verb = BinlogVerb::Replace { task: args.task.clone(), sql: args.sql.clone() };
            operator(context, ("sql-replace", "binlog replace"), args, verb, sources).await
        }
        Command::SqlInject(args) => {
            let verb = BinlogVerb::Inject { task: args.task.clone(), sql: args.sql.clone() };
            operator(context, ("sql-inject", "binlog inject"), args, verb, sources).await
        }
        Command::QueryError(args) => {
            print_new_name("query-error", "query-status", &args.worker);
            status::query(context, QueryStatus { task: args.task, more: true, watch: None }, sources).await
        }
        Command::RefreshWorkerTasks(_) => Ok(
            "{\n    \"result\": true,\n    \"msg\": \"nothing to refresh: the masters know every task\"\n}"
                .to_owned(),
        ),
        Command::UpdateTask(_) => {
            Err(removed("update-task", "stop-task, edit the file, start-task: it goes on where it stood"))
        }
        Command::BreakDdlLock(_) => {
            Err(removed("break-ddl-lock", "workers hold no locks; `shard-ddl-lock` shows the masters'"))
        }
        Command::SwitchRelayMaster(_) => Err(removed(
            "switch-relay-master",
            "a worker notices by itself that another server is behind the address",
        )),
        Command::UpdateRelay(_) => {
            Err(removed("update-relay", "operate-source update, with the edited file"))
        }
        Command::MigrateRelay(_) => {
            Err(removed("migrate-relay", "tasks read the source's binlog from where they stand"))
        }
        Command::UpdateMasterConfig(_) => Err(removed(
            "update-master-config",
            "sources find their workers by themselves; `transfer-source SOURCE WORKER` moves one",
        )),
        _ => Err(Failure::message("no such command")),
    }
}

async fn operator(
    context: &mut Context,
    (old, new): (&str, &str),
    args: OldOperator,
    verb: BinlogVerb,
    sources: Vec<String>,
) -> Result<String, Failure> {
    print_new_name(old, new, &args.worker);
    binlog::operate(context, Binlog { binlog_pos: args.binlog_pos, verb }, sources).await
}

fn print_new_name(old: &str, new: &str, workers: &[String]) {
    let ignored =
        if workers.is_empty() { "" } else { "; --worker no longer chooses anything, `-s SOURCE` does" };
    // A closed standard error is no failure of the command.
    let _ = writeln!(std::io::stderr(), "`{old}` is `{new}` now{ignored}");
}

fn removed(old: &str, now: &str) -> Failure {
    Failure::message(format!("`{old}` is a command of DM 1.0 that does not exist any more. Instead: {now}"))
}
