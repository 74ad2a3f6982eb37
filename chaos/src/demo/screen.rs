//! The one-screen progress of the demo.
use std::{
    fmt::Write as _,
    io::{IsTerminal, Write as _},
    time::{Duration, Instant},
};

use serde_json::Value;

use super::{
    status_lines::{compose, load_is_progressing},
    text::print_detail,
};

/// How often a status line is printed when stdout is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(2);
const LOAD_LINE_INTERVAL: Duration = Duration::from_secs(1);

/// A status display that redraws in place on a terminal, and otherwise prints the changed lines periodically.
pub(super) struct Screen {
    terminal: bool,
    drawn: usize,
    last_line: Option<Instant>,
    /// Whether a line with the load's rate has been printed.
    load_seen: bool,
    /// The last frame that was printed to a pipe.
    printed: Vec<String>,
}

impl Screen {
    pub(super) fn new() -> Self {
        Self {
            terminal: std::io::stdout().is_terminal(),
            drawn: 0,
            last_line: None,
            load_seen: false,
            printed: Vec::new(),
        }
    }

    /// Displays the output of `list-member` and `query-status`, and the number of transactions `written`.
    pub(super) fn show(&mut self, members: &Value, status: &Value, written: u64) {
        let lines = compose(members, status, written);
        if self.terminal {
            // Disable line wrapping, which would break the count of lines to move the cursor up by.
            let mut text = String::from("\x1b[?7l");
            if self.drawn > 0 {
                let _ = write!(text, "\x1b[{}A", self.drawn);
            }
            for line in &lines {
                let _ = writeln!(text, "\x1b[2K    {line}");
            }
            // Clear the remaining lines of a longer previous frame.
            text += "\x1b[J\x1b[?7h";
            self.drawn = lines.len();
            print!("{text}");
            // A closed terminal is no reason to end the demo.
            let _ = std::io::stdout().flush();
        } else if self.line_is_due(load_is_progressing(status)) {
            self.last_line = Some(Instant::now());
            for line in lines.iter().filter(|line| !self.printed.contains(line)) {
                print_detail(line);
            }
            self.printed = lines;
        }
    }

    /// Returns whether to print a status line. The load's first rate is printed immediately, so that a short
    /// load is not missed.
    fn line_is_due(&mut self, loading: bool) -> bool {
        let first_rate = loading && !self.load_seen;
        self.load_seen |= loading;
        let interval = if loading { LOAD_LINE_INTERVAL } else { LINE_INTERVAL };
        first_rate || self.last_line.is_none_or(|at| at.elapsed() >= interval)
    }
}
