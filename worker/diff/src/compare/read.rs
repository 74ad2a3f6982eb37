//! Reads the rows of a chunk from all its servers, and gives way to DDL.
use std::{collections::HashSet, time::Duration};

use dm_schema::diff::{RowHash, RowValues, Side};
use dm_worker_scan::{MAX_SCAN_ATTEMPTS, TruncationRisk};
use futures::future::try_join_all;
use parking_lot::Mutex;

use super::{
    Action, Comparison,
    confirmed_scans::{Scan, stream_confirmed, truncated_scans_error},
};
use crate::{
    error::{Interruption, TableResult},
    plan::Chunk,
    servers::Sessions,
    session::Values,
};

/// How often a long read checks whether it blocks DDL.
const DDL_PROBE_INTERVAL: Duration = Duration::from_millis(750);
/// With more keys in one query, the optimiser may run out of memory and scan the table.
const MAX_LOOKUP_KEYS: usize = 200;

/// Receives the rows of a chunk.
pub(super) trait RowSink: Send {
    /// Whether the sink inspects rows. It then gets the rows that the load excludes too, and each row ends with the
    /// values that a repair needs and with its filter flags.
    const INSPECTS: bool;

    /// Returns whether rows with this identity are of interest.
    fn wants(&self, identity: u128) -> bool;

    /// Consumes a wanted row.
    fn add(&mut self, side: Side, hash: RowHash, values: &Values);
}

/// Passes the rows of a chunk to a new sink, and returns that sink and the size of the source rows.
pub(super) async fn read_chunk<S: RowSink>(
    comparison: Comparison<'_>,
    sessions: &mut Sessions<'_>,
    chunk: &Chunk,
    new_sink: impl Fn() -> S + Send + Sync,
) -> TableResult<(S, u64)> {
    let reader = ChunkReader { comparison, chunk, inspects: S::INSPECTS };
    let reading = async {
        for _ in 0..MAX_SCAN_ATTEMPTS {
            let mut sink = new_sink();
            if let Some(bytes) = reader.read_into(sessions, &mut sink).await? {
                return Ok((sink, bytes));
            }
        }
        Err(truncated_scans_error())
    };
    unless_blocking_ddl(comparison, chunk, reading).await
}

/// Returns the identities of those `target_rows` whose key a source table has now. Unlike a scan, a lookup cannot miss a
/// row because the server has ended a result too early.
pub(super) async fn find_on_sources(
    comparison: Comparison<'_>,
    chunk: &Chunk,
    target_rows: &[&RowValues],
) -> TableResult<HashSet<u128>> {
    let Comparison { diff, plan, .. } = comparison;
    let reader = ChunkReader { comparison, chunk, inspects: true };
    let mut sessions = diff.servers.sessions(&plan.sources(chunk)).await?;

    let mut found = HashSet::new();
    for keys in target_rows.chunks(MAX_LOOKUP_KEYS) {
        let lookups = reader.lookups(Side::Target, keys);
        // A truncated result is acceptable here, because the scan before it has been confirmed.
        let reading = reader.read(&mut sessions, lookups, |_, hash, _| _ = found.insert(hash.identity));
        unless_blocking_ddl(comparison, chunk, reading).await?;
    }
    sessions.close().await?;
    Ok(found)
}

