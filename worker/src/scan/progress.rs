//! What the load has done so far: rows and bytes per table, rate and time left.
use std::time::{Duration, Instant};

use dm_proto::worker::{LoadLimit, LoadProgress, TableProgress};
use parking_lot::Mutex;

#[derive(Debug, Default, Clone)]
struct Table {
    schema: String,
    table: String,
    estimate: u64,
    /// At the target since an earlier attempt.
    before: u64,
    read_rows: u64,
    read_bytes: u64,
    read_whole: bool,
    /// Keys are made once its rows are in.
    lacks_keys: bool,
    /// When its first rows were asked for, or later, when they were the next ones to come to the target.
    began: Option<Instant>,
    /// How long it took, as of the first report in which it was finished.
    took: Option<Duration>,
}

#[derive(Default)]
struct Inner {
    snapshot: String,
    /// When the source may purge the binlogs that the stream will need.
    expires: Option<Instant>,
    tables: Vec<Table>,
    /// The table whose keys are being made.
    keys_of: Option<String>,
}

/// Filled by the reader; what is committed is counted by the target's connections over all tables and attributed here
/// in reading order (off by at most the bytes in flight while it runs, exact once drained).
#[derive(Default)]
pub struct Progress {
    inner: Mutex<Inner>,
}

impl Progress {
    pub fn new() -> Self {
        Self::default()
    }

    /// Says how the snapshot was taken, and where it stands.
    pub fn set_snapshot(&self, text: String) {
        self.inner.lock().snapshot = text;
    }

    /// Says until when the source keeps its binlogs by itself.
    pub fn set_expiry(&self, expires: Option<Instant>) {
        self.inner.lock().expires = expires;
    }

    /// Adds a table with the row count that the server's statistics estimate; returns its index.
    pub fn add_table(&self, schema: &str, table: &str, estimate: u64) -> usize {
        let mut inner = self.inner.lock();
        inner.tables.push(Table {
            schema: schema.to_owned(),
            table: table.to_owned(),
            estimate,
            ..Table::default()
        });
        inner.tables.len() - 1
    }

    /// Reading a table begins now: the time before, for the snapshot and the definitions, is in no rate.
    pub fn begin(&self, index: usize) {
        if let Some(table) = self.inner.lock().tables.get_mut(index) {
            table.began = Some(Instant::now());
        }
    }

    /// Rows of a table that an earlier attempt has brought.
    pub fn add_before(&self, index: usize, rows: u64) {
        if let Some(table) = self.inner.lock().tables.get_mut(index) {
            table.before += rows;
        }
    }

    /// Rows of a table that were read and handed to the target's queue.
    pub fn add_read(&self, index: usize, rows: u64, bytes: u64) {
        if let Some(table) = self.inner.lock().tables.get_mut(index) {
            table.read_rows += rows;
            table.read_bytes += bytes;
        }
    }

    /// The last row of the table was read: the estimate becomes the count.
    pub fn read_whole(&self, index: usize) {
        if let Some(table) = self.inner.lock().tables.get_mut(index) {
            table.read_whole = true;
        }
    }

    /// Some of the table's keys come after its rows.
    pub fn lacks_keys(&self, index: usize) {
        if let Some(table) = self.inner.lock().tables.get_mut(index) {
            table.lacks_keys = true;
        }
    }

    /// The table has all its keys.
    pub fn has_keys(&self, index: usize) {
        if let Some(table) = self.inner.lock().tables.get_mut(index) {
            table.lacks_keys = false;
        }
    }

    /// Says of which table of the target the keys are being made.
    pub fn set_keys_of(&self, table: Option<String>) {
        self.inner.lock().keys_of = table;
    }

    pub fn makes_keys(&self) -> bool {
        self.inner.lock().keys_of.is_some()
    }

