//! `/metrics`, `/status`, `/health` and `/ready`.
use std::sync::Arc;

use axum::{
    Json, Router,
    extract::State,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
    routing::get,
};
use dm_worker_core::context::Process;
use serde_json::json;

/// Returns the worker's HTTP routes.
pub(super) fn router(process: Arc<Process>) -> Router {
    Router::new()
        .route("/metrics", get(metrics))
        .route("/status", get(status))
        .route("/health", get(|| async { "ok" }))
        .route("/ready", get(ready))
        .with_state(process)
}

/// Responds with 200 while the leader can use this worker, and otherwise with 503.
async fn ready(State(process): State<Arc<Process>>) -> (StatusCode, &'static str) {
    if process.is_ready() {
        (StatusCode::OK, "ok")
    } else if process.stopping() {
        (StatusCode::SERVICE_UNAVAILABLE, "the worker is stopping")
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "no leader has a session with this worker; run `dmctl doctor`")
    }
}

/// Handles `/metrics`.
async fn metrics(State(process): State<Arc<Process>>) -> Response {
    process.metrics.ready.set(process.is_ready().into());
    process.metrics.storage_failed.set(process.authority.storage_error().is_some().into());
    match process.metrics.render(&process.statuses.report()) {
        Ok(text) => ([(header::CONTENT_TYPE, prometheus::TEXT_FORMAT)], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

/// Handles `/status`: returns the worker's identity and its subtasks' stages. The configuration is omitted,
/// because it holds secrets.
async fn status(State(process): State<Arc<Process>>) -> Json<serde_json::Value> {
    let report = process.statuses.report();
    let authority = process.authority.highest();

    let sources: Vec<_> = report
        .sources
        .iter()
        .map(|source| {
            let subtasks: Vec<_> = source
                .subtasks
                .iter()
                .map(|s| json!({ "task": s.task, "stage": s.stage().as_str_name(), "unit": s.unit, "released": s.released }))
                .collect();
            json!({ "source": source.source_id, "epoch": source.epoch, "subtasks": subtasks })
        })
        .collect();

    Json(json!({
        "version": env!("CARGO_PKG_VERSION"),
        "name": process.settings.name,
        "incarnation": process.incarnation.to_string(),
        "cluster_id": authority.as_ref().map(|a| a.cluster_id.clone()),
        "term": authority.as_ref().map(|a| a.term),
        "revision": authority.as_ref().map(|a| a.revision),
        "seen_index": authority.as_ref().and_then(|a| a.history.as_ref()?.terms.last()).map(|span| span.last_index),
        "sources": sources,
    }))
}
