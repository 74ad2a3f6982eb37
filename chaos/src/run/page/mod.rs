//! Renders the report as one HTML page without scripts or external files, which can be attached to a ticket.
mod chart;

use std::collections::BTreeMap;

use super::{
    nemesis::Injected,
    report::{Figures, Outcome, Report, Verdict, format_count, format_number, format_seconds},
};

const STYLE: &str = include_str!("style.css");
const NO_VALUE: &str = "–";

/// A cell of a table. Text is escaped when the table is rendered.
enum Cell {
    Text(String),
    Number(String),
    Badge(Verdict),
}

fn text(text: impl Into<String>) -> Cell {
    Cell::Text(text.into())
}

fn time(seconds: Option<f64>) -> Cell {
    Cell::Number(seconds.map_or_else(|| NO_VALUE.to_owned(), format_seconds))
}

/// Returns the report as an HTML document.
pub(super) fn page(report: &Report) -> String {
    let verdict = report.verdict();
    let date = report.date.replace('T', " ").replace('Z', " UTC");
    let duration = report.events.last().map_or(0.0, |event| event.at);
    let subject = if is_attack(report) {
        format!("Cluster {}", report.inventory.cluster_id)
    } else {
        format!("Temporary cluster, scenario {}", report.scenario)
    };

    let sections = [
        notes("What failed", Verdict::Failed, &report.findings),
        notes("What is unconfirmed", Verdict::Unconfirmed, &report.unconfirmed),
        notes("Warnings", Verdict::Unconfirmed, &report.warnings),
        if is_attack(report) { attack_faults(report) } else { run_faults(report) },
        format!("<h2>Replication during the faults</h2>{}", chart::charts(report)),
        properties(report),
        cluster(report),
        details(report),
    ];

    format!(
        "<!doctype html><html lang=en><meta charset=utf-8><meta name=viewport content='width=device-width'>\
         <title>{word}: raft-dm failover test, {date}</title><style>{STYLE}</style>\n\
         <h1>raft-dm failover test</h1><p class=muted>{date} · {} · {} in {duration:.0} s</p>\n\
         <section class='verdict {}'><h2><strong>{word}</strong> {}</h2><p>{}</p></section>\n{}</html>\n",
        escape(&subject),
        format_count(report.injected.len() as u64, "fault"),
        tone(verdict),
        headline(report),
        escape(&report.conclusion()),
        sections.join("\n"),
        word = word(verdict),
    )
}

fn is_attack(report: &Report) -> bool {
    report.scenario == "attack"
}

fn headline(report: &Report) -> &'static str {
    match report.verdict() {
        Verdict::Ok if report.injected.is_empty() => "The checks passed, but no fault was injected.",
        Verdict::Ok => "The cluster survived every fault.",
        Verdict::Unconfirmed => "Nothing failed, but some faults are not shown to be survived.",
        Verdict::Failed => "The cluster did not pass the test.",
    }
}

fn word(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Ok => "OK",
        Verdict::Unconfirmed => "UNCONFIRMED",
        Verdict::Failed => "FAILED",
    }
}

/// Returns the class that selects the verdict's colour.
fn tone(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Ok => "ok",
        Verdict::Unconfirmed => "unconfirmed",
        Verdict::Failed => "failed",
    }
}

fn notes(title: &str, verdict: Verdict, lines: &[String]) -> String {
    if lines.is_empty() {
        return String::new();
    }
    let items = String::from_iter(lines.iter().map(|line| format!("<li>{}", prose(line.trim_end()))));
    format!("<h2>{title}</h2><ul class='notes {}'>{items}</ul>", tone(verdict))
}

/// Lists each fault of the user's file with its worst outcome.
fn attack_faults(report: &Report) -> String {
    let mut attempts: BTreeMap<&str, Vec<(&Injected, &Outcome)>> = BTreeMap::new();
    for (fault, outcome) in report.injected.iter().zip(&report.outcomes) {
        attempts.entry(&fault.fault).or_default().push((fault, outcome));
    }
    for name in &report.never_run {
        attempts.entry(name).or_default();
    }

    let rows = attempts.into_iter().map(|(name, attempts)| {
        let worst = attempts.iter().map(|(_, outcome)| outcome).max_by_key(|outcome| outcome.verdict);
        let longest = |measure: fn(&Injected) -> Option<f64>| {
            time(attempts.iter().filter_map(|(fault, _)| measure(fault)).reduce(f64::max))
        };
        vec![
            text(name),
            Cell::Badge(worst.map_or(Verdict::Unconfirmed, |outcome| outcome.verdict)),
            Cell::Number(attempts.len().to_string()),
            longest(|fault| fault.first_row),
            longest(|fault| fault.successor),
            text(worst.map_or("never ran", |outcome| &outcome.text)),
        ]
    });
    let headings = ["Fault", "Result", "Runs", "Longest pause", "New leader after", "Observed"];
    format!("<h2>Faults</h2>{}", table(&headings, rows))
}

