//! Decides whether changes that may have been applied before can be applied idempotently.
use std::sync::atomic::Ordering;

use dm_proto::error::Code;
use dm_schema::RowChange;
use dm_worker_core::{
    checkpoint::{reload_instructions, reload_table_steps},
    tables::ReplicatedTable,
};
use dm_worker_db::failure::Failure;
use tracing::warn;

/// Whether the changes of a transaction may have been applied before.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum ReplayMode {
    /// The changes are new.
    #[default]
    Off,
    /// The user has requested safe mode. Rows without a unique value cannot be written idempotently, and are written
    /// as usual.
    Requested,
    /// The changes may have been applied. A table that cannot be written idempotently stops the task.
    Required,
    /// Like `Required`, for changes that a load with several snapshots may have copied.
    AfterLoad,
}

impl ReplayMode {
    /// Returns whether a change is rewritten so that it can be applied twice. In the modes that require this, the
    /// result is true even for a change that cannot be rewritten, whose encoding then fails.
    pub(crate) fn rewrites(self, table: &ReplicatedTable, change: RowChange<'_, '_>) -> bool {
        match self {
            Self::Off => false,
            Self::Required | Self::AfterLoad => !table.writer.is_keyless(),
            Self::Requested => table.writer.can_replay(change),
        }
    }

    /// Fails if this mode requires idempotent writes and the table does not allow them.
    pub(crate) fn check_table(self, table: &ReplicatedTable) -> Result<(), Failure> {
        if table.sequence {
            return Ok(());
        }

        match self {
            Self::Off => Ok(()),
            Self::Requested => {
                if table.writer.is_keyless() {
                    warn_once_of_missing_key(table);
                }
                Ok(())
            }
            Self::AfterLoad if table.shared => Err(replay_failure(
                self,
                table,
                "other sources of the task may have written to the same target table since it was loaded",
            )),
            Self::Required | Self::AfterLoad if table.writer.is_keyless() => {
                Err(replay_failure(self, table, "the table has no key that identifies its rows"))
            }
            Self::Required | Self::AfterLoad => Ok(()),
        }
    }
}

fn warn_once_of_missing_key(table: &ReplicatedTable) {
    let has_warned = table.safe_mode_warned.swap(true, Ordering::Relaxed);
    if !has_warned {
        warn!(table = %table.source, "safe mode has no effect on a table without a key, except for rows with a unique value: other rows \
             that were already applied are inserted again");
    }
}

/// Builds the failure for a table whose changes cannot be applied twice.
fn replay_failure(mode: ReplayMode, table: &ReplicatedTable, reason: &str) -> Failure {
    let failure = Failure::new(
        Code::ReplayNotPossible,
        format!(
            "cannot safely replay changes of table {} that may already have been applied: {reason}",
            table.source
        ),
    );
    // The default workaround is for a task that started from an inexact checkpoint of DM.
    match mode {
        ReplayMode::AfterLoad if table.shared => failure.reload_workaround(reload_instructions()),
        ReplayMode::AfterLoad => {
            failure.workaround(format!("To copy the table again, {}.", reload_table_steps(&table.source)))
        }
        _ => failure,
    }
}
