//! Renders the phases, servers and databases of a migration.

use super::blocks::paragraph;
use crate::terminal::{Line, Screen, Tone};
use dm_proto::pb::{GetOverviewResponse, MigrationPhase, MigrationView};

const MAX_NAMES: usize = 3;

/// Renders the only migration. The phases of several would push the other sections off the screen.
pub(super) fn render_migration(overview: &GetOverviewResponse, screen: &Screen) -> Vec<Line> {
    let [migration] = overview.migrations.as_slice() else { return Vec::new() };
    let mut lines = vec![phase_line(migration)];
    lines.extend(paragraph(Tone::Plain, &describe_servers(migration), screen));
    lines
}

/// Renders `shop: check > [copy] > verify`. The brackets mark the current phase on a screen without colours.
fn phase_line(migration: &MigrationView) -> Line {
    let current = migration.phase();
    let mut line = Line::styled(Tone::Strong, format!("{}: ", migration.task));
    for (index, phase) in migration.phases().enumerate() {
        if index > 0 {
            line = line.with_span(Tone::Faint, " > ");
        }
        line = if phase == current {
            line.with_span(Tone::Accent, format!("[{}]", phase_label(phase)))
        } else {
            line.with_span(if phase < current { Tone::Good } else { Tone::Faint }, phase_label(phase))
        };
    }

    if migration.phases().all(|phase| phase != current) {
        line = line.with_span(Tone::Plain, format!("  ({})", phase_label(current)));
    }
    line
}

fn phase_label(phase: MigrationPhase) -> &'static str {
    match phase {
        MigrationPhase::PhaseUnknown => "phase unknown",
        MigrationPhase::PhaseCheck => "check",
        MigrationPhase::PhaseCopy => "copy",
        MigrationPhase::PhaseVerify => "verify",
        MigrationPhase::PhaseSwitch => "switch",
        MigrationPhase::PhaseFinish => "finish",
        MigrationPhase::PhaseDone => "done",
    }
}

fn describe_servers(migration: &MigrationView) -> String {
    let databases = if migration.databases.is_empty() {
        "databases".to_owned()
    } else {
        first_names(&migration.databases)
    };
    let sources = first_names(&migration.source_addresses);
    let in_charge = if migration.target_in_charge { ", which is in charge" } else { "" };
    format!("{databases} from {sources} to {}{in_charge}", migration.target_address)
}

fn first_names(names: &[String]) -> String {
    if names.len() <= MAX_NAMES {
        return names.join(", ");
    }
    format!("{} and {} more", names[..MAX_NAMES].join(", "), names.len() - MAX_NAMES)
}