/// Lists the failover times for each kind of fault.
fn run_faults(report: &Report) -> String {
    let percentiles = |title: &str, figures: &[Figures]| {
        if figures.is_empty() {
            return String::new();
        }
        let millis = |millis: u64| time(Some(millis as f64 / 1000.0));
        let rows = figures.iter().map(|figure| {
            vec![
                text(&figure.fault),
                text(figure.counted_from),
                Cell::Number(figure.count.to_string()),
                millis(figure.p50),
                millis(figure.p99),
                millis(figure.max),
            ]
        });
        format!(
            "<h3>{title}</h3>{}",
            table(&["Fault", "Counted from", "Runs", "Median", "p99", "Longest"], rows)
        )
    };

    format!(
        "<h2>Faults</h2><p class=muted>Faults that overlapped with another are listed only in the details.</p>{}{}",
        percentiles("Time until a new row reached the target", &report.figures),
        percentiles("Time until another master led", &report.successors)
    )
}

fn properties(report: &Report) -> String {
    let checked = report.properties.iter().map(|property| {
        let unit = if property.count == 1 { singular(property.unit) } else { property.unit };
        vec![text(property.name), Cell::Number(format!("{} {unit}", format_number(property.count)))]
    });

    let result = if report.findings.is_empty() {
        "Each of these properties held."
    } else {
        "Not all of these held: see “What failed”."
    };
    let scope = if is_attack(report) {
        "Only the test tables were compared, not your own."
    } else {
        "The run gave no occasion to check these."
    };

    format!(
        "<div class=columns><section><h2>Checked</h2><p class=muted>{result}</p>{}</section>\
         <section><h2>Not checked</h2><p class=muted>{scope}</p>{}</section></div>",
        table(&[], checked),
        table(&[], report.not_checked.iter().map(|name| vec![text(*name)]))
    )
}

fn singular(unit: &str) -> &str {
    if unit.ends_with("sses") { unit.trim_end_matches("es") } else { unit.trim_end_matches('s') }
}

fn cluster(report: &Report) -> String {
    let rows = report.inventory.components.iter().map(|component| {
        let version = component.version.as_deref().unwrap_or("not reported");
        vec![text(component.role), text(&component.name), text(&component.address), text(version)]
    });
    format!(
        "<h2>Cluster and versions</h2><p class=muted>Cluster {}, tested by dm-chaos {}.</p>{}",
        escape(&report.inventory.cluster_id),
        escape(&report.version),
        table(&["Role", "Name", "Address", "Version"], rows)
    )
}

fn details(report: &Report) -> String {
    let clock = |seconds: f64| Cell::Number(format!("{seconds:.3} s"));
    let mut sections = format!(
        "<h2>Details</h2><p>This command repeats the test:</p><pre><code>{}</code></pre>",
        escape(&report.command)
    );
    if let Some(diffs) = &report.summary.diffs {
        sections += &format!("<p>{}.</p>", escape(&diffs.to_string()));
    }

    // The timeline of an attack already has the outcome of each fault.
    if !is_attack(report) {
        let rows = report.injected.iter().map(|fault| {
            vec![
                clock(fault.injected),
                clock(fault.healed),
                text(format!("{}{}", fault.fault, if fault.mixed { " (overlapping)" } else { "" })),
                text(&fault.whom),
                time(fault.detected),
                time(fault.reassigned),
                time(fault.fence),
                time(fault.first_row),
                text(fault.counted_from),
            ]
        });
        let headings = [
            "Injected",
            "Healed",
            "Fault",
            "Affected",
            "Detected",
            "Reassigned",
            "Fenced",
            "First row",
            "Counted from",
        ];
        sections += &format!("<details><summary>Every fault</summary>{}</details>", table(&headings, rows));
    }
    let events = report.events.iter().map(|event| vec![clock(event.at), text(&event.what)]);
    sections + &format!("<details><summary>Timeline</summary>{}</details>", table(&["Time", "Event"], events))
}

/// Renders a table. A heading is aligned like the first cell below it.
fn table(headings: &[&str], rows: impl Iterator<Item = Vec<Cell>>) -> String {
    let mut rows = rows.peekable();
    let mut html = String::new();
    if let Some(first) = rows.peek()
        && !headings.is_empty()
    {
        html += "<tr>";
        for (heading, cell) in headings.iter().zip(first) {
            let class = if matches!(cell, Cell::Number(_)) { " class=number" } else { "" };
            html += &format!("<th{class}>{heading}");
        }
    }

    for row in rows {
        html += "\n<tr>";
        for cell in row {
            html += &match cell {
                Cell::Text(text) => format!("<td>{}", prose(&text)),
                Cell::Number(number) => format!("<td class=number>{}", escape(&number)),
                Cell::Badge(verdict) => {
                    format!("<td><span class='badge {}'>{}</span>", tone(verdict), word(verdict))
                }
            };
        }
    }
    format!("<div class=scroll><table>{html}</table></div>")
}

/// Escapes a message, and shows its words in backticks as code.
fn prose(message: &str) -> String {
    let mut html = String::new();
    let mut rest = message;
    while let Some((before, quoted)) = rest.split_once('`')
        && let Some((code, after)) = quoted.split_once('`')
    {
        html += &format!("{}<code>{}</code>", escape(before), escape(code));
        rest = after;
    }
    html + &escape(rest)
}

fn escape(raw: &str) -> String {
    raw.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
        .replace('\'', "&#39;")
}