    /// The form that goes into a report; `committed` rows are at the target.
    pub fn report(&self, committed: u64) -> LoadProgress {
        let mut inner = self.inner.lock();
        let kept = inner.expires.map(|at| kept_for(at.saturating_duration_since(Instant::now())));
        let keys = inner.keys_of.as_ref().map(|table| format!("; the keys of {table} are being made"));
        let snapshot = inner.snapshot.clone() + &kept.unwrap_or_default() + &keys.unwrap_or_default();
        let mut report = LoadProgress { snapshot, ..LoadProgress::default() };
        let began = inner.tables.iter().find_map(|t| t.began);
        let elapsed = began.map(|at| at.elapsed()).unwrap_or_default();
        let (mut left, mut all_new) = (committed, 0);
        let mut waits = false;
        for table in &mut inner.tables {
            // Its rows are read, but rows of earlier tables are still on their way: that is not its time.
            if waits && left == 0 && table.began.is_some() {
                table.began = Some(Instant::now());
            }
            let shown = table.report(left);
            waits |= !shown.finished;
            let new = shown.rows_done - table.before;
            left -= new;
            all_new += new;
            report.rows_total += shown.rows_total;
            report.rows_done += shown.rows_done;
            report.bytes_done += shown.bytes_done;
            report.tables.push(shown);
        }
        estimate(&mut report, rate(all_new, elapsed));
        report
    }
}

impl Table {
    /// With so many rows at the target that belong to this table or to later ones.
    fn report(&mut self, committed: u64) -> TableProgress {
        let done = self.read_rows.min(committed);
        let bytes = match self.read_rows {
            0 => 0,
            rows => (u128::from(self.read_bytes) * u128::from(done) / u128::from(rows)) as u64,
        };
        let read = self.before + self.read_rows;
        let total = if self.read_whole { read } else { self.estimate.max(read) };
        let finished = self.read_whole && done == self.read_rows && !self.lacks_keys;
        let elapsed = self.began.map(|at| at.elapsed()).unwrap_or_default();
        let time = if finished { *self.took.get_or_insert(elapsed) } else { elapsed };
        TableProgress {
            schema: self.schema.clone(),
            table: self.table.clone(),
            rows_total: total,
            rows_done: self.before + done,
            bytes_done: bytes,
            finished,
            rows_per_second: rate(done, time),
            eta_seconds: 0,
        }
    }
}

/// A load goes on no faster than its limit, however fast it was so far, and only after the `pause` that pays for its last rows.
pub fn within_limit(mut report: LoadProgress, limit: &LoadLimit, pause: Duration) -> LoadProgress {
    let by_bytes = limit.bytes_per_second as f64 * report.rows_done as f64 / report.bytes_done.max(1) as f64;
    let limits = [limit.rows_per_second as f64, by_bytes].into_iter().filter(|limit| *limit > 0.0);
    let rate = limits.fold(report.rows_per_second, f64::min);
    estimate(&mut report, rate);
    let left = report.tables.iter_mut().map(|table| &mut table.eta_seconds).chain([&mut report.eta_seconds]);
    left.filter(|left| **left > 0).for_each(|left| *left = left.saturating_add(pause.as_secs()));
    report
}

/// The time left at so many rows a second. In reading order: each table waits for those before it.
fn estimate(report: &mut LoadProgress, rate: f64) {
    report.rows_per_second = rate;
    if rate <= 0.0 {
        return;
    }
    let mut before = 0;
    for table in &mut report.tables {
        before += table.rows_total - table.rows_done;
        if !table.finished {
            table.eta_seconds = (before as f64 / rate).ceil() as u64;
        }
    }
    report.eta_seconds = (before as f64 / rate).ceil() as u64;
}

/// How long the source would still keep its binlogs without the load's own connection.
fn kept_for(left: Duration) -> String {
    let hours = left.as_secs() / 3600;
    match (hours / 24, hours % 24) {
        (0, 0) => format!("; its binlogs since then expire in {} min", left.as_secs() / 60),
        (0, hours) => format!("; its binlogs since then expire in {hours} h"),
        (days, hours) => format!("; its binlogs since then expire in {days} d {hours} h"),
    }
}

