//! Renders the tables of workers and masters.

use super::blocks::{join_blocks, paragraph};
use super::findings::render_finding;
use super::standby::render_standby;
use crate::terminal::{Column, Grid, Line, Screen, Tone, format_age, format_bytes};
use dm_proto::pb::{GetOverviewResponse, MasterView, WorkerView};

/// Renders `cluster status`.
pub(crate) fn render_cluster(overview: &GetOverviewResponse, screen: &Screen) -> Vec<Line> {
    let summary = overview.failure_tolerance.map(|failures| {
        let (tone, text) = match failures {
            0 => (Tone::Warning, "no further master failure".to_owned()),
            1 => (Tone::Good, "1 more master failure".to_owned()),
            _ => (Tone::Good, format!("{failures} more master failures")),
        };
        paragraph(tone, &format!("Cluster {} tolerates {text}.", overview.cluster_id), screen)
    });
    let findings =
        overview.findings.iter().flat_map(|finding| render_finding(finding, overview.now_ms, screen));
    join_blocks([
        [summary.unwrap_or_default(), render_standby(overview, screen)].concat(),
        render_masters(overview, screen),
        render_workers(overview, screen),
        findings.collect(),
    ])
}

pub(super) fn render_workers(overview: &GetOverviewResponse, screen: &Screen) -> Vec<Line> {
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

pub(super) fn render_masters(overview: &GetOverviewResponse, screen: &Screen) -> Vec<Line> {
    let columns = [
        Column::text("MASTER", 0),
        Column::text("STATE", 0),
        Column::text("ADDRESS", 6),
        Column::number("TERM", 5),
        Column::number("APPLIED", 4),
        Column::number("LAG", 1),
        Column::text("VERSION", 3),
        Column::number("DISK FREE", 2),
    ];

    let row = |master: &MasterView| {
        let if_known =
            |text: String| Line::plain(if master.version.is_empty() { String::new() } else { text });
        let role = match master.role.as_str() {
            "" if master.name == overview.leader => "leader",
            "" => "online",
            role => role,
        };
        let state = match master {
            MasterView { online: false, .. } => Line::styled(Tone::Bad, "offline"),
            MasterView { healthy: false, .. } if !master.role.is_empty() => {
                Line::styled(Tone::Bad, format!("{role}, unhealthy"))
            }
            MasterView { evicted: true, .. } => Line::styled(Tone::Warning, format!("{role}, evicted")),
            _ => Line::styled(Tone::Good, role),
        };
        [
            Line::plain(&master.name),
            state,
            Line::plain(&master.address),
            if_known(master.term.to_string()),
            if_known(master.applied_index.to_string()),
            if_known(master.lag_entries.to_string()),
            Line::plain(&master.version),
            if_known(format_bytes(master.disk_free_bytes)),
        ]
    };
    Grid::new(columns, overview.masters.iter().map(row)).render(screen)
}

/// Counts the online members, as in `3/3 masters, 1/2 workers`.
pub(super) fn online_counts(overview: &GetOverviewResponse) -> Line {
    let part = |online: usize, all: usize, noun: &str| {
        Line::styled(
            if online == all { Tone::Plain } else { Tone::Warning },
            format!("{online}/{all} {noun}"),
        )
    };
    let GetOverviewResponse { masters, workers, .. } = overview;
    part(masters.iter().filter(|m| m.online).count(), masters.len(), "masters")
        .with_span(Tone::Plain, ", ")
        .append(part(workers.iter().filter(|w| w.online).count(), workers.len(), "workers"))
}
