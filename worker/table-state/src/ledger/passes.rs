//! The part of the ledger that schedules the background verification.
//!
//! A *pass* compares each table once. Passes are numbered, and each result stores the current number, so that the
//! remaining tables follow from the records alone and not from any worker's clock.
use dm_schema::TableName;
use serde::{Deserialize, Serialize};

use super::{ALL_TABLES, Ledger, TableState};

/// The progress of the background verification. The target stores it as JSON, so the field names must not change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Passes {
    /// The number of the current or the last pass.
    number: u64,
    /// The Unix time at which the last pass ended, unless another has begun.
    pub ended_at_ms: Option<u64>,
    /// How long the current pass has worked and paused so far. The time in which it gave way does not count.
    pub elapsed_ms: u64,
    /// The `elapsed_ms` of the last complete pass.
    pub last_duration_ms: u64,
    /// The encoded progress within the table that is being compared.
    pub cursor: Option<String>,
}

impl Ledger {
    pub fn passes(&self) -> Passes {
        self.records.get(&ALL_TABLES).and_then(|all| all.passes.clone()).unwrap_or_default()
    }

    fn pass_number(&self) -> u64 {
        self.records.get(&ALL_TABLES).and_then(|all| all.passes.as_ref()).map_or(0, |passes| passes.number)
    }

    /// Begins a pass, unless one is unfinished.
    pub fn begin_pass(&mut self) {
        let previous = self.passes();
        if previous.number == 0 || previous.ended_at_ms.is_some() {
            self.edit(&ALL_TABLES).passes = Some(Passes {
                number: previous.number + 1,
                last_duration_ms: previous.last_duration_ms,
                ..Passes::default()
            });
        }
    }

    /// Records that the pass has reached `cursor` after another `elapsed_ms`.
    pub fn advance_pass(&mut self, cursor: Option<String>, elapsed_ms: u64) {
        let passes = self.edit(&ALL_TABLES).passes.get_or_insert_default();
        passes.cursor = cursor;
        passes.elapsed_ms += elapsed_ms;
    }

    pub fn end_pass(&mut self, now_ms: u64) {
        let passes = self.edit(&ALL_TABLES).passes.get_or_insert_default();
        passes.ended_at_ms = Some(now_ms);
        passes.last_duration_ms = std::mem::take(&mut passes.elapsed_ms);
        passes.cursor = None;
    }

    /// Returns whether the current pass has yet to compare a table. The result of a diff or of healing counts too.
    pub fn is_due(&self, table: &TableName) -> bool {
        self.records.get(table).is_none_or(|record| record.compared_in_pass != self.pass_number())
    }

    pub(super) fn mark_compared(&mut self, table: &TableName) {
        self.edit(table).compared_in_pass = self.pass_number();
    }

    /// Returns a key that sorts the outdated tables first, then those never verified, and then the oldest results.
    pub fn pass_order(&self, table: &TableName) -> (u8, Option<u64>) {
        let urgency = match self.state_of(table) {
            TableState::Outdated(_) => 0,
            TableState::NeverVerified => 1,
            TableState::Different | TableState::VerifiedAt(_) => 2,
        };
        (urgency, self.last_equal_at_ms(table))
    }
}
