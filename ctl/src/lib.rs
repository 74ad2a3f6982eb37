//! dmctl, the command-line client of a raft-dm cluster. It runs one command, or reads commands line by line.

pub mod args;
pub mod client;
pub mod commands;
pub mod context;
pub mod failure;
mod files;
mod interactive;
pub mod jsonpb;
mod manual;
mod output;
mod shell_words;
mod table;
mod terminal;
mod view;

use args::{Command, Connection, ONE_DASH, Output, Root, plain_flags};
use clap::{CommandFactory, Parser};
use client::Masters;
use context::{Context, shows_progress};
use dm_net::Security;
use dm_process::Signals;
use dm_proto::config::{JoinTokenConfig, TlsConfig, TlsKeys, parse_duration, two_dashes};
use dm_proto::error::Code;
use failure::Failure;
use output::say;
use std::io::{IsTerminal, Write};
use terminal::{Line, Progress, Screen, Tone, is_attended};
use tokio::signal::unix::SignalKind;

/// Shown to an interactive user who gets the status as JSON by default.
const HINT: &str = "For a table, add --output table, or export DMCTL_OUTPUT=auto";

/// Runs dmctl with the arguments that follow the program name, and returns the exit code.
pub async fn run(words: Vec<String>) -> u8 {
    let words = plain_flags(two_dashes(words, |flag| ONE_DASH.contains(&flag)), &Root::command());
    let root = std::iter::once("dmctl".to_owned()).chain(words.iter().cloned());
    let root = match Root::try_parse_from(root) {
        Ok(root) => root,
        Err(error) => return finish(Err(Failure::from_clap(&error, Root::command(), &words))),
    };
    if root.version {
        eprintln!("Release Version: v{}", env!("CARGO_PKG_VERSION"));
        return 0;
    }
    if let Some(done) = root.command.as_ref().and_then(commands::run_locally) {
        return finish(done);
    }
    let interactive = root.command.is_none();
    let hint = matches!(&root.command, Some(Command::QueryStatus(args)) if args.watch.is_none())
        && root.output.is_none()
        && std::io::stdout().is_terminal()
        && is_attended();
    tokio::select! {
        result = run_command(root) => {
            let code = finish(result);
            if hint && code == 0 {
                // A closed standard error must not fail the command.
                let _ = writeln!(std::io::stderr(), "{}", Line::of(Tone::Faint, HINT).text(Screen::now().colour));
            }
            code
        }
        code = ended_by_signal(interactive) => code,
    }
}

/// Connects to the masters and runs the command, or the interactive mode if no command is given.
async fn run_command(root: Root) -> Result<String, Failure> {
    let mut context = connect(&root.connection, root.output).await?;
    match root.command {
        Some(command) => commands::execute(&mut context, command, root.source).await,
        None => interactive::run(&mut context).await.map(|()| String::new()),
    }
}

/// Connects to a master with the addresses, certificates and join token from the flags and the environment.
async fn connect(flags: &Connection, output: Option<Output>) -> Result<Context, Failure> {
    if let Some(path) = &flags.config {
        // As in DM, the addresses in the file are ignored, but an unreadable file is an error.
        std::fs::read_to_string(path).map_err(|e| Failure::message(format!("open {path}: {e}")))?;
    }
    let keys = TlsKeys {
        ca: flags.ssl_ca.clone(),
        cert: flags.ssl_cert.clone(),
        key: flags.ssl_key.clone(),
        ..TlsKeys::default()
    };
    let tls = TlsConfig::from_keys(keys).and_then(|tls| Security::of_tool(tls.as_ref()));
    let security =
        tls.map_err(|error| Code::CtlTls.error(error.message.clone()).with_cause(&error.raw_cause))?;
    let token = flags.join_token_path.clone().or_else(|| std::env::var("DM_JOIN_TOKEN_PATH").ok());
    // The token is optional because scripts are configured with it before the cluster is.
    let token = token
        .filter(|path| !path.is_empty())
        .map(|path| JoinTokenConfig { path: path.into(), optional: true });
    let security = security.with_join_token(token.as_ref())?;
    let given = flags.master_addr.clone().filter(|a| !a.is_empty());
    let addresses = given.or_else(|| std::env::var("DM_MASTER_ADDR").ok()).unwrap_or_default();
    let addresses = client::addresses(&addresses)?;
    let rpc_timeout = parse_duration(&flags.rpc_timeout).filter(|d| !d.is_zero()).ok_or_else(|| {
        Failure::message(format!(
            "--rpc-timeout `{}` is invalid: expected a positive duration, such as 30s",
            flags.rpc_timeout
        ))
    })?;
    let progress = Progress::new("connecting to the masters");
    let masters = progress.during(shows_progress(output), Masters::connect(security, addresses)).await?;
    Ok(Context { masters, rpc_timeout, output, progress })
}

/// Prints the output or the error of a command, and returns the exit code.
fn finish(result: Result<String, Failure>) -> u8 {
    let (out, error, code) = match result {
        Ok(out) => (out, String::new(), 0),
        Err(failure) => {
            let (out, error) = failure.texts();
            (out, error, failure.exit_code())
        }
    };
    say(&out);
    // A closed standard error must not fail the command.
    let _ = std::io::stderr().write_all(error.as_bytes());
    code
}

/// Waits for a termination signal and returns the exit code: 0 for SIGTERM and for Ctrl-C in the interactive
/// mode, otherwise 1.
async fn ended_by_signal(interactive: bool) -> u8 {
    let [terminate, interrupt] = [SignalKind::terminate(), SignalKind::interrupt()];
    let Ok(signals) = Signals::listen(&[terminate, interrupt, SignalKind::hangup(), SignalKind::quit()])
    else {
        return std::future::pending().await;
    };
    let signal = signals.first().await;
    u8::from(signal != terminate && !(interactive && signal == interrupt))
}
