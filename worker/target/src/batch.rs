//! One unit of work: a contiguous run of whole source transactions.

use std::sync::Arc;

use bytes::Bytes;

use crate::txn::TxnId;

pub(crate) const CHECKS_ON: &str = "SET foreign_key_checks = 1";
pub(crate) const CHECKS_OFF: &str = "SET foreign_key_checks = 0";

/// What a row statement has to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Expected {
    /// How many rows it must match, if that is known.
    pub rows: Option<u64>,
    /// A miss refuses the whole packet instead of being counted.
    pub strict: bool,
    /// How many warnings it must have, if that is known: any other number means that a value was cut, and refuses the whole packet.
    pub warnings: Option<u64>,
    /// It runs without strict mode.
    pub non_strict: bool,
}

/// One row statement inside [`Batch::sql`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Statement {
    /// End of its text in the batch's SQL (exclusive); it starts where the one before ends.
    pub(crate) end: usize,
    pub(crate) expected: Expected,
    /// The transactions whose changes it carries: first and last, as indices into [`Batch::txns`].
    pub(crate) txns: (usize, usize),
}

/// What it means if a statement from [`Batch::push_check`] matches a row.
#[derive(Debug, Clone)]
pub(crate) struct Check {
    /// The index of the statement.
    pub(crate) statement: usize,
    pub(crate) finding: Arc<str>,
    pub(crate) remedy: Arc<str>,
}

/// Which piece of a load chunk a batch carries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChunkMark {
    /// Id of the chunk as planned.
    pub chunk: u64,
    /// Number of this piece, from 0; pieces of one chunk are submitted in order and run on one lane.
    pub piece: u32,
    /// The chunk is complete with this piece.
    pub last: bool,
    /// Rows in this piece.
    pub rows: u64,
}

/// Which part of a transaction above the size bound a batch carries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartMark {
    /// The transaction.
    pub txn: TxnId,
    /// Row changes of it, before filters, that are applied once this part is.
    pub ordinal: u64,
    /// Checksum over those row changes, as the caller defines it.
    pub checksum: u64,
}

/// A contiguous run of whole source transactions whose commit events have been read, or one part of a large one, or a
/// piece of a load chunk.
///
/// Every source transaction has to come in some batch, in source order, also one with no rows left after filters
/// (a batch without statements costs no packet).
#[derive(Debug, Clone, Default)]
pub struct Batch {
    /// The transactions that are complete with this batch, in source order.
    pub txns: Vec<TxnId>,
    pub(crate) sql: Vec<u8>,
    pub(crate) statements: Vec<Statement>,
    pub(crate) checks: Vec<Check>,
    /// What its `LOAD DATA LOCAL` reads, if it has one.
    pub(crate) lines: Bytes,
    /// A statement changes the session (`foreign_key_checks`), which a ROLLBACK does not undo.
    pub(crate) changes_session: bool,
    /// A statement changes the session's time zone.
    pub(crate) changes_time_zone: bool,
    /// Conflict tokens of all row changes; duplicates are fine.
    pub tokens: Vec<u64>,
    /// Tables that it changes, as the caller numbers them (duplicates are fine): a DDL of one of them waits for it.
    pub tables: Vec<u64>,
    /// Where its rows came from, in the caller's format. A reader of the target's binlog finds this text in the same
    /// transaction as the rows.
    pub origins: Vec<u8>,
    /// Row changes, for statistics.
    pub rows: u64,
    /// Set for a piece of a load chunk; `txns` is empty then.
    pub chunk: Option<ChunkMark>,
    /// Set for a part of a transaction that is not its last one; `txns` is empty then.
    pub part: Option<PartMark>,
}

impl Batch {
    /// An empty batch.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds one statement (no semicolon, no comment to the end of the line).
    ///
    /// `expected` is the number of rows that it must match; None = unknown, nothing is checked or counted. `strict`
    /// refuses the packet on a miss; otherwise misses are counted.
    pub fn push_statement(&mut self, sql: &[u8], expected: Option<u64>, strict: bool) {
        self.sql.extend_from_slice(sql);
        self.end_statement(Expected { rows: expected, strict, ..Expected::default() });
    }

    /// Adds a statement that verifies the rows of the previous statement, and runs in the same `sql_mode`. If it matches a
    /// row, nothing of the batch is committed, and the error is [`crate::TargetError::CheckFailed`].
    pub fn push_check(&mut self, sql: &[u8], finding: Arc<str>, remedy: Arc<str>) {
        let (txns, non_strict) =
            self.statements.last().map_or(((0, 0), false), |s| (s.txns, s.expected.non_strict));
        self.checks.push(Check { statement: self.statements.len(), finding, remedy });
        self.write_statement(txns, |out| {
            out.extend_from_slice(sql);
            Expected { rows: Some(0), strict: true, warnings: None, non_strict }
        });
    }

