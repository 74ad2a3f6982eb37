//! Finds out cheaply whether a chunk is equal, and otherwise which of its rows are suspect.
//!
//! A table with a unique key is read without coordination. If a row has the same values on both servers, the changes
//! in transit lead to the same values again. Without a key, a change in transit can hide a wrong number of identical
//! rows, so such a table is read in a pair of snapshots, and the rows in its window are suspects.
use std::time::Instant;

use dm_binlog::Flavor;
use dm_schema::diff::{RowHash, Side};
use dm_target::DdlTracking;
use dm_worker_scan::{CHUNK_BYTES, TruncationRisk};
use futures::future::try_join_all;

use super::{
    Comparison,
    read::{RowSink, read_chunk, unless_blocking_ddl},
    suspects::Buckets,
};
use crate::{
    context::DiffContext,
    error::{Interruption, TableResult},
    plan::{Chunk, TablePlan},
    servers::Sessions,
    session::{Server, Values},
    snapshots::{Pair, RowChanges, Unsettled},
};

/// The number of pairs that are opened in search of one whose window does not change a table without a key.
const QUIET_PAIR_ATTEMPTS: u32 = 3;
/// A table with more rows is not surveyed together with other tables.
const SMALL_TABLE_ROWS: u64 = 5_000;
/// A checksum query cannot be interrupted for DDL, so a table whose chunks can have any size must not exceed this size.
const MAX_CHECKSUM_BYTES: u64 = 8 * CHUNK_BYTES;

/// The result of a survey.
pub(super) struct Survey {
    /// The buckets with rows that may differ, or `None` if the chunk is equal.
    pub suspects: Option<Buckets>,
    /// The number of rows on this subtask's source.
    pub own_rows: u64,
    /// The table with the most rows in the chunk, and their number.
    pub largest_side: (Side, u64),
    pub by_checksum: bool,
}

/// Counts the rows of a chunk on each side, with the target last.
struct RowCounts(Vec<u64>);

impl RowCounts {
    fn new(plan: &TablePlan) -> Self {
        Self(vec![0; plan.shards.len() + 1])
    }

    fn add(&mut self, side: Side, rows: u64) {
        let index = if let Side::Shard(shard) = side { shard } else { self.0.len() - 1 };
        self.0[index] += rows;
    }

    fn on_sources(&self) -> u64 {
        self.0.iter().rev().skip(1).sum()
    }

    fn into_survey(self, comparison: Comparison<'_>, suspects: Option<Buckets>, by_checksum: bool) -> Survey {
        let Comparison { diff, plan, .. } = comparison;
        let counts = plan.sides(&Chunk::WholeTable).into_iter().zip(self.0);
        Survey {
            own_rows: counts
                .clone()
                .filter(|(side, _)| plan.source_of(*side) == Some(diff.servers.own))
                .map(|(_, rows)| rows)
                .sum(),
            largest_side: counts.max_by_key(|(_, rows)| *rows).unwrap_or((Side::Target, 0)),
            suspects,
            by_checksum,
        }
    }
}

/// Adds the hashes of source rows to buckets, and subtracts those of target rows.
struct HashSums<'a> {
    plan: &'a TablePlan,
    /// The sums are short, so that they stay in the CPU cache.
    sums: Vec<u64>,
    suspects: Buckets,
    counts: RowCounts,
    /// The windows whose rows are suspects even if they are equal.
    unsettled: Option<&'a Unsettled>,
}

impl RowSink for HashSums<'_> {
    const INSPECTS: bool = false;

    fn wants(&self, _: u128) -> bool {
        true
    }

    fn add(&mut self, side: Side, hash: RowHash, values: &Values) {
        let bucket = self.suspects.index(hash.identity);
        self.sums[bucket] = self.sums[bucket].wrapping_add(signed(side, hash.row >> 64) as u64);
        self.counts.add(side, 1);
        if let Some(unsettled) = self.unsettled {
            let mut changes = RowChanges::default();
            unsettled.add_changes(self.plan, side, values, &mut changes);
            self.suspects.0[bucket] |= changes.columns != 0;
        }
    }
}

