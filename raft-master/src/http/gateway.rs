//! `/apis/v1alpha1`: some calls of the gRPC service as JSON, for scripts that were written for DM's gRPC gateway.
use std::sync::{Arc, LazyLock};

use axum::{
    RequestPartsExt, Router,
    body::to_bytes,
    extract::{Path, Query, Request, State},
    http::{StatusCode, header, request::Parts},
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse, Response},
    routing::{delete, get, post, put},
};
use dm_proto::pb::master_server::Master;
use futures::future::BoxFuture;
use prost::Message;
use prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, SerializeOptions,
};
use serde_json::{Map, Value, json};
use tonic::{Code, Status, metadata::MetadataMap};

use super::v1::{MAX_BODY_BYTES, has_own_host};
use crate::{api::MasterService, node::Node};

type Called<'a, A> = BoxFuture<'a, Result<tonic::Response<A>, Status>>;

/// DM's paths.
pub fn routes(node: Arc<Node>, service: &Arc<MasterService>) -> Router {
    let s = service;
    let task =
        put(rpc(s, "OperateTask", |s, r| s.operate_task(r))).get(rpc(s, "GetCfg", |s, r| s.get_cfg(r)));
    let offline = delete(rpc(s, "OfflineMember", |s, r| s.offline_member(r)));
    let subtasks = get(rpc(s, "GetSubTaskCfg", |s, r| s.get_sub_task_cfg(r)));
    Router::new()
        .route("/tasks", post(rpc(s, "StartTask", |s, r| s.start_task(r))))
        .route("/tasks/{name}", task)
        .route("/status/{name}", get(rpc(s, "QueryStatus", |s, r| s.query_status(r))))
        .route("/subtasks/{name}", subtasks.layer(from_fn_with_state(node, no_page)))
        .route("/sources", put(rpc(s, "OperateSource", |s, r| s.operate_source(r))))
        .route("/members", get(rpc(s, "ListMember", |s, r| s.list_member(r))))
        .route("/members/{type}/{name}", offline)
        .route("/leader/{op}", put(rpc(s, "OperateLeader", |s, r| s.operate_leader(r))))
        .route("/schema", put(rpc(s, "OperateSchema", |s, r| s.operate_schema(r))))
        .route("/errors", put(rpc(s, "HandleError", |s, r| s.handle_error(r))))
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

/// One call: its message is made of the body, then the query, then the path.
fn rpc<Q, A, F>(
    service: &Arc<MasterService>,
    name: &'static str,
    call: F,
) -> impl Fn(Request) -> BoxFuture<'static, Response> + Clone + Send + Sync + 'static
where
    Q: Message + Default + 'static,
    A: Message + 'static,
    F: for<'a> Fn(&'a MasterService, tonic::Request<Q>) -> Called<'a, A> + Clone + Send + Sync + 'static,
{
    let service = service.clone();
    move |request| {
        let (service, call) = (service.clone(), call.clone());
        Box::pin(async move {
            let answer = async {
                let (input, output) = types(name)?;
                let (mut parts, body) = request.into_parts();
                let body = to_bytes(body, MAX_BODY_BYTES).await;
                let body = body.map_err(|error| Status::invalid_argument(error.to_string()))?;
                let message = message(input, &mut parts, &body).await?;
                let asked = tonic::Request::from_parts(MetadataMap::new(), parts.extensions, message);
                text(output, &call(&service, asked).await?.into_inner())
            };
            match answer.await {
                Ok(text) => ([(header::CONTENT_TYPE, "application/json")], text).into_response(),
                Err(status) => refusal(&status),
            }
        })
    }
}

fn internal(error: impl ToString) -> Status {
    Status::internal(error.to_string())
}

/// The types of a call's request and answer.
fn types(name: &str) -> Result<(MessageDescriptor, MessageDescriptor), Status> {
    static POOL: LazyLock<Option<DescriptorPool>> =
        LazyLock::new(|| DescriptorPool::decode(dm_proto::DESCRIPTORS).ok());
    let service = POOL.as_ref().and_then(|pool| pool.get_service_by_name("pb.Master"));
    let method = service.and_then(|service| service.methods().find(|method| method.name() == name));
    method.map(|method| (method.input(), method.output())).ok_or_else(|| internal(format!("no call {name}")))
}

async fn message<Q: Message + Default>(
    kind: MessageDescriptor,
    parts: &mut Parts,
    body: &[u8],
) -> Result<Q, Status> {
    let bad = |error: &dyn std::fmt::Display| Status::invalid_argument(error.to_string());
    let mut json: Map<String, Value> = match body.trim_ascii() {
        [] => Map::new(),
        body => serde_json::from_slice(body).map_err(|e| bad(&e))?,
    };
    let query = parts.extract::<Query<Vec<(String, String)>>>().await.map_err(|e| bad(&e))?;
    let path = parts.extract::<Path<Vec<(String, String)>>>().await.map_err(|e| bad(&e))?;
    for (name, text) in query.0.into_iter().chain(path.0) {
        let field = kind.get_field_by_name(&name);
        let field = field.ok_or_else(|| bad(&format!("{} has no field `{name}`", kind.name())))?;
        let value = value(&field, text);
        match json.get_mut(&name) {
            Some(Value::Array(list)) if field.is_list() => list.push(value),
            _ if field.is_list() => drop(json.insert(name, json!([value]))),
            _ => drop(json.insert(name, value)),
        }
    }
    let message = DynamicMessage::deserialize(kind, Value::Object(json)).map_err(|e| bad(&e))?;
    message.transcode_to().map_err(internal)
}

/// A parameter as a JSON value.
fn value(field: &FieldDescriptor, text: String) -> Value {
    match (field.kind(), text.parse::<i32>()) {
        (Kind::Bool, _) if ["true", "false"].contains(&text.as_str()) => Value::Bool(text == "true"),
        (Kind::Enum(_), Ok(number)) => number.into(),
        _ => text.into(),
    }
}

/// An answer as JSON, with the field names of the protobuf message and with fields that are not set.
fn text(kind: MessageDescriptor, answer: &impl Message) -> Result<Vec<u8>, Status> {
    let mut message = DynamicMessage::new(kind);
    message.transcode_from(answer).map_err(internal)?;
    let options = SerializeOptions::new().use_proto_field_name(true).skip_default_fields(false);
    let mut text = Vec::new();
    let mut json = serde_json::Serializer::pretty(&mut text);
    message.serialize_with_options(&mut json, &options).map_err(internal)?;
    Ok(text)
}

/// `google.rpc.Status`, with the status that gRPC gateways give it.
fn refusal(status: &Status) -> Response {
    let http = match status.code() {
        Code::Ok => StatusCode::OK,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::Cancelled | Code::Unknown | Code::Internal | Code::DataLoss => {
            StatusCode::INTERNAL_SERVER_ERROR
        }
    };
    let body = json!({ "code": i32::from(status.code()), "message": status.message(), "details": [] });
    (http, axum::Json(body)).into_response()
}
