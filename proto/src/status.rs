//! Interprets a worker's report and converts it to DM's status messages.
use std::time::Duration;

use crate::{
    UnitKind,
    ddl_text::normalise_ddl,
    error::{Code, Scope},
    pb::{
        DiffProgress, DiffStage, DiffSummary, DumpStatus, LoadStatus, ProcessResult, RelayStatus,
        Stage as PbStage, SubTaskStatus, SubtaskState, SyncStatus, TableLoadStatus, UnitType,
        sub_task_status::Status as Detail,
    },
    validation_status::validation_status,
    worker::{
        LoadProgress, ProcessError, RelayReport, ShardDdl, SourceEnd, Stage, SubtaskReport, SyncProgress,
        TableProgress, Verdict,
    },
};

impl crate::pb::BackgroundVerification {
    pub fn is_off(&self) -> bool {
        self.state == "off"
    }
}

/// Explains that `synced` is false because the current binlog end position of `source` could not be read.
pub fn unconfirmed_sync_message(source: &str, end: Option<&SourceEnd>, report_age: Duration) -> String {
    let end = end.cloned().unwrap_or_default();
    let reason = if end.error.is_empty() {
        format!("timed out reading the current binlog position of source {source}")
    } else {
        format!("cannot read the current binlog position of source {source}: {}", end.error)
    };
    let age = if end.known {
        let seconds = (Duration::from_millis(end.age_ms) + report_age).as_secs_f64();
        format!("; masterBinlog is from {seconds:.1} s ago")
    } else {
        String::new()
    };
    format!("`synced` is false because it cannot be confirmed: {reason}{age}")
}

/// The status of a subtask: its last report, and how far that report can be trusted.
///
/// `query-status`, the HTTP API and the overview are all derived from this type, so that they agree on the stage, the lag and
/// `synced`.
#[derive(Clone, Copy, Debug)]
pub struct ObservedSubtask<'a> {
    /// The ID of the source.
    pub source: &'a str,
    /// The last report of the worker.
    pub report: &'a SubtaskReport,
    /// Whether the report is recent enough to describe the present.
    pub is_fresh: bool,
    /// Whether the worker read the end position of the source's binlog after the status was requested.
    pub end_confirmed: bool,
}

impl ObservedSubtask<'_> {
    /// Returns DM's stage of the subtask.
    pub fn stage(&self) -> PbStage {
        to_dm_stage(self.report.stage())
    }

    /// Returns true if the target has everything that was in the source's binlog when the status was requested.
    pub fn is_synced(&self) -> bool {
        self.end_confirmed && self.report.sync.as_ref().is_some_and(|sync| sync.reached_end)
    }

    /// Returns the replication lag, or `None` if the report is stale, has no replication progress, or shows
    /// that the source is unreachable.
    pub fn lag_seconds(&self) -> Option<u64> {
        let report = self.report;
        // An unreachable source may have written events that the worker has not seen.
        let source_unreachable =
            report.waits_for_server && report.errors.iter().any(|e| e.scope() == Scope::Upstream);
        if !self.is_fresh || source_unreachable {
            return None;
        }
        report.sync.as_ref().map(|sync| sync.seconds_behind)
    }

    /// Returns the number of binlog rows applied per second, or 0 if the report is stale.
    pub fn applied_rows_per_second(&self) -> u64 {
        if !self.is_fresh {
            return 0;
        }
        self.report.sync.as_ref().map_or(0, recent_rps)
    }

    /// Returns the user-visible state of a subtask whose desired stage is running. `waits_for_shards` is true
    /// if it is blocked at a shard DDL lock.
    pub fn state(&self, waits_for_shards: bool) -> SubtaskState {
        let report = self.report;
        let has_error = !report.errors.is_empty();
        let is_resumed =
            !report.waits_for_server && report.errors.iter().any(|e| e.verdict() != Verdict::Retryable);

        match (report.stage(), report.unit()) {
            (Stage::Paused, _) if has_error && !report.waits_for_server => SubtaskState::Failed,
            (stage, _) if report.lock_wait.is_some() && stage != Stage::Finished => SubtaskState::Blocked,
            // The error from before a resume stays in the reports until the task runs.
            _ if is_resumed => SubtaskState::Starting,
            _ if has_error => SubtaskState::Retrying,
            (Stage::Finished, _) => SubtaskState::Done,
            (Stage::Running, Some(UnitKind::Sync)) if waits_for_shards => SubtaskState::WaitsAtLock,
            (Stage::Running, Some(UnitKind::Sync)) => SubtaskState::Replicating,
            (Stage::Running, Some(UnitKind::Load | UnitKind::Dump)) => SubtaskState::Loading,
            _ => SubtaskState::Starting,
        }
    }

    /// Converts replication progress to DM's status message, with what only the whole report shows.
    fn full_sync_status(&self, sync: &SyncProgress) -> SyncStatus {
        let Self { source, report, .. } = self;
        let mut status = sync_status(sync);
        status.synced = self.is_synced();
        status.unsynced_reason = match sync.unsynced_reason.as_str() {
            "" if !self.end_confirmed => {
                "the end of the source's binlog could not be read in time".to_owned()
            }
            reason => reason.to_owned(),
        };

        let Some(ddl) = report.shards.as_ref().and_then(|shards| shards.ddl.as_ref()) else { return status };
        status.blocking_dd_ls = vec![normalise_ddl(&ddl.ddl)];
        if ddl.waits {
            // Scripts extract the location, so it must appear once: in the error, or else here.
            let reason = crate::error_text::strip_locations(&ddl.reason);
            status.conflict_msg = match &report.stopped_at {
                Some(at) if report.errors.is_empty() => format!(
                    "{reason}; startLocation: [position: ({}, {}), gtid-set: {}]",
                    at.file, at.pos, at.gtid
                ),
                _ => reason.to_owned(),
            };
        }
        if report.errors.iter().any(|error| error.code == Code::ShardConflict.number()) {
            status.block_ddl_owner = format!("{source}-`{}`.`{}`", ddl.schema, ddl.table);
        }
        status
    }
}

