//! `/apis/v1alpha1`: some calls of the gRPC service as JSON, for scripts that were written for DM's gRPC gateway.
use std::sync::Arc;

use axum::{
    Router,
    routing::{delete, get, post, put},
};
use dm_proto::pb::master_server::Master;

use super::json_rpc::{JsonRpc, JsonStyle};
use crate::api::MasterService;

/// Returns the routes of DM's gRPC gateway.
pub(super) fn routes(service: &Arc<MasterService>) -> Router {
    let calls = JsonRpc { service: Arc::clone(service), form: JsonStyle::Gateway };
    let task = put(calls.handler("OperateTask", |s, r| s.operate_task(r)))
        .get(calls.handler("GetCfg", |s, r| s.get_cfg(r)));
    let offline = delete(calls.handler("OfflineMember", |s, r| s.offline_member(r)));
    let subtasks = get(calls.handler("GetSubTaskCfg", |s, r| s.get_sub_task_cfg(r)));
    Router::new()
        .route("/tasks", post(calls.handler("StartTask", |s, r| s.start_task(r))))
        .route("/tasks/{name}", task)
        .route("/status/{name}", get(calls.handler("QueryStatus", |s, r| s.query_status(r))))
        .route("/subtasks/{name}", subtasks)
        .route("/sources", put(calls.handler("OperateSource", |s, r| s.operate_source(r))))
        .route("/members", get(calls.handler("ListMember", |s, r| s.list_member(r))))
        .route("/members/{type}/{name}", offline)
        .route("/leader/{op}", put(calls.handler("OperateLeader", |s, r| s.operate_leader(r))))
        .route("/schema", put(calls.handler("OperateSchema", |s, r| s.operate_schema(r))))
        .route("/errors", put(calls.handler("HandleError", |s, r| s.handle_error(r))))
}
