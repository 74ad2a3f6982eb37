//! Chooses the response to a table that differs, or that has made the stream fail.
use dm_proto::{error::Code, pb::DiffTable};
use dm_worker_core::verification::Suspicion;
use dm_worker_db::failure::{Failure, RetryPolicy, TableFault};

/// The task stops if a table still differs after this many repairs and rebuilds.
pub(crate) const MAX_ATTEMPTS: u32 = 2;
/// A repair holds the stream and writes single rows. Beyond both of these limits, a copy disturbs less.
const MAX_REPAIRED_ROWS: u64 = 10_000;
const MAX_REPAIRED_PERCENT: u64 = 10;

/// The errors of a DDL statement that a table with the source's definition avoids.
const STATEMENT_ERRORS: [Code; 6] = [
    Code::DatabaseExecute,
    Code::DdlUnparseable,
    Code::DdlContext,
    Code::DdlUndecided,
    Code::DefinitionRejected,
    Code::TargetTableMissing,
];
/// The errors of a row change that a new copy avoids, and that suggest no work of the user on the target.
const ROW_ERRORS: [Code; 5] = [
    Code::RowMissed,
    Code::RowImageIncomplete,
    Code::ColumnCountMismatch,
    Code::ReplayNotPossible,
    Code::ConditionUndecided,
];
/// The errors of a row change that DDL with another result can have caused.
const ROW_ERRORS_AFTER_DDL: [Code; 4] =
    [Code::DatabaseExecute, Code::ValueTruncated, Code::TargetTableMissing, Code::ValueNotRepresentable];

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Remedy {
    Repair,
    Rebuild,
    /// The table has rows of another client, so it is left to the user.
    Leave,
    Stop,
}

/// Chooses how to make the rows of a table equal.
pub(crate) fn remedy_for_rows(suspicion: &Suspicion, report: &DiffTable, may_rebuild: bool) -> Remedy {
    let wrong = report.missing + report.extra + report.different;
    let is_extensive = wrong > MAX_REPAIRED_ROWS && wrong * 100 > report.rows * MAX_REPAIRED_PERCENT;

    if !suspicion.rows.explains(report.extra, report.missing) {
        Remedy::Leave
    } else if suspicion.attempts >= MAX_ATTEMPTS {
        Remedy::Stop
    } else if may_rebuild && (is_extensive || suspicion.attempts > 0) {
        Remedy::Rebuild
    } else {
        Remedy::Repair
    }
}

/// Returns whether rebuilding a table with this `suspicion` can get the task past a failure.
pub(crate) fn rebuild_resolves(failure: &Failure, fault: TableFault, suspicion: Option<&Suspicion>) -> bool {
    if failure.retry_policy != RetryPolicy::Manual || failure.lacks_privilege() {
        return false;
    }

    let is_any = |codes: &[Code]| codes.iter().any(|code| failure.error.is(*code));
    let follows_ddl =
        suspicion.is_some_and(|suspicion| suspicion.concerns_definition && suspicion.attempts == 0);
    match fault {
        TableFault::Difference | TableFault::IncompleteParent => true,
        TableFault::Statement => is_any(&STATEMENT_ERRORS),
        TableFault::Rows => is_any(&ROW_ERRORS) || (follows_ddl && is_any(&ROW_ERRORS_AFTER_DDL)),
    }
}

#[cfg(test)]
mod tests {
    use dm_worker_core::verification::RowEffect;

    use super::*;

    #[test]
    fn the_remedy_depends_on_the_extent_and_on_earlier_attempts() {
        for (rows, attempts, may_rebuild, [missing, extra, different], expected) in [
            (RowEffect::Values, 0, true, [1, 0, 1], Remedy::Repair),
            (RowEffect::Values, 0, true, [1, 1, 0], Remedy::Leave),
            (RowEffect::Keys, 0, true, [1, 1, 0], Remedy::Repair),
            (RowEffect::Keys, 0, true, [1, 2, 0], Remedy::Leave),
            (RowEffect::Removal, 0, true, [0, 2, 0], Remedy::Repair),
            (RowEffect::Keys, 0, true, [0, 0, 50_000], Remedy::Repair),
            (RowEffect::Keys, 0, true, [0, 0, 500_000], Remedy::Rebuild),
            (RowEffect::Keys, 0, false, [0, 0, 500_000], Remedy::Repair),
            (RowEffect::Keys, 1, true, [0, 0, 1], Remedy::Rebuild),
            (RowEffect::Keys, 2, true, [0, 0, 1], Remedy::Stop),
        ] {
            let suspicion = Suspicion { rows, attempts, ..Suspicion::default() };
            let report = DiffTable { rows: 1_000_000, missing, extra, different, ..DiffTable::default() };
            assert_eq!(
                remedy_for_rows(&suspicion, &report, may_rebuild),
                expected,
                "{suspicion:?} {report:?}"
            );
        }
    }
}
