//! Tracks the progress of a load or dump: rows and bytes per table, rate and remaining time.
use std::time::{Duration, Instant};

use dm_proto::worker::{LoadLimit, LoadProgress, TableProgress};
use dm_schema::TableName;
use parking_lot::Mutex;

#[derive(Debug, Default, Clone)]
struct TableCounters {
    schema: String,
    table: String,
    estimated_rows: u64,
    /// The rows that earlier attempts have written.
    previous_rows: u64,
    read_rows: u64,
    read_bytes: u64,
    fully_read: bool,
    is_removed: bool,
    /// Whether the table's deferred indexes are still missing.
    indexes_pending: bool,
    /// When reading started or, if that is later, when the table's rows became the next to be committed.
    started_at: Option<Instant>,
    /// The duration of the copy, as of the first report in which the table was finished.
    duration: Option<Duration>,
}

#[derive(Default)]
struct ProgressState {
    snapshot: String,
    /// The reason why the load is throttled, or an empty text.
    throttled: String,
    /// The hint about a network link that limits the load, or an empty text.
    slow_link: String,
    /// The rows that this attempt has read for tables that were since emptied or dropped.
    discarded_rows: u64,
    tables: Vec<TableCounters>,
    /// The names of the tables whose indexes are being built.
    indexing_tables: Option<String>,
}

/// The progress counters, which the readers update.
///
/// Committed rows are known only as a total, which is attributed to the tables in reading order. The error is
/// at most the data in flight, so the figures are exact once all writes have finished.
#[derive(Default)]
pub struct Progress {
    inner: Mutex<ProgressState>,
}

impl Progress {
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the text that describes the snapshot's locking method and binlog position.
    pub fn set_snapshot(&self, text: String) {
        self.inner.lock().snapshot = text;
    }

    /// Sets the reason why the load is throttled. An empty text means that it is not.
    pub fn set_throttled(&self, reason: &str) {
        reason.clone_into(&mut self.inner.lock().throttled);
    }

    /// Sets the hint about a network link that limits the load, and returns whether it has changed.
    pub fn set_slow_link(&self, hint: &str) -> bool {
        std::mem::replace(&mut self.inner.lock().slow_link, hint.to_owned()) != hint
    }

    /// Removes a table and its rows from the reports.
    pub fn remove_table(&self, index: usize) {
        let inner = &mut *self.inner.lock();
        if let Some(table) = inner.tables.get_mut(index) {
            table.is_removed = true;
            inner.discarded_rows += std::mem::take(&mut table.read_rows);
        }
    }

    pub fn rename_table(&self, index: usize, name: &TableName) {
        if let Some(table) = self.inner.lock().tables.get_mut(index) {
            table.schema.clone_from(&name.schema);
            table.table.clone_from(&name.table);
        }
    }

    /// Adds a table with its estimated row count, and returns the index by which the other methods identify
    /// it.
    pub fn add_table(&self, schema: &str, table: &str, estimated_rows: u64) -> usize {
        let mut inner = self.inner.lock();
        inner.tables.push(TableCounters {
            schema: schema.to_owned(),
            table: table.to_owned(),
            estimated_rows,
            ..TableCounters::default()
        });
        inner.tables.len() - 1
    }

    /// Starts a table's timer. The time spent on the snapshot and the definitions does not count towards any
    /// rate.
    pub fn start_table(&self, index: usize) {
        if let Some(table) = self.inner.lock().tables.get_mut(index) {
            table.started_at.get_or_insert_with(Instant::now);
        }
    }

    /// Counts rows of a table that an earlier attempt has written.
    pub fn add_previous_rows(&self, index: usize, rows: u64) {
        if let Some(table) = self.inner.lock().tables.get_mut(index) {
            table.previous_rows += rows;
        }
    }

    /// Counts rows of a table that were read and queued for writing.
    pub fn add_read_rows(&self, index: usize, rows: u64, bytes: u64) {
        if let Some(table) = self.inner.lock().tables.get_mut(index) {
            table.read_rows += rows;
            table.read_bytes += bytes;
        }
    }

    /// Records that a table's last row was read, so that the real row count replaces the estimate.
    pub fn mark_fully_read(&self, index: usize) {
        if let Some(table) = self.inner.lock().tables.get_mut(index) {
            table.fully_read = true;
        }
    }

    /// Records that a table has deferred indexes. The table is not finished until they are built.
    pub fn mark_indexes_pending(&self, index: usize) {
        if let Some(table) = self.inner.lock().tables.get_mut(index) {
            table.indexes_pending = true;
        }
    }

    /// Records that a table's deferred indexes have been built.
    pub fn mark_indexes_built(&self, index: usize) {
        if let Some(table) = self.inner.lock().tables.get_mut(index) {
            table.indexes_pending = false;
        }
    }

    /// Sets or clears the names of the target tables whose indexes are being built.
    pub fn set_indexing_tables(&self, table: Option<String>) {
        self.inner.lock().indexing_tables = table;
    }

