//! The executed set: which source transactions are applied.
//!
//! Lanes commit out of order, so one position cannot describe the progress. A set has three parts:
//!
//! - The *watermark*, `low` in the code: every transaction up to it is applied, except for the holes.
//! - The *explicit members*: applied transactions above the watermark.
//! - The *holes*: pending transactions that stay outside the set while the stream continues. A hole is a prepared XA
//!   transaction, or a DDL statement that runs concurrently with later rows.
//!
//! For example, transactions 1, 3 and 5 are applied, 2 is a prepared XA transaction, and 4 is still in a lane's queue.
//! The watermark is 3, 2 is a hole, and 5 is an explicit member. When 4 commits, the watermark moves to 5, and 2
//! remains a hole until its own commit is applied. That describes a set of positions. In a set of MariaDB GTIDs, the
//! watermark waits below the hole, at 1, and the later transactions are explicit members until then.
//!
//! [`ExecutedSet::insert`] adds one transaction, and [`ExecutedSet::advance`] also moves the watermark to it. A set of
//! MySQL GTIDs lists its members exactly, so it needs neither a watermark nor holes.

mod mariadb;
mod position;

use std::fmt;

use dm_binlog::{BinlogPosition, Flavor, Gtid, GtidSet};

pub use mariadb::MariaDbExecuted;
pub use position::PositionExecuted;

use crate::error::TargetError;
use crate::format::check_format;
use crate::txn::{TxnId, TxnIdMode};

/// The set of applied source transactions. It records membership, never order.
///
/// MySQL GTIDs are stored exactly. MariaDB GTIDs have a low watermark per domain and explicit members above
/// it. Positions have one low watermark and explicit members above it, within one generation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExecutedSet {
    /// MySQL GTIDs.
    MySql(GtidSet),
    /// MariaDB GTIDs.
    MariaDb(MariaDbExecuted),
    /// Positions.
    Position(PositionExecuted),
}

/// Where to start reading the source: before the first transaction that is not applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ResumePoint {
    /// Request every transaction that is not in this set.
    Gtid(GtidSet),
    /// Read from this position. `None` means that nothing is applied, and the caller chooses the start.
    Position(Option<BinlogPosition>),
}

impl ExecutedSet {
    /// Creates an empty set.
    pub fn empty(mode: TxnIdMode, generation: u64) -> Self {
        match mode {
            TxnIdMode::MySqlGtid => Self::MySql(GtidSet::new(Flavor::MySql)),
            TxnIdMode::MariaDbGtid => Self::MariaDb(MariaDbExecuted::default()),
            TxnIdMode::Position => Self::Position(PositionExecuted::new(generation)),
        }
    }

    /// Creates a set from a server's GTID set, such as that of a snapshot or a configured start.
    pub fn from_gtid_set(set: GtidSet) -> Self {
        match set {
            GtidSet::MySql(_) => Self::MySql(set),
            GtidSet::MariaDb(pos) => Self::MariaDb(MariaDbExecuted::up_to(pos)),
        }
    }

    /// Creates the set of all transactions of `generation` up to `position`.
    pub fn up_to_position(generation: u64, position: BinlogPosition) -> Self {
        Self::Position(PositionExecuted::up_to(generation, position))
    }

    /// Returns how the set identifies transactions.
    pub fn mode(&self) -> TxnIdMode {
        match self {
            Self::MySql(_) => TxnIdMode::MySqlGtid,
            Self::MariaDb(_) => TxnIdMode::MariaDbGtid,
            Self::Position(_) => TxnIdMode::Position,
        }
    }

    /// Returns whether the set has no members.
    pub fn is_empty(&self) -> bool {
        match self {
            Self::MySql(set) => set.is_empty(),
            Self::MariaDb(set) => set.is_empty(),
            Self::Position(set) => set.is_empty(),
        }
    }

    /// Returns whether `txn` is applied. An id of another mode or generation is never a member.
    pub fn contains(&self, txn: &TxnId) -> bool {
        match (self, txn) {
            (Self::MySql(set), TxnId::Gtid(gtid)) => set.contains(gtid),
            (Self::MariaDb(set), TxnId::Gtid(Gtid::MariaDb { domain, server, seq })) => {
                set.contains(*domain, *server, *seq)
            }
            (Self::Position(set), TxnId::Position { generation, end }) => {
                *generation == set.generation() && set.contains(end)
            }
            _ => false,
        }
    }

    /// Returns whether `txn` parses as a transaction id (see [`TxnId::parse`]) that is in the set.
    pub fn contains_text(&self, txn: &str) -> bool {
        TxnId::parse(self.mode(), txn).is_some_and(|txn| self.contains(&txn))
    }

    /// Adds exactly this transaction.
    pub fn insert(&mut self, txn: &TxnId) -> Result<(), TargetError> {
        match (self, txn) {
            (Self::MySql(set), TxnId::Gtid(gtid @ Gtid::MySql { .. })) => set.add(gtid),
            (Self::MariaDb(set), TxnId::Gtid(Gtid::MariaDb { domain, server, seq })) => {
                set.insert(*domain, *server, *seq);
            }
            (Self::Position(set), TxnId::Position { generation, end }) if *generation == set.generation() => {
                set.insert(end);
            }
            (set, txn) => return Err(mode_mismatch_error(set, txn)),
        }
        Ok(())
    }