/// Negates a value of the target, so that equal sides sum to zero.
fn signed(side: Side, value: u128) -> u128 {
    if side == Side::Target { value.wrapping_neg() } else { value }
}

/// Surveys a chunk, after waiting for the throttle.
pub(super) async fn survey(comparison: Comparison<'_>, chunk: &Chunk) -> TableResult<Survey> {
    let Comparison { diff, plan, .. } = comparison;
    diff.wait_for_turn().await;
    let mut sessions = diff.servers.sessions(&plan.sources(chunk)).await?;
    let unsettled = if comparison.may_hide_differences() {
        Box::pin(open_quiet_pair(comparison, &mut sessions)).await?
    } else {
        None
    };

    let started = Instant::now();
    let needs_rows = unsettled.is_some() || may_truncate_checksum(comparison, chunk);
    let mut tried_checksums = false;
    let mut equal = None;
    // The chooser counts its decisions, so it is asked only about chunks that suit checksums.
    if let Some(queries) = checksum_queries(comparison, chunk)
        && !needs_rows
        && diff.method.use_checksums()
    {
        tried_checksums = true;
        let comparing = compare_checksums(comparison, &mut sessions, &queries);
        equal = unless_blocking_ddl(comparison, chunk, comparing).await?;
    }

    // Checksums can show only that a chunk is equal. Finding the suspects needs the rows.
    let by_checksum = equal.is_some();
    let (counts, suspects) = match equal {
        Some(counts) => (counts, None),
        None => compare_hashes(comparison, &mut sessions, chunk, unsettled.as_ref()).await?,
    };

    if matches!(chunk, Chunk::Range { .. }) {
        diff.method.record(tried_checksums, counts.on_sources() * plan.row_bytes(), started.elapsed());
    }
    sessions.close().await?;
    Ok(counts.into_survey(comparison, suspects, by_checksum))
}

/// Returns whether a checksum of the chunk would have several scans, on a server that can truncate one of them.
fn may_truncate_checksum(comparison: Comparison<'_>, chunk: &Chunk) -> bool {
    let Comparison { diff, plan, .. } = comparison;
    let has_several_intervals = chunk.range().is_some_and(|(_, range)| !range.intervals().is_empty());
    plan.sides(chunk).into_iter().any(|side| match plan.truncation_risk(&diff.servers, side) {
        TruncationRisk::None => false,
        TruncationRisk::ShortResults => has_several_intervals,
        TruncationRisk::AllResults => true,
    })
}

/// Opens a pair of snapshots, and tries again a few times while its windows change the table. Returns the windows of
/// the last pair, or `None` if they leave the table unchanged.
async fn open_quiet_pair(
    comparison: Comparison<'_>,
    sessions: &mut Sessions<'_>,
) -> TableResult<Option<Unsettled>> {
    let Comparison { diff, plan, .. } = comparison;
    let mut active = None;
    for _ in 0..QUIET_PAIR_ATTEMPTS {
        let mut pair = Pair::open(&diff.servers, &diff.pairs, sessions).await?;
        pair.release();
        active =
            Some(pair.unsettled(Some(plan), false).await?).filter(|unsettled| unsettled.is_active_in(plan));
        if active.is_none() {
            break;
        }
    }
    Ok(active)
}

