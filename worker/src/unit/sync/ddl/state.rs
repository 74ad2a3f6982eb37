//! What the statements of one attempt are judged by, besides the definitions of tables.
use std::collections::BTreeMap;

use dm_binlog::BinlogPosition;
use dm_schema::Dialect;
use dm_target::{DdlRecord, TxnId};

use super::{facts::Side, zone_rules::ZoneRules};
use crate::transaction::statement_changes::WithoutSideEffects;

/// See the head of the file.
pub struct DdlState {
    /// Between the source's statements and the target's.
    pub dialect: Dialect,
    /// Of the source's triggers, views and functions, as far as they were looked up.
    pub side_effects: WithoutSideEffects,
    /// The time zones that have been read; `None` for a name that the server does not know.
    pub(super) time_zones: BTreeMap<(Side, String), Option<ZoneRules>>,
    /// Statements that ran, of transactions that are not in the executed set yet.
    done: Vec<DdlRecord>,
    /// Up to here the stream may have rows of older definitions than those that were read at the source.
    older_until: Option<BinlogPosition>,
}

impl DdlState {
    pub fn new(dialect: Dialect, done: Vec<DdlRecord>) -> Self {
        Self {
            dialect,
            side_effects: WithoutSideEffects::default(),
            time_zones: BTreeMap::new(),
            done,
            older_until: None,
        }
    }

    /// Whether a statement of a transaction has run.
    pub fn is_done(&self, txn: &TxnId, ordinal: u32) -> bool {
        self.done.iter().any(|d| d.txn.as_ref() == Some(txn) && d.ordinal == ordinal)
    }

    pub fn set_older_until(&mut self, until: Option<BinlogPosition>) {
        self.older_until = until;
    }

    /// Whether the stream has passed the last rows of older definitions.
    pub fn has_passed_older(&self, applied: &BinlogPosition) -> bool {
        self.older_until.as_ref().is_some_and(|until| applied >= until)
    }
}
