//! The load manifest, which is stored on the target with the chunk records so that an interrupted load can
//! resume.
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use dm_binlog::BinlogLocation;
use dm_proto::error::Code;
use dm_schema::TableName;
use dm_target::ChunkState;
use dm_worker_core::{
    checkpoint::{
        AddedRules, AppliedBefore, BaseStream, LoadOverlap, LoadedTable, compress_if_large,
        decompress_if_needed, reload_instructions,
    },
    context::SubtaskContext,
};
use dm_worker_db::{catalog::TableSize, failure::Failure, source::ServerLocation};
use dm_worker_scan::DatabaseList;
use serde::{Deserialize, Serialize};

use crate::chunk_id::ChunkId;

/// The snapshots and tables of a load. The serialised field names are part of the stored format.
#[derive(Debug, Clone, Default, Serialize, Deserialize, PartialEq, Eq)]
pub(crate) struct LoadManifest {
    /// Whether the chunks record key ranges. Earlier releases recorded conditions, see [`crate::prepare`].
    #[serde(default)]
    pub has_ranges: bool,
    /// The position at which the tables had their definitions, followed by those of later snapshots.
    pub snapshots: Vec<SnapshotPoint>,
    pub tables: Vec<ManifestTable>,
    /// The rules that selected and routed the tables, see [`dm_worker_core::rules::load_rules_text`]. Earlier
    /// releases did not store them.
    #[serde(default)]
    pub rules: Option<String>,
    /// The source fingerprint, which verifies that the source still has its binlog since the first snapshot.
    #[serde(default, rename = "proof")]
    pub source_fingerprint: String,
    /// The sources that had been removed from the task when the load started, see
    /// [`crate::history::list_removed_sources`].
    #[serde(default, rename = "strangers")]
    pub removed_sources: Vec<String>,
    /// Set if the tables are being added to an existing task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub added: Option<BaseStream>,
    /// Whether an earlier load has finished, so that users rely on the replication of the other tables.
    #[serde(default)]
    pub is_live: bool,
    /// Whether the stream has started before all tables were created. It executes no DDL while this is set, so the
    /// missing tables still have the manifest's definitions.
    #[serde(default)]
    pub creates_late: bool,
    #[serde(default)]
    pub databases: DatabaseList,
    /// The highest [`ManifestTable::copy_id`] so far.
    #[serde(default)]
    pub last_copy_id: u64,
    /// The target tables of earlier loads that may hold rows of another origin.
    #[serde(default)]
    pub shared_targets: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub ended_runs: EndedRuns,
    #[serde(default)]
    pub pending: Option<PendingMoves>,
}

/// The runs of other tasks whose rows are gone. The key identifies a run and its progress. The value has the quoted and
/// folded target tables that a load has found empty while the run was at that progress.
pub(crate) type EndedRuns = BTreeMap<String, BTreeSet<String>>;

/// The effect of a DDL statement on the names of the tables. It is valid only if the transaction is in the executed set.
#[derive(Debug, Clone, Default, Serialize, Deserialize, PartialEq, Eq)]
pub(crate) struct PendingMoves {
    pub transaction: String,
    /// The name of each table before and after the statement. A dropped table has no name afterwards.
    pub names: Vec<(StoredName, Option<StoredName>)>,
}

/// A database and a table.
pub(crate) type StoredName = (String, String);

/// The position of a snapshot from which chunks were read.
#[derive(Debug, Clone, Default, Serialize, Deserialize, PartialEq, Eq)]
pub(crate) struct SnapshotPoint {
    pub point: ServerLocation,
    /// Whether the source logged full row images at the time. Only then can later changes be replayed over
    /// rows that already contain them.
    #[serde(rename = "whole_rows")]
    pub full_row_images: bool,
    /// The GTIDs of a snapshot that the task identifies by position. They are only reported.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub unused_gtids: String,
}

impl SnapshotPoint {
    /// Records a position on the subtask's current source server. The GTIDs are used only in GTID mode.
    pub(crate) fn new(context: &SubtaskContext, at: &BinlogLocation) -> Self {
        let mut at = at.clone();
        let unused_gtids = if context.gtid_mode() { String::new() } else { std::mem::take(&mut at.gtids) };
        let point = ServerLocation { server: context.identity.unique_id(), at };
        Self { point, full_row_images: logs_full_row_images(context), unused_gtids }
    }
}

