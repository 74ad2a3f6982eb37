//! `/api/v1`: DM's HTTP API. It translates requests to calls of the gRPC service.

mod api_error;
mod bodies;
mod client;
mod cluster;
mod cutover;
mod diff;
mod docs_page;
mod operations;
mod parameters;
mod reload;
mod schema;
mod sources;
mod strict;
mod tables;
mod tasks;
mod templates;
mod translate;

use std::sync::Arc;

use axum::{Json, Router, response::Html, routing::get};

use crate::{api::MasterService, node::Node};
pub(super) use api_error::ApiError;
use client::Client;
use operations::Operations;

/// Returns the routes below `/api/v1`: the operations, the OpenAPI document and its HTML version.
pub(super) fn routes(node: Arc<Node>, service: Arc<MasterService>) -> Router<Arc<Node>> {
    let (router, document) = all_operations().finish();
    let page = docs_page::render_docs_page(&document);
    router
        .route("/dm.json", get(move || std::future::ready(Json(document.clone()))))
        .route("/docs", get(move || std::future::ready(Html(page.clone()))))
        .fallback(operations::unknown_operation)
        .with_state(Arc::new(Client::new(node, service)))
}

fn all_operations() -> Operations {
    let mut operations = Operations::new();
    sources::register(&mut operations);
    tasks::register(&mut operations);
    diff::register(&mut operations);
    reload::register(&mut operations);
    cutover::register(&mut operations);
    templates::register(&mut operations);
    tables::register(&mut operations);
    cluster::register(&mut operations);
    operations
}
