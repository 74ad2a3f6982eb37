//! Merges the tables that the sources of a diff report.
use std::collections::BTreeMap;

use dm_proto::pb::{
    DiffProgress, DiffStage, DiffTable,
    DiffTableState::{self, DiffTableDifferent, DiffTableEqual, DiffTableNotCompared, DiffTableRunning},
};
use prost::Message as _;

use crate::api::forward::MAX_MESSAGE_BYTES;

/// Limits the sample rows, which leaves room in the response for the counts of all tables.
const MAX_SAMPLE_BYTES: usize = MAX_MESSAGE_BYTES / 4;
const SAMPLES_OMITTED: &str = "some sample rows are omitted because the result is too large";

/// The tables of the sources that have been added, by target name.
#[derive(Default)]
pub(super) struct MergedTables {
    tables: BTreeMap<String, DiffTable>,
    sample_bytes: usize,
    /// A source that has not listed its tables. It may have rows for any table, so no table is equal yet.
    unlisted: Option<DiffProgress>,
}

impl MergedTables {
    /// Adds the tables of one source.
    pub(super) fn add_source(&mut self, progress: &DiffProgress, tables: Vec<DiffTable>) {
        if tables.is_empty() && progress.stage() != DiffStage::DiffFinished {
            self.unlisted = Some(progress.clone());
        }
        for mut table in tables {
            table.sources = vec![progress.source.clone()];
            self.sample_bytes += table.samples.iter().map(|row| row.encoded_len()).sum::<usize>();
            if self.sample_bytes > MAX_SAMPLE_BYTES && !table.samples.is_empty() {
                table.samples = Vec::new();
                table.notes.push(SAMPLES_OMITTED.to_owned());
            }
            match self.tables.get_mut(&table.table) {
                Some(merged) => merge_table(merged, table),
                None => {
                    self.tables.insert(table.table.clone(), table);
                }
            }
        }
    }

    /// Returns the tables, sorted by name.
    pub(super) fn finish(mut self) -> Vec<DiffTable> {
        for table in self.tables.values_mut() {
            table.source_tables.sort();
            table.source_tables.dedup();

            let Some(unlisted) = &self.unlisted else { continue };
            if table.state() != DiffTableEqual {
                continue;
            }
            if unlisted.stage() == DiffStage::DiffRunning {
                table.set_state(DiffTableRunning);
            } else {
                table.set_state(DiffTableNotCompared);
                table.reason =
                    format!("source {} was not compared and may have rows for this table", unlisted.source);
            }
        }
        self.tables.into_values().collect()
    }
}

/// Adds one source's part of a table. Each source counts other rows, so the counts add up.
fn merge_table(merged: &mut DiffTable, part: DiffTable) {
    merged.set_state(worst_state(merged.state(), part.state()));
    merged.rows += part.rows;
    merged.estimated_rows += part.estimated_rows;
    merged.missing += part.missing;
    merged.extra += part.extra;
    merged.different += part.different;
    merged.not_compared += part.not_compared;
    merged.repaired += part.repaired;

    if merged.reason.is_empty() {
        merged.reason = part.reason;
    } else if !merged.reason.contains(&part.reason) {
        merged.reason = format!("{}; {}", merged.reason, part.reason);
    }

    merged.source_tables.extend(part.source_tables);
    merged.sources.extend(part.sources);
    merged.samples.extend(part.samples);
    append_new(&mut merged.definition_differences, part.definition_differences);
    append_new(&mut merged.notes, part.notes);
    append_new(&mut merged.other_owners, part.other_owners);
}

fn append_new(list: &mut Vec<String>, mut more: Vec<String>) {
    more.retain(|text| !list.contains(text));
    list.extend(more);
}

/// Combines the states that two sources report for a table. The table is equal only if both have found it equal.
fn worst_state(a: DiffTableState, b: DiffTableState) -> DiffTableState {
    match (a, b) {
        _ if a == b => a,
        (DiffTableDifferent, _) | (_, DiffTableDifferent) => DiffTableDifferent,
        (DiffTableEqual, DiffTableNotCompared) | (DiffTableNotCompared, DiffTableEqual) => {
            DiffTableNotCompared
        }
        _ => DiffTableRunning,
    }
}
