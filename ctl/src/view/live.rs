//! Renders the screen of `dmctl top`.

use super::pages::{paragraph, stacked, tasks};
use super::units::{plural, time};
use super::{findings, loads, members, moves};
use crate::terminal::{Key, Line, Screen, Tone};
use dm_proto::pb::{ClusterEvent, GetOverviewResponse};
use std::time::{Duration, Instant};

/// The age at which the overview is marked as stale.
const FRESH: Duration = Duration::from_secs(3);
const TABLES: usize = 3;
const REASON_LINES: usize = 2;

/// The state of `dmctl top`: the latest responses and the scroll position.
#[derive(Default)]
pub struct Live {
    /// The latest overview and the time at which it arrived.
    pub seen: Option<(GetOverviewResponse, Instant)>,
    pub events: Vec<ClusterEvent>,
    /// The error of the latest refresh, if it failed.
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

    /// Renders the entire view without scrolling, for a pipe.
    pub fn text(&self, screen: &Screen) -> String {
        screen.text(&stacked([self.head(screen), self.body(screen)]))
    }

    /// Renders one screen: the header, the visible part of the body and the key help.
    pub fn picture(&mut self, screen: &Screen) -> Vec<Line> {
        let (mut lines, body) = (self.head(screen), self.body(screen));
        lines.push(Line::default());
        let available = screen.rows.saturating_sub(lines.len() + 1);
        self.first_line = self.first_line.min(body.len().saturating_sub(available));
        let mut keys = "q quit".to_owned();
        if body.len() > available {
            let (first, last, all) = (self.first_line + 1, self.first_line + available, body.len());
            keys.push_str(&format!("   lines {first}-{last} of {all}: arrows scroll"));
        }
        lines.extend(body.into_iter().skip(self.first_line).take(available));
        lines.resize(screen.rows.saturating_sub(1).max(1), Line::default());
        lines.push(Line::of(Tone::Faint, keys));
        lines
    }

    /// Returns the age of the overview if it is stale or the latest refresh failed.
    fn stale(&self) -> Option<Duration> {
        let age = self.seen.as_ref()?.1.elapsed();
        (age >= FRESH || self.trouble.is_some()).then_some(age)
    }

    /// Renders the cluster summary, or a warning and the error if the data is stale.
    fn head(&self, screen: &Screen) -> Vec<Line> {
        let mut lines = match (&self.seen, self.stale()) {
            (None, _) => vec![Line::plain("Waiting for the first response from the masters")],
            (Some(_), Some(age)) => {
                let text = format!("NO RESPONSE: showing the cluster as it was {} ago", time(age.as_secs()));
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

    /// Renders findings, subtasks, loads, members and events, dimmed if the data is stale.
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

/// Renders the most severe findings in up to two fifths of the screen, but always the first one.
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