    /// Adds a `LOAD DATA LOCAL` and the rows that it reads; a batch has one at most. The server only warns of a row or a value
    /// that it can't take, or cuts: another number of `warnings` (where it is known), and any other number of rows, refuses the packet.
    pub fn push_lines(&mut self, sql: &[u8], lines: Bytes, rows: u64, warnings: Option<u64>) {
        self.sql.extend_from_slice(sql);
        self.end_statement(Expected { rows: Some(rows), strict: true, warnings, non_strict: false });
        self.lines = lines;
    }

    fn end_statement(&mut self, expected: Expected) {
        let (end, txn) = (self.sql.len(), self.txns.len());
        self.statements.push(Statement { end, expected, txns: (txn, txn) });
    }

    /// The statement that was added last refuses the packet if the target warns about it.
    pub fn refuse_warnings(&mut self) {
        self.expect_warnings(Some(0), false);
    }

    /// The statement that was added last runs without strict mode where it is `non_strict`, and refuses the packet at another number
    /// of warnings, where that is known.
    pub fn expect_warnings(&mut self, warnings: Option<u64>, non_strict: bool) {
        if let Some(last) = self.statements.last_mut() {
            last.expected = Expected { warnings, non_strict, ..last.expected };
        }
    }

    /// The name of what a statement belongs to, for messages.
    pub(crate) fn owner_of(&self, statement: usize) -> String {
        match (&self.part, &self.chunk) {
            (Some(part), _) => return format!("transaction {}", part.txn),
            (None, Some(chunk)) => return format!("chunk {} of the load", chunk.chunk),
            (None, None) => {}
        }
        let txn = |index: usize| self.txns.get(index).or(self.txns.last());
        let (first, last) = self.statements.get(statement).map_or((0, 0), |s| s.txns);
        match (txn(first), txn(last)) {
            (Some(first), Some(last)) if first != last => format!("transactions from {first} to {last}"),
            (Some(txn), _) => format!("transaction {txn}"),
            (None, _) => String::new(),
        }
    }

    /// Adds `SET foreign_key_checks`, for the statements that follow.
    pub fn check_foreign_keys(&mut self, on: bool) {
        self.changes_session = true;
        self.push_statement(if on { CHECKS_ON } else { CHECKS_OFF }.as_bytes(), None, false);
    }

    /// Sets the time zone of the statements that follow, in minutes east of UTC. Each batch begins and ends in UTC.
    pub fn set_time_zone(&mut self, minutes: i16) {
        self.changes_time_zone = true;
        let (sign, size) = (if minutes < 0 { '-' } else { '+' }, minutes.unsigned_abs());
        let sql = format!("SET time_zone = '{sign}{:02}:{:02}'", size / 60, size % 60);
        self.push_statement(sql.as_bytes(), None, false);
    }

    /// Lets `write` append the text of one statement, which saves a copy; it gives what the statement has to do. `txns` are the
    /// first and the last transaction whose changes it carries, as indices into [`Batch::txns`].
    pub fn write_statement(&mut self, txns: (usize, usize), write: impl FnOnce(&mut Vec<u8>) -> Expected) {
        let expected = write(&mut self.sql);
        let end = self.sql.len();
        self.statements.push(Statement { end, expected, txns });
    }

    /// Text of its statements so far, and of what they load, in bytes.
    pub fn sql_bytes(&self) -> usize {
        self.sql.len() + self.lines.len()
    }

    /// Number of statements so far.
    pub fn statements(&self) -> usize {
        self.statements.len()
    }

    /// The statements' texts, in order.
    pub fn texts(&self) -> impl Iterator<Item = &[u8]> {
        self.iter_statements().map(|(text, _)| text)
    }

    /// Nothing to execute and nothing to record in the target.
    pub fn has_no_statements(&self) -> bool {
        self.statements.is_empty() && self.chunk.is_none() && self.part.is_none()
    }

    /// What it counts in the queue: text, tokens and names.
    pub fn weight(&self) -> usize {
        self.sql_bytes()
            + self.statements.len() * 96
            + (self.tokens.len() + self.tables.len()) * 16
            + self.origins.len()
            + self.txns.len() * 64
            + 256
    }

    pub(crate) fn iter_statements(&self) -> impl Iterator<Item = (&[u8], Statement)> {
        let mut start = 0;
        self.statements.iter().map(move |s| {
            let text = self.sql.get(start..s.end).unwrap_or_default();
            start = s.end;
            (text, *s)
        })
    }
}
