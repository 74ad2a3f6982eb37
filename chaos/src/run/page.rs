//! Renders the report as a self-contained HTML page without scripts.
use std::fmt::Write as _;

use super::{
    report::{Figures, Report},
    samples::Sample,
};

const WIDTH: f64 = 1100.0;
const HEIGHT: f64 = 120.0;
const COLOURS: [&str; 4] = ["#1f6feb", "#d29922", "#2da44e", "#8250df"];
const STYLE: &str = "body{font:14px/1.45 system-ui,sans-serif;margin:2em auto;max-width:1160px;padding:0 1em;color:#1f2328;background:#fff}\
    table{border-collapse:collapse}td,th{padding:2px 12px 2px 0;text-align:left;vertical-align:top}\
    td.n,th.n{text-align:right;font-variant-numeric:tabular-nums}code{background:#eef1f4;padding:2px 5px}\
    .bad{color:#b42318}.good{color:#1a7f37}svg{display:block;width:100%;height:auto;border:1px solid #d0d7de;margin:4px 0 14px}\
    @media(prefers-color-scheme:dark){body{color:#e6edf3;background:#0d1117}code{background:#21262d}svg{border-color:#30363d}}";

/// Returns the report as an HTML document.
pub fn page(report: &Report) -> String {
    let mut out = String::new();
    let verdict = match report.findings.len() {
        0 => "<span class=good>no findings</span>".to_owned(),
        n => format!("<span class=bad>{n} findings</span>"),
    };
    let summary = &report.summary;
    // Writing into a String can't fail.
    let _ = write!(
        out,
        "<!doctype html><html lang=en><meta charset=utf-8><meta name=viewport content='width=device-width'>\
         <title>chaos: {} seed {}</title><style>{STYLE}</style>\
         <h1>{} · seed {} · {verdict}</h1><p><code>{}</code> · {}</p>\
         <p>{} transactions, {} DDLs, {} rows compared, {} lane writes audited, {} requests to masters ({} without a response), {} faults; compared {:.1} s after the last write.</p>",
        escape_html(&report.scenario),
        report.seed,
        escape_html(&report.scenario),
        report.seed,
        escape_html(&report.command),
        escape_html(&report.version),
        summary.transactions,
        summary.ddls,
        summary.rows,
        summary.lane_writes,
        summary.operations.0,
        summary.operations.1,
        report.injected.len(),
        summary.converged
    );
    if let Some(diffs) = &summary.diffs {
        let _ = write!(out, "<p>{diffs}.</p>");
    }
    if !report.findings.is_empty() {
        out.push_str("<h2>Findings</h2><ul class=bad>");
        for finding in &report.findings {
            let _ = write!(out, "<li><pre>{}</pre>", escape_html(finding));
        }
        out.push_str("</ul>");
    }
    out.push_str("<h2>Failover</h2><p>Times are in milliseconds. Overlapping faults are excluded.</p>");
    write_percentile_table(&mut out, "First new row on the target", &report.figures);
    write_percentile_table(&mut out, "New leader elected", &report.successors);
    write_charts(&mut out, report);
    out.push_str("<h2>Faults</h2><table><tr><th class=n>injected<th class=n>healed<th>fault<th>affected<th class=n>detected, ms<th class=n>reassigned, ms<th class=n>fence taken, ms<th class=n>first row, ms<th>counted from");
    for i in &report.injected {
        let ms = |time: Option<f64>| time.map_or_else(String::new, |s| format!("{:.0}", s * 1000.0));
        let first = i.first_row.map_or_else(|| "never".to_owned(), |s| format!("{:.0}", s * 1000.0));
        let _ = write!(
            out,
            "<tr><td class=n>{:.3}<td class=n>{:.3}<td>{}{}<td>{}<td class=n>{}<td class=n>{}<td class=n>{}<td class=n>{first}<td>{}",
            i.injected,
            i.healed,
            escape_html(&i.fault),
            if i.mixed { " (overlapping)" } else { "" },
            escape_html(&i.whom),
            ms(i.detected),
            ms(i.reassigned),
            ms(i.fence),
            i.counted_from
        );
    }
    out.push_str("</table><h2>Timeline</h2><table>");
    for event in &report.events {
        let _ = write!(out, "<tr><td class=n>{:.3}<td>{}", event.at, escape_html(&event.what));
    }
    out.push_str("</table></html>\n");
    out
}

fn write_percentile_table(out: &mut String, what: &str, figures: &[Figures]) {
    let _ = write!(
        out,
        "<h3>{what}</h3><table><tr><th>fault<th>counted from<th class=n>injected<th class=n>p50<th class=n>p99<th class=n>max"
    );
    for f in figures {
        let _ = write!(
            out,
            "<tr><td>{}<td>{}<td class=n>{}<td class=n>{}<td class=n>{}<td class=n>{}",
            f.fault, f.counted_from, f.count, f.p50, f.p99, f.max
        );
    }
    out.push_str("</table>");
}

/// Appends charts of lag and throughput over time, with the faults shaded.
fn write_charts(out: &mut String, report: &Report) {
    let end = report.samples.iter().flatten().map(|s| s.at).fold(1.0, f64::max);
    type Value = fn(&Sample) -> f64;
    let charts: [(&str, &str, Value); 3] = [
        ("Lag", "s", |s| s.lag),
        ("Written on the source (probe)", "rows/s", |s| s.written),
        ("Arrived at the target (probe)", "rows/s", |s| s.arrived),
    ];
    for (title, unit, value) in charts {
        let most = report.samples.iter().flatten().map(value).fold(0.001, f64::max);
        let _ = write!(
            out,
            "<h2>{title}</h2><p>Maximum {most:.1} {unit} over {end:.0} s. Grey areas mark faults.</p>\
             <svg viewBox='0 0 {WIDTH} {HEIGHT}' role=img aria-label='{title}'>"
        );
        for fault in &report.injected {
            let (from, to) = (fault.injected / end * WIDTH, fault.healed.max(fault.injected) / end * WIDTH);
            let _ = write!(
                out,
                "<rect x='{from:.1}' y='0' width='{:.1}' height='{HEIGHT}' fill='#888' opacity='.25'><title>{} of {}</title></rect>",
                (to - from).max(1.0),
                escape_html(&fault.fault),
                escape_html(&fault.whom)
            );
        }
        for (samples, colour) in report.samples.iter().zip(COLOURS.iter().cycle()) {
            let points: Vec<String> = samples
                .iter()
                .map(|s| {
                    let y = HEIGHT - value(s) / most * (HEIGHT - 4.0) - 2.0;
                    format!("{:.1},{y:.1}", s.at / end * WIDTH)
                })
                .collect();
            let _ = write!(
                out,
                "<polyline fill='none' stroke='{colour}' stroke-width='1.2' points='{}'/>",
                points.join(" ")
            );
        }
        out.push_str("</svg>");
    }
}

fn escape_html(raw: &str) -> String {
    raw.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}