/// One source table of the load.
#[derive(Debug, Clone, Default, Serialize, Deserialize, PartialEq, Eq)]
pub(crate) struct ManifestTable {
    pub schema: String,
    pub table: String,
    pub target_schema: String,
    pub target_table: String,
    /// The table's definition as of `first_snapshot`.
    pub create: String,
    /// Identifies the current copy of the table. A reset assigns a new ID, which invalidates all chunk records at once.
    #[serde(default)]
    pub copy_id: u64,
    /// How often the load has discarded copied rows because of a row change.
    #[serde(default)]
    pub resets: u32,
    /// The source's estimates of the number of rows and of their length.
    #[serde(default)]
    pub rows: u64,
    #[serde(default)]
    pub row_bytes: u64,
    /// In the manifest of an earlier release, the table's chunks have the IDs `first_chunk..end_chunk`.
    #[serde(default, rename = "first", skip_serializing)]
    pub first_chunk: u64,
    #[serde(default, rename = "end", skip_serializing)]
    pub end_chunk: u64,
    /// The table's rows on the target come from the snapshots `first_snapshot..=last_snapshot`.
    #[serde(rename = "from")]
    pub first_snapshot: usize,
    #[serde(rename = "to")]
    pub last_snapshot: usize,
    /// Whether the source dropped the table before it was completely copied.
    #[serde(default, rename = "gone")]
    pub dropped: bool,
    /// Whether the load may delete and overwrite the target table's rows. The table was missing or empty, and
    /// only this source table can have written to it.
    pub may_empty: bool,
    /// Whether the load may replace the target table's rows, repeatedly if necessary. They are from a
    /// previous run or the operator has allowed it, and only this source table can have written to the table
    /// since.
    #[serde(default)]
    pub replaces: bool,
    /// Whether the load keeps the target table's rows, and only this source table writes to the table. A chunk can
    /// then be written again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_rows: bool,
    /// Whether the table was reset although it cannot be emptied. Copied rows may then lie outside its ranges.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_stray_rows: bool,
    #[serde(rename = "made")]
    pub created_by_load: bool,
    /// Whether the target table must be emptied before more rows are written.
    #[serde(default, rename = "empty")]
    pub must_empty: bool,
    /// Whether the target table must be created again, see [`crate::rounds`]. `create` is empty until it is dropped.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_detached: bool,
    /// Whether the secondary indexes are added after the rows.
    #[serde(default, rename = "keys_later")]
    pub defers_indexes: bool,
    /// Whether the table is non-transactional and unlocked. Its rows may then be from any time between
    /// `first_snapshot` and the end of the copy.
    #[serde(default, rename = "moves")]
    pub changes_during_read: bool,
}

impl ManifestTable {
    pub(crate) fn new(source: &TableName, target: &TableName) -> Self {
        let mut entry = Self::default();
        entry.set_names(source, target);
        entry
    }

    pub(crate) fn set_names(&mut self, source: &TableName, target: &TableName) {
        self.schema.clone_from(&source.schema);
        self.table.clone_from(&source.table);
        self.target_schema.clone_from(&target.schema);
        self.target_table.clone_from(&target.table);
    }

    pub(crate) fn source(&self) -> TableName {
        TableName::new(&self.schema, &self.table)
    }

    pub(crate) fn target(&self) -> TableName {
        TableName::new(&self.target_schema, &self.target_table)
    }

    pub(crate) fn chunk_ids(&self) -> Range<u64> {
        match self.copy_id {
            0 => self.first_chunk..self.end_chunk,
            id => ChunkId::range_of_copies(id..=id),
        }
    }

    /// Returns whether rows may be written again, because they can only overwrite this table's own rows or
    /// rows that the load may replace, or because duplicates are skipped.
    pub(crate) fn may_overwrite(&self) -> bool {
        self.may_empty || self.replaces || self.keeps_rows
    }

    /// Returns the table's part of `chunks`, which are sorted by ID.
    pub(crate) fn own_chunks<'c>(&self, chunks: &'c [ChunkState]) -> &'c [ChunkState] {
        let ids = self.chunk_ids();
        let before = |id: u64| chunks.partition_point(|state| state.chunk.id < id);
        &chunks[before(ids.start)..before(ids.end)]
    }

    pub(crate) fn size(&self) -> TableSize {
        TableSize { name: self.source(), rows: self.rows, row_bytes: self.row_bytes }
    }
}

impl LoadManifest {
    /// Returns the quoted target tables of this load and of earlier loads that may hold rows of another origin.
    pub(crate) fn all_shared_targets(&self) -> BTreeSet<String> {
        let own = self.tables.iter().filter(|entry| !entry.may_empty).map(|entry| entry.target().quoted());
        own.chain(self.shared_targets.iter().cloned()).collect()
    }

