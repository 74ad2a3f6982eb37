//! Renders the plan, the timeline and the state of a cutover. Accounts, SQL, positions and commands are never
//! shortened, because the operator may have to copy them.

mod decision;
mod plan;
mod status;

pub(crate) use decision::render_decision;
pub(crate) use plan::{render_checklist, render_cleanup, render_finish_plan, render_switch_plan};
pub(crate) use status::{
    describe_switch, render_foreign_writes, render_outcome, render_status, render_update, summarise,
    summarise_marks,
};

use super::blocks::paragraph;
use crate::terminal::{Line, Screen, Tone, wrap};
use dm_proto::pb::CutoverServer;

fn server_name(server: &CutoverServer) -> String {
    match server.source.as_str() {
        "" => format!("the target ({})", server.address),
        source => format!("source {source} ({})", server.address),
    }
}

/// Renders `text` to the right of `head`, with a hanging indent.
fn render_hanging(head: Line, tone: Tone, text: &str, screen: &Screen) -> Vec<Line> {
    let width = head.width();
    let heads = std::iter::once(head).chain(std::iter::repeat(Line::spaces(width)));
    let parts = wrap(text, screen.columns.saturating_sub(width));
    heads.zip(parts).map(|(head, part)| head.with_span(tone, part)).collect()
}

/// Renders SQL with its line breaks, without which a comment would extend to the end of the statement.
fn render_statements(statements: &[String], indent: usize) -> Vec<Line> {
    let mut lines = Vec::new();
    for statement in statements {
        for (n, part) in format!("{statement};").lines().enumerate() {
            lines.push(Line::spaces(if n == 0 { indent } else { 0 }).with_span(Tone::Accent, part));
        }
    }
    lines
}

/// Renders the SQL that opens the servers of one side under `heading`, if there is any.
fn render_open_sql(servers: &[CutoverServer], old_side: bool, heading: &str, screen: &Screen) -> Vec<Line> {
    let mut lines = Vec::new();
    for server in servers.iter().filter(|server| server.old_side == old_side && !server.open_sql.is_empty()) {
        lines.push(Line::styled(Tone::Faint, format!("  -- on {}", server_name(server))));
        lines.extend(render_statements(&server.open_sql, 2));
    }
    if lines.is_empty() { lines } else { [paragraph(Tone::Strong, heading, screen), lines].concat() }
}