/// Runs `reading`, and abandons it as soon as DDL waits for one of the chunk's tables. The application's queries would
/// queue behind that statement. Also abandons a long read whose snapshot keeps the source from purging its history.
pub(super) async fn unless_blocking_ddl<T>(
    comparison: Comparison<'_>,
    chunk: &Chunk,
    reading: impl Future<Output = TableResult<T>>,
) -> TableResult<T> {
    let Comparison { diff, plan, .. } = comparison;
    let probing = async {
        let sides = plan.sides(chunk);
        loop {
            tokio::time::sleep(DDL_PROBE_INTERVAL).await;
            if !chunk.is_bounded() && diff.servers.throttle.is_history_too_long() {
                let reason = "the source exceeded max-history-length while the table, which has no suitable \
                              key, was read";
                return Err(Interruption::Rejected(reason.to_owned()));
            }

            // `None` stands for the target.
            let servers: Vec<_> = plan.sources(chunk).into_iter().map(Some).chain([None]).collect();
            for server in servers {
                let tables: Vec<_> = sides
                    .iter()
                    .filter(|side| plan.source_of(**side) == server)
                    .map(|side| plan.table(*side))
                    .collect();
                if diff.servers.server(server).has_waiting_ddl(&tables).await? {
                    return Err(Interruption::Ddl);
                }
            }
        }
    };
    tokio::select! {
        read = Box::pin(reading) => read,
        interrupted = Box::pin(probing) => interrupted,
    }
}

struct ChunkReader<'a> {
    comparison: Comparison<'a>,
    chunk: &'a Chunk,
    inspects: bool,
}