/// Converts a report that the worker has just built to DM's status message. `synced` can only be true with
/// `end_confirmed`, which means that the source's binlog end position was read after the status was
/// requested.
pub fn subtask_status(source: &str, report: &SubtaskReport, end_confirmed: bool) -> SubTaskStatus {
    ObservedSubtask { source, report, is_fresh: true, end_confirmed }.into()
}

impl From<ObservedSubtask<'_>> for SubTaskStatus {
    fn from(subtask: ObservedSubtask<'_>) -> Self {
        let ObservedSubtask { source, report, .. } = subtask;
        let unit = report.unit().map_or(UnitType::InvalidUnit, UnitType::from);
        let detail = match unit {
            UnitType::Sync => report.sync.as_ref().map(|sync| Detail::Sync(subtask.full_sync_status(sync))),
            UnitType::Load => report.load.as_ref().map(|load| Detail::Load(load_status(load))),
            UnitType::Dump => report.load.as_ref().map(|load| Detail::Dump(dump_status(load))),
            _ => None,
        };

        let ddl = report.shards.as_ref().and_then(|shards| shards.ddl.as_ref());
        let lock_wait = report.lock_wait.as_ref().map(|wait| crate::pb::ProcessError::from(wait.to_error()));
        SubTaskStatus {
            name: report.task.clone(),
            unresolved_ddl_lock_id: ddl.map(|ddl| lock_id(&report.task, ddl)).unwrap_or_default(),
            stage: subtask.stage().into(),
            unit: unit.into(),
            result: process_result(report.stage(), &report.errors),
            status: detail,
            target_profile: Some(report.target_profile.clone()).filter(|text| !text.is_empty()),
            validation: report.validation.as_ref().map(|v| validation_status(&report.task, source, v)),
            verification: report.verification.clone(),
            diff: report.diff.as_ref().map(diff_summary),
            findings: report.findings.iter().cloned().map(Into::into).chain(lock_wait).collect(),
        }
    }
}

/// Converts the progress of a diff to its form in `query-status`.
pub fn diff_summary(diff: &DiffProgress) -> DiffSummary {
    let state = match diff.stage() {
        DiffStage::DiffNone | DiffStage::DiffRunning => "running",
        DiffStage::DiffFinished => "finished",
        DiffStage::DiffStopped => "stopped",
        DiffStage::DiffFailed => "failed",
    };
    DiffSummary {
        id: diff.id,
        state: state.to_owned(),
        reason: diff.error.as_ref().map_or(&diff.waiting, |error| &error.message).clone(),
        tables: diff.tables,
        tables_equal: diff.tables_equal,
        tables_different: diff.tables_different,
        tables_not_compared: diff.tables_not_compared,
        rows: diff.rows,
        estimated_rows: diff.estimated_rows,
        missing: diff.missing,
        extra: diff.extra,
        different: diff.different,
        repaired: diff.repaired,
    }
}

