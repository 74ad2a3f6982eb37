//! The progress of a diff, as the status shows it and the target stores it.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_proto::{
    error::Code,
    pb::{DiffProgress, DiffRow, DiffTable, DiffTableState},
};
use dm_schema::TableName;
use dm_table_state::{Coverage, Difference, DifferingRows};
use dm_worker_core::{
    status::SubtaskStatus,
    verification::{Outcome, TableResult, unix_time_ms},
};
use dm_worker_db::failure::Failure;
use parking_lot::Mutex;
use prost::Message;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    findings::{Findings, MAX_SAMPLES, RowDigests},
    plan::{TableGroup, listing::plain_name},
    servers::Servers,
};

/// The size of the differing rows that are kept for one table and for all tables.
const MAX_TABLE_SAMPLE_BYTES: usize = 64 << 10;
const MAX_SAMPLE_BYTES: usize = 2 << 20;
/// The name of the record that marks a diff as finished. It cannot collide with the record of a table, whose name
/// begins with a backtick.
const END_ITEM: &str = "end";

/// The progress or the result of one target table. It is stored in `<task>_diff`, so its tags must never change.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct TableRecord {
    #[prost(string, tag = "1")]
    schema: String,
    #[prost(string, tag = "2")]
    table: String,
    /// The results of the chunks before the cursor.
    #[prost(message, required, tag = "3")]
    pub report: DiffTable,
    #[prost(uint64, tag = "4")]
    checksum_rows: u64,
    /// The serial number of the verification records when the comparison began.
    #[prost(uint64, tag = "5")]
    pub serial: u64,
    /// The hash of the plan's walks, to which the cursor refers.
    #[prost(uint64, tag = "6")]
    pub walks_hash: u64,
    /// The cursor: the index of the current walk, and the literals of its last compared key, if any.
    #[prost(uint32, tag = "7")]
    pub walk: u32,
    #[prost(string, repeated, tag = "8")]
    pub last_key: Vec<String>,
    /// The number of completed passes that have repaired rows.
    #[prost(uint32, tag = "9")]
    pub repair_passes: u32,
    /// Only the record that marks the diff as finished has this field and the next, and no others.
    #[prost(uint64, tag = "10")]
    finished_at_ms: u64,
    /// The fields of the summary that describe objects other than tables.
    #[prost(message, optional, boxed, tag = "11")]
    objects: Option<Box<DiffProgress>>,
    /// The Unix time at which the comparison began. It is 0 in a record of an earlier release.
    #[prost(uint64, tag = "12")]
    pub began_at_ms: u64,
    #[prost(message, optional, tag = "13")]
    digests: Option<RowDigests>,
    /// The totals of the same fields of [`Findings`].
    #[prost(uint64, tag = "14")]
    filtered_rows: u64,
    #[prost(uint64, tag = "15")]
    other_origin_rows: u64,
    /// Whether the comparison has reached the end of the table.
    #[prost(bool, tag = "16")]
    pub has_read_all_rows: bool,
    #[prost(bool, tag = "17")]
    pub has_uncompared_columns: bool,
}

impl TableRecord {
    /// Creates the record of a table whose comparison has not begun.
    pub(crate) fn pending(servers: &Servers, group: &TableGroup) -> Self {
        let own = group.shards.iter().filter(|shard| shard.source == servers.own);
        let report = DiffTable {
            table: plain_name(&group.target),
            source_tables: own.map(|shard| plain_name(&shard.name)).collect(),
            sources: vec![servers.context.source_id.clone()],
            estimated_rows: group.estimated_rows,
            ..DiffTable::default()
        };
        Self {
            schema: group.target.schema.clone(),
            table: group.target.table.clone(),
            report,
            ..Self::default()
        }
    }

    pub(crate) fn name(&self) -> TableName {
        TableName::new(&self.schema, &self.table)
    }

    /// Returns the table's result, or `None` if its comparison has not ended.
    pub(crate) fn outcome(&self) -> Option<Outcome> {
        let DiffTable { missing, extra, different, not_compared, reason, .. } = &self.report;
        // `walks_hash` is 0 for a table that the target lacks, whose rows must not count as equal.
        let has_equal_rows =
            self.walks_hash != 0 && missing + extra + different + not_compared == 0 && reason.is_empty();

        match self.report.state() {
            DiffTableState::DiffTablePending | DiffTableState::DiffTableRunning => None,
            DiffTableState::DiffTableEqual => Some(Outcome::Equal),
            DiffTableState::DiffTableDifferent if has_equal_rows => Some(Outcome::OnlyDefinitionDiffers),
            DiffTableState::DiffTableDifferent => Some(Outcome::Different),
            DiffTableState::DiffTableNotCompared => Some(Outcome::NotCompared),
        }
    }

