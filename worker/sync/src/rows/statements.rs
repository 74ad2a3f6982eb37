//! Writes groups of row changes into a batch, with the session settings and the checks that they need.
use dm_schema::{
    EncodedChange, ExecutionMode, ExpectedResult, RowKind, SqlFragments, TableTokenReason, TokenMode,
};
use dm_target::{Batch, Expected, TableCost};

use super::statement_group::StatementGroup;

/// A scan gets this many additional timeouts, because it replaces at least four statements, each of which could have
/// read the entire table.
const EXTRA_SCAN_TIMEOUTS: u32 = 3;

/// Appends statements to a batch.
pub(super) struct StatementWriter<'a> {
    pub batch: &'a mut Batch,
    fragments: &'a SqlFragments,
    /// Whether any change that matches no row fails the batch.
    strict: bool,
    /// Whether the changes of a table without a key may share a scan.
    pub allows_scans: bool,
    /// Whether the next statements run concurrently with earlier batches.
    pub is_early: bool,
    has_scans: bool,
    /// The session's usual `foreign_key_checks`, and the current value.
    default_checks: bool,
    checks: bool,
    /// The session's current offset from UTC, in minutes.
    offset: i16,
}

impl<'a> StatementWriter<'a> {
    pub(super) fn new(
        batch: &'a mut Batch,
        fragments: &'a SqlFragments,
        strict: bool,
        default_checks: bool,
    ) -> Self {
        Self {
            batch,
            fragments,
            strict,
            allows_scans: true,
            is_early: false,
            has_scans: false,
            default_checks,
            checks: default_checks,
            offset: 0,
        }
    }

    /// Appends the statements for some changes of a group.
    pub(super) fn write(&mut self, group: &StatementGroup, changes: &[EncodedChange]) {
        let Some(first) = changes.first() else { return };
        let writer = &group.table.writer;
        let fragments = self.fragments;

        if !self.batch.tables.contains(&group.table.number) {
            self.batch.tables.push(group.table.number);
        }
        self.batch.charge_to(TableCost {
            table: writer.shared_name(),
            reason: cost_reason(group, first, self.is_early),
        });

        self.set_offset(writer.offset());
        for sql in changes.iter().flat_map(|change| writer.preparations(fragments, change, group.cascades)) {
            self.set_checks(false);
            self.write_unchecked(group, sql);
        }

        // A replayed row replaces itself, which must not cascade to its children, so it runs without foreign key
        // checks. Foreign key actions that ran on the source must run on the target, so a cascading change runs with
        // the checks.
        self.set_checks(group.cascades || (self.default_checks && !first.is_replay()));
        if group.cascades {
            self.batch.extra_timeouts = self.batch.extra_timeouts.max(changes.len() as u32 - 1);
        }

        if !writer.is_keyless() || first.kind == RowKind::Insert {
            self.write_rows(group, |sql| writer.push_statement(sql, fragments, changes));
        } else if self.allows_scans
            && let Some(scan) = writer.scan_statement(fragments, changes)
        {
            self.write_unchecked(group, &scan.setup);
            self.write_rows(group, |sql| {
                sql.extend_from_slice(&scan.sql);
                scan.expected
            });
            self.batch.harmless_warnings += scan.deprecation_warnings;
            self.batch.extra_timeouts = self.batch.extra_timeouts.max(EXTRA_SCAN_TIMEOUTS);
            self.has_scans = true;
        } else {
            for change in changes.chunks(1) {
                self.write_rows(group, |sql| writer.push_statement(sql, fragments, change));
            }
        }

        if let Some(check) = writer.generated_check(fragments, changes) {
            self.batch.push_check(&check.sql, check.finding, check.remedy);
        }
    }

    /// Restores the session's settings. Returns whether the batch has a scan, and so needs a fallback.
    pub(super) fn finish(mut self) -> bool {
        self.set_offset(0);
        self.set_checks(self.default_checks);
        self.has_scans
    }

    fn write_rows(&mut self, group: &StatementGroup, write: impl FnOnce(&mut Vec<u8>) -> ExpectedResult) {
        self.batch.write_statement(group.transactions(), |sql| {
            let expect = write(sql);
            let rows = if expect.any_row_count { None } else { Some(expect.rows) };
            // In a table without a key, a missing row means that the target has diverged, so the task always stops.
            let strict = rows.is_some() && (expect.keyless || self.strict);
            let ExecutionMode { non_strict, warnings } = expect.mode;
            Expected { rows, strict, warnings, non_strict }
        });
        if let Some(observer) = &group.table.miss_observer {
            self.batch.observe_misses(observer);
        }
    }

    fn write_unchecked(&mut self, group: &StatementGroup, sql: &[u8]) {
        self.batch.write_statement(group.transactions(), |out| {
            out.extend_from_slice(sql);
            Expected::default()
        });
    }

    fn set_checks(&mut self, wanted: bool) {
        if self.checks != wanted {
            self.checks = wanted;
            self.batch.check_foreign_keys(wanted);
        }
    }

    fn set_offset(&mut self, wanted: i16) {
        if self.offset != wanted {
            self.offset = wanted;
            self.batch.set_time_zone(wanted);
        }
    }
}

/// Returns why a change is slower to apply than others, for the status of a lagging task. Returns an empty string if
/// there is no reason to report.
fn cost_reason(group: &StatementGroup, change: &EncodedChange, is_early: bool) -> &'static str {
    let table = &group.table;
    let ordering = if is_early { &TokenMode::Keys } else { table.writer.token_mode() };
    match ordering {
        _ if table.writer.is_keyless() && change.kind != RowKind::Insert => {
            "no primary key, so UPDATE and DELETE search the table"
        }
        _ if group.cascades => "cascading foreign keys change its child rows",
        _ if change.is_replay() => "safe mode replaces entire rows",
        TokenMode::Table { reason: TableTokenReason::ForeignKeys, .. } => {
            "foreign keys limit it to one connection"
        }
        TokenMode::Table { reason: TableTokenReason::NoKey, .. } => {
            "no primary key, which limits it to one connection"
        }
        TokenMode::Table { reason: TableTokenReason::PartialImages, .. } => {
            "binlog_row_image is not FULL, which limits it to one connection"
        }
        TokenMode::Table { .. } if table.sequence => "",
        TokenMode::Table { .. } => {
            "the type, collation or expression of a unique index limits it to one connection"
        }
        TokenMode::Keys if !change.may_merge() => {
            "each change needs its own statement, for example to change the primary key"
        }
        TokenMode::Keys if change.has_check() => "stored generated columns are verified",
        TokenMode::Keys => "",
    }
}
