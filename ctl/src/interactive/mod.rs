//! The interactive mode, which reads one command per line from a terminal or a pipe.

mod completion;
mod history;
mod prompt;

use crate::args::{InteractiveLine, normalise_bool_flags};
use crate::commands;
use crate::context::Context;
use crate::failure::Failure;
use crate::output::{write_stderr, write_stdout};
use crate::passwords::mask_password;
use crate::shell_words;
use crate::terminal::escape_controls;
use clap::{CommandFactory, Parser};
use prompt::Prompt;

/// Runs commands from standard input until `exit` or the end of the input. A failed command does not end the
/// loop.
pub(crate) async fn run_interactive(context: &mut Context) -> Result<(), Failure> {
    let mut prompt = Prompt::open(context)?;
    while let Some(line) = Box::pin(prompt.read_line(context)).await? {
        let words = match shell_words::split_arguments(&line) {
            Ok(words) => words,
            Err(reason) => {
                print_split_error(context, reason);
                continue;
            }
        };
        let parsed = match words.first().map(String::as_str) {
            None => continue,
            Some("exit" | "quit") => break,
            // Advice and examples start with the name of the program.
            Some("dmctl") => parse_line(&words[1..]),
            Some(_) => parse_line(&words),
        };

        let result = match parsed {
            Ok(parsed) => {
                prompt.save_command(&line, &words, &parsed.command);
                commands::execute(context, parsed.command, parsed.source).await
            }
            Err(failure) => Err(failure),
        };
        match result {
            Ok(text) => {
                write_stdout(&text);
            }
            Err(failure) => print_failure(context, &failure, &words),
        }
    }
    Ok(())
}

fn parse_line(words: &[String]) -> Result<InteractiveLine, Failure> {
    let words = normalise_bool_flags(words.to_vec(), &InteractiveLine::command());
    InteractiveLine::try_parse_from(&words)
        .map_err(|e| Failure::from_clap(&e, InteractiveLine::command(), &words))
}

fn print_split_error(context: &mut Context, reason: &str) {
    let message = format!("fail to split: {reason}");
    if context.prints_strict_json() {
        return print_failure(context, &Failure::Message(message), &[]);
    }
    context.has_failed = true;
    write_stdout(&format!("{message}\n"));
}

fn print_failure(context: &mut Context, failure: &Failure, words: &[String]) {
    context.has_failed |= failure.exit_code(1) != 0;

    let printed = failure.format(context.output, words);
    write_stdout(&printed.stdout);
    if context.prints_strict_json() {
        write_stderr(&printed.stderr);
    } else if !printed.stderr.is_empty() {
        let words: Vec<String> = words.iter().map(|word| mask_password(word)).collect();
        write_stdout(&format!("fail to run: [{}]\n{}", escape_controls(&words.join(" ")), printed.stderr));
    }
}
