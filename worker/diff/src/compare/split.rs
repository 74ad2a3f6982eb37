//! Splits the next chunk off a key range.
use dm_worker_scan::{CHUNK_BYTES, KeyBound, KeyRange};
use mysql_async::Value;

use super::Comparison;
use crate::{
    error::{Interruption, TableResult},
    plan::Chunk,
    session::Session,
};

const MIN_CHUNK_ROWS: u64 = 20;
const MAX_RANGE_ROWS: u64 = 50_000;
/// The application's queries compete with a read for as long as it lasts, so the background verification keeps it short.
const MAX_BACKGROUND_ROWS: u64 = 2_000;
const MAX_BACKGROUND_BYTES: u64 = 512 << 10;
/// The keys of a chunk must fit into one query, and into the memory of the server's range optimiser.
const MAX_LOOKUP_ROWS: u64 = 2_000;
/// An integer key is dense if its values span at most this many times the estimated number of rows.
const MAX_DENSE_SPAN: u64 = 3;

/// Returns the intended number of rows in a chunk of this kind.
pub(super) fn chunk_rows(comparison: Comparison<'_>, chunk: &Chunk) -> u64 {
    let Comparison { diff, plan, .. } = comparison;
    let maximum = if matches!(chunk, Chunk::Lookup { .. }) { MAX_LOOKUP_ROWS } else { MAX_RANGE_ROWS };
    let mut rows = (CHUNK_BYTES / plan.row_bytes()).min(maximum);
    if diff.method.is_measuring() {
        rows = rows.min(MAX_RANGE_ROWS / 5);
    }
    if diff.pacer.is_some() {
        rows = rows.min(MAX_BACKGROUND_ROWS).min(MAX_BACKGROUND_BYTES / plan.row_bytes());
    }

    // Readers wait for the rate limit between chunks, so that they hold no locks meanwhile. A chunk is therefore so
    // small that one chunk on each connection adds up to one second's allowance.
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
pub(crate) async fn split_off_chunk(
    comparison: Comparison<'_>,
    remaining: Chunk,
) -> TableResult<(Chunk, Option<Chunk>)> {
    let Comparison { diff, plan, .. } = comparison;
    let Some((side, range)) = remaining.range() else { return Ok((remaining, None)) };

    let table = plan.table(side).quoted();
    let rows = chunk_rows(comparison, &remaining);
    let mut session = diff.servers.server(plan.source_of(side)).session().await?;
    let bound = match compute_bound(&mut session, &table, range, rows, plan.group.estimated_rows).await? {
        Some(bound) => Some(bound),
        None => find_bound(&mut session, &table, range, rows).await?,
    };

    let Some(bound) = bound else { return Ok((remaining, None)) };
    if range.lower() == Some(&bound) {
        return Err(Interruption::Incomparable(format!(
            "the key of {} does not sort as its definition says",
            plan.table(side)
        )));
    }
    let (first, rest) = range.clone().split_at(bound);
    Ok((remaining.with_range(first), Some(remaining.with_range(rest))))
}

/// Computes the bound of at most `rows` rows of a dense integer key, which saves scanning them twice. Returns `None`
/// for any other key, and near the end of the range.
async fn compute_bound(
    session: &mut Session<'_>,
    table: &str,
    range: &KeyRange,
    rows: u64,
    estimated_rows: u64,
) -> TableResult<Option<KeyBound>> {
    if estimated_rows < rows {
        return Ok(None);
    }
    let Some(queries) = range.integer_span_sql("", table) else { return Ok(None) };

    let found = session.query(&queries).await?;
    let number =
        |index: usize| found.get(index)?.first()?.get_opt::<String, _>(0)?.ok()?.parse::<i128>().ok();
    let (Some(first), Some(last)) = (number(0), number(1)) else { return Ok(None) };

    let dense_spans = i128::from(rows)..i128::from(estimated_rows * MAX_DENSE_SPAN);
    if !dense_spans.contains(&(last - first)) {
        return Ok(None);
    }
    let bound = first + i128::from(rows) - 1;
    Ok(Some(KeyBound(vec![bound.to_string()])))
}

/// Returns the key that follows the first `rows` rows of `range`, or `None` if there is no such row.
async fn find_bound(
    session: &mut Session<'_>,
    table: &str,
    range: &KeyRange,
    rows: u64,
) -> TableResult<Option<KeyBound>> {
    let found = session.query(&[range.split_point_sql("", table, rows)]).await?;
    let Some(row) = found.into_iter().flatten().next() else { return Ok(None) };

    let value = |index| match row.as_ref(index) {
        Some(Value::Bytes(value)) => Some(value.as_slice()),
        _ => None,
    };
    let values = Vec::from_iter((0..row.len()).map_while(value));

    // A NULL can appear in the key only after DDL.
    let bound = range.key().bound(&values).ok_or(Interruption::Ddl)?;
    Ok(Some(bound))
}
