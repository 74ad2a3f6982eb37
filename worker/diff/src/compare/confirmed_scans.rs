//! Reads rows from a server that can truncate scans, and confirms that each result is complete.

use dm_worker_scan::{MAX_SCAN_ATTEMPTS, Throttle, TruncationRisk, further_row_sql};

use crate::{
    error::{Interruption, TableResult},
    session::{Session, Values},
};

/// A query for the rows of one table.
pub(super) struct Scan {
    pub items: String,
    /// The rest of the query after `FROM`.
    pub from: String,
    pub risk: TruncationRisk,
}

impl Scan {
    pub(super) fn to_sql(&self) -> String {
        format!("SELECT {} FROM {}", self.items, self.from)
    }
}

/// The result of a scan that is not yet known to be complete.
struct OpenScan {
    index: usize,
    rows: u64,
    /// The only row so far. It is held back, so that a truncated scan can be repeated.
    only_row: Option<Values>,
}

/// Works like [`Session::stream`], but repeats the scans that the server has truncated. The rows of different scans can
/// arrive in any order. Returns `None` if rows of a truncated scan have been passed on, which the caller must discard.
pub(super) async fn stream_confirmed(
    session: &mut Session<'_>,
    scans: &[Scan],
    throttle: Option<&Throttle>,
    mut on_row: impl FnMut(usize, &Values) + Send,
) -> TableResult<Option<u64>> {
    if scans.iter().any(|scan| scan.risk == TruncationRisk::AllResults) {
        // Run the scan and its confirmation in one snapshot. In a busy table, a row that is inserted after the scan
        // would otherwise always look like a missed row.
        session.ensure_snapshot().await?;
    }

    let mut pending = Vec::from_iter(0..scans.len());
    let mut bytes = 0;
    let mut attempts_without_progress = 0;
    while !pending.is_empty() {
        if attempts_without_progress == MAX_SCAN_ATTEMPTS {
            return Err(truncated_scans_error());
        }

        let mut open =
            Vec::from_iter(pending.iter().map(|&index| OpenScan { index, rows: 0, only_row: None }));
        let queries = Vec::from_iter(pending.iter().map(|&index| scans[index].to_sql()));
        let hold_only_row = |query: usize, values: &Values| {
            let scan = &mut open[query];
            scan.rows += 1;
            if scan.rows == 1 {
                scan.only_row = Some(values.clone());
                return;
            }
            if let Some(first) = scan.only_row.take() {
                on_row(scan.index, &first);
            }
            on_row(scan.index, values);
        };
        bytes += session.stream(&queries, throttle, hold_only_row).await?;

        // A scan was truncated if the server has a row after those that it has returned.
        open.retain(|scan| scans[scan.index].risk.affects(scan.rows));
        let probes =
            Vec::from_iter(open.iter().map(|scan| further_row_sql(&scans[scan.index].from, scan.rows)));
        let mut is_truncated = vec![false; open.len()];
        session.stream(&probes, None, |probe, _| is_truncated[probe] = true).await?;

        let mut truncated = Vec::new();
        for (scan, is_truncated) in open.into_iter().zip(is_truncated) {
            if is_truncated && scan.rows > 1 {
                return Ok(None);
            } else if is_truncated {
                truncated.push(scan.index);
            } else if let Some(row) = scan.only_row {
                on_row(scan.index, &row);
            }
        }

        attempts_without_progress = if truncated == pending { attempts_without_progress + 1 } else { 0 };
        pending = truncated;
    }
    Ok(Some(bytes))
}

/// Returns the reason why a table is not compared if none of the attempts to read it was complete.
pub(super) fn truncated_scans_error() -> Interruption {
    Interruption::Rejected(format!(
        "a server has truncated a scan of the table {MAX_SCAN_ATTEMPTS} times in a row (MySQL Bug #33384537, fixed in \
         5.7.37 and 8.0.28)"
    ))
}
