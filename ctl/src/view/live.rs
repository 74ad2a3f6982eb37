//! The picture of `dmctl top`.

use super::pages::{paragraph, stacked, tasks};
use super::units::{plural, time};
use super::{findings, loads, members, moves};
use crate::terminal::{Key, Line, Screen, Tone};
use dm_proto::pb::{ClusterEvent, GetOverviewResponse};
use std::time::{Duration, Instant};

/// An older answer is no longer shown as the present.
const FRESH: Duration = Duration::from_secs(3);
/// Tables of one load that are shown.
const TABLES: usize = 3;
/// Lines for the reason why there is no answer.
const REASON_LINES: usize = 2;

/// The last answers, and how far the person has scrolled.
#[derive(Default)]
pub struct Live {
    /// The overview, and when it came.
    pub seen: Option<(GetOverviewResponse, Instant)>,
    pub events: Vec<ClusterEvent>,
    /// Why the last call brought nothing.
    pub trouble: Option<String>,
    first_line: usize,
}

impl Live {
    pub fn scroll(&mut self, key: Key, screen: &Screen) {
        let page = screen.rows.saturating_sub(4).max(1);
        self.first_line = match key {
            Key::Up => self.first_line.saturating_sub(1),
            Key::Down => self.first_line.saturating_add(1),
            Key::PageUp => self.first_line.saturating_sub(page),
            Key::PageDown => self.first_line.saturating_add(page),
            Key::Home => 0,
            Key::End => usize::MAX,
            Key::Quit => self.first_line,
        };
    }

    /// All of it at once, for a pipe.
    pub fn text(&self, screen: &Screen) -> String {
        screen.text(&stacked([self.head(screen), self.body(screen)]))
    }

    /// As many lines as the screen has: the head, what fits of the body, the keys.
    pub fn picture(&mut self, screen: &Screen) -> Vec<Line> {
        let (mut lines, body) = (self.head(screen), self.body(screen));
        lines.push(Line::default());
        let room = screen.rows.saturating_sub(lines.len() + 1);
        self.first_line = self.first_line.min(body.len().saturating_sub(room));
        let mut keys = "q quit".to_owned();
        if body.len() > room {
            let (first, last, all) = (self.first_line + 1, self.first_line + room, body.len());
            keys.push_str(&format!("   lines {first}-{last} of {all}: arrows scroll"));
        }
        lines.extend(body.into_iter().skip(self.first_line).take(room));
        lines.resize(screen.rows.saturating_sub(1).max(1), Line::default());
        lines.push(Line::of(Tone::Faint, keys));
        lines
    }

    /// The age of the overview, where it must not be taken for the present.
    fn stale(&self) -> Option<Duration> {
        let age = self.seen.as_ref()?.1.elapsed();
        (age >= FRESH || self.trouble.is_some()).then_some(age)
    }

    fn head(&self, screen: &Screen) -> Vec<Line> {
        let mut lines = match (&self.seen, self.stale()) {
            (None, _) => vec![Line::plain("Waiting for the masters' first answer")],
            (Some(_), Some(age)) => {
                let text = format!("NO ANSWER: this is the cluster as it was {} ago", time(age.as_secs()));
                paragraph(Tone::Bad, &text, screen)
            }
            (Some((overview, _)), None) => {
                let found = match overview.findings.is_empty() {
                    true => Line::of(Tone::Good, "nothing needs attention"),
                    false => findings::tally(&overview.findings),
                };
                let rest = format!(", {}", plural(overview.subtasks.len(), "subtask"));
                let name = Line::of(Tone::Strong, "raft-dm").then(Line::blanks(2));
                vec![
                    name.then(found)
                        .then(Line::blanks(2))
                        .then(members::tally(overview))
                        .with(Tone::Plain, rest),
                ]
            }
        };
        let reason = paragraph(Tone::Plain, self.trouble.as_deref().unwrap_or_default(), screen);
        lines.extend(reason.into_iter().take(REASON_LINES));
        lines
    }

    fn body(&self, screen: &Screen) -> Vec<Line> {
        let Some((overview, _)) = &self.seen else { return Vec::new() };
        let lines = stacked([
            worst(overview, screen),
            tasks(overview, false, screen),
            loads::lines(overview, TABLES, screen),
            members::workers(overview, screen),
            members::masters(overview, screen),
            moves::lines(&self.events, overview.now_ms, screen),
        ]);
        match self.stale() {
            Some(_) => lines.into_iter().map(|line| line.toned(Tone::Faint)).collect(),
            None => lines,
        }
    }
}

/// The worst findings; they leave more than half of the screen to the rest.
fn worst(overview: &GetOverviewResponse, screen: &Screen) -> Vec<Line> {
    let mut lines = Vec::new();
    for (shown, finding) in overview.findings.iter().enumerate() {
        let next = findings::brief(finding, overview.now_ms, screen);
        if shown > 0 && lines.len() + next.len() > screen.rows / 5 * 2 {
            let rest = overview.findings.len() - shown;
            lines.push(Line::of(Tone::Faint, format!("and {rest} more: `dmctl doctor` shows all")));
            break;
        }
        lines.extend(next);
    }
    lines
}