    /// Adds `txn` and moves the watermark to it, which keeps the set small. All earlier transactions must be
    /// applied or marked as pending with [`Self::mark_hole`].
    pub fn advance(&mut self, txn: &TxnId) -> Result<(), TargetError> {
        match (self, txn) {
            (Self::MariaDb(set), TxnId::Gtid(Gtid::MariaDb { domain, server, seq })) => {
                set.advance(*domain, *server, *seq);
            }
            (Self::Position(set), TxnId::Position { generation, end }) if *generation == set.generation() => {
                set.advance(end);
            }
            (set, txn) => return set.insert(txn),
        }
        Ok(())
    }

    /// Moves the watermark forward to `position`. All earlier transactions must be applied or marked as
    /// pending with [`Self::mark_hole`]. Does nothing for GTID sets.
    pub fn advance_position(&mut self, position: &BinlogPosition) {
        if let Self::Position(set) = self {
            set.advance_position(position);
        }
    }

    /// Marks a prepared XA transaction or a concurrent DDL, which begins at `start`, as a hole: a pending
    /// transaction that stays outside the set until it is added, even if later transactions are applied.
    pub fn mark_hole(&mut self, txn: &TxnId, start: &BinlogPosition) -> Result<(), TargetError> {
        match (self, txn) {
            // A MySQL set has no watermark that could cover the hole.
            (Self::MySql(_), TxnId::Gtid(Gtid::MySql { .. })) => {}
            (Self::MariaDb(set), TxnId::Gtid(Gtid::MariaDb { domain, seq, .. })) => {
                set.mark_hole(*domain, *seq)
            }
            (Self::Position(set), TxnId::Position { generation, end }) if *generation == set.generation() => {
                set.mark_hole(end.clone(), start.clone());
            }
            (set, txn) => return Err(mode_mismatch_error(set, txn)),
        }
        Ok(())
    }

    /// Adds all members of `other`. If the generations differ, only the newer set is kept.
    pub fn merge(&mut self, other: &Self) -> Result<(), TargetError> {
        match (self, other) {
            (Self::MySql(a), Self::MySql(b)) => a.union(b),
            (Self::MariaDb(a), Self::MariaDb(b)) => a.merge(b),
            (Self::Position(a), Self::Position(b)) => a.merge(b),
            (_, b) if b.is_empty() => {}
            (a, b) => {
                return Err(TargetError::Misuse {
                    message: format!(
                        "cannot merge an executed set of {:?} with one of {:?}",
                        a.mode(),
                        b.mode()
                    ),
                });
            }
        }
        Ok(())
    }

    /// Removes the transactions above the watermark that `covered` contains. A MySQL set has no watermark, so
    /// all of `covered` is removed from it.
    pub fn prune(&mut self, covered: &Self) {
        match (self, covered) {
            (Self::MySql(a), Self::MySql(b)) => a.subtract(b),
            (Self::MariaDb(a), Self::MariaDb(b)) => a.prune(b),
            (Self::Position(a), Self::Position(b)) => a.prune(b),
            _ => {}
        }
    }

    /// Returns a copy without the explicit members above the watermark. A MySQL set is returned unchanged.
    pub fn without_explicit(&self) -> Self {
        match self {
            Self::MySql(_) => self.clone(),
            Self::MariaDb(set) => Self::MariaDb(set.low_only()),
            Self::Position(set) => Self::Position(set.low_only()),
        }
    }

    /// Returns a copy in `generation`. Only position sets have a generation.
    pub(crate) fn with_generation(&self, generation: u64) -> Self {
        match self {
            Self::Position(set) => Self::Position(set.with_generation(generation)),
            other => other.clone(),
        }
    }

    /// Returns where to resume reading so that no missing transaction is skipped.
    pub fn resume_point(&self) -> ResumePoint {
        match self {
            Self::MySql(set) => ResumePoint::Gtid(set.clone()),
            Self::MariaDb(set) => ResumePoint::Gtid(GtidSet::MariaDb(set.low().clone())),
            Self::Position(set) => ResumePoint::Position(set.first_missing().cloned()),
        }
    }

    /// Parses the text that [`fmt::Display`] writes.
    pub fn parse(text: &str) -> Result<Self, TargetError> {
        let bad = |reason: &str| TargetError::Corrupt {
            what: "an executed set".to_owned(),
            message: reason.to_owned(),
        };
        check_format(text)?;

        let (kind, rest) = text.split_once('=').ok_or_else(|| bad("the type prefix is missing"))?;
        match kind {
            "mysql" => GtidSet::parse(Flavor::MySql, rest).map(Self::MySql).map_err(|e| bad(&format!("{e}"))),
            "mariadb" => MariaDbExecuted::parse(rest).map(Self::MariaDb).map_err(|e| bad(&e)),
            "position" => PositionExecuted::parse(rest).map(Self::Position).map_err(|e| bad(&e)),
            _ => Err(bad("the type prefix is unknown")),
        }
    }
}

fn mode_mismatch_error(set: &ExecutedSet, txn: &TxnId) -> TargetError {
    TargetError::Misuse {
        message: format!("transaction {txn} does not belong to an executed set of {:?}", set.mode()),
    }
}

impl fmt::Display for ExecutedSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MySql(set) => write!(f, "mysql={set}"),
            Self::MariaDb(set) => write!(f, "mariadb={set}"),
            Self::Position(set) => write!(f, "position={set}"),
        }
    }
}

#[cfg(test)]
mod tests;