    /// Decodes a stored manifest, which may be compressed.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, Failure> {
        let text = decompress_if_needed(bytes).map_err(invalid_manifest_error)?;
        serde_json::from_slice(&text).map_err(invalid_manifest_error)
    }

    /// Serialises the manifest, and compresses it if the target's `max_packet` requires that.
    pub(crate) fn encode(&self, max_packet: usize) -> Result<Vec<u8>, Failure> {
        let text = serde_json::to_vec(self).map_err(|e| Failure::internal(e.to_string()))?;
        Ok(compress_if_large(text, max_packet))
    }

    /// Records the binlog position at the end of the copy. Tables that changed while they were read may
    /// contain changes up to that position.
    pub(crate) fn record_copy_end(&mut self, point: SnapshotPoint) {
        let end = self.snapshots.len();
        self.snapshots.push(point);
        for table in &mut self.tables {
            if table.changes_during_read && !table.dropped {
                table.last_snapshot = end;
            }
        }
    }

    /// Repeats [`Self::record_copy_end`] for a finished load. Only the checkpoint's `windows` store that position.
    pub(crate) fn restore_copy_end(&mut self, windows: &str) -> Result<(), Failure> {
        if let Some(AppliedBefore::Loaded(loaded)) = AppliedBefore::parse(windows)?.pop()
            && let Some(point) = loaded.points.into_iter().nth(self.snapshots.len())
        {
            self.record_copy_end(SnapshotPoint { point, ..SnapshotPoint::default() });
        }
        Ok(())
    }

    /// Returns the checkpoint text that tells replication which changes each table already contains. The text
    /// is empty if replication starts at the only snapshot.
    pub(crate) fn applied_before_text(&self) -> String {
        let rules = self.added.clone().zip(self.rules.clone());
        let added = rules.map(|(added, newer)| AddedRules { former: added.rules, newer });

        let later = self.tables.iter().filter(|t| t.last_snapshot > 0 || t.dropped || added.is_some());
        let tables: Vec<LoadedTable> = later
            .map(|t| LoadedTable {
                schema: t.schema.clone(),
                table: t.table.clone(),
                has: t.first_snapshot,
                may: t.last_snapshot,
                gone: t.dropped,
            })
            .collect();

        if tables.is_empty() && added.is_none() {
            return String::new();
        }

        let points = self.snapshots.iter().map(|s| s.point.clone()).collect();
        AppliedBefore::Loaded(LoadOverlap { points, tables, added }).to_text()
    }
}

/// Returns whether the source logs full row images. MariaDB's `FULL_NODUP` does not count, because it omits
/// columns.
pub(crate) fn logs_full_row_images(context: &SubtaskContext) -> bool {
    let identity = &context.identity;
    identity.variable("binlog_row_image").eq_ignore_ascii_case("FULL")
        && identity.variable("binlog_row_value_options").is_empty()
}

/// Returns the failure for a load manifest that is damaged or has an unknown format.
pub(crate) fn invalid_manifest_error(error: impl std::fmt::Display) -> Failure {
    Failure::new(
        Code::CheckpointBroken,
        "cannot parse the manifest of the interrupted load in the target's meta schema",
    )
    .cause(error)
    .reload_workaround(reload_instructions())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    /// Manifests of earlier releases must stay readable.
    #[test]
    fn stored_manifests_are_readable() {
        let golden = br#"{"snapshots":[{"point":{"server":"mysql:u","file":"b.1","pos":4,"gtids":"u:1"},"whole_rows":true}],
            "tables":[{"schema":"a","table":"t","target_schema":"b","target_table":"u","create":"CREATE TABLE",
            "first":0,"end":3,"from":0,"to":1,"may_empty":true,"made":true}]}"#;
        let manifest = LoadManifest::parse(golden).unwrap();
        assert_eq!((manifest.tables[0].chunk_ids(), manifest.tables[0].must_empty), (0..3, false));
        assert_eq!((&manifest.rules, manifest.removed_sources.len()), (&None, 0));
        assert!(!manifest.has_ranges);
        let stored = LoadManifest::parse(&manifest.encode(1 << 20).unwrap()).unwrap();
        assert_eq!(stored.tables, [ManifestTable { end_chunk: 0, ..manifest.tables[0].clone() }]);
        assert!(manifest.applied_before_text().contains(r#""may":1"#), "{}", manifest.applied_before_text());
        assert!(LoadManifest::parse(br#"{"snapshot":"an older form"}"#).is_err());
    }
}
