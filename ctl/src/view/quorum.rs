//! Renders what a master without a leader knows about the other masters.

use super::blocks::{join_blocks, paragraph};
use super::findings::render_finding;
use crate::error_parts::ErrorParts;
use crate::terminal::{Column, Grid, Line, Screen, Tone, format_duration};
use dm_proto::pb::{Finding, GetOverviewResponse, PeerContact, Severity};

/// Renders the `quorum_loss` of a response, with the consequence and the advice from its error.
pub(crate) fn render_quorum_loss(response: &GetOverviewResponse, screen: &Screen) -> Vec<Line> {
    let (Some(loss), Some(error)) = (&response.quorum_loss, ErrorParts::parse(&response.msg)) else {
        return paragraph(Tone::Bad, &response.msg, screen);
    };
    let finding = Finding {
        severity: Severity::Critical.into(),
        // The details follow DM's fixed message.
        summary: error.message.split_once(": ").map_or(error.message, |(_, details)| details).to_owned(),
        code: error.code,
        advice: error.workaround.to_owned(),
        ..Default::default()
    };

    let columns = [
        Column::text("PEER", 0),
        Column::text("STATE", 0),
        Column::text("ADDRESS", 1),
        Column::text("LAST HEARD", 0),
    ];
    let mut peers = Grid::new(columns, loss.peers.iter().map(peer_row)).render(screen);
    if loss.peers.iter().any(|peer| !peer.reachable) {
        let note = "Followers hear only from the leader, so a peer may have failed later.";
        peers.extend(paragraph(Tone::Faint, note, screen));
    }
    join_blocks([render_finding(&finding, 0, screen), peers])
}

fn peer_row(peer: &PeerContact) -> [Line; 4] {
    let state =
        if peer.reachable { Line::plain("reachable") } else { Line::styled(Tone::Bad, "unreachable") };
    let heard = match peer.heard_ago_ms {
        Some(ms) => format!("{} ago", format_duration(ms / 1000)),
        None => "not since this master started".to_owned(),
    };
    [Line::plain(&peer.name), state, Line::plain(&peer.address), Line::plain(heard)]
}
