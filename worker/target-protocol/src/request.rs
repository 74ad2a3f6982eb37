//! Builds a multi-statement request: the fence, the row statements and COMMIT.

use bytes::Bytes;
use dm_dial::error_number::GUARD_FAILED;
use std::time::Duration;

use crate::batch::{Batch, Expected, FOREIGN_KEY_CHECKS_OFF, FOREIGN_KEY_CHECKS_ON};
use crate::error::{ConnectionRole, ErrorContext, Operation, TargetError};
use crate::link::{RequestError, StatementResult};
use crate::literal;
use crate::names::{MetaNames, stream_of};
use crate::profile::Guard;
use crate::session;
use crate::spec::TargetSpec;
use crate::witness::LaneSeqs;

const SET_UTC: &[u8] = b"SET time_zone = '+00:00'";

/// The purpose of a statement in a request, needed to interpret its result or error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StatementRole {
    /// A statement whose result is not inspected: transaction control, a setting, or a write to a meta table.
    Frame,
    /// The guard after the swap.
    Fence,
    /// A row statement at `start..end` in the request's text. Deviations from `expected` rows are counted.
    Row { expected: Option<u64>, start: usize, end: usize },
    /// The guard after a row statement.
    Guard { statement: usize, expected: u64 },
    /// The guard after a row statement whose warnings are known.
    WarningGuard { statement: usize },
    /// The guard after a record's statement.
    RecordGuard,
}

/// The compare-and-swap on a lane row that fences a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Swap<'a> {
    pub(crate) lane: i32,
    pub(crate) attempt: u64,
    /// The last known `seq` of the lane row.
    pub(crate) seq: u64,
    pub(crate) low: &'a str,
    pub(crate) done: &'a str,
    /// The query that checks the commits of the other lanes, on which `low` builds.
    pub(crate) other_lanes: Option<&'a str>,
}

/// A row statement that has matched an unexpected number of rows.
pub(crate) struct MissedStatement<'a> {
    /// The index of the statement in its batch.
    pub(crate) index: usize,
    pub(crate) sql: &'a [u8],
    pub(crate) table: String,
    /// The deviation from the expected row count.
    pub(crate) rows: u64,
}

/// The text of a request that is sent in two steps, within one transaction.
pub(crate) struct Halves<'a> {
    /// The statements that can start at once.
    pub(crate) independent: &'a [u8],
    /// The statements that must wait for other batches, and COMMIT.
    pub(crate) dependent: &'a [u8],
}

/// One fenced target transaction, sent as a single multi-statement request.
#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) text: Vec<u8>,
    /// The input of the request's `LOAD DATA LOCAL` statement, if any.
    pub(crate) infile_data: Bytes,
    roles: Vec<StatementRole>,
    guard: Guard,
    /// The timeout of each statement.
    pub(crate) time_limit: Duration,
    /// The offset in `text` of the statements that must wait for other batches.
    dependent_start: Option<usize>,
    /// A statement that matches a row only within the transaction that has passed the fence.
    confirmation: String,
}

impl Request {
    /// Starts a request with `ROLLBACK; BEGIN;`, the compare-and-swap and the guard that aborts it if the
    /// swap fails.
    pub(crate) fn begin(spec: &TargetSpec, names: &MetaNames, swap: Swap<'_>) -> Self {
        let mut request = Self::begin_unfenced(spec);

        let out = &mut request.text;
        out.extend_from_slice(format!("UPDATE {} SET `seq` = `seq` + 1, `low` = ", names.lane).as_bytes());
        literal::text(out, swap.low);
        out.extend_from_slice(b", `done` = ");
        literal::text(out, swap.done);
        out.extend_from_slice(
            format!(" WHERE {}", owned_lane_condition(spec, swap.lane, swap.attempt)).as_bytes(),
        );
        if !spec.breaks_seq() {
            out.extend_from_slice(format!(" AND `seq` = {}", swap.seq).as_bytes());
        }
        out.push(b';');
        request.roles.push(StatementRole::Frame);

        request.add(StatementRole::Fence, request.guard.rows(1).as_bytes());
        if let Some(guard) = swap.other_lanes {
            request.add(StatementRole::Fence, guard.as_bytes());
        }
        request
    }

    /// Starts a request like [`Self::begin`], for a batch that may be sent in [`Self::halves`].
    pub(crate) fn begin_divisible(spec: &TargetSpec, names: &MetaNames, swap: Swap<'_>) -> Self {
        let row = owned_lane_condition(spec, swap.lane, swap.attempt);
        let confirmation =
            format!("UPDATE {} SET `seq` = `seq` WHERE {row} AND `seq` = {}", names.lane, swap.seq + 1);
        Self { confirmation, ..Self::begin(spec, names, swap) }
    }

