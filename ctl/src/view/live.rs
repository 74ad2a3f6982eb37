//! Renders the screen of `dmctl top`.

use super::{
    blocks::{join_blocks, paragraph},
    events, findings, loads, members,
    migrations::render_migration,
    pages::render_tasks,
    quorum::render_quorum_loss,
    verification,
};
use crate::terminal::{Key, Line, Screen, Tone, format_duration, pluralise};
use dm_proto::pb::{ClusterEvent, GetOverviewResponse};
use std::time::{Duration, Instant};

/// The age at which the overview is marked as stale.
const STALE_AGE: Duration = Duration::from_secs(3);
const MAX_TABLES_PER_LOAD: usize = 3;
const MAX_ERROR_LINES: usize = 2;

/// The state of `dmctl top`: the latest responses and the scroll position.
#[derive(Default)]
pub(crate) struct LiveView {
    /// The latest overview and the time at which it arrived.
    pub overview: Option<(GetOverviewResponse, Instant)>,
    pub events: Vec<ClusterEvent>,
    /// The error of the latest refresh, if it failed.
    pub error: Option<String>,
    /// The latest response, if it came from a master that has no leader.
    pub without_leader: Option<GetOverviewResponse>,
    first_line: usize,
}

impl LiveView {
    pub(crate) fn scroll(&mut self, key: Key, screen: &Screen) {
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
    pub(crate) fn render_all(&self, screen: &Screen) -> String {
        screen.render(&join_blocks([self.render_header(screen), self.render_body(screen)]))
    }

    /// Renders one screen: the header, the visible part of the body and the key help.
    pub(crate) fn render_frame(&mut self, screen: &Screen) -> Vec<Line> {
        let mut lines = self.render_header(screen);
        lines.push(Line::default());

        let body = self.render_body(screen);
        let available = screen.rows.saturating_sub(lines.len() + 1);
        self.first_line = self.first_line.min(body.len().saturating_sub(available));
        let mut keys = "q quit".to_owned();
        if body.len() > available {
            let first = self.first_line + 1;
            let last = self.first_line + available;
            let all = body.len();
            keys.push_str(&format!("   lines {first}-{last} of {all}: arrows scroll"));
        }

        lines.extend(body.into_iter().skip(self.first_line).take(available));
        lines.resize(screen.rows.saturating_sub(1).max(1), Line::default());
        lines.push(Line::styled(Tone::Faint, keys));
        lines
    }

    /// Returns the age of the overview if it is stale or the latest refresh failed.
    fn stale_age(&self) -> Option<Duration> {
        let (_, received_at) = self.overview.as_ref()?;
        let age = received_at.elapsed();
        (age >= STALE_AGE || self.error.is_some() || self.without_leader.is_some()).then_some(age)
    }

    /// Renders the cluster summary, or a warning and the error if the data is stale.
    fn render_header(&self, screen: &Screen) -> Vec<Line> {
        let mut lines = match (&self.overview, self.stale_age()) {
            (None, _) => vec![Line::plain("Waiting for the first response from a leader")],
            (Some(_), Some(age)) => {
                let text = format!(
                    "NO RESPONSE: showing the cluster as it was {} ago",
                    format_duration(age.as_secs())
                );
                paragraph(Tone::Bad, &text, screen)
            }
            (Some((overview, _)), None) => {
                let found = if overview.findings.is_empty() {
                    Line::styled(Tone::Good, "nothing needs attention")
                } else {
                    findings::severity_counts(&overview.findings)
                };
                let mut line = Line::styled(Tone::Strong, "raft-dm").append(Line::spaces(2)).append(found);
                if !overview.standalone {
                    let subtasks = format!(", {}", pluralise(overview.subtasks.len(), "subtask"));
                    line = line
                        .append(Line::spaces(2))
                        .append(members::online_counts(overview))
                        .with_span(Tone::Plain, subtasks);
                }
                vec![line]
            }
        };

        let reason = paragraph(Tone::Plain, self.error.as_deref().unwrap_or_default(), screen);
        lines.extend(reason.into_iter().take(MAX_ERROR_LINES));
        lines
    }

    fn render_body(&self, screen: &Screen) -> Vec<Line> {
        let outage = self.without_leader.as_ref().map(|response| render_quorum_loss(response, screen));
        join_blocks([outage.unwrap_or_default(), self.render_overview(screen)])
    }

    /// Renders findings, phases, subtasks, loads, verification, members and events, dimmed if the data is stale.
    fn render_overview(&self, screen: &Screen) -> Vec<Line> {
        let Some((overview, _)) = &self.overview else { return Vec::new() };
        let mut blocks = vec![
            render_top_findings(overview, screen),
            render_migration(overview, screen),
            render_tasks(overview, false, screen),
            loads::render_loads(overview, MAX_TABLES_PER_LOAD, screen),
            verification::render_verification(overview, 0, screen),
        ];
        if !overview.standalone {
            blocks.extend([
                members::render_workers(overview, screen),
                members::render_masters(overview, screen),
                events::render_events(&self.events, overview.now_ms, screen),
            ]);
        }

        let lines = join_blocks(blocks);
        match self.stale_age() {
            Some(_) => lines.into_iter().map(|line| line.restyle(Tone::Faint)).collect(),
            None => lines,
        }
    }
}

/// Renders the most severe findings in up to two fifths of the screen, but always the first one.
fn render_top_findings(overview: &GetOverviewResponse, screen: &Screen) -> Vec<Line> {
    let mut lines = Vec::new();
    for (shown, finding) in overview.findings.iter().enumerate() {
        let next = findings::render_brief_finding(finding, overview.now_ms, screen);
        if shown > 0 && lines.len() + next.len() > screen.rows / 5 * 2 {
            let rest = overview.findings.len() - shown;
            lines.push(Line::styled(Tone::Faint, format!("and {rest} more: `dmctl doctor` shows all")));
            break;
        }
        lines.extend(next);
    }
    lines
}
