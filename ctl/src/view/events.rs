//! Renders the latest failovers, transfers and elections.

use crate::terminal::{Column, Grid, Line, Screen, format_age, format_duration};
use dm_proto::pb::{ClusterEvent, EventCause};

const MAX_EVENTS: usize = 5;

/// Renders the latest cluster events as a table, the newest first.
pub(super) fn render_events(events: &[ClusterEvent], now_ms: u64, screen: &Screen) -> Vec<Line> {
    let columns = [
        Column::text("MOVED", 0),
        Column::text("FROM", 3),
        Column::text("TO", 0),
        Column::number("AGO", 0),
        Column::number("DOWNTIME", 2),
        Column::text("CAUSE", 1),
    ];
    let row = |event: &ClusterEvent| {
        let subject = if event.cause() == EventCause::LeaderElected { "leadership" } else { &event.source };
        [
            subject,
            &event.from,
            &event.to,
            &format_age(event.at_ms, now_ms),
            &format_downtime(event),
            &format_cause(event),
        ]
        .map(Line::plain)
    };
    Grid::new(columns, events.iter().rev().take(MAX_EVENTS).map(row)).render(screen)
}

fn format_downtime(event: &ClusterEvent) -> String {
    let at_least = if event.stood_longer { "over " } else { "" };
    match event.stood_ms {
        None => String::new(),
        Some(ms @ ..10_000) => format!("{at_least}{:.1} s", ms as f64 / 1000.0),
        Some(ms) => format!("{at_least}{}", format_duration(ms / 1000)),
    }
}

fn format_cause(event: &ClusterEvent) -> String {
    let reason = match event.cause() {
        EventCause::LeaderElected => "election",
        EventCause::WorkerLost => "worker lost",
        EventCause::WorkerRestarted => "worker restarted",
        EventCause::WorkerStopped => "worker stopped",
        EventCause::Transferred => "transferred",
        EventCause::Balanced => "balanced",
        EventCause::SourceUnreachable => "source unreachable",
        EventCause::Rebound => "reassigned",
    };
    if event.who.is_empty() { reason.to_owned() } else { format!("{reason} by {}", event.who) }
}