    /// Returns the two halves of the text, or `None` if the request must be sent in one step.
    pub(crate) fn halves(&self) -> Option<Halves<'_>> {
        let start = self.dependent_start?;
        // The semicolon between the halves belongs to neither.
        Some(Halves { independent: &self.text[..start - 1], dependent: &self.text[start..] })
    }

    /// Ends the first half before the batch's statement with this index, if it is the first dependent statement.
    fn divide_before(&mut self, statement: usize, batch: &Batch) {
        if batch.independent_statements == Some(statement) {
            self.dependent_start = Some(self.text.len());
            // If the transaction were lost between the halves, each further statement would commit by itself. The
            // second half therefore begins with a fence that sees the uncommitted swap of the first half.
            let confirmation = std::mem::take(&mut self.confirmation);
            self.add_fence(&confirmation, 1);
        }
    }

    /// Starts a request with `ROLLBACK; BEGIN;`. The caller must add a fence before any write.
    pub(crate) fn begin_unfenced(spec: &TargetSpec) -> Self {
        let mut request = Self {
            text: Vec::with_capacity(512),
            infile_data: Bytes::new(),
            roles: Vec::with_capacity(8),
            guard: spec.profile.guard,
            time_limit: spec.limits.statement,
            dependent_start: None,
            confirmation: String::new(),
        };

        if !spec.breaks_rollback() {
            request.add(StatementRole::Frame, b"ROLLBACK");
        }
        if !spec.breaks_begin() {
            request.add(StatementRole::Frame, spec.profile.begin.as_bytes());
        }
        request
    }

    /// Adds a statement that aborts the request, as a failed swap does, unless it matches exactly `rows` rows.
    pub(crate) fn add_fence(&mut self, sql: &str, rows: u64) {
        self.add(StatementRole::Frame, sql.as_bytes());
        self.add(StatementRole::Fence, self.guard.rows(rows).as_bytes());
    }

    fn add(&mut self, role: StatementRole, sql: &[u8]) {
        self.text.extend_from_slice(sql);
        self.text.push(b';');
        self.roles.push(role);
    }

    /// Adds the batch's row statements with their guards. Session variables that they change are reset first,
    /// because the request may be retried after a deadlock part way through.
    pub(crate) fn add_batch(&mut self, batch: &Batch, spec: &TargetSpec) {
        if batch.changes_session {
            let setting =
                if spec.foreign_key_checks { FOREIGN_KEY_CHECKS_ON } else { FOREIGN_KEY_CHECKS_OFF };
            self.add(StatementRole::Frame, setting.as_bytes());
        }
        if batch.changes_time_zone {
            self.add(StatementRole::Frame, SET_UTC);
        }

        let mode = |non_strict| session::set_mode(&spec.address, non_strict).into_bytes();
        let mut is_non_strict = false;
        if batch.statements.iter().any(|s| s.expected.non_strict) {
            self.add(StatementRole::Frame, &mode(false));
        }

        self.text.reserve(batch.sql.len() + batch.statement_count() * 80);
        self.infile_data = batch.infile_data.clone();
        self.time_limit *= 1 + batch.extra_timeouts;
        for (n, (sql, statement)) in batch.iter_statements().enumerate() {
            self.divide_before(n, batch);
            let Expected { rows, strict, warnings, non_strict } = statement.expected;
            if is_non_strict != non_strict {
                self.add(StatementRole::Frame, &mode(non_strict));
                is_non_strict = non_strict;
            }

            let start = self.text.len();
            self.add(StatementRole::Row { expected: rows, start, end: start + sql.len() }, sql);
            if let Some(warnings) = warnings {
                // A truncated DECIMAL digit raises only a note, which no `sql_mode` turns into an error.
                // `@@warning_count` includes notes.
                let warning_count = ("@@warning_count", warnings);
                let guard = match rows {
                    Some(rows) if strict => self.guard.text(&[("ROW_COUNT()", rows), warning_count]),
                    _ => self.guard.text(&[warning_count]),
                };
                self.add(StatementRole::WarningGuard { statement: n }, guard.as_bytes());
            } else if strict && let Some(expected) = rows {
                self.add(
                    StatementRole::Guard { statement: n, expected },
                    self.guard.rows(expected).as_bytes(),
                );
            }
        }

        self.divide_before(batch.statement_count(), batch);
        if is_non_strict {
            self.add(StatementRole::Frame, &mode(false));
        }
        if batch.changes_time_zone {
            self.add(StatementRole::Frame, SET_UTC);
        }
    }

    /// Adds a statement on a meta table.
    pub(crate) fn record(&mut self, sql: &[u8]) {
        self.add(StatementRole::Frame, sql);
    }

    /// Adds a statement on a meta table that must match exactly `n` rows.
    pub(crate) fn record_exactly(&mut self, sql: &[u8], n: u64) {
        self.add(StatementRole::Frame, sql);
        self.add(StatementRole::RecordGuard, self.guard.rows(n).as_bytes());
    }

    /// Appends COMMIT.
    pub(crate) fn commit(mut self) -> Self {
        self.text.extend_from_slice(b"COMMIT");
        self.roles.push(StatementRole::Frame);
        self
    }

    /// Returns the total deviation from the expected row counts, and the total warnings, of the row
    /// statements.
    pub(crate) fn count_misses_and_warnings(&self, results: &[StatementResult]) -> (u64, u64) {
        let mut missed = 0;
        let mut warnings = 0;
        for (role, result) in self.roles.iter().zip(results) {
            if let StatementRole::Row { expected, .. } = role {
                missed += expected.map_or(0, |n| n.abs_diff(result.affected));
                warnings += result.warnings;
            }
        }
        (missed, warnings)
    }

    /// Returns the time of each of the batch's statements.
    pub(crate) fn statement_times(&self, results: &[StatementResult]) -> Vec<Duration> {
        let rows =
            self.roles.iter().zip(results).filter(|(role, _)| matches!(role, StatementRole::Row { .. }));
        rows.map(|(_, result)| result.elapsed).collect()
    }

    /// Fails unless the target has responded to every statement.
    pub(crate) fn check_complete(&self, results: &[StatementResult]) -> Result<(), TargetError> {
        if results.len() == self.roles.len() {
            return Ok(());
        }
        Err(TargetError::FenceNotHeld {
            what: format!("it returned {} results for {} statements", results.len(), self.roles.len()),
        })
    }

    /// Returns the statements with an unexpected row count.
    pub(crate) fn missed_statements(&self, results: &[StatementResult]) -> Vec<MissedStatement<'_>> {
        let mut missed = Vec::new();
        let mut index = 0;
        for (role, result) in self.roles.iter().zip(results) {
            let StatementRole::Row { expected, start, end } = *role else { continue };

            let rows = expected.map_or(0, |n| n.abs_diff(result.affected));
            if rows > 0 {
                let sql = &self.text[start..end];
                let table = first_quoted_name(sql).unwrap_or_default();
                missed.push(MissedStatement { index, sql, table, rows });
            }
            index += 1;
        }
        missed
    }

    /// Interprets an error by the role of the statement that failed, and adds the table of a row statement.
    pub(crate) fn classify(&self, failed: RequestError, connection: ConnectionRole) -> TargetError {
        let RequestError { statement: index, mut error } = failed;

        let operation = self.table_written_by(index).map_or(Operation::Execute, Operation::WriteRows);
        if let TargetError::Sql { context, .. } | TargetError::Unanswered { context, .. } = &mut error {
            context.operation = operation.clone();
        }

        let TargetError::Sql { code: GUARD_FAILED, .. } = error else { return error };
        let context = ErrorContext::new(connection, operation);
        match self.roles.get(index) {
            Some(StatementRole::Fence) => TargetError::Refused1242 { connection },
            Some(&StatementRole::Guard { statement, expected }) => {
                TargetError::RowsMissed { context, statement, expected, at: String::new() }
            }
            Some(&StatementRole::WarningGuard { statement }) => {
                TargetError::Warned { context, statement, at: String::new() }
            }
            Some(StatementRole::RecordGuard) => {
                TargetError::MetaMissing { what: "a progress record".to_owned() }
            }
            _ => error,
        }
    }

    /// Returns the quoted table name of the row statement at `index`, or of the one that the guard at `index` checks.
    fn table_written_by(&self, index: usize) -> Option<String> {
        let role = match self.roles.get(index)? {
            StatementRole::Guard { .. } | StatementRole::WarningGuard { .. } => {
                self.roles.get(index.checked_sub(1)?)?
            }
            role => role,
        };
        let &StatementRole::Row { start, end, .. } = role else { return None };
        first_quoted_name(self.text.get(start..end)?)
    }
}

