#![cfg_attr(doc, doc = include_str!("../README.md"))]

pub mod args;
mod client;
mod cluster_files;
mod commands;
mod connection;
mod context;
mod cutover;
mod diff;
mod error_parts;
mod failure;
mod files;
mod go_json;
mod help;
mod interactive;
mod interrupts;
mod jsonpb;
mod manual;
mod migrate;
mod name_lists;
mod output;
mod parse_error;
mod passwords;
mod private_cluster;
pub mod profile;
mod query_log;
mod report;
mod retry;
mod shell_words;
mod table;
mod terminal;
mod view;
mod wording;

use args::{Command, OutputFormat, Root, SINGLE_DASH_FLAGS, normalise_bool_flags};
use clap::{CommandFactory, Parser};
use context::shows_progress;
use dm_proto::config::normalize_long_flags;
use failure::Failure;
use interrupts::Interrupts;
use output::{write_stderr, write_stdout};
use std::{
    io::{IsTerminal, Write},
    process::ExitCode,
};
use terminal::{Line, Progress, Screen, Tone, is_interactive_job};
use tokio::signal::unix::SignalKind;

/// Shown to an interactive user who gets the status as JSON by default.
const TABLE_OUTPUT_HINT: &str = "For a table, add --output table, or export DMCTL_OUTPUT=auto";

/// The exit code for an error, as in DM.
const ERROR_CODE: u8 = 1;
/// The exit code of `diff` and `migrate` for an error or a signal, because 0 means equal and 1 means different.
const DIFF_ERROR_CODE: u8 = 2;

/// Runs dmctl with the arguments of this process.
pub fn main() -> ExitCode {
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("Error: {error}");
            return ExitCode::from(2);
        }
    };
    let code = runtime.block_on(run(std::env::args().skip(1).collect()));
    // A runtime thread may still be blocked reading standard input, so do not wait for it.
    runtime.shutdown_background();
    ExitCode::from(code)
}

/// Runs dmctl with the arguments that follow the program name, and returns the exit code.
async fn run(words: Vec<String>) -> u8 {
    let words = normalize_long_flags(args::trim_lists(words), |flag| SINGLE_DASH_FLAGS.contains(&flag));
    let words = normalise_bool_flags(words, &Root::command());
    let command_line = std::iter::once("dmctl".to_owned()).chain(words.iter().cloned());
    let root = match Root::try_parse_from(command_line) {
        Ok(root) => root,
        Err(error) => return print_parse_error(&error, &words),
    };

    let output = root.output;
    if root.check_usage {
        let checked = connection::check_reachable(&root.connection, root.command.as_ref()).await;
        return print_result(checked.map(|()| String::new()), ERROR_CODE, output, &words);
    }
    if let Some(done) = run_without_masters(&root, &words).await {
        return print_result(done, ERROR_CODE, output, &words);
    }
    if let Some(Command::Migrate(args)) = root.command {
        let result = migrate::run_migrate(*args, &root.connection, &root.source, output).await;
        return print_result(result, migrate::ERROR_CODE, output.or(Some(OutputFormat::Auto)), &words);
    }
    run_on_cluster(root, &words).await
}

/// Prints why the arguments `words` were rejected, or the help that they request. Returns the exit code.
fn print_parse_error(error: &clap::Error, words: &[String]) -> u8 {
    let root = Root::command();
    let name = words.iter().find(|word| root.find_subcommand(word).is_some());
    let code = match name.map(String::as_str) {
        Some("diff" | "migrate" | "check-queries") => DIFF_ERROR_CODE,
        _ => ERROR_CODE,
    };

    let output = OutputFormat::from_invalid_arguments(words);
    print_result(Err(Failure::from_clap(error, root, words)), code, output, words)
}

/// Runs a command that needs the masters until it ends or a signal arrives, and prints its result. Returns the exit
/// code.
async fn run_on_cluster(root: Root, words: &[String]) -> u8 {
    let interactive = root.command.is_none();
    let is_comparison = matches!(root.command, Some(Command::Diff(_) | Command::CheckQueries(_)));
    let is_cutover = matches!(root.command, Some(Command::Cutover(_)));
    let is_removal = matches!(root.command, Some(Command::Cluster(args::ClusterCommand::Removal(_))));
    let is_password_change = matches!(root.command, Some(Command::ChangePassword(_)));
    let error_code = if is_comparison { DIFF_ERROR_CODE } else { ERROR_CODE };
    // These commands exit with 0 only for a result, so SIGTERM must not do so.
    let signal_is_error =
        is_comparison || is_cutover || is_removal || is_password_change || root.exit_code == Some(true);
    // These commands print tables on a terminal by default, so their errors are formatted too.
    let output =
        if is_comparison || is_cutover { root.output.or(Some(OutputFormat::Auto)) } else { root.output };
    let shows_hint = matches!(&root.command, Some(Command::QueryStatus(args)) if args.watch.is_none())
        && root.output.is_none()
        && std::io::stdout().is_terminal()
        && is_interactive_job();

    let interrupts = Interrupts::default();
    let mut guard = connection::ClusterGuard::default();
    let outcome = tokio::select! {
        result = run_command(root, interrupts.clone(), &mut guard) => Ok(result),
        code = wait_for_exit_signal(interactive, &interrupts) => Err(code),
    };
    let was_interrupted = outcome.is_err();
    guard.release(was_interrupted).await;

    let code = match outcome {
        Ok(result) => print_result(result, error_code, output, words),
        Err(_) if signal_is_error => return error_code,
        Err(code) => return code,
    };
    if shows_hint && code == 0 {
        // A closed standard error must not fail the command.
        let _ = writeln!(
            std::io::stderr(),
            "{}",
            Line::styled(Tone::Faint, TABLE_OUTPUT_HINT).render(Screen::detect().colour)
        );
    }
    code
}

