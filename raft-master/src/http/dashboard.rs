//! `/dashboard/api`: the private API of the web page. It is not stable, so scripts should use `/api/v1`.
use std::sync::Arc;

use axum::{
    Extension, Json, Router,
    extract::{FromRequest, Request, State},
    http::{StatusCode, header},
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse, Response},
    routing::post,
};
use dm_net::Caller;
use dm_proto::{
    config::{Role, check_yaml_limits, parse_yaml_tree, redact_secrets, with_values},
    diff::{DiffVerdict, unmatched_entries},
    error::{Code, Error},
    pb::{GetDiffResponse, master_server::Master},
};
use prost::{DecodeError, Message as _};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Map, Value, json};
use tonic::Status;

use super::{
    json_rpc::{JsonRpc, JsonStyle, error_response, invalid_request},
    origin::{self, is_cross_origin},
    request_body,
};
use crate::{api::MasterService, node::Node};

/// Returns the routes of the page's API: gRPC methods under their own names, called with the caller's role,
/// and three helper endpoints.
pub(super) fn routes(node: Arc<Node>, service: &Arc<MasterService>) -> Router {
    let calls = JsonRpc { service: Arc::clone(service), form: JsonStyle::Page };
    let mut router = Router::new();
    macro_rules! rpcs {
        ($($name:literal $rpc:ident,)*) => {
            $(router = router.route(concat!("/", $name), post(calls.handler($name, |s, r| s.$rpc(r))));)*
        };
    }
    rpcs! {
        "GetOverview" get_overview,
        "GetHistory" get_history,
        "ShowAudit" show_audit,
        "InspectTask" inspect_task,
        "InspectSource" inspect_source,
        "Diagnose" diagnose,
        "GetFailedTransactions" get_failed_transactions,
        "StartTask" start_task,
        "UpdateTask" update_task,
        "OperateTask" operate_task,
        "LimitLoad" limit_load,
        "Reload" reload,
        "HandleError" handle_error,
        "UnlockDDLLock" unlock_ddl_lock,
        "OperateSource" operate_source,
        "TransferSource" transfer_source,
        "OperateRelay" operate_relay,
        "OperateWorkerRelayTask" operate_worker_relay_task,
        "OfflineMember" offline_member,
        "StartValidation" start_validation,
        "StopValidation" stop_validation,
        "GetValidationError" get_validation_error,
        "OperateValidationError" operate_validation_error,
        "OperateDiff" operate_diff,
        "GetDiffSql" get_diff_sql,
        "OperateCutover" operate_cutover,
        "GetCutover" get_cutover,
        "ListTables" list_tables,
        "GetReport" get_report,
    }

    let get_diff = calls.handler("GetDiff", |s, r| s.get_diff(r)).with_extra_fields(diff_verdict);
    router
        .route("/GetDiff", post(get_diff))
        .route("/session", post(get_session).with_state(Arc::clone(&node)))
        .route("/file", post(get_config_file).with_state(Arc::clone(service)))
        .route("/edit", post(edit_config_file))
        .layer(from_fn_with_state(node, reject_cross_origin))
}

/// Returns the field `verdict`, from which the page shows the outcome of a finished diff. The field is meaningful
/// only if the page has requested the tables.
fn diff_verdict(response: &[u8]) -> Result<Map<String, Value>, DecodeError> {
    let diff = GetDiffResponse::decode(response)?;
    let verdict = DiffVerdict::from_tables(&diff, &diff.selected_tables);
    let json = json!({
        "has_differences": verdict.has_differences,
        "is_complete": verdict.is_complete,
        "unmatched": unmatched_entries(&diff.selected_tables, &diff.tables),
    });
    Ok(Map::from_iter([("verdict".to_owned(), json)]))
}

/// Rejects requests from pages of other origins, requests that are not JSON and, without TLS, requests for an
/// untrusted host name. A browser would give any page the user's client certificate and network access.
async fn reject_cross_origin(State(node): State<Arc<Node>>, request: Request, next: Next) -> Response {
    let (parts, body) = request.into_parts();
    let settings = &node.settings;
    let advertised = (settings.security.scheme() == "http").then_some(settings.advertise.as_str());
    let allowed = &settings.allowed_origins;
    if is_cross_origin(&parts, advertised, allowed)
        || (advertised.is_some() && !settings.host_names().is_trusted(&parts))
    {
        return error_response(&Status::permission_denied(origin::cross_origin_message(&parts)));
    }

    // A form on a page of another origin can send other content types, but not JSON. So only JSON is accepted.
    if parts.headers.get(header::CONTENT_TYPE).is_none_or(|kind| kind != "application/json") {
        return error_response(&Status::invalid_argument(
            "the request requires the header `Content-Type: application/json`",
        ));
    }
    next.run(Request::from_parts(parts, body)).await
}

