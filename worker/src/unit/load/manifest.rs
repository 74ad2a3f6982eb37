//! What is remembered in the target beside the chunks, to go on with a load that was cut.
use std::ops::Range;

use dm_binlog::BinlogLocation;
use dm_schema::TableName;
use dm_target::{ChunkState, LoadState};
use serde::{Deserialize, Serialize};

use super::errors::unreadable_note;
use crate::{
    checkpoint::{
        applied_before::{AddedRules, AppliedBefore, Loaded, LoadedTable},
        followed::AddedTo,
        packed::{pack, unpack},
    },
    context::SubtaskContext,
    failure::Failure,
    source::ServerLocation,
};

/// Its field names are stored in targets.
#[derive(Debug, Clone, Default, Serialize, Deserialize, PartialEq, Eq)]
pub struct LoadManifest {
    /// In the order in which they were taken; each has everything that the one before it has.
    pub snapshots: Vec<SnapshotPoint>,
    pub tables: Vec<ManifestTable>,
    /// By which rules the tables were chosen and named, see [`crate::unit::copy_rules_text`]; an older build did not say.
    #[serde(default)]
    pub rules: Option<String>,
    /// That the source still has its binlog since the first snapshot, see [`SourceProof`](crate::source::SourceProof).
    #[serde(default)]
    pub proof: String,
    /// Former sources of the task when the load began, see [`super::other_writers::former_sources`].
    #[serde(default)]
    pub strangers: Vec<String>,
    /// The tables are added to a task that has run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub added: Option<AddedTo>,
}

/// A snapshot that chunks were read from.
#[derive(Debug, Clone, Default, Serialize, Deserialize, PartialEq, Eq)]
pub struct SnapshotPoint {
    pub point: ServerLocation,
    /// The source logged whole rows then: changes since can be written again over what has them already.
    pub whole_rows: bool,
}

impl SnapshotPoint {
    pub fn new(context: &SubtaskContext, at: &BinlogLocation) -> Self {
        let mut at = at.clone();
        if !context.gtid_mode() {
            at.gtids.clear();
        }
        let point = ServerLocation { server: context.identity.text(), at };
        Self { point, whole_rows: logs_whole_rows(context) }
    }
}

/// One source table of the load.
#[derive(Debug, Clone, Default, Serialize, Deserialize, PartialEq, Eq)]
pub struct ManifestTable {
    pub schema: String,
    pub table: String,
    pub target_schema: String,
    pub target_table: String,
    /// As of the snapshot `from`.
    pub create: String,
    /// Its chunks have the numbers from here to, but not with, `end`.
    pub first: u64,
    pub end: u64,
    /// The first snapshot that rows at the target may come from, and the last.
    pub from: usize,
    pub to: usize,
    /// The source dropped it before it was copied whole.
    #[serde(default)]
    pub gone: bool,
    /// The load found the target's table absent or empty, and nothing but this source table has been able to write to it: its
    /// rows may be removed, and written over.
    pub may_empty: bool,
    /// Rows of an earlier life, or such that a person has given up, are in the target's table, and nothing but this source table has
    /// been able to write to it since: the load's take their place, and may do so again.
    #[serde(default)]
    pub replaces: bool,
    /// The load made the target's table.
    pub made: bool,
    /// What is in the target's table has to go before its next row comes.
    #[serde(default)]
    pub empty: bool,
    /// The load makes the table without its plain keys, and these once its rows are in.
    #[serde(default)]
    pub keys_later: bool,
    /// Its engine has no transactions: its rows are read while they change, from the snapshot `from` to the end of the copy.
    #[serde(default)]
    pub moves: bool,
}

impl ManifestTable {
    pub fn source(&self) -> TableName {
        TableName::new(&self.schema, &self.table)
    }

    pub fn target(&self) -> TableName {
        TableName::new(&self.target_schema, &self.target_table)
    }

    pub fn chunks(&self) -> Range<u64> {
        self.first..self.end
    }

    /// What is written again can only take the place of its own rows, or of such that it may replace.
    pub fn may_repeat(&self) -> bool {
        self.may_empty || self.replaces
    }

    /// All its rows are at the target.
    pub fn is_whole(&self, state: &LoadState) -> bool {
        let own = |chunk: &&ChunkState| self.chunks().contains(&chunk.chunk.id);
        !self.empty && state.chunks.iter().filter(own).all(|chunk| chunk.done)
    }
}

impl LoadManifest {
    pub fn parse(bytes: &[u8]) -> Result<Self, Failure> {
        let text = unpack(bytes).map_err(unreadable_note)?;
        serde_json::from_slice(&text).map_err(unreadable_note)
    }

    pub fn encode(&self, max_packet: usize) -> Result<Vec<u8>, Failure> {
        let text = serde_json::to_vec(self).map_err(|e| Failure::internal(e.to_string()))?;
        Ok(pack(text, max_packet))
    }

    /// Tables that were read while they changed may have everything up to here.
    pub fn changed_until(&mut self, taken: SnapshotPoint) {
        let end = self.snapshots.len();
        self.snapshots.push(taken);
        self.tables.iter_mut().filter(|t| t.moves && !t.gone).for_each(|t| t.to = end);
    }

    /// What the stream has to know, which begins at the first snapshot, or before it where tables are added; empty when it
    /// begins at the only one.
    pub fn loaded(&self) -> String {
        let rules = self.added.clone().zip(self.rules.clone());
        let added = rules.map(|(added, newer)| AddedRules { former: added.rules, newer });
        let later = self.tables.iter().filter(|t| t.to > 0 || t.gone || added.is_some());
        let tables: Vec<LoadedTable> = later
            .map(|t| LoadedTable {
                schema: t.schema.clone(),
                table: t.table.clone(),
                has: t.from,
                may: t.to,
                gone: t.gone,
            })
            .collect();
        if tables.is_empty() && added.is_none() {
            return String::new();
        }
        let points = self.snapshots.iter().map(|s| s.point.clone()).collect();
        AppliedBefore::Loaded(Loaded { points, tables, added }).to_text()
    }
}

/// Not with MariaDB's FULL_NODUP, which leaves columns out.
pub fn logs_whole_rows(context: &SubtaskContext) -> bool {
    let identity = &context.identity;
    identity.variable("binlog_row_image").eq_ignore_ascii_case("FULL")
        && identity.variable("binlog_row_value_options").is_empty()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    /// What is stored in targets must be read for ever.
    #[test]
    fn stored_forms_are_read() {
        let golden = br#"{"snapshots":[{"point":{"server":"mysql:u","file":"b.1","pos":4,"gtids":"u:1"},"whole_rows":true}],
            "tables":[{"schema":"a","table":"t","target_schema":"b","target_table":"u","create":"CREATE TABLE",
            "first":0,"end":3,"from":0,"to":1,"may_empty":true,"made":true}]}"#;
        let note = LoadManifest::parse(golden).unwrap();
        assert_eq!((note.tables[0].chunks(), note.tables[0].empty), (0..3, false));
        assert_eq!((&note.rules, note.strangers.len()), (&None, 0));
        assert_eq!(LoadManifest::parse(&note.encode(1 << 20).unwrap()).unwrap(), note);
        assert!(note.loaded().contains(r#""may":1"#), "{}", note.loaded());
        assert!(LoadManifest::parse(br#"{"snapshot":"an older form"}"#).is_err());
    }
}
