#![cfg_attr(doc, doc = include_str!("../README.md"))]

mod chunks;
mod copy_order;
mod definitions;
mod key_midpoint;
mod key_order;
mod key_range;
mod overload;
mod progress;
mod reader_count;
mod row_query;
mod row_reader;
mod snapshot;
mod table_queries;
mod throttle;
mod truncated_scans;

use std::time::Duration;

use dm_proto::error::Code;
pub use dm_worker_core::key_bound::KeyBound;
use dm_worker_db::connection::QueryTimeout;

pub use self::{
    chunks::{CHUNK_BYTES, ChunkPlan, ChunkSize, MIN_CHUNK_ROWS},
    copy_order::{MAX_SHORT_SNAPSHOT_BYTES, TableGraph, single_snapshot_reason},
    definitions::{DatabaseList, TableDefinition},
    key_order::KeyComparer,
    key_range::{KeyRange, SplitKey},
    progress::{Progress, apply_rate_limit},
    reader_count::{ReaderCount, TRIAL_TIME},
    row_query::RowQuery,
    row_reader::{RowReader, row_bytes, text_values},
    snapshot::{
        Snapshot,
        bounds::{SourceSnapshot, read_binlog_end, wait_for_commits},
        connections::{connect_to_same_server, join_readers},
        end_of_binlog,
        guard::{GuardConnections, SnapshotGuard},
        read_lock::{ReadLock, list_nontransactional_tables, read_lock_for_dump},
        table_fingerprints::TableFingerprints,
        with_executed_gtids,
        write_lock::{LockMethod, WriteLock, may_flush_behind_hidden_statement},
    },
    table_queries::{
        CONCURRENT_DDL_WORKAROUND, list_tables, lock_and_probe_size, show_create, table_changed_error,
    },
    throttle::Throttle,
    truncated_scans::{MAX_SCAN_ATTEMPTS, TruncationRisk, further_row_sql, hide_from_optimiser},
};

/// The timeout for a short statement on the source.
pub const QUERY_TIMEOUT: QueryTimeout =
    QueryTimeout::source(Duration::from_secs(30)).with_code(Code::LoadFailed);
/// The timeout for a statement that may scan an entire index or table on the source.
const SCAN_TIMEOUT: QueryTimeout = QueryTimeout::source(Duration::from_secs(600)).with_code(Code::LoadFailed);
