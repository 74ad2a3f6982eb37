//! The ways in which a command can fail, with their output and exit codes.

use crate::args::OutputFormat;
use crate::error_parts::split_error_lines;
use crate::go_json::format_value;
use crate::passwords::mask_quoted_arguments;
use crate::terminal::{Screen, escape_controls, wrap_lines};
use crate::wording::Wording;
use dm_proto::error::Error;
use dm_proto::error_text::code_numbers;
use serde_json::json;
use tonic::{Code, Status};

/// The outcome of a command that did not produce a regular response.
#[derive(Debug)]
pub(crate) enum Failure {
    /// An error message, which is printed after `Error: `.
    Message(String),
    /// The arguments are invalid. The command's usage goes to standard output.
    Usage { usage: String, reason: String },
    /// The command does not exist.
    UnknownCommand(String),
    /// The user requested help. The exit code is 0.
    Help(String),
    /// A report of `doctor`, `diff` or `cutover` whose exit code is not 0, and the error that follows it, if any.
    Report { code: u8, stdout: String, error: Option<String> },
}

/// The texts that a failure prints.
#[derive(Debug)]
pub(crate) struct FailureOutput {
    pub stdout: String,
    pub stderr: String,
}

/// DM's error message for invalid arguments, which is printed after the usage.
const USAGE_ERROR: &str = "please check output to see error";

impl Failure {
    /// Creates a failure from a message or any displayable error.
    pub(crate) fn message(text: impl ToString) -> Self {
        Self::Message(text.to_string())
    }

    /// Adapts the advice in the error message.
    pub(crate) fn reworded(self, wording: Wording) -> Self {
        match self {
            Self::Message(text) => Self::Message(wording.apply(&text)),
            Self::Report { code, stdout, error } => {
                Self::Report { code, stdout, error: error.map(|text| wording.apply(&text)) }
            }
            other => other,
        }
    }

    /// Returns the error message, for use within other output.
    pub(crate) fn text(&self) -> String {
        match self {
            Self::Message(text) | Self::UnknownCommand(text) | Self::Usage { reason: text, .. } => {
                text.clone()
            }
            other => other.output().stderr,
        }
    }

    /// Returns the texts to print, in DM's format.
    pub(crate) fn output(&self) -> FailureOutput {
        let (stdout, stderr) = match self {
            Self::Message(text) => (String::new(), format!("Error: {}\n", escape_controls(text))),
            Self::Usage { usage, reason } => {
                (format!("{usage}\n"), format!("Error: {USAGE_ERROR}\n{}\n", escape_controls(reason)))
            }
            Self::UnknownCommand(text) => {
                (String::new(), format!("Error: {}\nRun 'dmctl --help' for usage.\n", escape_controls(text)))
            }
            Self::Report { stdout, error: Some(error), .. } => {
                (stdout.clone(), Self::message(error).output().stderr)
            }
            Self::Help(text) | Self::Report { stdout: text, error: None, .. } => {
                (text.clone(), String::new())
            }
        };
        FailureOutput { stdout, stderr }
    }

    /// Returns the exit code of dmctl outside the interactive mode. `error_code` is the command's code for
    /// errors.
    pub(crate) fn exit_code(&self, error_code: u8) -> u8 {
        match self {
            Self::Help(_) => 0,
            Self::Report { code, .. } => *code,
            Self::Message(_) | Self::Usage { .. } | Self::UnknownCommand(_) => error_code,
        }
    }

    /// Returns the texts to print in the format `output`, without the passwords in the arguments `words`.
    pub(crate) fn format(&self, output: Option<OutputFormat>, words: &[String]) -> FailureOutput {
        let FailureOutput { mut stdout, stderr } = self.output();
        let mut stderr = mask_quoted_arguments(&stderr, words);
        let screen = Screen::detect();

        match output {
            None => {}
            // These failures have their own standard output.
            Some(OutputFormat::Json) if matches!(self, Self::Help(_) | Self::Report { .. }) => {}
            Some(OutputFormat::Json) => {
                let message = mask_quoted_arguments(&self.text(), words);
                let code = code_numbers(&message).next();
                stdout = format_value(&json!({ "result": false, "msg": message, "code": code })) + "\n";
            }
            Some(_) if stderr.is_empty() || screen.is_pipe() => {}
            Some(_) => {
                stderr = wrap_lines(&split_error_lines(stderr.trim_end()), screen.columns).join("\n") + "\n"
            }
        }
        FailureOutput { stdout, stderr }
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