/// Returns the caller's name (empty without TLS), role and need to log in, and this master's name and version.
async fn get_session(State(node): State<Arc<Node>>, Extension(caller): Extension<Caller>) -> Json<Value> {
    let tls = node.settings.security.scheme() == "https";
    Json(json!({
        "result": true,
        "name": if tls { caller.name.as_str() } else { "" },
        "role": caller.role.as_str(),
        "lacksToken": caller.lacks_token.is_some(),
        "requiresToken": node.settings.security.requires_join_token(),
        "master": node.settings.name,
        "version": env!("CARGO_PKG_VERSION"),
    }))
}

/// A JSON request body, which may be larger than axum's extractor allows.
struct Body<T>(T);

impl<T: DeserializeOwned, S: Sync> FromRequest<S> for Body<T> {
    type Rejection = Response;

    async fn from_request(request: Request, _: &S) -> Result<Self, Response> {
        let body = request_body::read(request.into_body()).await;
        let body = body.map_err(|error| error_response(&error))?;
        Json::from_bytes(&body).map(|Json(value)| Self(value)).map_err(IntoResponse::into_response)
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum FileRequest {
    Task(String),
    Source(String),
}

/// Returns the file of a task or source without its secrets, and without the defaults that `dmctl config`
/// adds.
async fn get_config_file(
    State(service): State<Arc<MasterService>>,
    Extension(caller): Extension<Caller>,
    Body(requested): Body<FileRequest>,
) -> Response {
    // Use this master's own privileges. The secrets are masked below.
    let mut request = tonic::Request::new(());
    request.extensions_mut().insert(caller.with_own_privileges());

    let (listed, name, missing) = match requested {
        FileRequest::Task(name) => {
            let listed = service.list_task_configs(request).await.map(tonic::Response::into_inner);
            let missing = Code::TaskNotFound.error(format!("task {name} has no source or not exist"));
            (listed.map(|l| (l.result, l.msg, l.task_configs)), name, missing)
        }
        FileRequest::Source(id) => {
            let listed = service.list_source_configs(request).await.map(tonic::Response::into_inner);
            let missing = Code::SourceNotFound.error(format!("source config with ID {id} not exists"));
            (listed.map(|l| (l.result, l.msg, l.source_configs)), id, missing)
        }
    };

    match listed {
        Ok((true, _, files)) => {
            file_response(files.get(&name).ok_or(missing).and_then(|file| redact_secrets(file)))
        }
        Ok((false, msg, _)) => Json(json!({ "result": false, "msg": msg })).into_response(),
        Err(status) => error_response(&status),
    }
}

#[derive(Deserialize)]
struct EditRequest {
    file: String,
    changes: Vec<Change>,
}

/// A change of one setting. Without a value, the setting is removed.
#[derive(Deserialize)]
struct Change {
    path: Vec<String>,
    value: Option<Value>,
}

/// Changes settings of a file that the page sends, so that a form needs no YAML parser. Nothing is stored.
async fn edit_config_file(Extension(caller): Extension<Caller>, request: Request) -> Response {
    // Check the role first, so that a caller without a token reaches no parser.
    if let Err(error) = caller.require_role(Role::Operator, "editing a file") {
        return error_response(&dm_net::reject_request(&caller.name, &error));
    }

    let Body(EditRequest { file, changes }) = match Body::from_request(request, &()).await {
        Ok(body) => body,
        Err(response) => return response,
    };
    if let Err(error) = check_yaml_limits(&file) {
        return invalid_request(StatusCode::PAYLOAD_TOO_LARGE, &error);
    }

    file_response(with_values(
        &file,
        changes.into_iter().map(|c| (c.path, c.value.map(|value| value.to_string()))),
    ))
}

/// Builds a response that contains the file both as text and as a parsed tree, or the error.
fn file_response(file: Result<String, Error>) -> Response {
    let response =
        file.and_then(|file| Ok(json!({ "result": true, "tree": parse_yaml_tree(&file)?, "file": file })));
    Json(response.unwrap_or_else(|error| json!({ "result": false, "msg": error.to_string() })))
        .into_response()
}
