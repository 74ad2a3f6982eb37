//! Renders whether every source has a worker that could take over.

use super::blocks::paragraph;
use crate::terminal::{Line, Screen, Tone, format_age};
use dm_proto::pb::{GetOverviewResponse, StandbyState};

const MAX_LISTED_SOURCES: usize = 5;

/// Renders nothing for a cluster without sources, and for masters of an earlier version.
pub(super) fn render_standby(overview: &GetOverviewResponse, screen: &Screen) -> Vec<Line> {
    let Some(standby) = &overview.standby else { return Vec::new() };
    let (tone, text) = match standby.state() {
        StandbyState::StandbyReady => {
            let age = format_age(standby.checked_ms, overview.now_ms);
            (Tone::Good, format!("Every source has a worker that could take over (checked {age} ago)."))
        }
        StandbyState::StandbyMissing => {
            (Tone::Warning, format!("No worker could take over {}.", list_sources(&standby.missing)))
        }
        StandbyState::StandbyUnchecked => {
            let sources = list_sources(&standby.unchecked);
            (
                Tone::Plain,
                format!("The standby workers of {sources} are not checked yet. Run `dmctl doctor`."),
            )
        }
    };
    paragraph(tone, &text, screen)
}

fn list_sources(ids: &[String]) -> String {
    match ids {
        [only] => format!("source {only}"),
        _ if ids.len() <= MAX_LISTED_SOURCES => format!("sources {}", ids.join(", ")),
        _ => format!(
            "sources {} and {} more",
            ids[..MAX_LISTED_SOURCES].join(", "),
            ids.len() - MAX_LISTED_SOURCES
        ),
    }
}
