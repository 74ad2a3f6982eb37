//! Changes that may have been applied before: whether they can be written so that it does not matter.
use std::sync::atomic::Ordering;

use dm_proto::error::Code;
use tracing::warn;

use crate::{failure::Failure, unit::sync::tables::table::Table};

/// Whether the changes of a transaction may have been applied before.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Replay {
    /// They have not.
    #[default]
    No,
    /// A person wants it. Tables without a key stay as they are: nothing could be done again there.
    Asked,
    /// They may have, and a table where that would show has to stop the task.
    Window,
    /// The same, by a load that took several snapshots.
    Loaded,
}

impl Replay {
    /// Whether a table's changes are written so that they may come again.
    pub fn rewrites(self, table: &Table) -> bool {
        self != Self::No && !table.writer.is_keyless()
    }

    /// Refuses what can't be done again without a difference.
    pub fn check(self, table: &Table) -> Result<(), Failure> {
        if self == Self::No || table.sequence {
            return Ok(());
        }
        if self == Self::Loaded && table.shared {
            return Err(impossible(table, "other sources of the task may write to the same table by now"));
        }
        if table.writer.is_keyless() {
            return match self {
                Self::Window | Self::Loaded => {
                    Err(impossible(table, "it has no key that tells its rows apart"))
                }
                _ => {
                    if !table.noted.swap(true, Ordering::Relaxed) {
                        warn!(table = %table.source, "safe mode does not help a table without a key: its rows that were applied before are inserted a second time");
                    }
                    Ok(())
                }
            };
        }
        Ok(())
    }
}

fn impossible(table: &Table, why: &str) -> Failure {
    Failure::new(
        Code::ReplayNotPossible,
        format!(
            "changes of {} may have been applied already and can't be applied again: {why}",
            table.source
        ),
    )
}
