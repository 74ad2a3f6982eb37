//! Prints the phases of a migration: with a progress bar on a terminal, and as plain lines elsewhere.

use crate::output::{write_stderr, write_stdout};
use crate::terminal::{Line, Progress, Screen, Tone, wrap};
use std::io::IsTerminal;
use std::time::{Duration, Instant};

const LABEL_WIDTH: usize = 10;
/// The interval between two progress lines in a pipe. It doubles up to the maximum, so that a log of days stays small.
const FIRST_LINE_INTERVAL: Duration = Duration::from_secs(2);
const MAX_LINE_INTERVAL: Duration = Duration::from_secs(60);

/// The output of one `dmctl migrate`. A closed output does not stop the migration.
#[derive(Clone)]
pub(super) struct Console {
    /// Whether to print to standard error, because standard output is reserved for a JSON document or for configuration
    /// files.
    uses_stderr: bool,
    phase: &'static str,
    progress: Progress,
    last_line: Instant,
    line_interval: Duration,
}

impl Console {
    pub(super) fn new(uses_stderr: bool) -> Self {
        let progress = Progress::new("");
        Self {
            uses_stderr,
            phase: "",
            progress,
            last_line: Instant::now(),
            line_interval: FIRST_LINE_INTERVAL,
        }
    }

    pub(super) fn screen(&self) -> Screen {
        if self.uses_stderr { Screen::PIPE } else { Screen::detect() }
    }

    /// Returns true if progress is drawn in place.
    pub(super) fn is_animated(&self) -> bool {
        self.screen().supports_escapes && std::io::stderr().is_terminal()
    }

    /// Starts a phase, and returns its progress indicator for the caller to show.
    pub(super) fn begin(&mut self, phase: &'static str) -> Progress {
        *self = Self { phase, progress: Progress::new(phase), ..Self::new(self.uses_stderr) };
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
        let text = format!("{text}\n");
        self.progress.suspend(|| {
            if self.uses_stderr {
                write_stderr(&text);
            } else {
                write_stdout(&text);
            }
        });
    }
}
