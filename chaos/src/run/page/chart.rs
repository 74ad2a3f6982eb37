//! Draws the samples of a run as SVG charts, with the faults marked.
use super::{escape, tone};
use crate::run::{
    report::{Report, Verdict},
    samples::Sample,
};

const WIDTH: f64 = 1000.0;
const HEIGHT: f64 = 240.0;
/// The edges of the plot. The axes and the faults' names are outside them.
const LEFT: f64 = 60.0;
const RIGHT: f64 = 984.0;
const TOP: f64 = 36.0;
const BOTTOM: f64 = 198.0;
const LABEL_ROWS: [f64; 2] = [TOP - 6.0, TOP - 21.0];
/// The approximate width of a character of a label.
const CHARACTER_WIDTH: f64 = 7.0;
/// More points than this would only enlarge the file.
const MAX_POINTS: usize = 900;
/// Rates are averaged over at least this many samples, because rows arrive in batches.
const MIN_SAMPLES_PER_RATE: usize = 2;
/// The number of `--series-N` colours in the style sheet.
const COLOURS: usize = 4;
/// Longer runs have a time axis in minutes.
const MAX_SECONDS_ON_AXIS: f64 = 600.0;

struct Series {
    name: String,
    /// The index of the source, which selects the colour.
    source: usize,
    class: &'static str,
    points: Vec<(f64, f64)>,
}

/// An axis from 0 to `max`, with ticks at round numbers.
struct Axis {
    max: f64,
    step: f64,
}

impl Axis {
    fn new(max: f64, max_ticks: f64) -> Self {
        let magnitude = 10_f64.powf((max / max_ticks).log10().floor());
        let steps = [1.0, 2.0, 5.0].map(|factor| factor * magnitude);
        let step = steps.into_iter().find(|step| max / step <= max_ticks).unwrap_or(10.0 * magnitude);
        Self { max, step }
    }

    fn extended_to_next_tick(self) -> Self {
        Self { max: (self.max / self.step).ceil() * self.step, ..self }
    }

    /// Returns each tick's share of the axis, and its label.
    fn ticks(&self) -> impl Iterator<Item = (f64, String)> {
        let decimals = (-self.step.log10().floor()).max(0.0) as usize;
        let count = (self.max / self.step + 1e-9) as u32;
        let values = (0..=count).map(|n| f64::from(n) * self.step);
        values.map(move |value| (value / self.max, format!("{value:.decimals$}")))
    }
}

/// Returns the charts of the lag and of the throughput.
pub(super) fn charts(report: &Report) -> String {
    let sources = report.inventory.components.iter().filter(|component| component.role == "source");
    let mut lags = Vec::new();
    let mut rates = Vec::new();

    for (source, (samples, server)) in report.samples.iter().zip(sources).enumerate() {
        let size = samples.len().div_ceil(MAX_POINTS).max(1);
        let points = |size: usize, value: fn(&[Sample]) -> f64| {
            Vec::from_iter(samples.chunks(size).map(|chunk| (chunk[chunk.len() - 1].at, value(chunk))))
        };
        let highest_lag = |chunk: &[Sample]| chunk.iter().map(|sample| sample.lag).fold(0.0, f64::max);
        lags.push(Series {
            name: server.name.clone(),
            source,
            class: "line",
            points: points(size, highest_lag),
        });

        let size = size.max(MIN_SAMPLES_PER_RATE);
        rates.push(Series {
            name: format!("arrived from {}", server.name),
            source,
            class: "line",
            points: points(size, |chunk| mean(chunk, |sample| sample.arrived)),
        });
        rates.push(Series {
            name: format!("written on {}", server.name),
            source,
            class: "written",
            points: points(size, |chunk| mean(chunk, |sample| sample.written)),
        });
    }
    chart(report, "Replication lag", "seconds", &lags)
        + &chart(report, "Probe rows", "rows per second", &rates)
}

fn mean(samples: &[Sample], value: fn(&Sample) -> f64) -> f64 {
    samples.iter().map(value).sum::<f64>() / samples.len() as f64
}

fn chart(report: &Report, title: &str, unit: &str, series: &[Series]) -> String {
    let points = || series.iter().flat_map(|series| &series.points);
    let last_sample = report.samples.iter().flatten().map(|sample| sample.at);
    let end = last_sample.chain(report.injected.iter().map(|fault| fault.healed)).fold(1.0, f64::max);
    let values =
        Axis::new(points().map(|(_, value)| *value).fold(1.0, f64::max), 5.0).extended_to_next_tick();

    let mut svg = draw_axes(end, &values, unit) + &draw_faults(report, end);
    for line in series {
        let position = |(at, value): &(f64, f64)| format!("{:.1},{:.1}", x(at / end), y(value / values.max));
        svg += &format!(
            "<polyline class={} style='stroke:{}' points='{}'/>",
            line.class,
            colour(line),
            Vec::from_iter(line.points.iter().map(position)).join(" ")
        );
    }

    format!(
        "<h3>{title}</h3>{}<div class=scroll><svg viewBox='0 0 {WIDTH} {HEIGHT}' role=img aria-label='{title}'>{svg}</svg></div>",
        legend(report, series)
    )
}

