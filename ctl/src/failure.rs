//! Why a command failed, and what dmctl prints then.

use crate::terminal::visible;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use dm_proto::error::Error;
use tonic::{Code, Status};

/// A command that did not deliver an answer.
#[derive(Debug)]
pub enum Failure {
    /// Printed after `Error: `.
    Message(String),
    /// The command was used wrongly: its help goes to standard output.
    Usage(String),
    /// A command that does not exist.
    UnknownCommand(String),
    /// Not a failure: help was asked for.
    Help(String),
    /// The report of `doctor`, which has found something critical.
    Critical(String),
}

/// Printed after the help of a command.
const SEE_OUTPUT: &str = "please check output to see error";

impl Failure {
    /// A failure with the text of any error.
    pub fn message(text: impl ToString) -> Self {
        Self::Message(text.to_string())
    }

    /// The texts for standard output and for standard error.
    pub fn texts(&self) -> (String, String) {
        match self {
            Self::Message(text) => (String::new(), format!("Error: {}\n", visible(text))),
            Self::Usage(help) => (help.clone(), format!("Error: {SEE_OUTPUT}\n")),
            Self::UnknownCommand(text) => {
                (String::new(), format!("Error: {text}\nRun 'dmctl --help' for usage.\n"))
            }
            Self::Help(text) | Self::Critical(text) => (text.clone(), String::new()),
        }
    }

    /// Exit code of a one-shot command.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Help(_) => 0,
            Self::Critical(_) => 2,
            Self::Message(_) | Self::Usage(_) | Self::UnknownCommand(_) => 1,
        }
    }

    /// An error of clap, in the words of DM's dmctl. `root` gives the help texts.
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
                    "invalid argument \"{value}\" for \"{flag}\" flag: true or false is possible"
                ))
            }
            ErrorKind::InvalidSubcommand
            | ErrorKind::MissingSubcommand
            | ErrorKind::MissingRequiredArgument
            | ErrorKind::UnknownArgument
            | ErrorKind::TooManyValues => usage(),
            _ => {
                // The error, and what would be right.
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

/// A gRPC error as grpc-go prints it.
impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        let code = match status.code() {
            Code::Cancelled => "Canceled".to_owned(),
            code => format!("{code:?}"),
        };
        let message = match status.message() {
            "" if status.code() == Code::Unimplemented => {
                "this address does not serve the command: it takes the `master-addr` of a dm-master, whose port is 8261 by default"
            }
            message => message,
        };
        Self::Message(format!("rpc error: code = {code} desc = {message}"))
    }
}