    /// Returns the table's result for the ledger, or its differences so far if its comparison has not ended.
    pub(crate) fn to_result(&self, outcome: Outcome) -> TableResult {
        let report = &self.report;
        let digests = self.digests.unwrap_or_default();
        let difference = Difference {
            missing: DifferingRows { count: report.missing, digest: digests.missing },
            extra: DifferingRows { count: report.extra, digest: digests.extra },
            changed: DifferingRows { count: report.different, digest: digests.changed },
            definitions: report.definition_differences.iter().map(|text| xxh3_64(text.as_bytes())).collect(),
            is_complete: self.outcome().is_some() && report.not_compared == 0,
        };

        let began_at_ms = if self.began_at_ms == 0 { unix_time_ms() } else { self.began_at_ms };
        let result = TableResult::new(self.name(), outcome, self.serial, began_at_ms);

        let explained_rows = self.filtered_rows + self.other_origin_rows;
        let coverage = if !self.has_read_all_rows || explained_rows < report.not_compared {
            Coverage::Interrupted
        } else if self.has_uncompared_columns {
            Coverage::SomeColumns
        } else {
            Coverage::AllThatRulesAllow
        };

        TableResult {
            difference,
            reason: report.reason.clone(),
            ignores_extra_rows: self.other_origin_rows > 0,
            coverage,
            ..result
        }
    }

    /// Discards the cursor and the results, except for the repairs.
    pub(crate) fn restart(&mut self, serial: u64) {
        let DiffTable { table, source_tables, sources, estimated_rows, repaired, .. } =
            std::mem::take(&mut self.report);
        self.report =
            DiffTable { table, source_tables, sources, estimated_rows, repaired, ..DiffTable::default() };
        self.report.set_state(DiffTableState::DiffTableRunning);

        self.serial = serial;
        self.checksum_rows = 0;
        self.walk = 0;
        self.last_key = Vec::new();
        self.began_at_ms = unix_time_ms();
        self.digests = None;
        self.filtered_rows = 0;
        self.other_origin_rows = 0;
        self.has_read_all_rows = false;
    }

    /// Adds the results of a chunk, except for its repairs.
    pub(crate) fn add(&mut self, findings: &Findings) {
        let total = &mut self.report;
        let chunk = &findings.report;

        self.checksum_rows += findings.checksum_rows;
        self.digests.get_or_insert_default().merge(findings.digests);
        self.filtered_rows += findings.filtered_rows;
        self.other_origin_rows += findings.other_origin_rows;

        total.rows += chunk.rows;
        total.missing += chunk.missing;
        total.extra += chunk.extra;
        total.different += chunk.different;
        total.not_compared += chunk.not_compared;
        if total.reason.is_empty() {
            total.reason.clone_from(&chunk.reason);
        }

        for sample in &chunk.samples {
            if total.samples.len() < MAX_SAMPLES && sample_bytes(total) < MAX_TABLE_SAMPLE_BYTES {
                total.samples.push(sample.clone());
            }
        }
        total.samples.sort_by_cached_key(sort_key);
    }

    /// Sets the final state. `incomplete` is the reason why a part of the table was not compared, if there is one.
    pub(crate) fn conclude(&mut self, incomplete: Option<String>) {
        let report = &mut self.report;
        let differs =
            report.missing + report.extra + report.different > 0 || !report.definition_differences.is_empty();
        let is_incomplete = incomplete.is_some() || report.not_compared > 0;
        let state = if differs {
            DiffTableState::DiffTableDifferent
        } else if is_incomplete {
            DiffTableState::DiffTableNotCompared
        } else {
            DiffTableState::DiffTableEqual
        };

        report.set_state(state);
        report.estimated_rows = report.rows;
        if let Some(reason) = incomplete {
            report.reason = reason;
        }
    }
}

/// Orders samples by their key, or by all values without one. A shorter text comes first, which suits numbers.
fn sort_key(sample: &DiffRow) -> Vec<(usize, String)> {
    let has_key = sample.columns.iter().any(|column| column.key);
    let columns = sample.columns.iter().filter(|column| column.key || !has_key);
    columns
        .filter_map(|column| column.source.as_ref().or(column.target.as_ref()))
        .map(|value| (value.text.len(), value.text.clone()))
        .collect()
}

fn sample_bytes(report: &DiffTable) -> usize {
    report.samples.iter().map(Message::encoded_len).sum()
}

#[derive(Default)]
struct State {
    records: BTreeMap<TableName, TableRecord>,
    /// The tables whose records have changed since they were stored.
    unsaved: BTreeSet<TableName>,
    sample_bytes: usize,
    checksum_rows: u64,
    objects: Option<Box<DiffProgress>>,
}

/// The changes since the progress was last stored.
#[derive(Default)]
pub(crate) struct ProgressChanges {
    /// The encoded records by their names. `None` deletes a record.
    pub items: Vec<(String, Option<Vec<u8>>)>,
    /// The results of the tables that have finished.
    pub results: Vec<TableResult>,
}

/// The records of all tables of a diff.
pub(crate) struct Progress {
    status: Arc<SubtaskStatus>,
    state: Mutex<State>,
}

