//! Converts a worker's validation report to DM's messages.
use crate::{
    pb::{self, ProcessResult, ValidateErrorState, ValidationError, ValidationStatus, ValidationTableStatus},
    worker::{
        RowCounts, RowError, RowErrorKind, RowErrorState, RowVerdict, RowVerdictKind, Stage, ValidationReport,
    },
};

/// Converts the validation report of one subtask to DM's status message.
pub fn validation_status(task: &str, source: &str, report: &ValidationReport) -> ValidationStatus {
    let counts = |counts: &Option<RowCounts>| {
        let c = counts.unwrap_or_default();
        format!("insert/update/delete: {}/{}/{}", c.inserted, c.updated, c.deleted)
    };
    ValidationStatus {
        task: task.to_owned(),
        source: source.to_owned(),
        mode: report.mode.clone(),
        stage: match report.stage() {
            Stage::Running => pb::Stage::Running,
            _ => pb::Stage::Stopped,
        }
        .into(),
        validator_binlog: report.binlog.clone(),
        validator_binlog_gtid: report.binlog_gtid.clone(),
        result: report
            .error
            .as_ref()
            .map(|error| ProcessResult { errors: vec![error.clone().into()], ..ProcessResult::default() }),
        processed_rows_status: counts(&report.processed),
        pending_rows_status: counts(&report.pending),
        error_rows_status: format!(
            "new/ignored/resolved: {}/{}/{}",
            report.errors_new, report.errors_ignored, report.errors_resolved
        ),
        cutover_binlog_pos: report.cutover_binlog.clone(),
        cutover_binlog_gtid: report.cutover_gtid.clone(),
    }
}

/// Returns the validation status of each table in the report.
pub fn validated_tables(source: &str, report: &ValidationReport) -> Vec<ValidationTableStatus> {
    let to_status = |table: &crate::worker::ValidatedTable| ValidationTableStatus {
        source: source.to_owned(),
        src_table: table.source.clone(),
        dst_table: table.target.clone(),
        stage: if table.stopped { pb::Stage::Stopped } else { pb::Stage::Running }.into(),
        message: table.message.clone(),
    };
    report.tables.iter().map(to_status).collect()
}

/// Returns the report with the operator's decisions to ignore, resolve or clear errors applied, except those
/// that the worker has already stored. The error counts change only for rows that the report lists.
pub fn apply_pending_verdicts(report: &ValidationReport, verdicts: &[RowVerdict]) -> ValidationReport {
    let mut report = report.clone();
    for verdict in verdicts {
        if !report.verdicts_done.contains(&verdict.id) {
            apply_verdict(&mut report, verdict);
        }
    }
    report
}

fn apply_verdict(report: &mut ValidationReport, verdict: &RowVerdict) {
    // Without a new state, the error disappears.
    let new_state = match verdict.kind() {
        RowVerdictKind::VerdictIgnore => Some(RowErrorState::RowErrorIgnored),
        RowVerdictKind::VerdictResolve => Some(RowErrorState::RowErrorResolved),
        RowVerdictKind::VerdictClear | RowVerdictKind::VerdictNone => None,
    };

    for mut row in std::mem::take(&mut report.rows) {
        // Only the worker can tell whether the row of an error is equal now.
        let awaits_comparison = row.has_key && verdict.kind() == RowVerdictKind::VerdictResolve;
        if awaits_comparison || !(verdict.first..=verdict.last).contains(&row.id) {
            report.rows.push(row);
            continue;
        }

        change_error_count(report, row.state(), -1);
        if let Some(state) = new_state {
            change_error_count(report, state, 1);
            row.set_state(state);
            report.rows.push(row);
        }
    }
}

fn change_error_count(report: &mut ValidationReport, state: RowErrorState, by: i64) {
    let count = match state {
        RowErrorState::RowErrorIgnored => &mut report.errors_ignored,
        RowErrorState::RowErrorResolved => &mut report.errors_resolved,
        _ => &mut report.errors_new,
    };
    *count = count.saturating_add_signed(by);
}

/// Converts a mismatched row to DM's validation error. `time` is the formatted time of detection.
pub fn row_error(source: &str, row: &RowError, time: String) -> ValidationError {
    ValidationError {
        id: row.id.to_string(),
        source: source.to_owned(),
        src_table: row.source.clone(),
        src_data: row.source_data.clone(),
        dst_table: row.target.clone(),
        dst_data: row.target_data.clone(),
        error_type: match row.kind() {
            RowErrorKind::RowErrorExtra => "Deleted rows exist",
            RowErrorKind::RowErrorMissing => "Expected rows not exist",
            RowErrorKind::RowErrorDifferent => "Column data not matched",
        }
        .to_owned(),
        status: match row.state() {
            RowErrorState::RowErrorIgnored => ValidateErrorState::IgnoredErr,
            RowErrorState::RowErrorResolved => ValidateErrorState::ResolvedErr,
            _ => ValidateErrorState::NewErr,
        }
        .into(),
        time,
        message: String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pending_verdicts_are_applied_exactly_once() {
        let row = |id| RowError { id, state: RowErrorState::RowErrorNew.into(), ..RowError::default() };
        let mut report = ValidationReport {
            errors_new: 3,
            rows: vec![row(1), row(2), row(3)],
            ..ValidationReport::default()
        };
        let verdict =
            |id, kind: RowVerdictKind, first, last| RowVerdict { id, kind: kind.into(), first, last };
        let verdicts =
            [verdict(7, RowVerdictKind::VerdictIgnore, 1, 2), verdict(8, RowVerdictKind::VerdictClear, 2, 2)];
        let seen = apply_pending_verdicts(&report, &verdicts);
        assert_eq!((seen.errors_new, seen.errors_ignored, seen.rows.len()), (1, 1, 2));
        report.verdicts_done = vec![7, 8];
        assert_eq!(apply_pending_verdicts(&report, &verdicts), report);
        let status = validation_status("t", "s", &seen);
        assert_eq!(status.error_rows_status, "new/ignored/resolved: 1/1/0");
        assert_eq!(status.processed_rows_status, "insert/update/delete: 0/0/0");
    }
}
