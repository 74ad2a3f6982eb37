//! Renders the tables of workers and masters.

use crate::terminal::{Column, Grid, Line, Screen, Tone, format_age, format_bytes};
use dm_proto::pb::{GetOverviewResponse, MasterView, WorkerView};

pub fn render_workers(overview: &GetOverviewResponse, screen: &Screen) -> Vec<Line> {
    let columns = [
        Column::text("WORKER", 0),
        Column::text("STATE", 0),
        Column::text("ADDRESS", 4),
        Column::number("UP", 3),
        Column::number("DISK FREE", 2),
        Column::text("SOURCES", 1),
    ];
    let row = |worker: &WorkerView| {
        let while_online = |text: String| Line::plain(if worker.online { text } else { String::new() });
        [
            Line::plain(&worker.name),
            if worker.online {
                Line::styled(Tone::Good, "online")
            } else {
                Line::styled(Tone::Bad, "offline")
            },
            Line::plain(&worker.address),
            while_online(format_age(worker.started_ms, overview.now_ms)),
            while_online(if worker.disk_bytes == 0 {
                String::new()
            } else {
                format_bytes(worker.disk_free_bytes)
            }),
            Line::plain(worker.sources.join(", ")),
        ]
    };
    Grid::new(columns, overview.workers.iter().map(row)).render(screen)
}

pub fn render_masters(overview: &GetOverviewResponse, screen: &Screen) -> Vec<Line> {
    let columns = [Column::text("MASTER", 0), Column::text("STATE", 0), Column::text("ADDRESS", 1)];
    let row = |master: &MasterView| {
        let state = match (master.name == overview.leader, master.online) {
            (true, _) => Line::styled(Tone::Good, "leader"),
            (false, true) => Line::styled(Tone::Good, "online"),
            (false, false) => Line::styled(Tone::Bad, "offline"),
        };
        [Line::plain(&master.name), state, Line::plain(&master.address)]
    };
    Grid::new(columns, overview.masters.iter().map(row)).render(screen)
}

/// Counts the online members, as in `3/3 masters, 1/2 workers`.
pub fn online_counts(overview: &GetOverviewResponse) -> Line {
    let part = |online: usize, all: usize, noun: &str| {
        Line::styled(
            if online == all { Tone::Plain } else { Tone::Warning },
            format!("{online}/{all} {noun}"),
        )
    };
    let (masters, workers) = (&overview.masters, &overview.workers);
    part(masters.iter().filter(|m| m.online).count(), masters.len(), "masters")
        .with_span(Tone::Plain, ", ")
        .append(part(workers.iter().filter(|w| w.online).count(), workers.len(), "workers"))
}
