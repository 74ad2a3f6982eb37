//! Everything that is not gRPC: `/metrics`, `/status`, `/health`, `/api/v1`, `/apis/v1alpha1`, `/dashboard`.
use std::sync::Arc;

use axum::{
    Json, Router,
    extract::State,
    http::{StatusCode, header},
    response::{IntoResponse, Redirect, Response},
    routing::get,
};
use serde_json::json;

use super::{dashboard, gateway, login::login, progress, v1, web_files};
use crate::{api::MasterService, context::LeaderContext, handler_error::HandlerError, node::Node};

/// Returns the router for all HTTP endpoints of a master.
pub(crate) fn routes(node: Arc<Node>, service: Arc<MasterService>) -> Router {
    let gateway =
        if node.settings.gateway { gateway::routes(&service) } else { Router::new().fallback(api_disabled) };
    let dashboard = dashboard::routes(Arc::clone(&node), &service);
    let api = if node.settings.openapi {
        v1::routes(Arc::clone(&node), service)
    } else {
        Router::new().fallback(api_disabled)
    };

    Router::new()
        .nest("/api/v1", api)
        .route("/metrics", get(metrics))
        .route("/status", get(status))
        .route("/health", get(health))
        .route("/api/v1/progress", get(show_progress))
        .route("/dashboard/login", get(login))
        .with_state(node)
        .nest("/apis/v1alpha1", gateway)
        .nest("/dashboard/api", dashboard)
        .merge(web_files::routes())
}

async fn api_disabled() -> Response {
    let message = "the HTTP API is disabled: start dm-master with `--openapi`, or set `openapi = true` in its \
     configuration file";
    (StatusCode::NOT_FOUND, Json(json!({ "error_msg": message, "error_code": 0 }))).into_response()
}

/// Serves the Prometheus metrics.
async fn metrics(State(node): State<Arc<Node>>) -> Response {
    match node.metrics.render(&node) {
        Ok(text) => ([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

/// Serves this master's version and Raft status.
async fn status(State(node): State<Arc<Node>>) -> Response {
    let term = node.consensus.leadership().borrow().term;
    let digest = node.state(dm_state::state_digest);
    Json(json!({
        "version": env!("CARGO_PKG_VERSION"),
        "name": node.settings.name,
        "cluster_id": node.consensus.cluster_id(),
        "term": term,
        "is_leader": node.leads(),
        "leader": node.known_leader().map(|m| json!({ "name": m.name, "addr": m.client_addr })),
        "cluster_version": node.state(|state, _| state.cluster_version),
        "applied_index": *node.consensus.applied().borrow(),
        "state_digest": digest.map(|d| json!({ "version": d.version, "index": d.index, "hash": format!("{:016x}", d.hash) })),
    }))
    .into_response()
}

/// Responds with 200 if this master is the leader or follows it, otherwise with 503.
async fn health(State(node): State<Arc<Node>>) -> Response {
    match unhealthy_reason(&node) {
        None => (StatusCode::OK, Json(json!({ "health": "true" }))).into_response(),
        Some(reason) => {
            (StatusCode::SERVICE_UNAVAILABLE, Json(json!({ "health": "false", "reason": reason })))
                .into_response()
        }
    }
}

/// Returns whether this master could replace the leader, so that a rolling restart can continue with the next one.
pub(crate) fn is_ready(node: &Node) -> bool {
    unhealthy_reason(node).is_none() && node.state(|state, _| node.settings.vault.check_key(state)).is_ok()
}

fn unhealthy_reason(node: &Node) -> Option<&'static str> {
    if node.state(|state, _| !state.retirement.is_empty()) {
        return Some("the cluster is retired");
    }
    if !node.has_leader() {
        return Some("no leader");
    }
    if !node.consensus.is_voter() {
        return Some("not a voter");
    }

    let id = node.consensus.node_id();
    let masters = node.masters.lock();
    if masters.is_in_minority(id) {
        return Some("the majority has another state");
    }
    masters.get(id)?.is_behind.then_some("behind the leader")
}

/// Serves the progress document. A follower redirects to the leader.
async fn show_progress(State(node): State<Arc<Node>>) -> Response {
    let response = match LeaderContext::open(&node).await {
        Ok(ctx) => progress::progress_json(&ctx).await,
        Err(problem) => Err(problem),
    };
    match response {
        Ok(mut value) => {
            dm_net::mask_json(&mut value);
            Json(value).into_response()
        }
        Err(HandlerError::NotLeader) => {
            let leadership = node.consensus.leadership().borrow().clone();
            match leadership.leader {
                Some(leader) if !leadership.is_leader => Redirect::temporary(&format!(
                    "{}://{}/api/v1/progress",
                    node.settings.security.scheme(),
                    leader.client_addr
                ))
                .into_response(),
                _ => (StatusCode::SERVICE_UNAVAILABLE, "no leader").into_response(),
            }
        }
        Err(problem) => (StatusCode::SERVICE_UNAVAILABLE, format!("{problem:?}")).into_response(),
    }
}
