//! Converts a diff to the types of the HTTP API.
use dm_proto::{error::Error, pb, status::diff_summary};

use crate::http::v1::schema::{
    BackgroundVerification, Diff, DiffColumn, DiffMode, DiffObject, DiffObjectState, DiffObjects, DiffRow,
    DiffRowKind, DiffStage, DiffState, DiffStatus, DiffTable, DiffValue, UnverifiedTable, Verification,
};

/// Converts a diff with its overall `state`. Unless `with_tables` is set, the tables are absent, because an empty list
/// would suggest that no table differs.
pub(crate) fn diff_json(diff: pb::GetDiffResponse, state: pb::DiffTableState, with_tables: bool) -> Diff {
    Diff {
        id: diff.id,
        mode: match diff.mode() {
            pb::DiffMode::DiffCompare => DiffMode::Compare,
            pb::DiffMode::DiffRepair => DiffMode::Repair,
            pb::DiffMode::DiffFixSql => DiffMode::FixSql,
        },
        stage: match diff.stage() {
            pb::DiffStage::DiffNone => DiffStage::None,
            pb::DiffStage::DiffRunning => DiffStage::Running,
            pb::DiffStage::DiffFinished => DiffStage::Finished,
            pb::DiffStage::DiffStopped => DiffStage::Stopped,
            pb::DiffStage::DiffFailed => DiffStage::Failed,
        },
        state: state_json(state),
        started_at_ms: diff.started_at_ms,
        selected_tables: diff.selected_tables,
        objects: objects_json(&diff.sources),
        status_list: diff.sources.into_iter().map(progress_json).collect(),
        tables: with_tables.then(|| diff.tables.into_iter().map(table_json).collect()),
    }
}

fn state_json(state: pb::DiffTableState) -> DiffState {
    match state {
        pb::DiffTableState::DiffTablePending => DiffState::Pending,
        pb::DiffTableState::DiffTableRunning => DiffState::Running,
        pb::DiffTableState::DiffTableEqual => DiffState::Equal,
        pb::DiffTableState::DiffTableDifferent => DiffState::Different,
        pb::DiffTableState::DiffTableNotCompared => DiffState::NotCompared,
    }
}

/// Converts the progress on one source. An error keeps its code, cause and workaround.
fn progress_json(progress: pb::DiffProgress) -> DiffStatus {
    let status = diff_status(&progress.source, diff_summary(&progress));
    let reason = progress.error.map_or(progress.waiting, |error| Error::from(error).to_string());
    DiffStatus { reason, ..status }
}

/// Converts the totals of a diff on `source`.
pub(super) fn diff_status(source: &str, diff: pb::DiffSummary) -> DiffStatus {
    DiffStatus {
        id: diff.id,
        source_name: source.to_owned(),
        stage: diff.state,
        reason: diff.reason,
        tables: diff.tables,
        tables_equal: diff.tables_equal,
        tables_different: diff.tables_different,
        tables_not_compared: diff.tables_not_compared,
        rows: diff.rows,
        estimated_rows: diff.estimated_rows,
        missing: diff.missing,
        extra: diff.extra,
        different: diff.different,
        repaired: diff.repaired,
    }
}

fn objects_json(sources: &[pb::DiffProgress]) -> DiffObjects {
    let differences =
        sources.iter().flat_map(|s| s.object_differences.iter().map(|object| object_json(&s.source, object)));
    DiffObjects {
        total: sources.iter().map(|s| s.objects).sum(),
        different: sources.iter().map(|s| s.objects_different).sum(),
        not_compared: sources.iter().map(|s| s.objects_not_compared).sum(),
        differences: differences.collect(),
    }
}

fn object_json(source: &str, object: &pb::DiffObject) -> DiffObject {
    let state = match object.state() {
        pb::DiffObjectState::DiffObjectDifferent => DiffObjectState::Different,
        pb::DiffObjectState::DiffObjectMissing => DiffObjectState::Missing,
        pb::DiffObjectState::DiffObjectExtra => DiffObjectState::Extra,
        pb::DiffObjectState::DiffObjectNotCompared => DiffObjectState::NotCompared,
    };
    let pb::DiffObject { kind, name, reason, .. } = object.clone();
    DiffObject { source_name: source.to_owned(), kind, name, state, reason }
}

fn table_json(table: pb::DiffTable) -> DiffTable {
    DiffTable {
        state: state_json(table.state()),
        source_name_list: table.sources,
        table: table.table,
        source_tables: table.source_tables,
        reason: table.reason,
        rows: table.rows,
        estimated_rows: table.estimated_rows,
        missing: table.missing,
        extra: table.extra,
        different: table.different,
        not_compared: table.not_compared,
        repaired: table.repaired,
        definition_differences: table.definition_differences,
        other_owners: table.other_owners,
        notes: table.notes,
        samples: table.samples.into_iter().map(row_json).collect(),
    }
}

fn row_json(row: pb::DiffRow) -> DiffRow {
    let kind = match row.kind() {
        pb::DiffRowKind::DiffRowDifferent => DiffRowKind::Different,
        pb::DiffRowKind::DiffRowMissing => DiffRowKind::Missing,
        pb::DiffRowKind::DiffRowExtra => DiffRowKind::Extra,
    };
    let columns = row.columns.into_iter().map(|column| DiffColumn {
        name: column.name,
        key: column.key,
        differs: column.differs,
        source: column.source.map(value_json),
        target: column.target.map(value_json),
    });
    DiffRow { kind, count: row.count, columns: columns.collect() }
}

fn value_json(value: pb::DiffValue) -> DiffValue {
    let pb::DiffValue { null, text, hex, omitted_before, omitted_after } = value;
    DiffValue { null, text, hex, omitted_before, omitted_after }
}

/// Converts the verification status of a subtask.
pub(super) fn verification_json(verification: pb::Verification) -> Verification {
    let table = |pb::UnverifiedTable { table, state, reason }| UnverifiedTable { table, state, reason };
    Verification {
        verified: verification.verified,
        never_verified: verification.never_verified,
        outdated: verification.outdated,
        healing: verification.healing,
        different: verification.different,
        oldest_verified_at_ms: verification.oldest_verified_at_ms,
        tables: verification.tables.into_iter().map(table).collect(),
        all_equal_at_ms: verification.all_equal_at_ms,
        not_compared: verification.not_compared,
        not_compared_tables: verification.not_compared_tables.into_iter().map(table).collect(),
        acknowledged: verification.acknowledged,
        background: verification.background.map(
            |pb::BackgroundVerification { state, reason, advice, pass_seconds }| BackgroundVerification {
                state,
                reason,
                advice,
                pass_seconds,
            },
        ),
    }
}
