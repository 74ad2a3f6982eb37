//! Converts the response of `query-status` to the types of the HTTP API.
use dm_proto::{
    error::{Code, Error},
    pb::{self, QueryStatusResponse, UnitType, sub_task_status::Status as Detail},
};

use super::diff::{diff_status, verification_json};
use crate::http::v1::schema::{
    DumpStatus, LoadStatus, RelayStatus, SourceStatus, SubTaskStatus, SyncStatus, TaskStage,
};

/// Returns the status of each subtask in the `query-status` entry of one source.
pub(crate) fn subtask_statuses(row: &QueryStatusResponse) -> Vec<SubTaskStatus> {
    let (source, worker) = source_and_worker(row);
    let statuses = row.sub_task_status.iter().map(|status| SubTaskStatus {
        error_msg: format_errors(status.result.as_ref()).or_else(|| no_worker_error(row, status, &source)),
        ..subtask_status(status, &source, &worker)
    });
    statuses.collect()
}

/// Returns the error text for a started subtask whose source has no worker.
fn no_worker_error(row: &QueryStatusResponse, status: &pb::SubTaskStatus, source: &str) -> Option<String> {
    let is_blocked = !row.result && status.stage() != pb::Stage::Stopped;
    if !is_blocked {
        return None;
    }

    let message = format!("task {} is not running: no online dm-worker serves source {source}", status.name);
    let workaround = "Find the offline worker with `dmctl list-member --worker` and start it.";
    Some(Code::SourcesUnbound.error(message).with_workaround(workaround).to_string())
}

/// Extracts the status of the source from its `query-status` entry.
pub(crate) fn source_status(row: &QueryStatusResponse) -> SourceStatus {
    let (source_name, worker_name) = source_and_worker(row);
    let result = row.source_status.as_ref().and_then(|s| s.result.as_ref());
    let rejection = if row.result { None } else { Some(row.msg.clone()) };
    let found = format_errors(result).or(rejection);
    let relay = row.source_status.as_ref().and_then(|s| s.relay_status.as_ref());
    SourceStatus { source_name, worker_name, relay_status: relay.map(relay_status), error_msg: found }
}

fn relay_status(s: &pb::RelayStatus) -> RelayStatus {
    RelayStatus {
        master_binlog: s.master_binlog.clone(),
        master_binlog_gtid: s.master_binlog_gtid.clone(),
        relay_dir: s.relay_sub_dir.clone(),
        relay_binlog_gtid: s.relay_binlog_gtid.clone(),
        relay_catch_up_master: s.relay_catch_up_master,
        stage: s.stage().as_str_name().to_owned(),
    }
}

/// Returns the source ID and the worker name, which is empty if the source has no live worker.
fn source_and_worker(row: &QueryStatusResponse) -> (String, String) {
    let status = row.source_status.clone().unwrap_or_default();
    // The entry of an unbound source has a message in its worker field.
    let worker = if row.result { status.worker } else { String::new() };
    (status.source, worker)
}

fn subtask_status(status: &pb::SubTaskStatus, source: &str, worker: &str) -> SubTaskStatus {
    let mut load = None;
    let mut sync = None;
    let mut dump = None;
    match &status.status {
        Some(Detail::Load(s)) => load = Some(load_status(s)),
        Some(Detail::Sync(s)) => sync = Some(sync_status(s)),
        Some(Detail::Dump(s)) => dump = Some(dump_status(s)),
        _ => {}
    }

    SubTaskStatus {
        name: status.name.clone(),
        source_name: source.to_owned(),
        worker_name: worker.to_owned(),
        stage: task_stage(status.stage()),
        unit: match status.unit() {
            UnitType::InvalidUnit => String::new(),
            unit => unit.as_str_name().to_owned(),
        },
        unresolved_ddl_lock_id: Some(status.unresolved_ddl_lock_id.clone()).filter(|id| !id.is_empty()),
        load_status: load,
        sync_status: sync,
        dump_status: dump,
        diff_status: status.diff.clone().map(|diff| diff_status(source, diff)),
        verification: status.verification.clone().map(verification_json),
        error_msg: None,
    }
}

fn format_errors(result: Option<&pb::ProcessResult>) -> Option<String> {
    let errors = result?.errors.iter().map(|error| format!("{}.\n", Error::from(error.clone())));
    Some(errors.collect::<String>()).filter(|text| !text.is_empty())
}

fn task_stage(stage: pb::Stage) -> TaskStage {
    match stage {
        pb::Stage::InvalidStage | pb::Stage::New => TaskStage::New,
        pb::Stage::Running => TaskStage::Running,
        pb::Stage::Paused => TaskStage::Paused,
        pb::Stage::Stopped => TaskStage::Stopped,
        pb::Stage::Finished => TaskStage::Finished,
        pb::Stage::Pausing => TaskStage::Pausing,
        pb::Stage::Resuming => TaskStage::Resuming,
        pb::Stage::Stopping => TaskStage::Stopping,
    }
}

fn load_status(s: &pb::LoadStatus) -> LoadStatus {
    LoadStatus {
        finished_bytes: s.finished_bytes,
        total_bytes: s.total_bytes,
        progress: s.progress.clone(),
        meta_binlog: s.meta_binlog.clone(),
        meta_binlog_gtid: s.meta_binlog_gtid.clone(),
        bps: s.bps,
    }
}

fn sync_status(s: &pb::SyncStatus) -> SyncStatus {
    SyncStatus {
        total_events: s.total_events,
        total_tps: s.total_tps,
        recent_tps: s.recent_tps,
        master_binlog: s.master_binlog.clone(),
        master_binlog_gtid: s.master_binlog_gtid.clone(),
        syncer_binlog: s.syncer_binlog.clone(),
        syncer_binlog_gtid: s.syncer_binlog_gtid.clone(),
        blocking_ddls: s.blocking_dd_ls.clone(),
        unresolved_groups: Vec::new(),
        synced: s.synced,
        binlog_type: s.binlog_type.clone(),
        seconds_behind_master: s.seconds_behind_master,
        io_total_bytes: s.io_total_bytes,
        dump_io_total_bytes: s.dump_io_total_bytes,
    }
}

fn dump_status(s: &pb::DumpStatus) -> DumpStatus {
    DumpStatus {
        total_tables: s.total_tables,
        completed_tables: s.completed_tables,
        finished_bytes: s.finished_bytes,
        finished_rows: s.finished_rows,
        estimate_total_rows: s.estimate_total_rows,
        bps: s.bps,
        progress: s.progress.clone(),
    }
}