    /// Builds the progress report, given the total number of rows that this attempt has committed.
    pub fn report(&self, committed: u64) -> LoadProgress {
        let mut inner = self.inner.lock();

        let indexing = inner
            .indexing_tables
            .as_ref()
            .map(|table| format!("; building the secondary indexes of {table}"));
        let snapshot = inner.snapshot.clone() + &indexing.unwrap_or_default();
        let mut report = LoadProgress {
            snapshot,
            throttled: inner.throttled.clone(),
            slow_link: inner.slow_link.clone(),
            ..LoadProgress::default()
        };

        let began = inner.tables.iter().find_map(|t| t.started_at);
        let elapsed = began.map(|at| at.elapsed()).unwrap_or_default();

        // The rows of a finished table stay attributed to that table, even if an earlier table is read after it.
        let settled_rows = |table: &TableCounters| if table.duration.is_some() { table.read_rows } else { 0 };
        let settled: u64 = inner.tables.iter().map(settled_rows).sum();
        let mut unattributed = committed.saturating_sub(inner.discarded_rows + settled);

        let mut all_new = 0;
        let mut earlier_unfinished = false;
        for table in inner.tables.iter_mut().filter(|table| !table.is_removed) {
            // Do not count the time during which the table's rows wait behind those of earlier tables.
            if earlier_unfinished && unattributed == 0 && table.started_at.is_some() {
                table.started_at = Some(Instant::now());
            }

            unattributed += settled_rows(table);
            let table_report = table.report(unattributed);
            earlier_unfinished |= !table_report.finished;
            let new = table_report.rows_done - table.previous_rows;
            unattributed -= new;
            all_new += new;

            report.rows_total += table_report.rows_total;
            report.rows_done += table_report.rows_done;
            report.bytes_done += table_report.bytes_done;
            report.tables.push(table_report);
        }

        set_remaining_times(&mut report, rate(all_new, elapsed));
        report
    }

    /// Returns the number of tables that a report lists.
    pub fn table_count(&self) -> usize {
        self.inner.lock().tables.len()
    }
}

impl TableCounters {
    /// Builds the table's report. `committed` is the number of committed rows that belong to this table or to
    /// later tables.
    fn report(&mut self, committed: u64) -> TableProgress {
        let done = self.read_rows.min(committed);
        let bytes = match self.read_rows {
            0 => 0,
            rows => (u128::from(self.read_bytes) * u128::from(done) / u128::from(rows)) as u64,
        };

        let read = self.previous_rows + self.read_rows;
        let total = if self.fully_read { read } else { self.estimated_rows.max(read) };
        let finished = self.fully_read && done == self.read_rows && !self.indexes_pending;
        let elapsed = self.started_at.map(|at| at.elapsed()).unwrap_or_default();
        let time = if finished { *self.duration.get_or_insert(elapsed) } else { elapsed };

        TableProgress {
            schema: self.schema.clone(),
            table: self.table.clone(),
            rows_total: total,
            rows_done: self.previous_rows + done,
            bytes_done: bytes,
            finished,
            rows_per_second: rate(done, time),
            eta_seconds: 0,
        }
    }
}

/// Caps the report's rate at `limit` and recomputes the remaining time, including the throttle's current
/// `pause`.
pub fn apply_rate_limit(mut report: LoadProgress, limit: &LoadLimit, pause: Duration) -> LoadProgress {
    let by_bytes = limit.bytes_per_second as f64 * report.rows_done as f64 / report.bytes_done.max(1) as f64;
    let limits = [limit.rows_per_second as f64, by_bytes].into_iter().filter(|limit| *limit > 0.0);
    let rate = limits.fold(report.rows_per_second, f64::min);
    set_remaining_times(&mut report, rate);

    let add_pause = |eta_seconds: &mut u64| {
        if *eta_seconds > 0 {
            *eta_seconds = eta_seconds.saturating_add(pause.as_secs());
        }
    };
    for table in &mut report.tables {
        add_pause(&mut table.eta_seconds);
    }
    add_pause(&mut report.eta_seconds);
    report
}

/// Sets the report's rate and remaining times. Each table is assumed to wait for the tables before it.
fn set_remaining_times(report: &mut LoadProgress, rate: f64) {
    report.rows_per_second = rate;
    if rate <= 0.0 {
        return;
    }

    let mut remaining_rows = 0;
    for table in &mut report.tables {
        remaining_rows += table.rows_total - table.rows_done;
        if !table.finished {
            table.eta_seconds = (remaining_rows as f64 / rate).ceil() as u64;
        }
    }
    report.eta_seconds = (remaining_rows as f64 / rate).ceil() as u64;
}