/// Returns the condition that matches a lane row while `attempt` owns it.
pub(crate) fn owned_lane_condition(spec: &TargetSpec, lane: i32, attempt: u64) -> String {
    let source = literal::text_literal(&spec.source_id);
    let row = format!("`source_id` = {source} AND `stream` = {} AND `lane` = {lane}", stream_of(spec, lane));
    if spec.breaks_epoch() {
        row
    } else {
        format!("{row} AND `epoch` = {} AND `attempt` = {attempt}", spec.epoch)
    }
}

/// Returns a query that fails with error 1242 if the target lacks one of the `known` commits that are not `checked`, or
/// `None` if there are no such commits. A plain SELECT locks no row.
///
/// `checked` holds the commits that the lane's previous request has verified. If the lane passes its own fence, the
/// target has that request, and therefore those commits too. While only one lane writes, no query is needed.
pub(crate) fn lost_commits_guard(
    spec: &TargetSpec,
    names: &MetaNames,
    known: &LaneSeqs,
    checked: &LaneSeqs,
) -> Option<String> {
    let mut is_behind = Vec::new();
    for (key @ (stream, lane), seq) in known {
        if checked.get(key) != Some(seq) {
            is_behind.push(format!("(`stream` = {stream} AND `lane` = {lane} AND `seq` < {seq})"));
        }
    }

    if is_behind.is_empty() || spec.breaks_other_lanes() {
        return None;
    }
    Some(format!(
        "SELECT (SELECT 1 UNION ALL SELECT 1 FROM {} WHERE `source_id` = {} AND ({}))",
        names.lane,
        literal::text_literal(&spec.source_id),
        is_behind.join(" OR ")
    ))
}