/// Reads a chunk's rows, and returns their numbers and the suspect buckets, if there are any.
async fn compare_hashes(
    comparison: Comparison<'_>,
    sessions: &mut Sessions<'_>,
    chunk: &Chunk,
    unsettled: Option<&Unsettled>,
) -> TableResult<(RowCounts, Option<Buckets>)> {
    let plan = comparison.plan;
    let new_sink = || {
        let suspects = Buckets::for_chunk(chunk);
        HashSums { plan, sums: vec![0; suspects.0.len()], suspects, counts: RowCounts::new(plan), unsettled }
    };
    let (sink, bytes) = read_chunk(comparison, sessions, chunk, new_sink).await?;
    let HashSums { sums, mut suspects, counts, .. } = sink;

    if let Some(row_bytes) = bytes.checked_div(counts.on_sources()) {
        plan.set_row_bytes(row_bytes);
    }

    for (is_suspect, sum) in suspects.0.iter_mut().zip(sums) {
        *is_suspect |= sum != 0;
    }
    let has_suspects = suspects.0.contains(&true);
    Ok((counts, has_suspects.then_some(suspects)))
}

/// Returns the checksum query for each table of a chunk, or `None` if checksums do not suit the chunk.
fn checksum_queries(comparison: Comparison<'_>, chunk: &Chunk) -> Option<Vec<(Side, String)>> {
    let Comparison { diff, plan, .. } = comparison;
    let is_short = chunk.is_bounded()
        || (1..MAX_CHECKSUM_BYTES).contains(&(plan.group.estimated_rows * plan.row_bytes()));
    if !is_short || matches!(chunk, Chunk::Lookup { .. }) {
        return None;
    }

    let range = chunk.range().and_then(|(_, range)| range.condition());
    let query = |side| {
        let items = checksum_items(diff, plan, side)?;
        let conditions = [range.as_slice(), plan.filters.required_rows(side)].concat();
        Some((side, plan.select(side, &items, &conditions)))
    };
    plan.sides(chunk).into_iter().map(query).collect()
}

/// Returns the select items for the number of rows and for the sum of 64 bits of each row's salted hash.
fn checksum_items(diff: &DiffContext, plan: &TablePlan, side: Side) -> Option<String> {
    let context = &diff.servers.context;
    let seed = diff.seed;
    let row = format!("CONCAT_WS(',',_binary'{seed:x}',{})", plan.comparison.checksum_fields(side)?);

    // TiDB computes SHA1 on its storage nodes, but not SHA2, so SHA1 is preferred for a TiDB target. The source must
    // have the function too, and MySQL 9.6 has removed SHA1.
    let has_sha1 = context.identity.flavor == Flavor::MariaDb || !context.identity.version_at_least([9, 0]);
    let uses_sha1 = context.profile.ddl == DdlTracking::Jobs && has_sha1 && context.other_subtasks.is_empty();
    let hash = if uses_sha1 { format!("SHA1({row})") } else { format!("SHA2({row},256)") };

    // A row that exceeds `max_allowed_packet` has no hash. It counts only on the source, so that the sums disagree.
    let without_hash = u8::from(side != Side::Target);
    Some(format!(
        "COUNT(*),COALESCE(SUM(IFNULL(CAST(CONV(LEFT({hash},16),16,10) AS UNSIGNED),CAST({without_hash} AS UNSIGNED))),0)"
    ))
}

/// Runs the checksum queries, and returns the numbers of rows if the chunk is equal. Returns `None` if the chunk
/// differs, or if a result is unreadable or may be truncated.
async fn compare_checksums(
    comparison: Comparison<'_>,
    sessions: &mut Sessions<'_>,
    queries: &[(Side, String)],
) -> TableResult<Option<RowCounts>> {
    let Comparison { diff, plan, .. } = comparison;
    let mut running = Vec::new();
    for (server, session) in sessions.all() {
        let (sides, queries): (Vec<Side>, Vec<String>) =
            queries.iter().filter(|(side, _)| plan.source_of(*side) == server).cloned().unzip();
        running.push(
            async move { Ok::<_, Interruption>(sides.into_iter().zip(session.query(&queries).await?)) },
        );
    }

    let mut counts = RowCounts::new(plan);
    let mut row_balance = 0_u128;
    let mut hash_balance = 0_u128;
    for (side, rows) in try_join_all(running).await?.into_iter().flatten() {
        let number = |column: usize| rows.first()?.get_opt::<String, _>(column)?.ok()?.parse::<u128>().ok();
        let (Some(count), Some(sum)) = (number(0), number(1)) else { return Ok(None) };
        if plan.truncation_risk(&diff.servers, side).affects(count as u64) {
            return Ok(None);
        }
        counts.add(side, count as u64);
        row_balance = row_balance.wrapping_add(signed(side, count));
        hash_balance = hash_balance.wrapping_add(signed(side, sum));
    }

    diff.servers.throttle.count(counts.on_sources(), counts.on_sources() * plan.row_bytes());
    let is_equal = row_balance == 0 && hash_balance == 0;
    Ok(is_equal.then_some(counts))
}