/// Handles a command line that needs no master. Returns `None` for any other.
async fn run_without_masters(root: &Root, words: &[String]) -> Option<Result<String, Failure>> {
    if root.version {
        let version = env!("CARGO_PKG_VERSION");
        if root.output == Some(OutputFormat::Json) {
            write_stdout(&commands::wrap_in_json("version", version));
        }
        write_stderr(&format!("Release Version: v{version}\n"));
        return Some(Ok(String::new()));
    }

    let names_no_cluster = || {
        profile::Profile::path(&root.connection).is_none()
            && matches!(
                connection::ClusterChoice::new(&root.connection),
                Ok(connection::ClusterChoice::Unspecified)
            )
    };
    if words.is_empty() && names_no_cluster() {
        write_stdout(&help::render_brief_help(Root::command(), &[]));
        // A script that sends commands without an address must still fail.
        let is_user = std::io::stdin().is_terminal() && is_interactive_job();
        return if is_user { Some(Ok(String::new())) } else { None };
    }

    commands::run_locally(root.command.as_ref()?, root.output).await
}

/// Connects to the masters and runs the command, or the interactive mode if no command is given.
async fn run_command(
    root: Root,
    interrupts: Interrupts,
    guard: &mut connection::ClusterGuard,
) -> Result<String, Failure> {
    // A removal also works while no master responds, so it connects by itself.
    if let Some(Command::Cluster(args::ClusterCommand::Removal(command))) = &root.command
        && !matches!(connection::ClusterChoice::new(&root.connection)?, connection::ClusterChoice::Private(_))
    {
        let (security, addresses) = connection::resolve_masters(&root.connection)?;
        let masters = commands::Masters { security: &security, addresses: &addresses };
        return Box::pin(commands::run_removal(masters, command, root.output)).await;
    }

    let deadline = match &root.command {
        Some(Command::Cluster(args::ClusterCommand::Status { wait })) => *wait,
        _ => None,
    };
    let progress = Progress::new("connecting to the masters");
    let connect = Box::pin(connection::connect(&root.connection, root.command.as_ref(), deadline, guard));
    let masters = progress.show_during(shows_progress(root.output), connect).await?;
    let mut context = connection::new_context(masters, &root.connection, root.output, interrupts)?;
    Box::pin(guard.prepare(&mut context, root.command.as_ref())).await?;

    let stdout = match root.command {
        Some(command) => commands::execute(&mut context, command, root.source).await,
        None => interactive::run_interactive(&mut context).await.map(|()| String::new()),
    };
    let stdout = stdout.map_err(|failure| failure.reworded(context.wording))?;

    if context.has_failed && root.exit_code == Some(true) {
        return Err(Failure::Report { code: ERROR_CODE, stdout, error: None });
    }
    Ok(stdout)
}

/// Prints the output or the error of a command, and returns the exit code.
fn print_result(
    result: Result<String, Failure>,
    error_code: u8,
    output: Option<OutputFormat>,
    words: &[String],
) -> u8 {
    match result {
        Ok(stdout) => {
            write_stdout(&stdout);
            0
        }
        Err(failure) => {
            let printed = failure.format(output, words);
            write_stdout(&printed.stdout);
            write_stderr(&printed.stderr);
            failure.exit_code(error_code)
        }
    }
}

/// Waits for a termination signal and returns the exit code: 0 for SIGTERM and for Ctrl-C in the interactive
/// mode, otherwise 1. Skips a Ctrl-C that the command catches.
async fn wait_for_exit_signal(interactive: bool, interrupts: &Interrupts) -> u8 {
    let signal = interrupts.wait_for_exit_signal().await;
    let is_regular_exit =
        signal == SignalKind::terminate() || (interactive && signal == SignalKind::interrupt());
    if is_regular_exit { 0 } else { ERROR_CODE }
}
