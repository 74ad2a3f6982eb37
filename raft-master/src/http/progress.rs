//! `/api/v1/progress`: the progress of all tasks, with rates and estimated remaining times, as one JSON
//! document.
use std::time::Instant;

use dm_proto::{
    error::Error,
    status::{ObservedSubtask, load_percent},
    worker::{LoadProgress, SyncProgress},
};
use serde_json::{Value, json};

use crate::{api::BinlogEnds, context::LeaderContext, handler_error::HandlerError, status::ObservedSource};

/// Builds the progress document from the workers' last reports. `synced` is false if it cannot be confirmed.
pub(super) async fn progress_json(ctx: &LeaderContext) -> Result<Value, HandlerError> {
    let sources: Vec<(String, Vec<String>)> = ctx.state(|state| {
        let tasks = |id: &str| state.tasks_of(id).map(|(name, _)| name.clone()).collect();
        state.sources.keys().map(|id| (id.clone(), tasks(id))).collect()
    });
    let members: Vec<Value> = ctx
        .node
        .consensus
        .members()
        .into_iter()
        .map(|m| json!({ "name": m.name, "client_addr": m.client_addr, "peer_addr": m.peer_addr, "voter": m.voter }))
        .collect();

    let ends = BinlogEnds::request(ctx, sources.iter().map(|(id, _)| id), "").await;
    let sources: Result<Vec<Value>, HandlerError> =
        sources.iter().map(|(id, tasks)| source_json(ctx, &ends, id, tasks)).collect();
    Ok(json!({
        "leader": ctx.node.settings.name,
        "term": ctx.leader.term,
        "members": members,
        "live_workers": ctx.leader.workers.live(Instant::now()),
        "sources": sources?,
    }))
}

fn source_json(
    ctx: &LeaderContext,
    ends: &BinlogEnds,
    id: &str,
    tasks: &[String],
) -> Result<Value, HandlerError> {
    let Some(mut observed) = ctx.state(|state| ObservedSource::capture(ctx, state, id)) else {
        return Ok(json!({ "source": id, "worker": null, "tasks": [] }));
    };

    ends.confirm(&mut observed);
    let tasks: Vec<Value> = tasks
        .iter()
        .map(|name| {
            observed.subtask(name).map_or_else(|| json!({ "task": name, "stage": "New" }), subtask_json)
        })
        .collect();
    Ok(json!({
        "source": id,
        "worker": observed.binding.worker,
        "epoch": observed.binding.epoch,
        "alive": observed.is_alive,
        "report_age_ms": observed.report_age.and_then(|age| u64::try_from(age.as_millis()).ok()),
        "tasks": tasks,
    }))
}

fn subtask_json(observed: ObservedSubtask<'_>) -> Value {
    let report = observed.report;
    let errors: Vec<String> = report.errors.iter().map(|e| Error::from(e.clone()).to_string()).collect();
    json!({
        "task": report.task,
        "stage": observed.stage().as_str_name(),
        "unit": report.unit,
        "errors": errors,
        "load": report.load.as_ref().map(load_json),
        "sync": report.sync.as_ref().map(|progress| sync_json(progress, observed.is_synced())),
    })
}

fn load_json(load: &LoadProgress) -> Value {
    let tables: Vec<Value> = load
        .tables
        .iter()
        .map(|t| {
            json!({
                "schema": t.schema,
                "table": t.table,
                "rows_total": t.rows_total,
                "rows_done": t.rows_done,
                "bytes_done": t.bytes_done,
                "finished": t.finished,
                "rows_per_second": t.rows_per_second,
                "eta_seconds": t.eta_seconds,
            })
        })
        .collect();
    json!({
        "percent": load_percent(load),
        "rows_total": load.rows_total,
        "rows_done": load.rows_done,
        "bytes_done": load.bytes_done,
        "rows_per_second": load.rows_per_second,
        "eta_seconds": load.eta_seconds,
        "snapshot": load.snapshot,
        "throttled": load.throttled,
        "slow_link": load.slow_link,
        "tables": tables,
    })
}

fn sync_json(sync: &SyncProgress, synced: bool) -> Value {
    json!({
        "source_binlog": sync.source_binlog,
        "source_gtid": sync.source_binlog_gtid,
        "applied_binlog": sync.applied_binlog,
        "applied_gtid": sync.applied_binlog_gtid,
        "total_rows": sync.total_rows,
        "transactions": sync.transactions,
        "recent_tps": sync.recent_tps,
        "seconds_behind": sync.seconds_behind,
        "receive_lag_seconds": sync.receive_lag_seconds,
        "rows_missed": sync.rows_missed,
        "rows_filtered": sync.rows_filtered,
        "synced": synced,
    })
}
