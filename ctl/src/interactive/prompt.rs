//! Reads the lines of the interactive mode, with a line editor if a user types them.

use super::completion::{CommandCompleter, SharedNames, refresh_names};
use super::history::{append_line, history_path, may_contain_secret};
use crate::args::Command;
use crate::context::Context;
use crate::failure::Failure;
use crate::output::{write_stderr, write_stdout};
use crate::terminal::{Screen, is_interactive_job};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcsetattr};
use rustyline::error::ReadlineError;
use rustyline::history::FileHistory;
use rustyline::{CompletionType, Config, Editor};
use std::collections::VecDeque;
use std::io::{IsTerminal, stdin};
use std::path::PathBuf;

const PLAIN_PROMPT: &str = "» ";
const COLOURED_PROMPT: &str = "\u{1b}[31m»\u{1b}[0m ";
const DISABLE_BRACKETED_PASTE: &str = "\u{1b}[?2004l";
const MAX_HISTORY_LINES: usize = 1000;

type LineEditor = Editor<CommandCompleter, FileHistory>;

/// The source of the interactive mode's lines.
#[derive(Default)]
pub(super) struct Prompt {
    /// A script has no editor, even under a pseudo-terminal, because the editor prints escape sequences.
    editor: Option<LineEditor>,
    config: Config,
    history_path: Option<PathBuf>,
    names: SharedNames,
    /// The remaining lines of a pasted text.
    pending: VecDeque<String>,
}

impl Prompt {
    pub(super) fn open(context: &Context) -> Result<Self, Failure> {
        if !(is_interactive_job() && stdin().is_terminal() && Screen::detect().supports_escapes) {
            return Ok(Self::default());
        }

        let config = Config::builder().max_history_size(MAX_HISTORY_LINES).map_err(terminal_error)?;
        let config = config.completion_type(CompletionType::List).auto_add_history(true).build();
        let mut editor = LineEditor::with_config(config.clone()).map_err(terminal_error)?;
        let mut prompt = Self { config, history_path: history_path(), ..Self::default() };
        editor.set_helper(Some(CommandCompleter::new(prompt.names.clone())));
        if let Some(path) = prompt.history_path.as_ref().filter(|path| path.exists())
            && let Err(error) = editor.load_history(path)
        {
            prompt.disable_history(&error);
        }
        prompt.editor = Some(editor);

        write_stderr("`help` lists the commands, Tab completes, and `exit` or Ctrl-D quits.\n");
        if context.output.is_none() {
            write_stderr("For tables instead of JSON, start dmctl with --output table.\n");
        }
        Ok(prompt)
    }

    /// Returns the next line, or `None` at the end of the input.
    pub(super) async fn read_line(&mut self, context: &mut Context) -> Result<Option<String>, Failure> {
        if let Some(line) = self.pending.pop_front() {
            return Ok(Some(line));
        }

        let prompt = if Screen::detect().colour { COLOURED_PROMPT } else { PLAIN_PROMPT };
        let Some(mut editor) = self.editor.take() else {
            if stdin().is_terminal() {
                write_stdout(prompt);
            }
            return context.read_line().await;
        };

        // The editor blocks, so it runs on a thread while the names for completion are refreshed.
        let _mode = RestoreMode(tcgetattr(stdin()).map_err(terminal_error)?);
        let mut reading =
            tokio::task::spawn_blocking(move || (editor.readline(&(PLAIN_PROMPT, prompt)), editor));
        let read = tokio::select! {
            read = &mut reading => read,
            () = refresh_names(context.masters.clone(), &self.names) => reading.await,
        };
        let (text, editor) = read.map_err(terminal_error)?;
        self.editor = Some(editor);

        match text {
            Ok(text) => self.pending.extend(text.split('\n').map(str::to_owned)),
            Err(ReadlineError::Eof | ReadlineError::Interrupted) => {}
            Err(error) => return Err(terminal_error(error)),
        }
        Ok(self.pending.pop_front())
    }

    /// Saves a valid command in the history file. An invalid line is never saved: it may be a pasted password.
    pub(super) fn save_command(&mut self, line: &str, words: &[String], command: &Command) {
        if let Some(path) = &self.history_path
            && !may_contain_secret(line, words, command)
            && let Err(error) = append_line(path, &self.config, line.trim_end())
        {
            self.disable_history(&error);
        }
    }

    fn disable_history(&mut self, error: &ReadlineError) {
        if let Some(path) = self.history_path.take() {
            let path = path.display();
            write_stderr(&format!(
                "[warn] cannot use the history file {path}: {error}; DMCTL_HISTORY selects another file\n"
            ));
        }
    }
}

/// Restores the terminal if a signal exits dmctl while the editor waits for a key.
struct RestoreMode(Termios);

impl Drop for RestoreMode {
    fn drop(&mut self) {
        write_stdout(DISABLE_BRACKETED_PASTE);
        // This fails only if the terminal is closed.
        let _ = tcsetattr(stdin(), OptionalActions::Now, &self.0);
    }
}

fn terminal_error(error: impl std::fmt::Display) -> Failure {
    Failure::message(format!("cannot control the terminal: {error}"))
}
