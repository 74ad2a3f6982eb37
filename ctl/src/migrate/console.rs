//! Prints the phases of a migration: with a progress bar on a terminal, and as plain lines elsewhere.

use crate::output::{write_stderr, write_stdout};
use crate::terminal::{Line, Progress, Screen, Tone, wrap};
use std::io::IsTerminal;
use std::time::{Duration, Instant};

const LABEL_WIDTH: usize = 10;
const TIMESTAMP_FORMAT: &str = "%Y-%m-%dT%H:%M:%SZ ";
const TIMESTAMP_WIDTH: usize = "2027-01-31T23:59:59Z ".len();
/// The interval between two progress lines in a pipe. It doubles up to the maximum, so that a log of days stays small.
const FIRST_LINE_INTERVAL: Duration = Duration::from_secs(2);
const MAX_LINE_INTERVAL: Duration = Duration::from_secs(60);

/// The output of one `dmctl migrate`. A closed output does not stop the migration.
#[derive(Clone)]
pub(super) struct Console {
    /// Whether to print to standard error, because standard output is reserved for a JSON document or for configuration
    /// files.
    uses_stderr: bool,
    has_timestamps: bool,
    phase: &'static str,
    progress: Progress,
    last_line: Instant,
    line_interval: Duration,
}

impl Console {
    pub(super) fn new(uses_stderr: bool, has_timestamps: bool) -> Self {
        let progress = Progress::new("");
        Self {
            uses_stderr,
            has_timestamps,
            phase: "",
            progress,
            last_line: Instant::now(),
            line_interval: FIRST_LINE_INTERVAL,
        }
    }

    pub(super) fn screen(&self) -> Screen {
        let mut screen = if self.uses_stderr { Screen::PIPE } else { Screen::detect() };
        if self.has_timestamps && !screen.is_pipe() {
            screen.columns = screen.columns.saturating_sub(TIMESTAMP_WIDTH);
        }
        screen
    }

    /// Returns true if progress is drawn in place.
    pub(super) fn is_animated(&self) -> bool {
        self.screen().supports_escapes && std::io::stderr().is_terminal()
    }

    /// Starts a phase, and returns its progress indicator for the caller to show.
    pub(super) fn begin(&mut self, phase: &'static str) -> Progress {
        *self = Self {
            phase,
            progress: Progress::new(phase),
            ..Self::new(self.uses_stderr, self.has_timestamps)
        };
        self.progress.clone()
    }

    /// Shows the state of the current phase.
    pub(super) fn update(&mut self, percent: Option<u64>, text: &str) {
        let message = format!("{}: {text}", self.phase);
        match percent {
            Some(percent) => self.progress.set_percent(percent, &message),
            None => self.progress.set_waiting(&message),
        }

        if !self.is_animated() && self.last_line.elapsed() >= self.line_interval {
            let percent = percent.map(|percent| format!("{percent} %, ")).unwrap_or_default();
            self.entry(Tone::Plain, self.phase, &format!("{percent}{text}"));
            self.last_line = Instant::now();
            self.line_interval = MAX_LINE_INTERVAL.min(self.line_interval * 2);
        }
    }

    /// Prints `text` beside a label, wrapped to the width of the terminal.
    pub(super) fn entry(&self, tone: Tone, label: &str, text: &str) {
        let parts = wrap(text, self.screen().columns.saturating_sub(LABEL_WIDTH));
        let labels = [label].into_iter().chain(std::iter::repeat(""));
        let line =
            |(label, part)| Line::styled(tone, format!("{label:LABEL_WIDTH$}")).with_span(Tone::Plain, part);
        self.print(&labels.zip(parts).map(line).collect::<Vec<_>>());
    }

    /// Ends a log that has timestamps with the time of the exit, because the error that may follow has none.
    pub(super) fn log_exit(&self, code: u8) {
        if self.has_timestamps {
            self.entry(Tone::Strong, "Exit", &format!("with code {code}"));
        }
    }

    /// Continues the previous entry.
    pub(super) fn detail(&self, text: &str) {
        self.entry(Tone::Plain, "", text);
    }

    /// Prints a command or a statement on one line, so that it can be copied.
    pub(super) fn command(&self, text: &str) {
        self.print(&[Line::spaces(LABEL_WIDTH + 2).with_span(Tone::Accent, text)]);
    }

    pub(super) fn print(&self, lines: &[Line]) {
        if !lines.is_empty() {
            self.print_rendered(&self.screen().render(lines));
        }
    }

    /// Prints text that was rendered for [`Self::screen`].
    pub(super) fn print_rendered(&self, text: &str) {
        let text = if self.has_timestamps {
            add_timestamp(text, &chrono::Utc::now().format(TIMESTAMP_FORMAT).to_string())
        } else {
            format!("{text}\n")
        };
        self.progress.suspend(|| {
            if self.uses_stderr {
                write_stderr(&text);
            } else {
                write_stdout(&text);
            }
        });
    }
}

/// Puts `timestamp` before the first line of a message, and indents the others. Text that is indented already continues the
/// previous message. Commands and SQL therefore get no timestamp, and can still be copied.
fn add_timestamp(text: &str, timestamp: &str) -> String {
    let mut stamped = String::new();
    let mut is_first = true;
    for line in text.split('\n') {
        if !line.is_empty() {
            let begins_message = is_first && !console::strip_ansi_codes(line).starts_with(' ');
            stamped += &format!("{:TIMESTAMP_WIDTH$}{line}", if begins_message { timestamp } else { "" });
            is_first = false;
        }
        stamped.push('\n');
    }
    stamped
}
