//! Records where written rows came from, so that a task recognises them if they return to it.
//!
//! Every transaction that raft-dm writes to a target with a binlog contains a *marker*: a row that lists the tables from
//! which the transaction's rows were read, on this task's source and on the sources of earlier tasks in a chain. A task
//! that reads a marker stops before it writes those rows to one of the listed tables.
use std::collections::BTreeSet;

use dm_binlog::{RowsEvent, TableMap, Value};
use dm_dial::ServerIdentity;
use dm_proto::error::{Code, shell_word};
use dm_schema::TableName;
use dm_target::MetaTable;
use dm_worker_db::failure::Failure;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::{context::SubtaskContext, rules::Rules};

/// The first line of a marker. The second line is JSON, and the target crate appends a third.
const HEADER: &[u8] = b"raft-dm origins\n";
/// Markers are rows of `<task>_checkpoint`, in its column `table_schemas`.
const TABLE_SUFFIX: &[u8] = MetaTable::Checkpoint.suffix().as_bytes();
const MARKER_COLUMN_INDEX: usize = 6;

/// A hash of a server's identity and of a table's name on that server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Origin(u64);

impl Origin {
    /// Hashes a table's name together with its server. Other versions of raft-dm read these hashes from the
    /// binlog, so the computation must not change.
    pub fn new(server: &ServerIdentity, table: &TableName) -> Self {
        let hash = |name: &str, seed: u64| {
            if server.folds_names {
                xxh3_64_with_seed(name.to_lowercase().as_bytes(), seed)
            } else {
                xxh3_64_with_seed(name.as_bytes(), seed)
            }
        };

        let of_server = xxh3_64(server.text.as_bytes());
        let of_database = hash(&table.schema, of_server);
        Self(hash(&table.table, of_database))
    }
}

/// The contents of a marker.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OriginMarker {
    /// The tables from which the changes were read.
    pub origins: BTreeSet<Origin>,
    /// DDL commits by itself, so the transaction before it carries its marker and names its tables here.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ddl: Vec<(String, String)>,
}

impl OriginMarker {
    /// Returns the text for [`dm_target::Batch::origins`], which is empty if there are no origins.
    pub fn encode(&self) -> Vec<u8> {
        if self.origins.is_empty() {
            return Vec::new();
        }
        // Numbers and strings always serialize.
        [HEADER.to_vec(), serde_json::to_vec(self).unwrap_or_default()].concat()
    }

    /// Returns whether a table has the name of a checkpoint table, which holds the markers.
    pub fn may_be_in(table: &TableMap) -> bool {
        table.table.ends_with(TABLE_SUFFIX)
    }

    /// Merges into `self` the origin markers that `event` writes to a raft-dm checkpoint table. Ignores all
    /// other rows.
    pub fn add_from_event(&mut self, event: &RowsEvent<'_>) {
        if !Self::may_be_in(&event.table) {
            return;
        }

        let mut rows = event.cursor(&[]);
        while let Ok(Some(row)) = rows.advance() {
            if let Some(Some(Value::Bytes(text))) =
                row.after.as_ref().and_then(|after| after.get(MARKER_COLUMN_INDEX))
                && let Some(marker) = Self::decode(text)
            {
                self.origins.extend(marker.origins);
                self.ddl.extend(marker.ddl);
            }
        }
    }

    /// Parses the stored text of a marker. Returns `None` if the text is not a marker.
    fn decode(text: &[u8]) -> Option<Self> {
        let json = text.strip_prefix(HEADER)?.split(|byte| *byte == b'\n').next()?;
        serde_json::from_slice(json).ok()
    }
}

/// Checks the changes of one subtask for replication loops.
pub struct LoopGuard<'a> {
    context: &'a SubtaskContext,
    source: ServerIdentity,
}

impl<'a> LoopGuard<'a> {
    pub fn new(context: &'a SubtaskContext) -> Self {
        Self { context, source: context.identity.server() }
    }

    /// Returns whether the load copies a table. Fails if the table's target is the table itself.
    pub fn copies(&self, rules: &Rules, source: &TableName) -> Result<bool, Failure> {
        let Some(target) = rules.load_target_of(source)? else { return Ok(false) };
        self.check(source, &target, &OriginMarker::default())?;
        Ok(true)
    }

    /// Returns the origin of the changes that are read from `source` and written to `target`. `marker` is the marker of
    /// their transaction. Fails if the changes would return to a table that they came from.
    pub fn check(
        &self,
        source: &TableName,
        target: &TableName,
        marker: &OriginMarker,
    ) -> Result<Origin, Failure> {
        let read = Origin::new(&self.source, source);
        let written = Origin::new(&self.context.profile.server, target);
        if read == written {
            return Err(self_replication_failure(source));
        }

        // The change is in a loop if the marker lists the table that it would be written to, or the table that it was
        // read from. The second case is a loop that native replication closes: the source is a replica of the target.
        if !marker.origins.contains(&written) && !marker.origins.contains(&read) {
            return Ok(read);
        }

        let task = shell_word(&self.context.task);
        let message = format!(
            "a raft-dm task wrote this change of {source} to the source, and the change came from this task's target: \
             applying it to {target} would repeat it"
        );
        Err(Failure::new(Code::ReplicationLoop, message).workaround(format!(
            "Only one direction can run at a time. If the opposite direction is to continue, run \
             `dmctl stop-task {task}`. To switch to this direction, wait until the opposite task is synced and stop it; then \
             stop this task, and start it with `--start-time` set to a time after that and before the first new write to \
             this source."
        )))
    }
}

/// Returns the failure for a table whose target is the same table on the same server.
pub fn self_replication_failure(table: &TableName) -> Failure {
    let message = format!("the target is the source server, and the task would write {table} into itself");
    Failure::new(Code::ReplicationLoop, message).workaround(
        "Choose another target. To copy within one server, add a route to another database, and limit the task to \
         the original database with `block-allow-list`.",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marker_has_a_stable_form() {
        let text = b"raft-dm origins\n{\"origins\":[7,9],\"ddl\":[[\"a\\nb\",\"t\"]],\"later\":1}\n12";
        let marker =
            OriginMarker { origins: [Origin(7), Origin(9)].into(), ddl: vec![("a\nb".into(), "t".into())] };
        assert_eq!(OriginMarker::decode(text).as_ref(), Some(&marker));
        assert_eq!(OriginMarker::decode(&marker.encode()), Some(marker));
        assert_eq!(OriginMarker::decode(b"{\"origins\":[7]}"), None);
    }

    #[test]
    fn letter_case_matters_only_where_the_server_distinguishes_it() {
        let origin = |folds_names, table| {
            Origin::new(&ServerIdentity { text: "a".into(), folds_names }, &TableName::new("shop", table))
        };
        assert_eq!(origin(true, "Orders"), origin(true, "orders"));
        assert_ne!(origin(false, "Orders"), origin(false, "orders"));
    }
}
