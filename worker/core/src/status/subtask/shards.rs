//! The state of a subtask's merged tables, and its wait at a shard's DDL.
use std::sync::Arc;

use dm_proto::worker::{ProcessError, ShardDdl, ShardReport, Stage, StopPoint, SubtaskReport};
use dm_schema::TableName;
use dm_worker_db::failure::Failure;

use super::{STAGING_COLUMNS, State, SubtaskStatus};

/// Returns the tracked definition of a table as a CREATE TABLE statement.
pub(super) type DefinitionLookup = Arc<dyn Fn(&TableName) -> Result<String, Failure> + Send + Sync>;

/// The shard DDL statement at which the running unit waits.
#[derive(PartialEq)]
pub(super) struct ShardWait {
    /// The error to show if only the operator can end the wait.
    conflict: Option<ProcessError>,
    pub stop_point: Option<StopPoint>,
}

impl State {
    /// Reports where the unit waits for other shards. A conflict is shown as the error of a paused subtask.
    pub(super) fn add_shard_wait(&self, report: &mut SubtaskReport) {
        let Some(wait) = &self.shard_wait else { return };
        if self.stage != Stage::Running {
            return;
        }

        report.stopped_at.clone_from(&wait.stop_point);
        if let Some(error) = &wait.conflict {
            report.set_stage(Stage::Paused);
            report.errors = vec![error.clone()];
        }
    }
}

impl SubtaskStatus {
    /// Replaces the report of the merged tables and the DDL statement that the subtask has reached.
    pub fn set_shards(&self, shards: ShardReport) {
        if self.lock().shards.as_ref() != Some(&shards) {
            self.update_and_notify(|s| s.shards = Some(shards));
        }
    }

    /// Sets or clears the wait at a shard DDL statement. The subtask is reported as paused while the wait `is_conflict`.
    pub fn set_shard_wait(&self, failure: Option<&Failure>, is_conflict: bool) {
        let wait = failure.map(|failure| ShardWait {
            conflict: if is_conflict { Some(self.to_process_error(&failure.error)) } else { None },
            stop_point: failure.stop_point.as_deref().cloned(),
        });
        if self.lock().shard_wait != wait {
            self.update_and_notify(|s| s.shard_wait = wait);
        }
    }

    /// Returns whether the subtask is reported as paused although its unit is running.
    pub fn has_shard_conflict(&self) -> bool {
        self.lock().shard_wait.as_ref().is_some_and(|wait| wait.conflict.is_some())
    }

    /// Sets or clears the tracked definitions of a unit that is at a shard DDL statement.
    pub fn set_waiting_definitions(&self, definitions: Option<DefinitionLookup>) {
        self.lock().waiting_definitions = definitions;
    }

    /// Returns the tracked definitions if the unit is at a shard DDL statement, where they do not change.
    pub fn waiting_definitions(&self) -> Option<DefinitionLookup> {
        self.lock().waiting_definitions.clone()
    }

    /// Replaces the findings about staging columns of merged tables. The subtask is not synced while it has any.
    pub fn set_staging_columns(&self, findings: &[Failure]) {
        self.set_findings(STAGING_COLUMNS, findings);
    }

    /// Returns the shard DDL statement that the subtask last reported.
    pub fn shard_ddl(&self) -> Option<ShardDdl> {
        self.lock().shards.as_ref().and_then(|shards| shards.ddl.clone())
    }

    /// Reports the subtask's current shard DDL as waiting because of `reason`, so that other shards can run
    /// their DDL first until the operator intervenes. Their writes resume too.
    pub fn yield_shard_ddl_turn(&self, reason: &str) {
        self.update_and_notify(|s| {
            let Some(ddl) = s.shards.as_mut().and_then(|shards| shards.ddl.as_mut()) else { return };
            ddl.pause_round = 0;
            if !ddl.waits {
                ddl.waits = true;
                ddl.reason = reason.to_owned();
            }
        });
    }
}