/// Returns the first backtick-quoted name of a row statement, which is its table. Reading the name back after an
/// error saves storing one with every statement.
fn first_quoted_name(sql: &[u8]) -> Option<String> {
    let (head, rest) = sql.split_at(sql.iter().position(|byte| *byte == b'`')?);
    // Once values have begun, a backtick may be part of the user's data.
    if head.iter().any(|byte| b"(=".contains(byte)) {
        return None;
    }

    // The name ends at the first byte outside backticks that is not the dot between database and table.
    let mut quoted = false;
    let end = rest.iter().position(|byte| {
        quoted ^= *byte == b'`';
        !quoted && !b"`.".contains(byte)
    });
    Some(String::from_utf8_lossy(&rest[..end.unwrap_or(rest.len())]).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::TargetAddress;
    use crate::txn::TxnIdMode;

    #[test]
    fn finds_the_table_of_a_row_statement() {
        for (sql, table) in [
            ("INSERT INTO `d`.`t`(`id`) VALUES (1)", Some("`d`.`t`")),
            ("UPDATE `a b`.`c``d` SET `v`=1", Some("`a b`.`c``d`")),
            ("LOAD DATA LOCAL INFILE 'rows' INTO TABLE `d`.`t`", Some("`d`.`t`")),
            ("SET @v = '`secret`'", None),
        ] {
            assert_eq!(first_quoted_name(sql.as_bytes()).as_deref(), table, "{sql}");
        }
    }

    #[test]
    fn errors_name_the_table_of_the_failed_statement() {
        let address = TargetAddress {
            activity: Default::default(),
            host: String::new(),
            port: 0,
            user: String::new(),
            password: "".into(),
            tls: None,
            allows_cleartext: false,
            compress: false,
            session: Vec::new(),
        };
        let spec =
            TargetSpec::new(address, "dm_meta", "task", "source", "cluster", 1, 1, TxnIdMode::Position);
        let mut batch = Batch::new();
        batch.push_statement(b"DELETE FROM `d`.`a`", Some(1), true);
        batch.push_statement(b"DELETE FROM `d`.`b`", Some(1), true);
        let swap = Swap { lane: 0, attempt: 1, seq: 0, low: "", done: "", other_lanes: None };
        let mut request = Request::begin(&spec, &MetaNames::new(&spec), swap);
        let first = request.roles.len();
        request.add_batch(&batch, &spec);
        let fail = |statement, code| {
            let lane = ConnectionRole::Lane(0);
            let context = ErrorContext::new(lane, Operation::Execute);
            let error =
                TargetError::Sql { code, state: "23000".to_owned(), message: "text".to_owned(), context };
            request.classify(RequestError { statement, error }, lane)
        };

        let rejected = fail(first + 2, 1451);
        assert_eq!(rejected.user_message(), "cannot write rows to table `d`.`b` on the target");
        assert_eq!(rejected.user_cause(), "Error 1451 (23000): text");
        let missed = fail(first + 1, 1242).user_message();
        assert!(missed.contains("`d`.`a` on the target: a change did not match exactly 1 row"), "{missed}");
    }
}
