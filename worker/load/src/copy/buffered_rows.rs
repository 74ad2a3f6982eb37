//! Holds the rows of a non-transactional table that were read before their chunk is copied.
use dm_worker_db::failure::Failure;
use dm_worker_scan::{RowQuery, RowReader, row_bytes};
use mysql_async::{Conn, Row};

/// The maximum size of the rows that are buffered for a non-transactional table. A chunk is usually smaller.
pub(crate) const MAX_BUFFERED_BYTES: usize = 32 << 20;

/// The first rows of a chunk of a non-transactional table, as one statement has read them.
pub(crate) struct BufferedRows {
    pub(super) rows: Vec<Row>,
    /// Whether the chunk has no further rows.
    pub(super) is_complete: bool,
}

impl BufferedRows {
    /// Reads up to `limit` rows. Keeps the first row, and further rows while the `budget` of bytes lasts.
    pub(crate) async fn read(
        conn: &mut Conn,
        query: RowQuery<'_>,
        limit: u64,
        budget: &mut usize,
    ) -> Result<Self, Failure> {
        let mut reader = RowReader::start(conn, RowQuery { limit: Some(limit), ..query }).await?;
        let mut buffered = Self { rows: Vec::new(), is_complete: true };

        // The result is read to its end, so that the connection stays usable.
        while let Some(row) = reader.next_row().await? {
            *budget = budget.saturating_sub(row_bytes(&row));
            buffered.is_complete = *budget > 0 || buffered.rows.is_empty();
            if buffered.is_complete {
                buffered.rows.push(row);
            }
        }

        // If the result has reached the limit, the chunk may have further rows, so it does not count as complete.
        buffered.is_complete &= (buffered.rows.len() as u64) < limit;
        Ok(buffered)
    }
}