impl Progress {
    /// Creates records that no report includes.
    pub(crate) fn unreported() -> Self {
        Self { status: Arc::new(SubtaskStatus::new("", "", Default::default())), state: Mutex::default() }
    }

    /// Decodes the stored records and shows them in the status. Also returns when the diff finished, if it has.
    pub(crate) fn restore(
        status: Arc<SubtaskStatus>,
        stored: Vec<Vec<u8>>,
    ) -> Result<(Self, Option<u64>), Failure> {
        let progress = Self { status, state: Mutex::default() };
        progress.status.diff.clear_tables();

        let mut finished_at_ms = None;
        for bytes in stored {
            let record = TableRecord::decode(bytes.as_slice()).map_err(|error| {
                Failure::new(
                    Code::DiffFailed,
                    "cannot decode the diff's progress in the target's meta schema",
                )
                .cause(error)
            })?;
            if record.finished_at_ms == 0 {
                progress.show(record);
            } else {
                finished_at_ms = Some(record.finished_at_ms);
                progress.show_objects(*record.objects.unwrap_or_default());
            }
        }
        Ok((progress, finished_at_ms))
    }

    pub(crate) fn get(&self, table: &TableName) -> Option<TableRecord> {
        self.state.lock().records.get(table).cloned()
    }

    /// Shows a record in the status, without storing it.
    pub(crate) fn show(&self, mut record: TableRecord) {
        let name = record.name();
        let mut state = self.state.lock();
        state.forget(&name);
        if state.sample_bytes > MAX_SAMPLE_BYTES {
            record.report.samples = Vec::new();
        }

        state.sample_bytes += sample_bytes(&record.report);
        state.checksum_rows += record.checksum_rows;

        self.status.diff.update(|summary| summary.checksum_rows = state.checksum_rows);
        self.status.diff.set_table(&name, Some(record.report.clone()));
        state.records.insert(name, record);
    }

    /// Shows the result for the objects other than tables. It is stored when the diff finishes.
    pub(crate) fn show_objects(&self, result: DiffProgress) {
        self.status.diff.update(|summary| {
            summary.objects = result.objects;
            summary.objects_different = result.objects_different;
            summary.objects_not_compared = result.objects_not_compared;
            summary.object_differences.clone_from(&result.object_differences);
        });
        self.state.lock().objects = Some(Box::new(result));
    }

    /// Shows a record in the status, and includes it in the next [`Self::take_changes`].
    pub(crate) fn update(&self, record: &TableRecord) {
        self.show(record.clone());
        self.state.lock().unsaved.insert(record.name());
    }

    /// Removes the tables for which `keep` returns `false`.
    pub(crate) fn retain(&self, keep: impl Fn(&TableName) -> bool) {
        let mut state = self.state.lock();
        for name in Vec::from_iter(state.records.keys().filter(|name| !keep(name)).cloned()) {
            state.forget(&name);
            self.status.diff.set_table(&name, None);
            state.unsaved.insert(name);
        }
    }

    /// Returns the changes to store, which mark the diff as finished if `finished_at_ms` is set.
    pub(crate) fn take_changes(&self, finished_at_ms: Option<u64>) -> ProgressChanges {
        let mut changes = ProgressChanges::default();
        let mut state = self.state.lock();
        for table in std::mem::take(&mut state.unsaved) {
            let record = state.records.get(&table);
            changes.items.push((table.quoted(), record.map(Message::encode_to_vec)));
            if let Some(record) = record.filter(|record| !record.report.source_tables.is_empty()) {
                changes.results.extend(record.outcome().map(|outcome| record.to_result(outcome)));
            }
        }

        if let Some(finished_at_ms) = finished_at_ms {
            let end =
                TableRecord { finished_at_ms, objects: state.objects.clone(), ..TableRecord::default() };
            changes.items.push((END_ITEM.to_owned(), Some(end.encode_to_vec())));
        }
        changes
    }
}

impl State {
    fn forget(&mut self, name: &TableName) {
        if let Some(previous) = self.records.remove(name) {
            self.sample_bytes -= sample_bytes(&previous.report);
            self.checksum_rows -= previous.checksum_rows;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_record_keeps_its_encoding() {
        let stored = b"\x0a\x01d\x12\x01t\x1a\x06\x20\x01\x30\x07\x40\x02\x20\x03\x28\x04\x30\x05\x38\x01\x42\x0217\x48\x02";
        let record = TableRecord::decode(stored.as_slice()).unwrap();
        assert_eq!(
            (record.name(), record.report.rows, record.report.missing),
            (TableName::new("d", "t"), 7, 2)
        );
        assert_eq!((record.checksum_rows, record.serial, record.walks_hash), (3, 4, 5));
        assert_eq!((record.walk, record.last_key.join(","), record.repair_passes), (1, "17".to_owned(), 2));
        assert_eq!(record.encode_to_vec(), stored);
    }
}
