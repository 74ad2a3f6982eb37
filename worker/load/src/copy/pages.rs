//! Under a rate limit, asks the source only for the rows that the limit has admitted.
//!
//! The source would otherwise fill the socket's buffers with rows that are discarded when the round ends.

use dm_worker_scan::{CHUNK_BYTES, Throttle};

use crate::plan::LoadTable;

/// The smallest page. A page of this size usually fits into one batch.
const MIN_PAGE_BYTES: u64 = 192 << 10;
/// Under a high limit, smaller pages would spend their time on round trips.
pub(crate) const PAGES_PER_SECOND: u64 = 16;
/// The row length that is assumed at least, because the statistics of a new table may have no row length.
const MIN_ROW_BYTES: u64 = 32;

/// The estimated size of a page, which counts against the limit until its real size is known.
pub(crate) struct Reservation<'a> {
    throttle: &'a Throttle,
    rows: u64,
    bytes: u64,
}

impl<'a> Reservation<'a> {
    pub(crate) fn new(throttle: &'a Throttle, table: &LoadTable, rows: u64) -> Self {
        let bytes = rows.saturating_mul(table.row_bytes.max(MIN_ROW_BYTES));
        throttle.count(rows, bytes);
        Self { throttle, rows, bytes }
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.throttle.refund(self.rows, self.bytes);
    }
}

/// Returns how many rows one query may read if `queries_per_second` queries share the rate limit. Returns `None` if the
/// rate has no limit.
pub(crate) fn admitted_rows(throttle: &Throttle, table: &LoadTable, queries_per_second: u64) -> Option<u64> {
    let (limit, _) = throttle.limit_and_delay();
    let row_bytes = table.row_bytes.max(MIN_ROW_BYTES);
    let rates = [limit.rows_per_second.saturating_mul(row_bytes), limit.bytes_per_second];
    let rate = rates.into_iter().filter(|rate| *rate > 0).min()?;
    Some((rate / queries_per_second).clamp(MIN_PAGE_BYTES, CHUNK_BYTES).div_ceil(row_bytes))
}
