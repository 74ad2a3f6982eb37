//! Shows the progress of a running diff on standard error.

use super::{percent_read, waiting_reason};
use crate::output::write_stderr;
use crate::terminal::{Progress, escape_controls, format_count, format_duration};
use dm_proto::pb::{DiffMode, DiffProgress, GetDiffResponse};
use std::collections::VecDeque;
use std::io::IsTerminal;
use std::time::{Duration, Instant};

const RATE_WINDOW: Duration = Duration::from_secs(20);
/// Workers report every second, so the rate over a shorter time is mostly noise.
const MIN_RATE_SPAN: Duration = Duration::from_secs(2);
/// After this time, the reason for a wait is printed in full, because the spinner truncates it and a log has
/// no spinner.
const LONG_WAIT: Duration = Duration::from_secs(10);

/// Updates a progress bar from the responses of the masters.
pub(super) struct DiffMeter {
    progress: Progress,
    prints_waits: bool,
    rate: DiffRate,
    waiting_since: Option<Instant>,
    printed_reason: String,
}

impl DiffMeter {
    pub(super) fn new(progress: Progress, visible: bool) -> Self {
        Self {
            progress,
            // A pseudo-terminal would mix the lines into the JSON that a script reads.
            prints_waits: visible || !std::io::stderr().is_terminal(),
            rate: DiffRate::default(),
            waiting_since: None,
            printed_reason: String::new(),
        }
    }

    pub(super) fn show_progress(&mut self, response: &GetDiffResponse) {
        let (percent, text) = self.rate.describe(&response.sources, response.mode());
        if let Some(reason) = response.sources.iter().find_map(waiting_reason) {
            return self.show_wait(&reason);
        }
        self.waiting_since = None;
        self.progress.set_percent(percent, &text);
    }

    pub(super) fn show_wait(&mut self, reason: &str) {
        self.progress.set_waiting(reason);
        let is_long = self.waiting_since.get_or_insert_with(Instant::now).elapsed() >= LONG_WAIT;
        if is_long && self.prints_waits && self.printed_reason != reason {
            self.progress.suspend(|| write_stderr(&format!("{}\n", escape_controls(reason))));
            self.printed_reason = reason.to_owned();
            self.waiting_since = None;
        }
    }
}

/// The recent readings of a row counter.
#[derive(Default)]
pub(crate) struct DiffRate(VecDeque<(Instant, u64)>);

impl DiffRate {
    /// Adds a reading, and returns the percentage and a text with the rate and the time left.
    pub(crate) fn describe(&mut self, sources: &[DiffProgress], mode: DiffMode) -> (u64, String) {
        let sum = |count: fn(&DiffProgress) -> u64| sources.iter().map(count).sum::<u64>();
        let rows = sum(|s| s.rows);
        let estimated = sum(|s| s.estimated_rows);
        let rate = self.record(Instant::now(), rows);

        let mut parts = Vec::new();
        if let Some(rate) = rate {
            parts.push(format!("{} rows/s", format_count(rate)));
            let seconds = estimated.checked_sub(rows).and_then(|left| left.checked_div(rate));
            if let Some(seconds @ 1..) = seconds {
                parts.push(format!("{} left", format_duration(seconds)));
            }
        }
        parts.push(match mode {
            DiffMode::DiffRepair => format!("{} repaired", format_count(sum(|s| s.repaired))),
            _ => format!("{} differing", format_count(sum(|s| s.missing + s.extra + s.different))),
        });
        let done = sum(|s| s.tables_equal + s.tables_different + s.tables_not_compared);
        parts.push(format!("{done}/{} tables, {} rows", sum(|s| s.tables), format_count(rows)));
        (percent_read(rows, estimated) as u64, parts.join(", "))
    }

    /// Adds a reading and returns the rows per second, if the readings span enough time.
    fn record(&mut self, now: Instant, rows: u64) -> Option<u64> {
        // The counter falls back when another worker resumes from the stored progress, and it is 0 until that
        // worker has reported.
        if self.0.back().is_some_and(|(_, last)| *last > rows || *last == 0) {
            self.0.clear();
        }

        self.0.retain(|(at, _)| now - *at <= RATE_WINDOW);
        self.0.push_back((now, rows));

        let (start, first) = *self.0.front()?;
        let span = now - start;
        if span < MIN_RATE_SPAN {
            return None;
        }
        Some(((rows - first) as f64 / span.as_secs_f64()) as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_ignores_rows_from_before_attaching_or_a_worker_move() {
        let (mut window, start) = (DiffRate::default(), Instant::now());
        let readings = [(0, 9000), (1, 9100), (4, 9400), (5, 0), (8, 9200), (10, 9300), (30, 9300)];
        let rates = readings.map(|(second, rows)| window.record(start + Duration::from_secs(second), rows));
        assert_eq!(rates, [None, None, Some(100), None, None, Some(50), Some(0)]);
    }
}
