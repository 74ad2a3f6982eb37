//! The commands. Each one validates its arguments, sends a request to a master and returns the text to print.

mod audit;
mod balance;
mod binlog;
mod binlog_schema;
mod compact;
mod config;
mod dm_1_0;
mod doctor;
mod export;
mod locks;
mod member;
mod overview;
mod relay;
mod secret;
mod source;
mod split;
mod status;
mod task;
mod top;
mod validation;
mod whole_source;

use crate::args::{Command, LockVerb};
use crate::context::{Context, shows_progress};
use crate::failure::Failure;
use crate::terminal::{Progress, escaped};
use crate::{manual, table};
use std::io::IsTerminal;

/// Runs one command and returns the text for standard output. `sources` holds the values of `-s`.
pub async fn execute(
    context: &mut Context,
    command: Command,
    sources: Vec<String>,
) -> Result<String, Failure> {
    if let Some(done) = run_locally(&command) {
        return done;
    }
    let message = doing(&command);
    let progress = Progress::new(message.unwrap_or_default());
    context.progress = progress.clone();
    let visible = message.is_some() && shows_progress(context.output);
    progress.during(visible, Box::pin(ask(context, command, sources))).await
}

/// Returns the message shown next to the spinner, or `None` for commands that redraw the screen themselves.
fn doing(command: &Command) -> Option<&'static str> {
    Some(match command {
        Command::Top(_) => return None,
        Command::QueryStatus(args) if args.watch.is_some() => return None,
        Command::StartTask(_) => "checking the databases, then starting the task",
        Command::CheckTask(_) => "checking the databases",
        Command::StopTask(_) | Command::PauseTask(_) => "waiting until the workers have stopped writing",
        Command::ResumeTask(_) => "waiting until the task runs",
        Command::TransferSource(_) => "moving the source",
        Command::Doctor => "checking the cluster, sources and targets",
        _ => "waiting for the cluster",
    })
}

/// Calls the handler of `command` and converts its result to the selected output format.
async fn ask(context: &mut Context, command: Command, sources: Vec<String>) -> Result<String, Failure> {
    use dm_proto::pb::{RelayOp, RelayOpV2, TaskOp};
    let mut text = match command {
        // These commands format their own output.
        Command::Top(args) => return top::run(context, args, sources).await,
        Command::Doctor => return doctor::run(context, &sources).await,
        Command::QueryStatus(args) if context.prints_tables() || args.watch.is_some() => {
            return status::show(context, args, sources).await;
        }
        Command::OperateSource(args) => source::operate(context, args, sources).await,
        Command::StartTask(args) => task::start(context, args, sources).await,
        Command::CheckTask(args) => task::check(context, args).await,
        Command::StopTask(args) => task::operate(context, TaskOp::Delete, args, sources).await,
        Command::PauseTask(args) => task::operate(context, TaskOp::Pause, args, sources).await,
        Command::ResumeTask(args) => task::operate(context, TaskOp::Resume, args, sources).await,
        Command::LimitLoad(args) => task::limit_load(context, args, sources).await,
        Command::QueryStatus(args) => status::query(context, args, sources).await,
        Command::Audit(args) => audit::show(context, args).await,
        Command::ListMember(args) => member::list(context, args).await,
        Command::Binlog(args) => binlog::operate(context, args, sources).await,
        Command::Validation(args) => validation::operate(context, args, sources).await,
        Command::HandleError(args) => binlog::handle_error(context, args, sources).await,
        Command::BinlogSchema(args) => binlog_schema::operate(context, args, sources).await,
        Command::OperateSchema(args) => binlog_schema::operate_old(context, args, sources).await,
        Command::OfflineMember(args) => member::offline(context, args).await,
        Command::OperateLeader { op } => member::operate_leader(context, op).await,
        Command::Config(args) => config::show(context, args).await,
        Command::GetConfig(args) => config::show_old(context, args).await,
        Command::Encrypt(args) => secret::encrypt(context, args).await,
        Command::BalanceSources { dry_run } => balance::balance(context, dry_run).await,
        Command::TransferSource(args) => source::transfer(context, args).await,
        Command::StartRelay(args) => relay::operate(context, RelayOpV2::StartRelayV2, args, sources).await,
        Command::StopRelay(args) => relay::operate(context, RelayOpV2::StopRelayV2, args, sources).await,
        Command::PauseRelay => relay::pause_or_resume(context, RelayOp::PauseRelay, sources).await,
        Command::ResumeRelay => relay::pause_or_resume(context, RelayOp::ResumeRelay, sources).await,
        Command::PurgeRelay(args) => relay::purge(context, args, sources).await,
        Command::ShardDdlLock(args) => match args.verb {
            Some(LockVerb::Unlock(unlock)) => locks::unlock(context, unlock, sources).await,
            None => locks::show(context, args.of, sources).await,
        },
        Command::ShowDdlLocks(args) => locks::show(context, args, sources).await,
        Command::UnlockDdlLock(args) => locks::unlock(context, args, sources).await,
        old => dm_1_0::run(context, old, sources).await,
    }?;
    if context.prints_tables() {
        text = table::of(&text);
    } else if std::io::stdout().is_terminal() {
        text = escaped(&text);
    }
    text.push('\n');
    Ok(text)
}

/// Runs a command that needs no master. Returns `None` for every other command.
pub fn run_locally(command: &Command) -> Option<Result<String, Failure>> {
    match command {
        Command::Completion { shell } => Some(manual::completion(*shell)),
        Command::Man { dir } => Some(manual::pages(dir)),
        Command::OperateSource(args) if args.print_sample_config => Some(Ok(source::SAMPLE.to_owned())),
        _ => secret::run_locally(command).map(|done| done.map(|text| text + "\n")),
    }
}