/// Rows per second; no time at all counts as a millisecond.
fn rate(rows: u64, time: Duration) -> f64 {
    rows as f64 / time.as_secs_f64().max(0.001)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_estimate_that_was_too_low_never_shows_more_than_everything() {
        let progress = Progress::new();
        let t = progress.add_table("d", "t", 10);
        progress.add_read(t, 25, 100);
        let report = progress.report(25);
        assert_eq!((report.rows_done, report.rows_total, report.eta_seconds), (25, 25, 0));
        progress.add_table("d", "u", 75);
        assert_eq!(progress.report(25).rows_total, 100);
    }

    #[test]
    fn the_time_left_has_the_pause_behind_a_large_piece() {
        let progress = Progress::new();
        let t = progress.add_table("d", "t", 60_000);
        progress.add_read(t, 50_000, 100);
        let report = LoadProgress { rows_per_second: 1e6, ..progress.report(50_000) };
        let limit = LoadLimit { rows_per_second: 200, bytes_per_second: 0 };
        let report = within_limit(report, &limit, Duration::from_secs(250));
        assert_eq!((report.eta_seconds, report.tables[0].eta_seconds), (300, 300));
    }

    #[test]
    fn what_an_earlier_attempt_has_brought_is_done_and_in_no_rate() {
        let progress = Progress::new();
        let tables = [progress.add_table("d", "a", 70), progress.add_table("d", "b", 100)];
        progress.add_before(tables[0], 70);
        progress.read_whole(tables[0]);
        progress.add_before(tables[1], 40);
        progress.begin(tables[1]);
        let report = progress.report(0);
        assert_eq!((report.rows_done, report.rows_total, report.rows_per_second), (110, 170, 0.0));
        assert!(report.tables[0].finished && !report.tables[1].finished);
        progress.add_read(tables[1], 50, 100);
        assert_eq!(progress.report(20).tables[1].rows_done, 60);
    }

    #[test]
    fn the_retention_left_is_shown() {
        let progress = Progress::new();
        progress.set_snapshot("here".to_owned());
        assert_eq!(progress.report(0).snapshot, "here");
        for (seconds, shown) in [(2_600_000, "30 d 2 h"), (7300, "2 h"), (59, "0 min")] {
            progress.set_expiry(Instant::now().checked_add(Duration::from_secs(seconds)));
            let text = progress.report(0).snapshot;
            assert_eq!(text, format!("here; its binlogs since then expire in {shown}"));
        }
    }

    #[test]
    fn only_committed_rows_count_and_a_finished_table_says_what_was_there() {
        let progress = Progress::new();
        let t = progress.add_table("d", "t", 1000);
        progress.add_read(t, 20, 100);
        progress.read_whole(t);
        let report = progress.report(10);
        assert_eq!((report.rows_done, report.rows_total, report.bytes_done), (10, 20, 50));
        assert!(!report.tables[0].finished);
        assert!(progress.report(20).tables[0].finished);
    }

    #[test]
    fn a_table_is_finished_with_its_keys() {
        let progress = Progress::new();
        let t = progress.add_table("d", "t", 20);
        progress.lacks_keys(t);
        progress.add_read(t, 20, 100);
        progress.read_whole(t);
        progress.set_keys_of(Some("`d`.`t`".to_owned()));
        let report = progress.report(20);
        assert!(
            !report.tables[0].finished && report.snapshot.ends_with("the keys of `d`.`t` are being made")
        );
        progress.has_keys(t);
        assert!(progress.report(20).tables[0].finished);
    }

    #[test]
    fn a_table_waits_for_those_before_it_and_a_finished_one_keeps_its_rate() {
        let progress = Progress::new();
        let tables = [progress.add_table("d", "a", 50), progress.add_table("d", "b", 1000)];
        let idle = progress.report(0);
        assert_eq!((idle.rows_per_second, idle.eta_seconds, idle.tables[1].eta_seconds), (0.0, 0, 0));
        progress.begin(tables[0]);
        progress.add_read(tables[0], 100, 100);
        let running = progress.report(10);
        assert!(running.tables[0].rows_per_second > 0.0 && running.tables[0].eta_seconds > 0);
        assert_eq!(running.tables[1].rows_per_second, 0.0);
        assert!(running.tables[1].eta_seconds >= running.tables[0].eta_seconds);
        assert_eq!(running.tables[1].eta_seconds, running.eta_seconds);
        progress.read_whole(tables[0]);
        let kept = progress.report(100).tables[0].rows_per_second;
        progress.begin(tables[1]);
        let later = progress.report(100);
        assert_eq!((later.tables[0].rows_per_second, later.tables[0].eta_seconds), (kept, 0));
        assert!(later.tables[1].eta_seconds > 0);
    }
}
