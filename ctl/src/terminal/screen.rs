//! What standard output can show.

use super::Line;
use std::io::IsTerminal;

/// Size and abilities of standard output at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Screen {
    pub columns: usize,
    pub rows: usize,
    pub colour: bool,
    /// It is a terminal that obeys escape sequences.
    pub moves_cursor: bool,
    /// The locale is UTF-8.
    pub unicode: bool,
}

impl Screen {
    /// A pipe or a file: nothing is cut, wrapped or coloured.
    pub const PIPE: Self =
        Self { columns: usize::MAX, rows: usize::MAX, colour: false, moves_cursor: false, unicode: false };

    /// Standard output as it is now.
    pub fn now() -> Self {
        if !std::io::stdout().is_terminal() {
            return Self::PIPE;
        }
        let (rows, columns) = console::Term::stdout().size();
        let moves_cursor = variable("TERM").is_some_and(|term| term != "dumb");
        let colour = moves_cursor && variable("NO_COLOR").is_none();
        Self { columns: columns.into(), rows: rows.into(), colour, moves_cursor, unicode: is_unicode() }
    }

    /// What stands for text that is left out.
    pub fn ellipsis(&self) -> &'static str {
        if self.unicode { "…" } else { "..." }
    }

    /// The line, cut to the width.
    pub fn fit(&self, line: Line) -> Line {
        line.cut(self.columns, self.ellipsis())
    }

    /// The lines as they are printed; the last one has no end.
    pub fn text(&self, lines: &[Line]) -> String {
        lines.iter().map(|line| line.text(self.colour)).collect::<Vec<_>>().join("\n")
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

pub(super) fn is_unicode() -> bool {
    let locale = ["LC_ALL", "LC_CTYPE", "LANG"].into_iter().find_map(variable).unwrap_or_default();
    locale.to_ascii_lowercase().replace('-', "").contains("utf8")
}

/// Whether a person reads standard error: it is a terminal, and an interactive shell has made dmctl its foreground job.
/// `ssh -t HOST COMMAND` and `docker run -t` start no job, and mix standard error into the output that a script reads.
pub fn is_attended() -> bool {
    let is_foreground_job = || {
        let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
        let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
        let [_state, _parent, group, session, _terminal, foreground, ..] = fields[..] else { return None };
        Some(group != session && group == foreground)
    };
    std::io::stderr().is_terminal() && is_foreground_job().unwrap_or(false)
}
