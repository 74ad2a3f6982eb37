//! Detects the size and capabilities of standard output.

use super::Line;
use std::io::IsTerminal;

/// A snapshot of the size and capabilities of standard output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Screen {
    pub columns: usize,
    pub rows: usize,
    pub colour: bool,
    /// Standard output is a terminal that supports escape sequences.
    pub supports_escapes: bool,
    /// The locale is UTF-8.
    pub unicode: bool,
}

impl Screen {
    /// A pipe or a file, in which nothing is truncated, wrapped or coloured.
    pub(crate) const PIPE: Self = Self {
        columns: usize::MAX,
        rows: usize::MAX,
        colour: false,
        supports_escapes: false,
        unicode: false,
    };

    /// Detects the current size and capabilities of standard output.
    pub(crate) fn detect() -> Self {
        if !std::io::stdout().is_terminal() {
            return Self::PIPE;
        }

        let (rows, columns) = console::Term::stdout().size();
        let supports_escapes = non_empty_env_var("TERM").is_some_and(|term| term != "dumb");
        let colour = supports_escapes && non_empty_env_var("NO_COLOR").is_none();
        Self {
            columns: columns.into(),
            rows: rows.into(),
            colour,
            supports_escapes,
            unicode: is_utf8_locale(),
        }
    }

    /// Returns true if the output is not a terminal.
    pub(crate) fn is_pipe(&self) -> bool {
        *self == Self::PIPE
    }

    /// Returns the marker for truncated text.
    pub(crate) fn ellipsis(&self) -> &'static str {
        if self.unicode { "…" } else { "..." }
    }

    /// Truncates `line` to the width of the screen.
    pub(crate) fn fit(&self, line: Line) -> Line {
        line.truncate(self.columns, self.ellipsis())
    }

    /// Joins the lines into printable text, without a final newline.
    pub(crate) fn render(&self, lines: &[Line]) -> String {
        lines.iter().map(|line| line.render(self.colour)).collect::<Vec<_>>().join("\n")
    }
}

fn non_empty_env_var(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

pub(super) fn is_utf8_locale() -> bool {
    let locale = ["LC_ALL", "LC_CTYPE", "LANG"].into_iter().find_map(non_empty_env_var).unwrap_or_default();
    locale.to_ascii_lowercase().replace('-', "").contains("utf8")
}

/// Returns true if standard error is a terminal and dmctl is the foreground job of an interactive shell.
///
/// A terminal alone does not imply a human reader: `ssh -t HOST COMMAND` and `docker run -t` start no job,
/// and mix standard error into the output that a script reads.
pub(crate) fn is_interactive_job() -> bool {
    let is_foreground_job = || {
        let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
        let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
        let [_state, _parent, group, session, _terminal, foreground, ..] = fields[..] else { return None };
        Some(group != session && group == foreground)
    };
    std::io::stderr().is_terminal() && is_foreground_job().unwrap_or(false)
}
