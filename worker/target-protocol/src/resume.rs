//! The progress that a takeover reads and a checkpoint writes.

use crate::batch::PartMark;
use crate::ddl::DdlRecord;
use crate::executed::{ExecutedSet, ResumePoint};
use crate::load::LoadState;

/// The definition of one source table, as the caller stores it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Definition {
    /// The source database. It is empty for entries that describe no table, which may have any name except
    /// `all` and `windows`.
    pub schema: String,
    /// Table of the source.
    pub table: String,
    /// The stored text. `None` deletes the row.
    pub text: Option<Vec<u8>>,
}

/// The checkpoint row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckpointRow {
    /// The executed set that the row itself holds (lanes may hold more).
    pub executed: ExecutedSet,
    /// Incremented by each start from an operator's position and each change of GTID mode.
    pub generation: u64,
    /// Identity of the source as the caller stored it.
    pub source_identity: String,
    /// The source fingerprint, which detects replaced binlog files in position mode.
    pub source_fingerprint: String,
    /// Table schemas as the caller stored them, all in one text.
    pub schemas: Vec<u8>,
    /// The definitions that have changed since `schemas` was stored. `None` if an older version wrote the
    /// checkpoint.
    pub definitions: Option<Vec<Definition>>,
    /// The binlog ranges whose changes may already be on the target, in the caller's format.
    pub windows: String,
}

/// The progress of a source, as read from the target during a takeover.
#[derive(Debug, Clone)]
pub struct ResumeState {
    /// The applied transactions, which the caller must skip.
    pub executed: ExecutedSet,
    /// Where to start reading: before the first hole of `executed`.
    pub resume_point: ResumePoint,
    /// Generation of the rows (0 before the first start).
    pub generation: u64,
    /// `None` until [`crate::Attachment::begin`] has started the main stream.
    pub checkpoint: Option<CheckpointRow>,
    /// The rules that the main stream has used, in the caller's format. Empty if none were stored.
    pub rules: Vec<u8>,
    /// The progress of a previous run was removed, but its rows may still be in the target's tables.
    pub meta_was_removed: bool,
    /// The description that [`crate::record_damage`] has stored since the task was last started.
    pub damage: Option<Vec<u8>>,
    /// A cutover has put the target in charge, so no row may be written.
    pub is_sealed: bool,
    /// The rules that [`crate::Attachment::store_transform`] had stored before the takeover.
    pub transform: Option<Vec<u8>>,
    /// The server that [`crate::Attachment::record_unlogged_copy`] has stored.
    pub server_of_unlogged_copy: Option<String>,
    /// Whether the target has lost commits that [`crate::TargetSpec::witness`] has seen.
    pub has_lost_commits: bool,
    /// The DDL whose outcome is unknown. The caller must first pass it to [`crate::Attachment::resolve_ddl`].
    pub unfinished_ddl: Option<DdlRecord>,
    /// Executed DDL statements of transactions that are not in the set yet: skip these statements.
    pub done_ddl: Vec<DdlRecord>,
    /// The marks of partly applied transactions.
    pub parts: Vec<PartMark>,
    /// The load, if one was planned.
    pub load: Option<LoadState>,
    /// The target's `max_allowed_packet` in bytes; a batch's text must stay below half of it.
    pub max_allowed_packet: usize,
    /// Whether the lane rows had a different epoch before the takeover.
    pub epoch_changed: bool,
}

/// Start of the main stream, or of a new generation.
#[derive(Debug, Clone)]
pub struct StartPoint {
    /// Everything before the start counts as applied.
    pub executed: ExecutedSet,
    /// Identity of the source.
    pub source_identity: String,
    /// The source fingerprint, which detects replaced binlog files in position mode.
    pub source_fingerprint: String,
    /// Table schemas at the start.
    pub schemas: Vec<u8>,
    /// The binlog ranges whose changes may already be on the target. May be empty.
    pub windows: String,
    /// The rules of the stream. An empty value is not stored.
    pub rules: Vec<u8>,
    /// Statements on other meta tables to commit in the same transaction.
    pub extra_statements: Vec<String>,
}

/// The changes to the checkpoint that add tables to a stream.
#[derive(Debug, Clone)]
pub struct AddedTables {
    /// All table schemas.
    pub schemas: Vec<u8>,
    /// The binlog ranges whose changes may already be on the target.
    pub windows: String,
    /// The new rules of the stream.
    pub rules: Vec<u8>,
}

/// The values that a checkpoint stores in addition to the executed set. `None` keeps the stored value.
#[derive(Debug, Clone, Default)]
pub struct CheckpointUpdate {
    /// Identity of the source.
    pub source_identity: Option<String>,
    /// The source fingerprint, which detects replaced binlog files in position mode.
    pub source_fingerprint: Option<String>,
    /// All table definitions in one text, which replaces all earlier `definitions`.
    pub schemas: Option<Vec<u8>>,
    /// The new rules of the stream.
    pub rules: Option<Vec<u8>>,
    /// The source tables that have no stored definition.
    pub tables: Option<Vec<u8>>,
    /// The definitions that have changed.
    pub definitions: Vec<Definition>,
    /// Statements on other meta tables to commit in the same transaction.
    pub extra_statements: Vec<String>,
}

impl CheckpointUpdate {
    /// Returns whether the update keeps every stored value.
    pub(crate) fn is_empty(&self) -> bool {
        self.source_identity.is_none()
            && self.source_fingerprint.is_none()
            && self.schemas.is_none()
            && self.rules.is_none()
            && self.tables.is_none()
            && self.definitions.is_empty()
            && self.extra_statements.is_empty()
    }
}

/// Counters of one attachment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TargetStats {
    /// Requests committed.
    pub requests: u64,
    /// Source transactions committed.
    pub transactions: u64,
    /// Row changes committed.
    pub rows: u64,
    /// The part of `rows` that belongs to load chunks.
    pub loaded_rows: u64,
    /// Row changes that matched no row, or too many.
    pub rows_missed: u64,
    /// The same count by quoted table name, for a limited number of tables.
    pub rows_missed_by_table: std::collections::BTreeMap<String, u64>,
    /// Warnings of row statements.
    pub warnings: u64,
    /// Requests retried after a deadlock or lock wait timeout.
    pub retries: u64,
    /// Unacknowledged batches, plus one if a concurrent DDL is running.
    pub in_flight: u64,
}

impl ResumeState {
    /// Updates the state after [`crate::Attachment::begin`] has started `generation`, which saves another takeover.
    pub fn record_start(&mut self, start: StartPoint, generation: u64) {
        self.executed = start.executed.with_generation(generation);
        self.resume_point = self.executed.resume_point();
        self.generation = generation;
        self.rules = start.rules;
        self.checkpoint = Some(CheckpointRow {
            executed: self.executed.clone(),
            generation,
            source_identity: start.source_identity,
            source_fingerprint: start.source_fingerprint,
            schemas: start.schemas,
            definitions: Some(Vec::new()),
            windows: start.windows,
        });
    }

    /// Updates the state after [`crate::Attachment::add_tables`].
    pub fn record_added_tables(&mut self, added: AddedTables) {
        self.rules = added.rules;
        if let Some(checkpoint) = &mut self.checkpoint {
            checkpoint.schemas = added.schemas;
            checkpoint.definitions = Some(Vec::new());
            checkpoint.windows = added.windows;
        }
    }
}
