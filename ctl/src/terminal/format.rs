//! Formats durations, counts and sizes.

use super::{Line, Screen, Tone};

/// Formats seconds as `45 s`, `12 min`, `5 h 12 min` or `3 d 4 h`.
pub(crate) fn format_duration(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        7200..172_800 => format!("{} h {} min", seconds / 3600, seconds % 3600 / 60),
        _ => format!("{} d {} h", seconds / 86_400, seconds % 86_400 / 3600),
    }
}

/// Formats the time between two readings of the leader's clock. Returns an empty string if `moment_ms` is 0,
/// which means unknown.
pub(crate) fn format_age(moment_ms: u64, now_ms: u64) -> String {
    if moment_ms == 0 { String::new() } else { format_duration(now_ms.saturating_sub(moment_ms) / 1000) }
}

/// Formats a number as `1,234,567`.
pub(crate) fn format_count(number: u64) -> String {
    indicatif::HumanCount(number).to_string()
}

/// Formats a size as `1.50 GiB`.
pub(crate) fn format_bytes(number: u64) -> String {
    indicatif::HumanBytes(number).to_string()
}

/// Formats a count with its noun, as in `1 task` or `2 tasks`.
pub(crate) fn pluralise(number: usize, noun: &str) -> String {
    format!("{} {noun}{}", format_count(number as u64), if number == 1 { "" } else { "s" })
}

/// Renders a progress bar and its percentage for unfinished work, so at most 99.9 %.
pub(crate) fn progress_bar(percent: f64, screen: &Screen) -> Line {
    let percent = percent.clamp(0.0, 99.9);
    let cells = if screen.columns < 80 { 8 } else { 16 };
    let done = (percent / 100.0 * cells as f64) as usize;
    let (full, empty) = if screen.unicode { ("█", "░") } else { ("#", ".") };
    Line::styled(Tone::Accent, full.repeat(done))
        .with_span(Tone::Faint, empty.repeat(cells - done))
        .with_span(Tone::Plain, format!(" {percent:4.1} %"))
}