/// Returns the rows per second. A duration below one millisecond counts as one millisecond.
fn rate(rows: u64, time: Duration) -> f64 {
    rows as f64 / time.as_secs_f64().max(0.001)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finished_table_stays_finished_while_an_earlier_one_has_rows_in_flight() {
        let progress = Progress::new();
        let [large, small] = ["large", "small"].map(|name| progress.add_table("d", name, 100));
        progress.add_read_rows(small, 5, 0);
        progress.mark_fully_read(small);
        assert!(progress.report(5).tables[small].finished);
        progress.add_read_rows(large, 50, 0);
        let report = progress.report(5);
        assert!(report.tables[small].finished && report.tables[large].rows_done == 0);
    }

    #[test]
    fn a_low_estimate_is_raised_to_the_rows_read() {
        let progress = Progress::new();
        let t = progress.add_table("d", "t", 10);
        progress.add_read_rows(t, 25, 100);
        let report = progress.report(25);
        assert_eq!((report.rows_done, report.rows_total, report.eta_seconds), (25, 25, 0));
        progress.add_table("d", "u", 75);
        assert_eq!(progress.report(25).rows_total, 100);
    }

    #[test]
    fn the_remaining_time_includes_the_throttle_pause() {
        let progress = Progress::new();
        let t = progress.add_table("d", "t", 60_000);
        progress.add_read_rows(t, 50_000, 100);
        let report = LoadProgress { rows_per_second: 1e6, ..progress.report(50_000) };
        let limit = LoadLimit { rows_per_second: 200, bytes_per_second: 0 };
        let report = apply_rate_limit(report, &limit, Duration::from_secs(250));
        assert_eq!((report.eta_seconds, report.tables[0].eta_seconds), (300, 300));
    }

    #[test]
    fn rows_of_earlier_attempts_count_as_done_but_not_in_the_rate() {
        let progress = Progress::new();
        let tables = [progress.add_table("d", "a", 70), progress.add_table("d", "b", 100)];
        progress.add_previous_rows(tables[0], 70);
        progress.mark_fully_read(tables[0]);
        progress.add_previous_rows(tables[1], 40);
        progress.start_table(tables[1]);
        let report = progress.report(0);
        assert_eq!((report.rows_done, report.rows_total, report.rows_per_second), (110, 170, 0.0));
        assert!(report.tables[0].finished && !report.tables[1].finished);
        progress.add_read_rows(tables[1], 50, 100);
        assert_eq!(progress.report(20).tables[1].rows_done, 60);
    }

    #[test]
    fn the_rows_of_a_removed_table_are_not_attributed_to_another() {
        let progress = Progress::new();
        let first = progress.add_table("d", "t", 100);
        progress.add_read_rows(first, 60, 600);
        progress.remove_table(first);
        progress.add_read_rows(progress.add_table("d", "t", 100), 30, 300);
        let report = progress.report(70);
        assert_eq!((report.tables.len(), report.rows_done), (1, 10));
    }

    #[test]
    fn only_committed_rows_count_and_the_real_total_replaces_the_estimate() {
        let progress = Progress::new();
        let t = progress.add_table("d", "t", 1000);
        progress.add_read_rows(t, 20, 100);
        progress.mark_fully_read(t);
        let report = progress.report(10);
        assert_eq!((report.rows_done, report.rows_total, report.bytes_done), (10, 20, 50));
        assert!(!report.tables[0].finished);
        assert!(progress.report(20).tables[0].finished);
    }

    #[test]
    fn a_table_is_finished_only_after_its_indexes_are_built() {
        let progress = Progress::new();
        let t = progress.add_table("d", "t", 20);
        progress.mark_indexes_pending(t);
        progress.add_read_rows(t, 20, 100);
        progress.mark_fully_read(t);
        progress.set_indexing_tables(Some("`d`.`t`".to_owned()));
        let report = progress.report(20);
        assert!(
            !report.tables[0].finished
                && report.snapshot.ends_with("building the secondary indexes of `d`.`t`")
        );
        progress.mark_indexes_built(t);
        assert!(progress.report(20).tables[0].finished);
    }

    #[test]
    fn a_table_waits_for_earlier_tables_and_keeps_its_final_rate() {
        let progress = Progress::new();
        let tables = [progress.add_table("d", "a", 50), progress.add_table("d", "b", 1000)];
        let idle = progress.report(0);
        assert_eq!((idle.rows_per_second, idle.eta_seconds, idle.tables[1].eta_seconds), (0.0, 0, 0));
        progress.start_table(tables[0]);
        progress.add_read_rows(tables[0], 100, 100);
        let running = progress.report(10);
        assert!(running.tables[0].rows_per_second > 0.0 && running.tables[0].eta_seconds > 0);
        assert_eq!(running.tables[1].rows_per_second, 0.0);
        assert!(running.tables[1].eta_seconds >= running.tables[0].eta_seconds);
        assert_eq!(running.tables[1].eta_seconds, running.eta_seconds);
        progress.mark_fully_read(tables[0]);
        let kept = progress.report(100).tables[0].rows_per_second;
        progress.start_table(tables[1]);
        let later = progress.report(100);
        assert_eq!((later.tables[0].rows_per_second, later.tables[0].eta_seconds), (kept, 0));
        assert!(later.tables[1].eta_seconds > 0);
    }
}
