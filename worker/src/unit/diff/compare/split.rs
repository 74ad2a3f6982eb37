//! Splits the next chunk off a key range.
use mysql_async::Value;

use super::Comparison;
use crate::{
    scan::CHUNK_BYTES,
    unit::diff::{
        error::{Interruption, TableResult},
        plan::Chunk,
    },
};

const MIN_CHUNK_ROWS: u64 = 20;
const MAX_RANGE_ROWS: u64 = 50_000;
/// The keys of a chunk must fit into one query, and into the memory of the server's range optimiser.
const MAX_LOOKUP_ROWS: u64 = 2_000;

/// Returns the intended number of rows in a chunk of this kind.
pub fn chunk_rows(comparison: Comparison<'_>, chunk: &Chunk) -> u64 {
    let Comparison { diff, plan, .. } = comparison;
    let maximum = if matches!(chunk, Chunk::Lookup { .. }) { MAX_LOOKUP_ROWS } else { MAX_RANGE_ROWS };
    let mut rows = (CHUNK_BYTES / plan.row_bytes()).min(maximum);
    if diff.method.is_measuring() {
        rows = rows.min(MAX_RANGE_ROWS / 5);
    }
    // Readers wait between chunks, so that they hold no locks meanwhile. Together they read one second's allowance.
    let (limit, _) = diff.servers.throttle.limit_and_delay();
    for per_second in [limit.rows_per_second, limit.bytes_per_second.div_ceil(plan.row_bytes())] {
        if per_second > 0 {
            rows = rows.min(per_second / diff.connections() as u64);
        }
    }
    rows.max(MIN_CHUNK_ROWS)
}

/// Returns the first chunk of `remaining`, and the rest if there is any. The last chunk keeps the upper bound of
/// `remaining`, so that no key is left out.
pub async fn split_off_chunk(
    comparison: Comparison<'_>,
    remaining: Chunk,
) -> TableResult<(Chunk, Option<Chunk>)> {
    let Comparison { diff, plan, .. } = comparison;
    let Some((side, range)) = remaining.range() else { return Ok((remaining, None)) };
    let query = range.split_point_sql("", &plan.table(side).quoted(), chunk_rows(comparison, &remaining));
    let found = diff.servers.server(plan.source_of(side)).session().await?.query(&[query]).await?;
    let Some(row) = found.into_iter().flatten().next() else { return Ok((remaining, None)) };
    let value = |index| match row.as_ref(index) {
        Some(Value::Bytes(value)) => Some(value.as_slice()),
        _ => None,
    };
    // A NULL can appear in the key only after DDL.
    let bound =
        range.key().bound(&Vec::from_iter((0..row.len()).map_while(value))).ok_or(Interruption::Ddl)?;
    if range.lower() == Some(&bound) {
        return Err(Interruption::Incomparable(format!(
            "the key of {} does not sort as its definition says",
            plan.table(side)
        )));
    }
    let (first, rest) = range.clone().split_at(bound);
    Ok((remaining.with_range(first), Some(remaining.with_range(rest))))
}
