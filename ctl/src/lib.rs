//! dmctl, the command-line client of a raft-dm cluster. It runs one command, or reads commands line by line.

pub mod args;
pub mod client;
mod cluster_files;
pub mod commands;
mod connection;
pub mod context;
mod cutover;
mod diff;
mod error_parts;
pub mod failure;
mod files;
mod help;
mod interactive;
mod interrupts;
pub mod jsonpb;
mod manual;
mod migrate;
mod output;
mod parse_error;
mod passwords;
mod private_cluster;
pub mod profile;
mod query_log;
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
    let words = normalise_bool_flags(
        normalize_long_flags(args::trim_lists(words), |flag| SINGLE_DASH_FLAGS.contains(&flag)),
        &Root::command(),
    );
    let root = std::iter::once("dmctl".to_owned()).chain(words.iter().cloned());
    let root = match Root::try_parse_from(root) {
        Ok(root) => root,
        Err(error) => {
            let root = Root::command();
            let name = words.iter().find(|word| root.find_subcommand(word).is_some());
            let code =
                if name.is_some_and(|name| name == "diff" || name == "migrate" || name == "check-queries") {
                    DIFF_ERROR_CODE
                } else {
                    ERROR_CODE
                };
            let output = OutputFormat::from_invalid_arguments(&words);
            return print_result(Err(Failure::from_clap(&error, root, &words)), code, output, &words);
        }
    };
    let output = root.output;
    if root.check_usage {
        let checked = connection::check_reachable(&root.connection, root.command.as_ref()).await;
        return print_result(checked.map(|()| String::new()), ERROR_CODE, output, &words);
    }
    if let Some(done) = run_without_masters(&root, &words) {
        return print_result(done, ERROR_CODE, output, &words);
    }
    if let Some(Command::Migrate(args)) = root.command {
        let result = migrate::run_migrate(*args, &root.connection, &root.source, output).await;
        return print_result(result, migrate::ERROR_CODE, output.or(Some(OutputFormat::Auto)), &words);
    }
    let interactive = root.command.is_none();
    let is_comparison = matches!(root.command, Some(Command::Diff(_) | Command::CheckQueries(_)));
    // These commands exit with 0 only for a result, so SIGTERM must not do so.
    let signal_code = match root.command {
        Some(Command::Diff(_) | Command::CheckQueries(_)) => Some(DIFF_ERROR_CODE),
        Some(Command::Cutover(_)) => Some(ERROR_CODE),
        _ => (root.exit_code == Some(true)).then_some(ERROR_CODE),
    };
    // These commands print tables on a terminal by default, so their errors are formatted too.
    let output = output
        .or((is_comparison || matches!(root.command, Some(Command::Cutover(_))))
            .then_some(OutputFormat::Auto));
    let interrupts = Interrupts::default();
    let hint = matches!(&root.command, Some(Command::QueryStatus(args)) if args.watch.is_none())
        && root.output.is_none()
        && std::io::stdout().is_terminal()
        && is_interactive_job();
    let mut guard = connection::ClusterGuard::default();
    let outcome = tokio::select! {
        result = run_command(root, interrupts.clone(), &mut guard) => Ok(result),
        code = wait_for_exit_signal(interactive, &interrupts) => Err(signal_code.unwrap_or(code)),
    };
    guard.release(outcome.is_err()).await;
    let code = match outcome {
        Ok(result) => {
            print_result(result, if is_comparison { DIFF_ERROR_CODE } else { ERROR_CODE }, output, &words)
        }
        Err(code) => return code,
    };
    if hint && code == 0 {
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
fn run_without_masters(root: &Root, words: &[String]) -> Option<Result<String, Failure>> {
    if root.version {
        let version = env!("CARGO_PKG_VERSION");
        if root.output == Some(OutputFormat::Json) {
            write_stdout(&commands::wrap_in_json("version", version));
        }
        write_stderr(&format!("Release Version: v{version}\n"));
        return Some(Ok(String::new()));
    }
    if words.is_empty()
        && profile::Profile::path(&root.connection).is_none()
        && matches!(
            connection::ClusterChoice::new(&root.connection),
            Ok(connection::ClusterChoice::Unspecified)
        )
    {
        write_stdout(&help::render_help(Root::command(), &[]));
        // A script that sends commands without an address must still fail.
        return (std::io::stdin().is_terminal() && is_interactive_job()).then(|| Ok(String::new()));
    }
    commands::run_locally(root.command.as_ref()?, root.output)
}

/// Connects to the masters and runs the command, or the interactive mode if no command is given.
async fn run_command(
    root: Root,
    interrupts: Interrupts,
    guard: &mut connection::ClusterGuard,
) -> Result<String, Failure> {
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
    match context.has_failed && root.exit_code == Some(true) {
        true => Err(Failure::Report { code: ERROR_CODE, stdout, error: None }),
        false => Ok(stdout),
    }
}

/// Prints the output or the error of a command, and returns the exit code.
fn print_result(
    result: Result<String, Failure>,
    error_code: u8,
    output: Option<OutputFormat>,
    words: &[String],
) -> u8 {
    let (out, error, code) = match result {
        Ok(out) => (out, String::new(), 0),
        Err(failure) => {
            let (out, error) = failure.format(output, words);
            (out, error, failure.exit_code(error_code))
        }
    };
    write_stdout(&out);
    write_stderr(&error);
    code
}

/// Waits for a termination signal and returns the exit code: 0 for SIGTERM and for Ctrl-C in the interactive
/// mode, otherwise 1. Skips a Ctrl-C that the command catches.
async fn wait_for_exit_signal(interactive: bool, interrupts: &Interrupts) -> u8 {
    let signal = interrupts.wait_for_exit_signal().await;
    u8::from(signal != SignalKind::terminate() && !(interactive && signal == SignalKind::interrupt()))
}