impl ChunkReader<'_> {
    /// Reads the chunk once. Returns the size of the source rows, or `None` if a server has truncated a result, so that
    /// `sink` lacks rows.
    async fn read_into(
        &self,
        sessions: &mut Sessions<'_>,
        sink: &mut impl RowSink,
    ) -> TableResult<Option<u64>> {
        if let Chunk::Lookup { side, range, .. } = self.chunk {
            return self.read_by_lookup(sessions, *side, range.condition(), sink).await;
        }

        let sides = self.comparison.plan.sides(self.chunk);
        let tables = sides.into_iter().map(|side| (side, self.chunk.condition(side))).collect();
        self.read(sessions, tables, |side, hash, values| {
            if sink.wants(hash.identity) {
                sink.add(side, hash, values);
            }
        })
        .await
    }

    /// Reads a key range on `first`, and then the rows with the same keys on the opposite side.
    async fn read_by_lookup(
        &self,
        sessions: &mut Sessions<'_>,
        first: Side,
        range: Option<String>,
        sink: &mut impl RowSink,
    ) -> TableResult<Option<u64>> {
        let plan = self.comparison.plan;
        let mut keys = Vec::new();
        let mut identities = HashSet::new();
        let walked = self.read(sessions, vec![(first, range)], |side, hash, values| {
            if sink.wants(hash.identity) {
                keys.push(plan.key_of(values));
                identities.insert(hash.identity);
                sink.add(side, hash, values);
            }
        });
        let Some(walked_bytes) = walked.await? else { return Ok(None) };

        let lookups = self.lookups(first, &Vec::from_iter(keys.iter().map(Vec::as_slice)));
        let looked_up = self.read(sessions, lookups, |side, hash, values| {
            // A collation can match further rows, which belong to other chunks, so accept only the requested keys.
            if identities.contains(&hash.identity) && sink.wants(hash.identity) {
                sink.add(side, hash, values);
            }
        });
        Ok(looked_up.await?.map(|bytes| walked_bytes + bytes))
    }

    /// Returns the chunk's other tables, each with the condition that selects the keys of rows from `first`.
    fn lookups(&self, first: Side, keys: &[&RowValues]) -> Vec<(Side, Option<String>)> {
        let plan = self.comparison.plan;
        let mut lookups = Vec::new();
        for side in plan.sides(self.chunk).into_iter().filter(|side| *side != first) {
            let may_exist = |key: &&RowValues| match side {
                Side::Shard(shard) => plan.comparison.may_belong_to(shard, key),
                Side::Target => true,
            };
            let keys: Vec<&RowValues> = keys.iter().copied().filter(may_exist).collect();
            if !keys.is_empty() {
                lookups.push((side, Some(plan.comparison.lookup_condition(first, side, &keys))));
            }
        }
        lookups
    }

    /// Reads the rows of `tables` that meet their conditions, from all servers concurrently. Returns the size of the
    /// source rows, or `None` if a server has truncated a result.
    async fn read(
        &self,
        sessions: &mut Sessions<'_>,
        tables: Vec<(Side, Option<String>)>,
        on_row: impl FnMut(Side, RowHash, &Values) + Send,
    ) -> TableResult<Option<u64>> {
        let Comparison { diff, plan, .. } = self.comparison;
        let on_row = &Mutex::new(on_row);
        let throttle = &diff.servers.throttle;
        // A chunk of any size must be throttled during the read, unless the read blocks its writers.
        let paces = !self.chunk.is_bounded() && plan.is_transactional;

        let mut reading = Vec::new();
        for (server, session) in sessions.all() {
            let mut sides = Vec::new();
            let mut scans = Vec::new();
            for (side, condition) in tables.iter().filter(|(side, _)| plan.source_of(*side) == server) {
                scans.extend(self.scans(*side, condition.as_ref()));
                sides.resize(scans.len(), *side);
            }

            reading.push(async move {
                let mut scratch = Vec::new();
                let mut rows = 0;
                let is_source = server.is_some();
                let pace = if paces && is_source { Some(throttle) } else { None };
                let hash_row = |query: usize, values: &Values| {
                    rows += 1;
                    let hash = plan.comparison.hash_row(sides[query], values, diff.seed, &mut scratch);
                    on_row.lock()(sides[query], hash, values);
                };

                let bytes = if session.server.truncates_scans() {
                    Box::pin(stream_confirmed(session, &scans, pace, hash_row)).await?
                } else {
                    let queries = Vec::from_iter(scans.iter().map(Scan::to_sql));
                    Some(session.stream(&queries, pace, hash_row).await?)
                };

                if is_source && !paces {
                    throttle.count(rows, bytes.unwrap_or(0));
                }
                let source_bytes = bytes.map(|bytes| if is_source { bytes } else { 0 });
                Ok::<_, Interruption>(source_bytes)
            });
        }

        // The sum is `None` if the result of any server is `None`.
        Ok(try_join_all(reading).await?.into_iter().sum())
    }

    /// Returns the queries for the rows of one table that meet `condition`. On a server that truncates scans, a key range
    /// is divided so that within a query one scan cannot truncate another.
    fn scans(&self, side: Side, condition: Option<&String>) -> Vec<Scan> {
        let Comparison { diff, plan, .. } = self.comparison;
        let risk = plan.truncation_risk(&diff.servers, side);
        if risk == TruncationRisk::None || condition.is_none() {
            return vec![self.scan(side, condition, risk)];
        }

        let range = self.chunk.range_on(side).filter(|range| range.condition().as_ref() == condition);
        let Some(range) = range else {
            // The condition is a list of keys. Each key is a scan of its own, so a result of any size may lack rows.
            return vec![self.scan(side, condition, TruncationRisk::AllResults)];
        };

        let mut intervals = range.intervals();
        if intervals.is_empty() {
            intervals.extend(condition.cloned());
        }
        let mut scans =
            Vec::from_iter(intervals.iter().map(|interval| self.scan(side, Some(interval), risk)));
        if risk == TruncationRisk::AllResults {
            // Read the partitions in key order. An ordered read does not prefetch rows, so the scan of one partition
            // cannot truncate that of the next.
            for scan in &mut scans {
                scan.from += &format!(" ORDER BY {}", range.key().column_list());
            }
        }
        scans
    }

    fn scan(&self, side: Side, condition: Option<&String>, risk: TruncationRisk) -> Scan {
        let Comparison { plan, action, .. } = self.comparison;
        let mut items = plan.comparison.select_list(side).to_owned();
        let mut conditions = Vec::from_iter(condition.cloned());

        if self.inspects {
            if let (Side::Shard(shard), Some(Ok(repair))) = (side, &plan.repair)
                && action != Action::None
            {
                items += repair.extra_select_items(shard);
            }
            items += &format!(",{}", plan.filters.flags(side));
            conditions.extend(plan.filters.selected_rows(side).cloned());
        } else {
            conditions.extend_from_slice(plan.filters.required_rows(side));
        }
        Scan { items, from: plan.table_and_conditions(side, &conditions), risk }
    }
}
