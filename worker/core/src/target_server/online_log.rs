//! Limits the writes to a table while the target builds an index of it.
//!
//! InnoDB logs those writes. If they exceed `innodb_online_alter_log_max_size`, it fails, but only after the entire build.
use dm_binlog::{RowsEvent, RowsKind};
use dm_target::DdlTracking;
use dm_worker_db::failure::Failure;

use super::TargetCatalog;
use crate::context::SubtaskContext;

/// The assumed size of an index entry; few are longer. If the log overflows all the same, the caller repeats the build
/// without writes.
const ENTRY_BYTES: u64 = 256;

/// The number of index entries that a build can still log. By default, it has room for none.
#[derive(Debug, Clone, Copy, Default)]
pub struct OnlineLog {
    free_entries: u64,
}

impl OnlineLog {
    pub async fn read(context: &SubtaskContext) -> Result<Self, Failure> {
        if context.profile.ddl == DdlTracking::Jobs {
            return Ok(Self { free_entries: u64::MAX });
        }

        let message = "cannot read innodb_online_alter_log_max_size from the target";
        let sql = "SELECT @@innodb_online_alter_log_max_size".to_owned();
        let sizes: Vec<u64> = TargetCatalog::new(context).query_all(message, &[sql]).await?;
        Ok(Self { free_entries: sizes.first().map_or(0, |bytes| bytes / ENTRY_BYTES) })
    }

    /// Counts the entries of an event, and returns whether they fit.
    pub fn admit(&mut self, rows: &RowsEvent<'_>) -> bool {
        // An update removes the old entry and adds the new one.
        let entries_per_row = if rows.kind == RowsKind::Update { 2 } else { 1 };
        self.free_entries = self.free_entries.saturating_sub(rows.count() * entries_per_row);
        self.free_entries > 0
    }
}
