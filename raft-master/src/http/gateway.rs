//! `/apis/v1alpha1`: some calls of the gRPC service as JSON, for scripts that were written for DM's gRPC gateway.
use std::sync::Arc;

use axum::{
    Router,
    extract::{Request, State},
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse, Response},
    routing::{delete, get, post, put},
};
use dm_proto::pb::master_server::Master;
use serde_json::json;

use super::{
    json_rpc::{Form, JsonRpc},
    origin::has_own_host,
};
use crate::{api::MasterService, node::Node};

/// DM's paths.
pub fn routes(node: Arc<Node>, service: &Arc<MasterService>) -> Router {
    let calls = JsonRpc { service: Arc::clone(service), form: Form::Gateway };
    let task = put(calls.handler("OperateTask", |s, r| s.operate_task(r)))
        .get(calls.handler("GetCfg", |s, r| s.get_cfg(r)));
    let offline = delete(calls.handler("OfflineMember", |s, r| s.offline_member(r)));
    let subtasks = get(calls.handler("GetSubTaskCfg", |s, r| s.get_sub_task_cfg(r)));
    Router::new()
        .route("/tasks", post(calls.handler("StartTask", |s, r| s.start_task(r))))
        .route("/tasks/{name}", task)
        .route("/status/{name}", get(calls.handler("QueryStatus", |s, r| s.query_status(r))))
        .route("/subtasks/{name}", subtasks.layer(from_fn_with_state(node, no_page)))
        .route("/sources", put(calls.handler("OperateSource", |s, r| s.operate_source(r))))
        .route("/members", get(calls.handler("ListMember", |s, r| s.list_member(r))))
        .route("/members/{type}/{name}", offline)
        .route("/leader/{op}", put(calls.handler("OperateLeader", |s, r| s.operate_leader(r))))
        .route("/schema", put(calls.handler("OperateSchema", |s, r| s.operate_schema(r))))
        .route("/errors", put(calls.handler("HandleError", |s, r| s.handle_error(r))))
}

/// Keeps passwords from pages in a browser, whatever name leads them here.
async fn no_page(State(node): State<Arc<Node>>, request: Request, next: Next) -> Response {
    let (parts, body) = request.into_parts();
    let settings = &node.settings;
    let advertised = (settings.security.scheme() == "http").then_some(settings.advertise.as_str());
    if has_own_host(&parts, advertised, &settings.allowed_origins) {
        return next.run(Request::from_parts(parts, body)).await;
    }
    let message = format!(
        "this answer holds passwords, and is given under a master's own address only: ask http://{}, or write the name that you use into \
         `allowed-origins` of each dm-master, as `http://NAME`",
        settings.advertise
    );
    axum::Json(json!({ "result": false, "msg": message, "cfgs": [] })).into_response()
}