/// Returns DM's ID of the shard DDL lock for the target table of `ddl`.
fn lock_id(task: &str, ddl: &ShardDdl) -> String {
    format!("{task}-`{}`.`{}`", ddl.target_schema, ddl.target_table)
}

/// Converts a worker's report on a relay log to DM's status message.
pub fn relay_status(report: &RelayReport) -> RelayStatus {
    RelayStatus {
        master_binlog: report.source_binlog.clone(),
        master_binlog_gtid: report.source_binlog_gtid.clone(),
        relay_sub_dir: report.folder.clone(),
        relay_binlog: report.relay_binlog.clone(),
        relay_binlog_gtid: report.relay_binlog_gtid.clone(),
        relay_catch_up_master: report.caught_up,
        stage: to_dm_stage(report.stage()).into(),
        result: process_result(report.stage(), &report.errors),
    }
}

/// Builds the status of a subtask that no worker is running. `with_message` adds DM's explanation.
pub fn not_started_status(task: &str, with_message: bool) -> SubTaskStatus {
    let message = with_message.then(|| Detail::Msg(format!("no sub task with name {task} has started")));
    SubTaskStatus { name: task.to_owned(), status: message, ..Default::default() }
}

/// Converts a stage to DM's enum, which uses the same numbers.
fn to_dm_stage(stage: Stage) -> PbStage {
    PbStage::try_from(stage as i32).unwrap_or(PbStage::InvalidStage)
}

/// Builds DM's `result` field from `errors`. Without errors, it has `isCanceled` if the stage is paused or
/// stopped, and is `None` in any other stage.
fn process_result(stage: Stage, errors: &[ProcessError]) -> Option<ProcessResult> {
    let paused = matches!(stage, Stage::Paused | Stage::Stopped);
    if errors.is_empty() && !paused {
        return None;
    }
    Some(ProcessResult {
        is_canceled: errors.is_empty(),
        errors: errors.iter().cloned().map(Into::into).collect(),
        ..Default::default()
    })
}

fn saturating_i64(n: u64) -> i64 {
    i64::try_from(n).unwrap_or(i64::MAX)
}

/// Returns the rows applied per second. Falls back to transactions for workers of earlier versions.
fn recent_rps(sync: &SyncProgress) -> u64 {
    sync.recent_rps.unwrap_or(sync.recent_tps)
}

/// Converts replication progress to DM's status message, leaving `synced` false.
fn sync_status(sync: &SyncProgress) -> SyncStatus {
    let mut blocking_ddls = Vec::new();
    if !sync.blocking_ddl.is_empty() {
        blocking_ddls.push(normalise_ddl(&sync.blocking_ddl));
    }

    SyncStatus {
        total_events: saturating_i64(sync.total_events),
        total_tps: saturating_i64(sync.total_tps),
        recent_tps: saturating_i64(sync.recent_tps),
        master_binlog: sync.source_binlog.clone(),
        master_binlog_gtid: sync.source_binlog_gtid.clone(),
        syncer_binlog: sync.applied_binlog.clone(),
        syncer_binlog_gtid: sync.applied_binlog_gtid.clone(),
        blocking_dd_ls: blocking_ddls,
        conflict_msg: sync.undecided_xa.clone(),
        slow_tables: sync.slow_tables.clone(),
        binlog_type: if sync.from_relay { "local" } else { "remote" }.into(),
        seconds_behind_master: saturating_i64(sync.seconds_behind),
        total_rows: saturating_i64(sync.total_rows),
        total_rps: saturating_i64(sync.total_rps.unwrap_or(sync.total_tps)),
        recent_rps: saturating_i64(recent_rps(sync)),
        ..Default::default()
    }
}

/// Returns the progress of a load in percent. The total is an estimate, so the result is 100 only when all
/// tables are finished.
pub fn load_percent(load: &LoadProgress) -> f64 {
    if !load.tables.is_empty() && load.tables.iter().all(|t| t.finished) {
        return 100.0;
    }
    if load.rows_total == 0 {
        return 0.0;
    }
    (load.rows_done as f64 * 100.0 / load.rows_total as f64).min(99.99)
}

/// Returns the average size of the rows loaded so far.
fn average_row_bytes(load: &LoadProgress) -> f64 {
    if load.rows_done == 0 { 0.0 } else { load.bytes_done as f64 / load.rows_done as f64 }
}

