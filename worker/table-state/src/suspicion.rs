//! The work that a task with `auto-repair` still owes a table (docs/internals/decisions/032-healing.md).
use serde::{Deserialize, Serialize};

/// The differences between rows that an event can explain. Each variant includes the previous ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RowEffect {
    /// The rows need no comparison.
    #[default]
    None,
    /// Rows may be missing, or have other values.
    Values,
    /// Rows may have other keys, so that each is both missing and extra.
    Keys,
    /// The target may have kept rows that the source has removed.
    Removal,
}

impl RowEffect {
    /// Returns whether the event can account for the `extra` rows. Otherwise another client has written them.
    pub fn explains(self, extra: u64, missing: u64) -> bool {
        match self {
            Self::None | Self::Values => extra == 0,
            Self::Keys => extra <= missing,
            Self::Removal => true,
        }
    }
}

/// Whether a rebuild has been ruled out for one suspicion.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ownership {
    /// The table's other facts decide. Release f0aa9b84 stored `Task` after a less thorough check.
    #[default]
    #[serde(alias = "Task")]
    Unknown,
    /// The table must not be rebuilt, for this reason.
    User(String),
}

/// Why and how a table may differ from its source. The target stores it as JSON, so the names must not change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Suspicion {
    /// The serial of the latest event.
    pub serial: u64,
    pub reason: String,
    pub concerns_definition: bool,
    pub rows: RowEffect,
    /// Whether the foreign keys of other tables may still refer to this table by another name.
    pub concerns_references: bool,
    /// Whether the target may have skipped cascades from this table, or run them for the wrong rows.
    pub concerns_cascades: bool,
    pub ownership: Ownership,
    /// The repairs and rebuilds since the table's last DDL.
    pub attempts: u32,
    /// The task has given up, and only a diff that finds equal rows ends the suspicion.
    pub is_abandoned: bool,
}

impl Suspicion {
    pub fn of_definition(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), concerns_definition: true, ..Self::default() }
    }

    pub fn of_rows(reason: impl Into<String>, rows: RowEffect) -> Self {
        Self { reason: reason.into(), rows, ..Self::default() }
    }

    /// Adds a later event.
    pub(super) fn merge(&mut self, later: &Self, serial: u64) {
        self.serial = serial;
        if later.rows >= self.rows && !self.is_abandoned {
            self.reason.clone_from(&later.reason);
        }
        if later.concerns_definition {
            self.attempts = later.attempts;
        }
        if self.ownership == Ownership::Unknown {
            self.ownership.clone_from(&later.ownership);
        }

        self.rows = self.rows.max(later.rows);
        self.concerns_definition |= later.concerns_definition;
        self.concerns_references |= later.concerns_references;
        self.concerns_cascades |= later.concerns_cascades;
        self.is_abandoned |= later.is_abandoned;
    }
}
