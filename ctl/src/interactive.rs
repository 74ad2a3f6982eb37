//! The interactive mode, which reads one command per line from a terminal or a pipe.

use crate::args::{InteractiveLine, normalise_bool_flags};
use crate::commands;
use crate::context::Context;
use crate::failure::Failure;
use crate::output::write_stdout;
use crate::shell_words;
use crate::terminal::Screen;
use clap::{CommandFactory, Parser};
use std::io::IsTerminal;

/// Runs commands from standard input until `exit` or the end of the input. A failed command does not end the
/// loop.
pub async fn run_interactive(context: &mut Context) -> Result<(), Failure> {
    let terminal = std::io::stdin().is_terminal();
    loop {
        if terminal {
            write_stdout(if Screen::detect().colour { "\u{1b}[31m»\u{1b}[0m " } else { "» " });
        }
        let Some(line) = context.read_line().await? else { return Ok(()) };
        let words = match shell_words::split_arguments(&line) {
            Ok(words) => words,
            Err(reason) => {
                write_stdout(&format!("fail to split: {reason}\n"));
                continue;
            }
        };
        match words.first().map(String::as_str) {
            None => continue,
            Some("exit") => return Ok(()),
            Some(_) => {}
        }
        match execute_line(context, &words).await {
            Ok(text) => {
                write_stdout(&text);
            }
            Err(failure) => {
                let (out, error) = failure.stdout_and_stderr();
                write_stdout(&out);
                if !error.is_empty() {
                    write_stdout(&format!("fail to run: [{}]\n{error}", words.join(" ")));
                }
            }
        }
    }
}

/// Parses the arguments of one input line, runs the command and returns its output.
async fn execute_line(context: &mut Context, words: &[String]) -> Result<String, Failure> {
    let words = normalise_bool_flags(words.to_vec(), &InteractiveLine::command());
    let line = InteractiveLine::try_parse_from(&words)
        .map_err(|e| Failure::from_clap(&e, InteractiveLine::command(), &words))?;
    commands::execute(context, line.command, line.source).await
}