/// Converts the progress of a load to DM's status message.
pub fn load_status(load: &LoadProgress) -> LoadStatus {
    let total = (load.rows_total.max(load.rows_done) as f64 * average_row_bytes(load)) as i64;
    LoadStatus {
        finished_bytes: saturating_i64(load.bytes_done),
        total_bytes: total.max(saturating_i64(load.bytes_done)),
        progress: format!("{:.2} %", load_percent(load)),
        meta_binlog: load.start_binlog.clone(),
        meta_binlog_gtid: load.start_binlog_gtid.clone(),
        snapshot: load.snapshot.clone(),
        throttled: load.throttled.clone(),
        slow_link: load.slow_link.clone(),
        bps: (load.rows_per_second * average_row_bytes(load)) as i64,
        tables: load.tables.iter().map(table_status).collect(),
        rows_per_second: load.rows_per_second as i64,
        eta_seconds: saturating_i64(load.eta_seconds),
    }
}

fn table_status(table: &TableProgress) -> TableLoadStatus {
    TableLoadStatus {
        table: format!("`{}`.`{}`", table.schema, table.table),
        rows_done: saturating_i64(table.rows_done),
        rows_total: saturating_i64(table.rows_total),
        bytes_done: saturating_i64(table.bytes_done),
        finished: table.finished,
        rows_per_second: table.rows_per_second as i64,
        eta_seconds: saturating_i64(table.eta_seconds),
    }
}

fn dump_status(load: &LoadProgress) -> DumpStatus {
    DumpStatus {
        total_tables: load.tables.len() as i64,
        completed_tables: load.tables.iter().filter(|t| t.finished).count() as f64,
        finished_bytes: load.bytes_done as f64,
        finished_rows: load.rows_done as f64,
        estimate_total_rows: load.rows_total as f64,
        bps: (load.rows_per_second * average_row_bytes(load)) as i64,
        progress: format!("{:.2} %", load_percent(load)),
    }
}

impl crate::pb::SubtaskView {
    /// Returns whether the subtask is verifying or repairing tables, and will finish that without the operator.
    pub fn is_healing(&self) -> bool {
        use crate::pb::SubtaskState::{Loading, Replicating, Starting};
        matches!(self.state(), Starting | Loading | Replicating)
            && self.verification.as_ref().is_some_and(|tables| tables.healing > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_result_distinguishes_running_paused_and_failed() {
        let mut report = SubtaskReport {
            task: "t".into(),
            unit: "Sync".into(),
            stage: Stage::Running.into(),
            sync: Some(SyncProgress { reached_end: true, ..Default::default() }),
            ..Default::default()
        };
        let status = subtask_status("s", &report, true);
        assert_eq!(
            (status.stage(), status.unit(), &status.result),
            (PbStage::Running, UnitType::Sync, &None)
        );
        assert!(matches!(status.status, Some(Detail::Sync(ref s)) if s.synced && s.binlog_type == "remote"));
        let status = subtask_status("s", &report, false).status;
        assert!(matches!(status, Some(Detail::Sync(ref s)) if !s.synced), "the binlog end is not confirmed");
        report.sync = Some(SyncProgress { from_relay: true, ..Default::default() });
        let status = subtask_status("s", &report, true).status;
        assert!(matches!(status, Some(Detail::Sync(ref s)) if s.binlog_type == "local"));
        report.stage = Stage::Paused.into();
        assert!(subtask_status("s", &report, true).result.unwrap().is_canceled);
        report.errors = vec![ProcessError { code: 10006, ..Default::default() }];
        let result = subtask_status("s", &report, true).result.unwrap();
        assert!(!result.is_canceled);
        assert_eq!(result.errors[0].err_code, 10006);
    }

    #[test]
    fn an_unconfirmed_sync_reports_the_reason_and_the_position_age() {
        let since = Duration::from_millis(500);
        let text = unconfirmed_sync_message("s", None, since);
        assert!(text.ends_with("timed out reading the current binlog position of source s"), "{text}");
        let end = SourceEnd { known: true, age_ms: 2000, error: "refused".into(), ..Default::default() };
        let text = unconfirmed_sync_message("s", Some(&end), since);
        assert!(
            text.ends_with("binlog position of source s: refused; masterBinlog is from 2.5 s ago"),
            "{text}"
        );
    }

    #[test]
    fn load_progress_reaches_100_only_when_all_tables_are_finished() {
        let mut load = LoadProgress {
            rows_total: 100,
            rows_done: 120,
            bytes_done: 1200,
            rows_per_second: 10.0,
            tables: vec![TableProgress::default()],
            ..Default::default()
        };
        let status = load_status(&load);
        assert_eq!((status.progress.as_str(), status.bps, status.total_bytes), ("99.99 %", 100, 1200));
        load.tables[0].finished = true;
        assert_eq!(load_status(&load).progress, "100.00 %");
    }
}
