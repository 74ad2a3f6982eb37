//! Where the stream begins, and whether the source is still the one that was followed.
pub(super) mod begin;
pub(super) mod resume;
pub(super) mod unfinished_ddl;

use dm_binlog::BinlogPosition;
use dm_replication::StartAt;
use dm_target::{DdlRecord, ExecutedSet};

use super::rows::safe_mode::SafeMode;
use crate::{
    source::SourceProof,
    tables::{at_target::AtTarget, registry::Tables},
};

/// Everything the pipeline starts from.
pub struct Start {
    pub at: StartAt,
    /// Members are skipped.
    pub executed: ExecutedSet,
    /// DDL statements that ran, of transactions that are not in the set yet.
    pub done_ddl: Vec<DdlRecord>,
    pub tables: Tables,
    /// What the target has of their definitions.
    pub at_target: AtTarget,
    /// What the source had when it was followed before.
    pub proof: Option<SourceProof>,
    /// Up to here the server's binlog is applied, as its proof says: a stream by GTID can begin there without the server's
    /// search for its place.
    pub known: Option<BinlogPosition>,
    /// Says what may have been applied before the stream began.
    pub safe_mode: SafeMode,
    /// Where the stream begins, as far as it is known.
    pub position: Option<BinlogPosition>,
    /// Nothing above the start is applied.
    pub fresh: bool,
    /// DM's form of the checkpoint is there to be kept up to date.
    pub dm_table: bool,
}

// SHIM
#[allow(unused_imports)]
pub use crate::checkpoint::{same_source, statements_since};