fn draw_axes(end: f64, values: &Axis, unit: &str) -> String {
    let mut svg = String::new();
    for (share, label) in values.ticks() {
        let y = y(share);
        svg += &format!(
            "<path class=grid d='M{LEFT} {y:.1}H{RIGHT}'/><text x='{}' y='{:.1}' text-anchor=end>{label}</text>",
            LEFT - 8.0,
            y + 4.0
        );
    }

    let (time_unit, length) =
        if end > MAX_SECONDS_ON_AXIS { ("minutes", end / 60.0) } else { ("seconds", end) };
    for (share, label) in Axis::new(length, 12.0).ticks() {
        let x = x(share);
        svg += &format!(
            "<path class=axis d='M{x:.1} {BOTTOM}v5'/><text x='{x:.1}' y='{}' text-anchor=middle>{label}</text>",
            BOTTOM + 18.0
        );
    }
    svg + &format!(
        "<path class=axis d='M{LEFT} {TOP}V{BOTTOM}H{RIGHT}'/>\
         <text x='{}' y='{}' text-anchor=middle>{time_unit} since the start</text>\
         <text transform='translate(14 {}) rotate(-90)' text-anchor=middle>{unit}</text>",
        x(0.5),
        HEIGHT - 5.0,
        y(0.5)
    )
}

/// Shades the time of each fault, and writes its name above it where there is room.
fn draw_faults(report: &Report, end: f64) -> String {
    let mut svg = String::new();
    let mut free_from = [0.0; LABEL_ROWS.len()];
    for (index, fault) in report.injected.iter().enumerate() {
        let from = x(fault.injected / end);
        // A fault that was never healed lasts until the end.
        let to = if fault.healed < fault.injected { RIGHT } else { x(fault.healed / end) };
        let name = escape(&fault.fault);
        svg += &format!(
            "<rect class={} x='{from:.1}' y='{TOP}' width='{:.1}' height='{}'><title>{name}, at {:.1} s</title></rect>",
            band(report.outcomes.get(index).map(|outcome| outcome.verdict)),
            (to - from).max(1.5),
            BOTTOM - TOP,
            fault.injected
        );

        let width = fault.fault.chars().count() as f64 * CHARACTER_WIDTH;
        let start = (from + 3.0).min(WIDTH - width);
        let row = free_from.iter().position(|free| *free <= start.min(from));
        if let Some(row) = row {
            free_from[row] = start + width + 6.0;
            let baseline = LABEL_ROWS[row];
            svg += &format!("<text class=label x='{start:.1}' y='{baseline}'>{name}</text>");
        }
    }
    svg
}

fn legend(report: &Report, series: &[Series]) -> String {
    let mut entries = String::new();
    for line in series {
        entries += &format!(
            "<span><i class={} style='color:{}'></i>{}</span>",
            line.class,
            colour(line),
            escape(&line.name)
        );
    }
    entries += "<span><i class='band fault'></i>fault, until it was healed</span>";
    for (verdict, name) in [(Verdict::Unconfirmed, "unconfirmed fault"), (Verdict::Failed, "failed fault")] {
        if report.outcomes.iter().any(|outcome| outcome.verdict == verdict) {
            entries += &format!("<span><i class='band {}'></i>{name}</span>", tone(verdict));
        }
    }
    format!("<div class=legend>{entries}</div>")
}

fn band(verdict: Option<Verdict>) -> &'static str {
    match verdict {
        None | Some(Verdict::Ok) => "fault",
        Some(verdict) => tone(verdict),
    }
}

fn colour(series: &Series) -> String {
    format!("var(--series-{})", series.source % COLOURS)
}

fn x(share: f64) -> f64 {
    LEFT + share * (RIGHT - LEFT)
}

fn y(share: f64) -> f64 {
    BOTTOM - share * (BOTTOM - TOP)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_are_round_numbers_that_cover_the_values() {
        let labels =
            |max| Vec::from_iter(Axis::new(max, 5.0).extended_to_next_tick().ticks().map(|tick| tick.1));
        assert_eq!(labels(1.0), ["0.0", "0.2", "0.4", "0.6", "0.8", "1.0"]);
        assert_eq!(labels(3.3), ["0", "1", "2", "3", "4"]);
        assert_eq!(labels(1234.0), ["0", "500", "1000", "1500"]);
    }
}