/// Surveys those tables that are small and simple with one round trip to each server. Returns an entry for each plan:
/// the number of rows if the table is shown to be equal, and `None` if it needs the usual comparison.
pub(crate) async fn survey_small_tables(
    diff: &DiffContext,
    plans: &[&TablePlan],
) -> TableResult<Vec<Option<u64>>> {
    let servers = &diff.servers;
    let mut equal = vec![None; plans.len()];
    let (limit, _) = servers.throttle.limit_and_delay();
    if limit != Default::default() || diff.method.use_checksums() {
        return Ok(equal);
    }

    let is_small = |plan: &TablePlan| {
        let rows = plan.group.estimated_rows;
        plan.shards.len() == 1
            && (plan.is_transactional || diff.pacer.is_none())
            && plan.comparison.is_unique()
            && rows < SMALL_TABLE_ROWS
            && rows * plan.row_bytes() < CHUNK_BYTES
    };
    let (indexes, small): (Vec<usize>, Vec<&TablePlan>) =
        plans.iter().copied().enumerate().filter(|(_, plan)| is_small(plan)).unzip();

    diff.wait_for_turn().await;
    let (on_source, on_target) = tokio::try_join!(
        hash_small_tables(diff, &servers.sources[servers.own].server, Side::Shard(0), &small),
        hash_small_tables(diff, &servers.target, Side::Target, &small),
    )?;

    for (index, (source, target)) in indexes.into_iter().zip(on_source.into_iter().zip(on_target)) {
        let rows = source.rows;
        let plan = plans[index];
        let may_be_truncated = |side| {
            // A truncated scan still returns its first row, unless a filter rejects that row.
            let is_certainly_empty = rows == 0 && plan.filters.required_rows(side).is_empty();
            !is_certainly_empty && plan.truncation_risk(servers, side).affects(rows)
        };
        let is_complete =
            rows < SMALL_TABLE_ROWS && ![Side::Shard(0), Side::Target].into_iter().any(may_be_truncated);
        if is_complete && source == target {
            equal[index] = Some(rows);
        }
    }
    Ok(equal)
}

/// The number of rows that were read from a table, and the sum of their hashes.
#[derive(Clone, Copy, Default, PartialEq)]
struct TableTotals {
    rows: u64,
    hash_sum: u128,
}

/// Returns the totals of the first [`SMALL_TABLE_ROWS`] rows of each table.
async fn hash_small_tables(
    diff: &DiffContext,
    server: &Server,
    side: Side,
    plans: &[&TablePlan],
) -> TableResult<Vec<TableTotals>> {
    let select = |plan: &TablePlan| {
        plan.select(side, plan.comparison.select_list(side), plan.filters.required_rows(side))
    };
    let queries: Vec<String> =
        plans.iter().map(|plan| format!("{} LIMIT {SMALL_TABLE_ROWS}", select(plan))).collect();

    let mut totals = vec![TableTotals::default(); plans.len()];
    let mut scratch = Vec::new();
    server
        .session()
        .await?
        .stream(&queries, None, |table, values| {
            let hash = plans[table].comparison.hash_row(side, values, diff.seed, &mut scratch);
            let total = &mut totals[table];
            total.rows += 1;
            total.hash_sum = total.hash_sum.wrapping_add(hash.row);
        })
        .await?;
    Ok(totals)
}
