//! The ways in which a command can fail, with their output and exit codes.

use crate::terminal::escape_controls;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use dm_proto::error::Error;
use tonic::{Code, Status};

/// The outcome of a command that did not produce a regular response.
#[derive(Debug)]
pub enum Failure {
    /// An error message, which is printed after `Error: `.
    Message(String),
    /// The arguments are invalid. Holds the command's help, which goes to standard output.
    Usage(String),
    /// The command does not exist.
    UnknownCommand(String),
    /// The user requested help. The exit code is 0.
    Help(String),
    /// A report of `doctor`, `diff` or `cutover` whose exit code is not 0, and the error that follows it, if any.
    Report { code: u8, stdout: String, error: Option<String> },
}

/// DM's error message for invalid arguments, which is printed after the help.
const USAGE_ERROR: &str = "please check output to see error";

impl Failure {
    /// Creates a failure from a message or any displayable error.
    pub fn message(text: impl ToString) -> Self {
        Self::Message(text.to_string())
    }

    /// Returns the error message, for use within other output.
    pub fn text(&self) -> String {
        match self {
            Self::Message(message) => message.clone(),
            other => other.stdout_and_stderr().1,
        }
    }

    /// Returns the texts to print on standard output and on standard error.
    pub fn stdout_and_stderr(&self) -> (String, String) {
        match self {
            Self::Message(text) => (String::new(), format!("Error: {}\n", escape_controls(text))),
            Self::Usage(help) => (help.clone(), format!("Error: {USAGE_ERROR}\n")),
            Self::UnknownCommand(text) => {
                (String::new(), format!("Error: {text}\nRun 'dmctl --help' for usage.\n"))
            }
            Self::Report { stdout, error: Some(error), .. } => {
                (stdout.clone(), Self::message(error).stdout_and_stderr().1)
            }
            Self::Help(text) | Self::Report { stdout: text, error: None, .. } => {
                (text.clone(), String::new())
            }
        }
    }

    /// Returns the exit code of dmctl outside the interactive mode. `error_code` is the command's code for
    /// errors.
    pub fn exit_code(&self, error_code: u8) -> u8 {
        match self {
            Self::Help(_) => 0,
            Self::Report { code, .. } => *code,
            Self::Message(_) | Self::Usage(_) | Self::UnknownCommand(_) => error_code,
        }
    }

    /// Converts a command-line parsing error to the wording of DM's dmctl. `root` and the arguments `words`
    /// select the help text.
    pub fn from_clap(error: &clap::Error, mut root: clap::Command, words: &[String]) -> Self {
        let context = |kind| match error.get(kind) {
            Some(ContextValue::String(text)) => text.clone(),
            _ => String::new(),
        };
        root.build();
        let command =
            words.iter().fold(&root, |command, word| command.find_subcommand(word).unwrap_or(command));
        let usage = || Self::Usage(command.clone().render_help().to_string());
        let flag = context(ContextKind::InvalidArg);
        match error.kind() {
            ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
                Self::Help(error.render().to_string())
            }
            ErrorKind::InvalidSubcommand if command.get_name() == root.get_name() => {
                let name = context(ContextKind::InvalidSubcommand);
                let mut text = format!("unknown command \"{name}\" for \"dmctl\"");
                if let Some(ContextValue::Strings(near)) = error.get(ContextKind::SuggestedSubcommand) {
                    let near: String = near.iter().rev().map(|n| format!("\t{n}\n")).collect();
                    text.push_str(&format!("\n\nDid you mean this?\n{near}"));
                }
                Self::UnknownCommand(text)
            }
            ErrorKind::UnknownArgument if flag.starts_with('-') => {
                let kind = if flag.starts_with("--") { "flag" } else { "shorthand flag" };
                Self::Message(format!("unknown {kind}: {flag}"))
            }
            ErrorKind::TooManyValues if flag.starts_with('-') => {
                let value = context(ContextKind::InvalidValue);
                Self::Message(format!(
                    "invalid argument \"{value}\" for \"{flag}\" flag: expected true or false"
                ))
            }
            ErrorKind::InvalidSubcommand
            | ErrorKind::MissingSubcommand
            | ErrorKind::MissingRequiredArgument
            | ErrorKind::UnknownArgument
            | ErrorKind::TooManyValues => usage(),
            _ => {
                // The first paragraph has the error and the valid values.
                let text = error.render().to_string();
                let lines: Vec<&str> =
                    text.lines().map(str::trim).take_while(|line| !line.is_empty()).collect();
                Self::Message(lines.join(" ").trim_start_matches("error: ").to_owned())
            }
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::message(error)
    }
}

/// Formats a gRPC error as grpc-go does.
impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        let code = match status.code() {
            Code::Cancelled => "Canceled".to_owned(),
            code => format!("{code:?}"),
        };
        let message = match status.message() {
            "" if status.code() == Code::Unimplemented => {
                "the server does not support this command: specify the `master-addr` of a dm-master, \
                 whose port is 8261 by default"
            }
            message => message,
        };
        Self::Message(format!("rpc error: code = {code} desc = {message}"))
    }
}
