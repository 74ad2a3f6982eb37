//! Identifies how a table differs, without storing any of its values.
use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};

/// The rows that differ in one way.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DifferingRows {
    pub count: u64,
    /// The sum of the rows' hashes, which is the same in every comparison that finds these rows.
    pub digest: u64,
}

/// The differences that a comparison has found in one table. The target stores them as JSON, so the field names must not change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Difference {
    pub missing: DifferingRows,
    pub extra: DifferingRows,
    pub changed: DifferingRows,
    /// The hashes of the sentences that describe how the definitions differ.
    pub definitions: BTreeSet<u64>,
    /// Whether every row was compared.
    pub is_complete: bool,
}

impl Difference {
    /// Returns whether a user who has accepted this difference has nothing new to learn from `found`.
    pub fn covers(&self, found: &Self) -> bool {
        let covers_rows = |accepted: DifferingRows, rows: DifferingRows| {
            // An incomplete comparison may have seen only some of the accepted rows, so their digest cannot be
            // compared, and any count up to the accepted one is covered.
            let may_be_part = !found.is_complete && rows.count <= accepted.count;
            rows.count == 0 || rows == accepted || may_be_part
        };

        covers_rows(self.missing, found.missing)
            && covers_rows(self.extra, found.extra)
            && covers_rows(self.changed, found.changed)
            && found.definitions.is_subset(&self.definitions)
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kinds = [(self.missing, "missing"), (self.extra, "extra"), (self.changed, "different")];
        let mut parts = Vec::new();
        for (rows, kind) in kinds {
            match rows.count {
                0 => {}
                1 => parts.push(format!("1 {kind} row")),
                count => parts.push(format!("{count} {kind} rows")),
            }
        }
        if !self.definitions.is_empty() {
            parts.push("another definition".to_owned());
        }

        f.write_str(&parts.join(", "))
    }
}
