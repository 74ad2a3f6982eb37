//! The state that all commands share.

use crate::args::OutputFormat;
use crate::client::{CallOptions, ClusterClient};
use crate::failure::Failure;
use crate::interrupts::Interrupts;
use crate::output::{write_stderr, write_stdout};
use crate::table::format_text;
use crate::terminal::{Progress, Screen, is_interactive_job};
use crate::wording::Wording;
use dm_proto::pb::{OperateTaskRequest, OperateTaskResponse, TaskOp};
use serde_json::Value;
use std::io::IsTerminal;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader, Stdin};
use tokio::net::unix::pipe;

const MAX_LINE_BYTES: u64 = 16 << 20;

/// The connection to the cluster and the global flags.
#[derive(Debug)]
pub(crate) struct Context {
    /// The client for requests to the masters.
    pub masters: ClusterClient,
    /// The value of `--rpc-timeout`.
    pub rpc_timeout: Duration,
    /// The output format, if the user has selected one.
    pub output: Option<OutputFormat>,
    /// The progress indicator of the running command.
    pub(crate) progress: Progress,
    pub(crate) interrupts: Interrupts,
    pub(crate) wording: Wording,
    /// The directory that `--data-dir` or `DM_DATA_DIR` names.
    pub(crate) data_dir: Option<PathBuf>,
    /// A command has failed in a way that changes the exit code only with `--exit-code`.
    pub(crate) has_failed: bool,
    /// The interactive mode and confirmations share one buffer, so that neither loses a line to the other.
    pub(crate) input: BufReader<Stdin>,
}

/// The end of a question that can become obsolete.
pub(crate) enum Answer<T> {
    Yes,
    No,
    /// The question no longer applies, for this reason.
    Withdrawn(T),
}

fn ask(question: &str) -> Result<(), Failure> {
    // A key that was pressed earlier must not answer the question.
    if is_interactive_job() {
        discard_typed_input()?;
    }
    write_stderr(&format!("{question} [y/N] "));
    Ok(())
}

/// Discards what the user has typed on the terminal and dmctl has not read.
pub(crate) fn discard_typed_input() -> Result<(), Failure> {
    if !std::io::stdin().is_terminal() {
        return Ok(());
    }
    rustix::termios::tcflush(std::io::stdin(), rustix::termios::QueueSelector::IFlush).map_err(terminal_error)
}

/// Waits until a line can be read from the terminal, without reading it.
async fn wait_for_typed_line() -> std::io::Result<()> {
    // Tokio has no type for a terminal, but the type for a pipe can watch any descriptor.
    let terminal = std::io::stdin().as_fd().try_clone_to_owned()?;
    pipe::Receiver::from_owned_fd_unchecked(terminal)?.readable().await
}

fn terminal_error(error: impl std::fmt::Display) -> Failure {
    Failure::message(format!("cannot control the terminal: {error}"))
}

/// Returns true if progress may be drawn on standard error. It must not mix with JSON that a script reads
/// from a pseudo-terminal.
pub(crate) fn shows_progress(output: Option<OutputFormat>) -> bool {
    is_interactive_job() || output.is_some_and(OutputFormat::is_table)
}

/// Returns true if a response, or its part for any task or source, has `"result": false`.
fn reports_failure(response: &Value) -> bool {
    match response {
        Value::Object(fields) => response["result"] == false || fields.values().any(reports_failure),
        Value::Array(items) => items.iter().any(reports_failure),
        _ => false,
    }
}

impl Context {
    /// Returns true if standard output must be valid JSON, which DM's default output is not always.
    pub(crate) fn prints_strict_json(&self) -> bool {
        self.output == Some(OutputFormat::Json)
    }

    /// Records for `--exit-code` whether the response `json` reports a failure. Other text is ignored.
    pub(crate) fn record_response(&mut self, json: &str) {
        self.has_failed |= serde_json::from_str(json).is_ok_and(|response| reports_failure(&response));
    }

    /// Prints a line before the response: on standard output as in DM, unless that must be valid JSON.
    pub(crate) fn print_notice(&self, text: &str) {
        let screen = if self.prints_tables() { Screen::detect() } else { Screen::PIPE };
        let line = format_text(text, &screen) + "\n";
        self.progress.suspend(|| {
            if self.prints_strict_json() {
                write_stderr(&line);
            } else {
                write_stdout(&line);
            }
        });
    }

    /// Returns true if responses are printed as tables rather than JSON.
    pub(crate) fn prints_tables(&self) -> bool {
        self.output.is_some_and(OutputFormat::is_table)
    }

    /// Returns the output format of a command that prints tables on a terminal by default.
    pub(crate) fn output_or_auto(&self) -> OutputFormat {
        self.output.unwrap_or(OutputFormat::Auto)
    }

    /// Reads a line from standard input. Returns `None` at the end of the input.
    pub(crate) async fn read_line(&mut self) -> Result<Option<String>, Failure> {
        let mut bytes = Vec::new();
        let mut bounded = (&mut self.input).take(MAX_LINE_BYTES);
        let length = bounded.read_until(b'\n', &mut bytes).await.map_err(Failure::message)?;
        Ok((length > 0).then(|| String::from_utf8_lossy(&bytes).into_owned()))
    }

    /// Asks a yes-or-no question on standard error. Returns `None` if the input ends without an answer.
    pub(crate) async fn confirm(&mut self, question: &str) -> Result<Option<bool>, Failure> {
        ask(question)?;
        self.read_answer().await
    }

    /// Asks a yes-or-no question on the terminal, and withdraws it if `obsolete` completes before the user answers.
    pub(crate) async fn confirm_until<T>(
        &mut self,
        question: &str,
        obsolete: impl Future<Output = T>,
    ) -> Result<Answer<T>, Failure> {
        ask(question)?;

        // A read cannot be cancelled, and would deliver a late answer to the next question. So it begins only when a
        // complete line has been typed.
        if self.input.buffer().is_empty() {
            tokio::select! {
                typed = wait_for_typed_line() => typed.map_err(terminal_error)?,
                reason = obsolete => {
                    write_stderr("\n\n");
                    return Ok(Answer::Withdrawn(reason));
                }
            }
        }

        Ok(if self.read_answer().await? == Some(true) { Answer::Yes } else { Answer::No })
    }

    async fn read_answer(&mut self) -> Result<Option<bool>, Failure> {
        let answer = self.read_line().await?;
        write_stderr("\n");
        Ok(answer.map(|line| matches!(line.trim().to_ascii_lowercase().as_str(), "y" | "yes")))
    }

    /// Stops, pauses or resumes one task.
    pub(crate) async fn operate_task(
        &mut self,
        op: TaskOp,
        name: String,
        sources: Vec<String>,
    ) -> Result<OperateTaskResponse, Failure> {
        let request = OperateTaskRequest { op: op.into(), name, sources };
        self.masters.call(request, CallOptions::default(), async |mut c, r| c.operate_task(r).await).await
    }
}
