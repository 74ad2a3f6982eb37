//! Determines where the sync unit starts or resumes the binlog stream.
mod begin;
mod local_writes;
pub(super) mod previous_server;
pub(super) mod resume;
pub(super) mod unfinished_ddl;

use dm_binlog::{BinlogPosition, MariaDbGtidPos};
use dm_replication::StartAt;
use dm_target::{DdlRecord, ExecutedSet};
use dm_worker_core::tables::{PersistedDefinitions, TableRegistry};
use dm_worker_db::source::{SourceFingerprint, SourceGtids};

use super::rows::safe_mode::SafeMode;

/// The initial state of the pipeline.
pub(crate) struct StreamStart {
    pub at: StartAt,
    /// The GTID position at `at`, if a MariaDB GTID stream starts at a file position.
    pub gtids_at_start: Option<MariaDbGtidPos>,
    /// The transactions to skip, because they are applied.
    pub executed: ExecutedSet,
    /// The executed DDL statements of transactions that are not in `executed` yet.
    pub done_ddl: Vec<DdlRecord>,
    pub tables: TableRegistry,
    /// The table definitions that the meta schema already has.
    pub persisted: PersistedDefinitions,
    /// The source fingerprint of the checkpoint.
    pub fingerprint: Option<SourceFingerprint>,
    /// The position up to which the fingerprint shows this server's binlog to be applied. A MySQL GTID stream can
    /// start there, which saves the server's search for the position.
    pub applied_up_to: Option<BinlogPosition>,
    /// Tracks the changes that may have been applied before the stream started.
    pub safe_mode: SafeMode,
    /// The start position, if it is known.
    pub position: Option<BinlogPosition>,
    /// Whether no transaction after the start can already be applied.
    pub fresh: bool,
    /// Set if the stream reads a previous server's relay log, to the transactions that the current server has.
    pub surviving_gtids: Option<SourceGtids>,
    /// Whether DM's checkpoint table exists, and so has to be kept up to date.
    pub dm_table: bool,
}
